//! Breaks the leases of other clients before an open changes what they may have cached, by a write or a change of size.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    pub(in crate::apply) fn break_for_io(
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
        let reachable = |lease| self.state.is_lease_reachable(lease);
        let resolution =
            self.state.file(file).map(|state| state.resolve_io_conflicts(own, &reachable));
        if self.apply_resolution(file, resolution.unwrap_or_default()).must_wait {
            return CommandDecision::Wait(WaitTarget::File(file));
        }
        let leases = self.state.pending_read_breaks(file, own);
        CommandDecision::Now(Outcome::LeasesBroken { index: self.index, leases })
    }
}
