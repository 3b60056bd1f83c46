//! What a node knows before it has joined: the state in its data directory.

use std::sync::{Arc, OnceLock};

use crate::raft::replica::LocalReplica;
use crate::state::ClusterState;

/// Shows the replica of a node that is starting. Without a quorum, a node can stay in that state for long.
#[derive(Default)]
pub struct StartupView(OnceLock<Arc<LocalReplica>>);

impl StartupView {
    pub(super) fn set_replica(&self, replica: Arc<LocalReplica>) {
        // A process starts its node once.
        let _ = self.0.set(replica);
    }

    /// The state and the index of its last entry. None until the data directory is read, and for a node without a log.
    pub fn state(&self) -> Option<(Arc<ClusterState>, u64)> {
        let replica = self.0.get()?;
        let current = (replica.state(), replica.applied_index());
        current.0.cluster().is_some().then_some(current)
    }
}
