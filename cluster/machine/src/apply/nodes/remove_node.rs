//! Removes a node from the cluster. Its life is over for good, and its id is never used again.

use holdfast_proto::types::NodeId;

use crate::apply::opens::open_end::Survivors;
use crate::apply::*;
use crate::state::{NodeEnd, limits};

impl Transition<'_> {
    pub(in crate::apply) fn remove_node(&mut self, node: NodeId) -> Verdict {
        if self.state.is_removed(node) {
            return Ok(Outcome::Done);
        }
        if self.state.removed.len() >= limits::REMOVED_NODES {
            return Err(Refusal::InsufficientResources);
        }
        if let Some(record) = self.state.node(node) {
            let life = record.life(node);
            let ended = record.has_ended();
            // Only the node itself can report that it has sealed its gate and drained its I/O.
            if !ended && life != self.submitter() {
                return Err(Refusal::NodeLives);
            }
            // Another node must be there to carry out what this one had begun.
            let alone = self.state.nodes().all(|(id, other)| id == node || other.has_ended());
            if alone {
                return Err(Refusal::InUse);
            }
            self.end_life(life, NodeEnd::Left, Survivors::Reclaimable);
            self.state.nodes.remove(&node);
        }
        if let Some(cluster) = &mut self.state.cluster {
            cluster.coherence_records.retain(|record| record.node != node);
        }
        self.forget_fencer(node);
        self.state.removed.insert(node);
        Ok(Outcome::Done)
    }
}
