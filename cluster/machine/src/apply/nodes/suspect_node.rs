//! Suspects a node that does not respond, and names its fencer. Nothing is taken over yet.

use holdfast_proto::types::NodeId;

use crate::apply::*;
use crate::state::NodeStatus;

impl StateTransition<'_> {
    pub(in crate::apply) fn suspect_node(
        &mut self,
        incarnation: NodeIncarnation,
        fencer: NodeId,
    ) -> CommandResult {
        if !self.state.is_current(incarnation) {
            return Err(CommandRefusal::NodeGone);
        }
        self.state.node(fencer).ok_or(CommandRefusal::NotFound)?;
        if let Some(record) = self.state.nodes.get_mut(&incarnation.node) {
            record.status = NodeStatus::Suspected { fencer };
        }
        self.record_holder_suspected(incarnation);
        self.emit(Effect::Fence { fencer, incarnation });
        Ok(Outcome::Done)
    }
}
