//! What a node knows before it serves: the state in its data directory, and the updates that it waits for.

use std::sync::{Arc, OnceLock};

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;

use crate::handle::Cluster;
use crate::raft::replica::LocalReplica;
use crate::state::ClusterState;

/// Shows a node that is starting. Without a quorum, or at the version barrier, a node can stay in that state for long.
#[derive(Default)]
pub struct StartupView {
    replica: OnceLock<Arc<LocalReplica>>,
    missing_updates: Mutex<Vec<NodeId>>,
    waiting_member: Mutex<Option<Arc<dyn Cluster>>>,
}

impl StartupView {
    pub(super) fn set_replica(&self, replica: Arc<LocalReplica>) {
        // A process starts its node once.
        let _ = self.replica.set(replica);
    }

    /// The state and the index of its last entry. None until the data directory is read, and for a node without a log.
    pub fn state(&self) -> Option<(Arc<ClusterState>, u64)> {
        let replica = self.replica.get()?;
        let current = (replica.state(), replica.applied_index());
        current.0.cluster().is_some().then_some(current)
    }

    pub(super) fn set_missing_updates(&self, nodes: Vec<NodeId>) {
        *self.missing_updates.lock() = nodes;
    }

    /// The members that keep this node at the version barrier.
    pub fn missing_updates(&self) -> Vec<NodeId> {
        self.missing_updates.lock().clone()
    }

    pub(super) fn set_waiting_member(&self, member: Arc<dyn Cluster>) {
        *self.waiting_member.lock() = Some(member);
    }

    /// The node, if it has had to wait at the version barrier. Administrators remove and fence other members through it.
    pub fn waiting_member(&self) -> Option<Arc<dyn Cluster>> {
        self.waiting_member.lock().clone()
    }
}
