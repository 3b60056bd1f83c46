//! Removes a node from the cluster permanently. Its id is never used again.

use holdfast_proto::types::NodeId;

use crate::apply::opens::open_end::SurvivalRule;
use crate::apply::*;
use crate::state::{IncarnationEnd, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn remove_node(&mut self, node: NodeId) -> CommandResult {
        if self.state.is_removed(node) {
            return Ok(Outcome::Done);
        }
        if self.state.removed_nodes.len() >= limits::REMOVED_NODES {
            return Err(CommandRefusal::InsufficientResources);
        }
        if let Some(record) = self.state.node(node) {
            let incarnation = record.node_incarnation(node);
            let ended = record.has_ended();
            // Only the node itself can report that it has sealed its gate and drained its I/O.
            if !ended && incarnation != self.submitter() {
                return Err(CommandRefusal::NodeLives);
            }
            // Another node must be there to carry out what this one had begun.
            let is_last_node =
                self.state.nodes().all(|(id, other)| id == node || other.has_ended());
            if is_last_node {
                return Err(CommandRefusal::InUse);
            }
            self.end_incarnation(incarnation, IncarnationEnd::Left, SurvivalRule::Reclaimable);
            self.forget_kernel_of(node);
            let removed = self.state.nodes.remove(&node);
            invariant!(
                removed.is_some_and(|record| record.has_ended()),
                "a node is removed after its end"
            );
        }
        if let Some(cluster) = self.state.cluster_mut() {
            cluster.coherence_records.retain(|record| record.node != node);
        }
        self.remove_fencer(node);
        self.state.removed_nodes.insert(node);
        Ok(Outcome::Done)
    }
}
