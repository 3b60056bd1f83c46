//! Ends an incarnation gracefully: the node has sealed its gate and drained its I/O.

use crate::apply::opens::open_end::SurvivalRule;
use crate::apply::*;
use crate::state::IncarnationEnd;

impl StateTransition<'_> {
    pub(in crate::apply) fn leave_node(&mut self, incarnation: NodeIncarnation) -> CommandResult {
        if incarnation != self.submitter() {
            return Err(CommandRefusal::InvalidParameter);
        }
        self.end_incarnation(incarnation, IncarnationEnd::Left, SurvivalRule::Reclaimable);
        Ok(Outcome::Done)
    }
}
