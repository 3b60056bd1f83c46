//! Breaks the handles that other clients cache before the permissions of their file change ([MS-FSA] 2.1.5.17). A client would
//! otherwise go on opening the file from its cache, with the access that it had before.

use crate::apply::*;
use crate::command::OpenRef;
use crate::state::{LeaseId, Open};

impl StateTransition<'_> {
    pub(in crate::apply) fn break_handles_for_security(
        &mut self,
        submit_id: SubmitId,
        open: OpenRef,
    ) -> CommandDecision {
        let own = match self.owned_open(open, submitter_of(submit_id)) {
            Ok(open_record) => open_record.lease_id(),
            Err(refusal) => return refusal.into(),
        };
        let Some(file) = self.state.file_of_open(open.open) else {
            return CommandRefusal::StaleOpen.into();
        };
        match self.break_handles(file, own, &|_| true) {
            true => CommandDecision::Wait(WaitTarget::File(file)),
            false => CommandDecision::Now(Outcome::Done),
        }
    }

    /// Breaks the handle leases on a file, except `own`, if `concerns` is true for one of their opens. Returns true if
    /// a break must be waited for.
    pub(in crate::apply) fn break_handles(
        &mut self,
        file: FileKey,
        own: Option<LeaseId>,
        concerns: &dyn Fn(&Open) -> bool,
    ) -> bool {
        let reachable = |lease| self.state.is_lease_reachable(lease);
        let state = self.state.file(file);
        let resolution = state.map(|state| state.resolve_name_conflicts(own, concerns, &reachable));
        self.apply_resolution(file, resolution.unwrap_or_default()).must_wait
    }
}
