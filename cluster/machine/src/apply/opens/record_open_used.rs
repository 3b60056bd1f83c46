//! Records that the client has used an open: it has the response to its CREATE, which can no longer be replayed
//! ([MS-SMB2] 3.3.1.10, Open.IsReplayEligible).

use crate::apply::*;
use crate::command::OpenRef;
use crate::legacy::LegacyRule;
use crate::state::LeaseId;

impl StateTransition<'_> {
    pub(in crate::apply) fn record_open_used(&mut self, open: OpenRef) -> CommandResult {
        let file = self.file_of_owned_open(open, self.submitter())?;
        if let Some(open) = self.file_mut(file).open_mut(open.open) {
            open.used = true;
        }
        Ok(Outcome::Done)
    }

    /// Records that an acknowledgement has used every open of the lease (3.3.5.22.2). Persistent opens are left out:
    /// their client may have lost its connection, and may still have to replay the CREATE.
    pub(in crate::apply) fn record_lease_opens_used(&mut self, file: FileKey, id: LeaseId) {
        let spares_persistent =
            !self.state.has_legacy_rule(LegacyRule::AcknowledgementUsesPersistentOpens);
        let state = self.file_mut(file);
        let opens = state.lease_opens(id).filter(|open| !open.used);
        let opens = opens.filter(|open| !(spares_persistent && open.is_persistent()));
        let opens: Vec<_> = opens.map(|open| open.id).collect();
        for open in opens {
            if let Some(open) = state.open_mut(open) {
                open.used = true;
            }
        }
    }
}
