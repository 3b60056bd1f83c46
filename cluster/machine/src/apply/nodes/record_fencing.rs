//! Records that a life is about to be cut off from its storage by something that does not end its process.
//!
//! After the cut, every storage operation of the life fails, and it may not notice. Its answers from memory, and its
//! errors, would reach clients that another node could serve. Therefore the life is suspected before the fencer begins,
//! and it gets no node lease even if it responds again. Only if all fencers have failed can the suspicion end. The
//! leader proposes this entry only after its last lease to the life has expired. A life that responds before that goes
//! on unharmed.

use holdfast_proto::types::NodeId;

use crate::apply::*;
use crate::state::NodeStatus;

impl StateTransition<'_> {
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

    /// Forgets what a removed node was fencing, because it will not report the results. A fencer that begins a new life
    /// is not forgotten: it may have succeeded just before its end. Another fencer's proof settles that, or its own
    /// next failure.
    pub(in crate::apply) fn remove_fencer(&mut self, fencer: NodeId) {
        let nodes: Vec<NodeId> = self.state.nodes().map(|(node, _)| node).collect();
        for node in nodes {
            if let Some(record) = self.state.nodes.get_mut(&node) {
                record.fencers.remove(&fencer);
            }
        }
    }
}
