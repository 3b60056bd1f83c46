//! Nodes and their lives.
//!
//! Invariant: a life that ended never comes back; the same node joins under a new incarnation.

use std::collections::BTreeSet;

use holdfast_proto::types::{Incarnation, NodeId, VolumeId};

use crate::command::{FenceProof, NodeIdentity, NodeIncarnation, VolumeTrouble};

/// A node's latest life.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct NodeRecord {
    pub identity: NodeIdentity,
    pub incarnation: Incarnation,
    /// The upper half of the session ids of this life.
    pub session_prefix: u32,
    /// The sequence of the join's submit: a repeat of it is answered, not carried out again.
    pub join_sequence: u64,
    pub status: NodeStatus,
    /// Volumes of a doomed life for which there is no proof yet.
    pub unfenced_volumes: BTreeSet<VolumeId>,
    /// Nodes that are cutting the life off from its storage. Until all of them have failed, the life stays suspected.
    pub fencers: BTreeSet<NodeId>,
    /// The volumes that the life cannot serve. After its end: those that the node waits for before it joins again.
    pub volume_troubles: Vec<VolumeTrouble>,
}

/// Status of a life.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum NodeStatus {
    /// The node responds.
    Live,
    /// The node does not respond. `fencer` is to bring the proof of its end.
    Suspected { fencer: NodeId },
    /// The life is over: it cannot touch the storage any more.
    Ended(IncarnationEnd),
}

/// How a life ended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum IncarnationEnd {
    /// A proof has shown that the life can do no more.
    Fenced(FenceProof),
    /// The node has left in order, after it had sealed its gate and drained its I/O.
    Left,
}

impl NodeRecord {
    /// The life that this record is about.
    pub fn node_incarnation(&self, node: NodeId) -> NodeIncarnation {
        NodeIncarnation { node, number: self.incarnation }
    }

    /// True once other nodes may take over what the life owned.
    pub fn has_ended(&self) -> bool {
        matches!(self.status, NodeStatus::Ended(_))
    }
}
