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
        let file = match self.file_of_owned_open(open, submitter_of(submit_id)) {
            Ok(file) => file,
            Err(refusal) => return refusal.into(),
        };
        let own = self.state.open(open.open).and_then(Open::lease_id);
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
