//! Breaks the leases of other clients before an open changes what they may have cached, by a write or a change of size.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    pub(in crate::apply) fn break_for_io(
        &mut self,
        submit_id: SubmitId,
        open: OpenRef,
    ) -> CommandDecision {
        let (file, state, own) = match self.owned_open_with_file(open, submitter_of(submit_id)) {
            Ok((file, state, record)) => (file, state, record.lease_id()),
            Err(refusal) => return refusal.into(),
        };
        let reachable = |lease| self.state.is_lease_reachable(lease);
        let resolution = state.resolve_io_conflicts(own, &reachable);
        if self.apply_resolution(file, resolution).must_wait {
            return CommandDecision::Wait(WaitTarget::File(file));
        }
        let leases = self.state.pending_read_breaks(file, own);
        CommandDecision::Now(Outcome::LeasesBroken { index: self.index, leases })
    }
}
