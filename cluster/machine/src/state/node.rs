//! Nodes and their incarnations.
//!
//! Invariant: an incarnation that has ended never comes back; its node joins under a new one.

use std::collections::BTreeSet;

use holdfast_proto::types::{Incarnation, NodeId, VolumeId};

use crate::command::{FenceProof, NodeIdentity, NodeIncarnation, VolumeTrouble};

/// A node's latest incarnation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct NodeRecord {
    pub identity: NodeIdentity,
    pub incarnation: Incarnation,
    /// The upper half of the session ids of this incarnation.
    pub session_prefix: u32,
    /// The sequence of the join's submit: a repeated submit gets the same outcome, and is not executed again.
    pub join_sequence: u64,
    pub status: NodeStatus,
    /// The volumes that still need a fence proof. Empty unless the incarnation is partially fenced.
    pub unfenced_volumes: BTreeSet<VolumeId>,
    /// Nodes that are fencing the incarnation now. Until all of them have failed, it stays suspected.
    pub fencers: BTreeSet<NodeId>,
    /// The volumes that the incarnation cannot serve. After its end: those that the node waits for before it joins
    /// again.
    pub volume_troubles: Vec<VolumeTrouble>,
}

/// Status of an incarnation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum NodeStatus {
    /// The node responds.
    Live,
    /// The node does not respond. `fencer` must obtain a fence proof.
    Suspected { fencer: NodeId },
    /// The incarnation can no longer access the storage.
    Ended(IncarnationEnd),
}

/// How an incarnation ended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum IncarnationEnd {
    /// A fence proof has shown that the incarnation can write no more.
    Fenced(FenceProof),
    /// The node has left gracefully, after it had sealed its gate and drained its I/O.
    Left,
}

impl NodeRecord {
    /// The incarnation that this record is about.
    pub fn node_incarnation(&self, node: NodeId) -> NodeIncarnation {
        NodeIncarnation { node, number: self.incarnation }
    }

    /// True once other nodes may take over what the incarnation owned.
    pub fn has_ended(&self) -> bool {
        matches!(self.status, NodeStatus::Ended(_))
    }
}

/// An incarnation that has ended with too many opens for one entry. Its sessions stay until later entries end them. To
/// other clients they look like sessions whose loss the server has not noticed yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LostIncarnation {
    pub incarnation: NodeIncarnation,
    /// The node may not have reported all changes to watching clients.
    pub was_fenced: bool,
    /// Writes that were not stable may be lost.
    pub lost_page_cache: bool,
}
