//! TREE_DISCONNECT ([MS-SMB2] 3.3.5.8): opens of one session are closed, persistent ones too.

use holdfast_proto::types::{OpenId, SessionId};

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn close_opens(
        &mut self,
        id: SessionId,
        opens: &[OpenId],
    ) -> CommandResult {
        let session = self.state.session(id).ok_or(CommandRefusal::NoSession)?;
        if session.incarnation != self.submitter() {
            return Err(CommandRefusal::NoSession);
        }
        let is_in_session = |open: &OpenId| {
            let bound = self.state.open(*open).and_then(|open| open.bound_to());
            bound.is_some_and(|(_, session)| session == id)
        };
        let opens: Vec<OpenId> = opens.iter().copied().filter(is_in_session).collect();
        let duties = self.force_close(opens);
        Ok(Outcome::OpensEnded { detached: Vec::new(), duties })
    }
}
