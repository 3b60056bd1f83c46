//! Ends the suspicion of a node that responds again, unless a fencer is at work on it.

use crate::apply::*;
use crate::state::NodeStatus;

impl StateTransition<'_> {
    pub(in crate::apply) fn clear_suspicion(
        &mut self,
        incarnation: NodeIncarnation,
    ) -> CommandResult {
        if !self.state.is_active(incarnation) {
            return Err(CommandRefusal::NodeGone);
        }
        if self.state.is_being_fenced(incarnation) {
            sometimes!("heard_of_again_while_it_is_cut_off");
            return Err(CommandRefusal::NodeGone);
        }
        if let Some(record) = self.state.nodes.get_mut(&incarnation.node) {
            sometimes!("suspected_and_heard_of_again", record.status != NodeStatus::Live);
            record.status = NodeStatus::Live;
        }
        self.clear_holder_suspected(incarnation);
        Ok(Outcome::Done)
    }
}
