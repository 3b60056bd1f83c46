//! Records that a fencer is about to cut an incarnation off from its storage without ending its process.
//!
//! After the fence, every storage operation of the incarnation fails, and it may not notice. Its responses from memory,
//! and its errors, would reach clients that another node could serve. Therefore the incarnation is suspected before the
//! fencer begins, and gets no node lease even if it responds again. The suspicion can end only if all fencers have
//! failed. The leader proposes this entry only after the last node lease that it granted to the incarnation has
//! expired. An incarnation that responds before that is not affected.

use holdfast_proto::types::NodeId;

use crate::apply::*;
use crate::state::NodeStatus;

impl StateTransition<'_> {
    /// Adds `fencer` to the fencers of the incarnation while it is `in_progress`, and removes it after it has failed.
    pub(in crate::apply) fn record_fencing(
        &mut self,
        incarnation: NodeIncarnation,
        fencer: NodeId,
        in_progress: bool,
    ) -> CommandResult {
        if !self.state.is_current(incarnation) {
            return Err(CommandRefusal::NodeGone);
        }
        self.state.node(fencer).ok_or(CommandRefusal::NotFound)?;
        let Some(record) = self.state.nodes.get_mut(&incarnation.node) else {
            return Err(CommandRefusal::NodeGone);
        };
        if !in_progress {
            record.fencers.remove(&fencer);
            return Ok(Outcome::Done);
        }
        record.fencers.insert(fencer);
        if record.status == NodeStatus::Live {
            record.status = NodeStatus::Suspected { fencer };
            self.record_holder_suspected(incarnation);
        }
        Ok(Outcome::Done)
    }

    /// Removes a node that has left the cluster from all sets of fencers, because it will not report its results. A
    /// fencer that only restarts stays in them: it may have succeeded just before it ended. Another fencer's proof
    /// resolves that, or its own next failure.
    pub(in crate::apply) fn remove_fencer(&mut self, fencer: NodeId) {
        let nodes: Vec<NodeId> = self.state.nodes().map(|(node, _)| node).collect();
        for node in nodes {
            if let Some(record) = self.state.nodes.get_mut(&node) {
                record.fencers.remove(&fencer);
            }
        }
    }
}
