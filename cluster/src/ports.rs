//! The ports through which a node gets time, randomness, fencing and the state of its storage. The simulator implements
//! each of them itself.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_proto::types::VolumeId;

use crate::command::{FenceProof, NodeIdentity, NodeIncarnation, StorageClient, VolumeTrouble};

/// A node's clocks. Decisions that nodes share do not depend on them: replicated time comes from the log.
pub trait Clock: Send + Sync {
    /// Time since the host booted. Includes suspension, and pauses of a virtual machine as far as they can be detected.
    /// Node leases are measured on this clock.
    fn boot(&self) -> Duration;
    /// Wall-clock time since 1970 UTC: file times and logs only.
    fn wall(&self) -> Duration;
}

/// Random bytes for identifiers, challenges and nonces.
pub trait RandomSource: Send + Sync {
    /// Fills `out`; a source that fails ends the process.
    fn fill(&self, out: &mut [u8]);

    /// Eight random bytes, as a number.
    fn next_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}

/// The storage of a node that has not joined yet. Without its storage a node votes, but starts no incarnation.
pub trait StorageCheck: Send + Sync {
    /// Allows the node to look for its volumes, and to open them. May be called again.
    fn begin(&self) {}
    /// The volumes that the node still waits for, by id. Must not block.
    fn volume_troubles(&self) -> Vec<VolumeTrouble>;
    /// The longest time for which a node that is fenced repeatedly waits. `None` unless the host gets its storage back
    /// by itself: [`StorageCheck::restore`] is then never called.
    fn max_rejoin_delay(&self) -> Option<Duration> {
        None
    }
    /// Lets the host start to restore its access to the storage. Called once, when the log shows no live or suspected
    /// incarnation of this node. `fenced` is the previous incarnation, unless there was none or it has left gracefully.
    fn restore(&self, _fenced: Option<NodeIdentity>) {}
    /// The clients through which the new incarnation reaches its volumes, once there are no troubles.
    fn storage_clients(&self) -> Vec<StorageClient> {
        Vec::new()
    }
}

/// For nodes that have no storage to wait for.
pub struct NoStorage;

impl StorageCheck for NoStorage {
    fn volume_troubles(&self) -> Vec<VolumeTrouble> {
        Vec::new()
    }
}

/// Why there is no proof.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FenceError {
    /// The fencer has no way to reach that incarnation (another host, no command configured).
    #[error("this node cannot fence node {node}: {1}", node = .0.node.0)]
    Unsupported(NodeIncarnation, String),
    /// The fencer has tried, and cannot tell whether the incarnation has ended.
    #[error("fencing node {node} has failed: {1}", node = .0.node.0)]
    NoProof(NodeIncarnation, String),
}

/// Brings the proof that an incarnation cannot touch the storage any more.
#[async_trait]
pub trait Fencer: Send + Sync {
    /// Called when the incarnation joins. A fencer of the same host opens a pidfd here, because the pid may belong to
    /// another process later.
    fn prepare(&self, incarnation: NodeIncarnation, identity: &NodeIdentity);
    /// Resolves when the incarnation ends by itself, if this host can observe it. Otherwise never.
    async fn wait_for_exit(&self, incarnation: NodeIncarnation, identity: &NodeIdentity);
    /// How to fence the volumes on which an incarnation may still do something. All groups are fenced at the same time,
    /// each with a proof of its own. An empty group stands for all volumes.
    fn volume_groups(&self, _held_volumes: &BTreeSet<VolumeId>) -> Vec<Vec<VolumeId>> {
        vec![Vec::new()]
    }
    /// True if the incarnation ran on this host, and the host has booted since. Its kernel is gone, and with it
    /// everything that it still had to write. [`Fencer::fence`] then cuts off nothing.
    fn has_rebooted_since(&self, _identity: &NodeIdentity) -> bool {
        false
    }
    /// True if [`Fencer::fence`] hits this incarnation alone, and neither its host nor a later incarnation there.
    fn spares_successor(&self, _identity: &NodeIdentity) -> bool {
        false
    }
    /// True if the join of a restarted process proves the end of the incarnation on `volumes`. [`Fencer::fence`] is then
    /// held back, or cancelled, when such a process connects.
    fn is_restart_a_proof(&self, _identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        false
    }
    /// True if [`Fencer::fence`] may cut the incarnation off while its process runs on. The log must then record the
    /// attempt before it begins.
    fn may_leave_running(&self, _identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        false
    }
    /// Makes sure that the incarnation can do nothing more on the volumes of a group, and returns the
    /// proof. May be called again after a failure.
    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError>;
}
