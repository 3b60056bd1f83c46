//! What the keeper uses of its node. The port to the device is [`holdfast_device::VolumeDevice`].

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::{ProbeDepth, VfsResult};

use crate::response_hold::ResponseHold;
use crate::storage_health::StorageHealth;

/// One incarnation of a node.
pub trait Node: Runtime + Log + Storage + Clients + Send + Sync + 'static {}

pub trait Runtime {
    /// The boot clock, on which node leases are measured.
    fn now(&self) -> Duration;
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;
    /// Sleeps between two polls of the state. The pause may differ from `interval`, so that an idle node wakes less often.
    fn sleep_until_poll(&self, interval: Duration) -> impl Future<Output = ()> + Send;
    fn random_number(&self) -> u64;
}

/// The replicated log, and this incarnation's node lease.
pub trait Log {
    fn incarnation(&self) -> NodeIncarnation;
    /// This node's replica, which may be behind the leader's.
    fn state(&self) -> Arc<ClusterState>;
    /// Waits until the replica has all that the leader has committed. False if no leader has replied.
    fn catch_up(&self) -> impl Future<Output = bool> + Send;
    /// `None` if the outcome is unknown.
    fn submit_once(&self, command: Command) -> impl Future<Output = Option<Outcome>> + Send;
    /// Repeats the command until its outcome is known, so it may be applied twice. `None` if the incarnation has ended.
    fn submit(&self, command: Command) -> impl Future<Output = Option<Outcome>> + Send;
    /// Asks the leader to have another node fenced.
    fn report_stuck(&self, incarnation: NodeIncarnation);
    fn has_lease_at(&self, time: Duration) -> bool;
    /// False if the incarnation has ended.
    fn wait_for_lease(&self) -> impl Future<Output = bool> + Send;
    fn is_fenced(&self) -> bool;
}

/// The volumes that the node has open.
pub trait Storage {
    /// The file system that a [`MountOpener`](crate::moving_volumes::MountOpener) has reached.
    type Mount: Send + Sync;
    /// A reference to an open volume, which keeps its mount busy.
    type Volume: Send + Sync;

    fn health(&self) -> &StorageHealth;
    fn volume(&self, id: VolumeId) -> Option<Self::Volume>;
    fn add_volume(&self, mount: Self::Mount);
    fn remove_volume(&self, id: VolumeId) -> Option<Self::Volume>;
    /// True if the volume is open, and a tree connect or a request in flight has a reference to it.
    fn is_referenced(&self, id: VolumeId) -> bool;
    /// True until `volume` is the last reference.
    fn has_clones(volume: &Self::Volume) -> bool;
    /// A node that the storage refuses as fenced ends its incarnation.
    fn probe(
        &self,
        volume: &Self::Volume,
        depth: ProbeDepth,
    ) -> impl Future<Output = VfsResult<()>> + Send;
    /// Makes all names stable. Does nothing if the incarnation has ended.
    fn sync_names(&self, volume: &Self::Volume) -> impl Future<Output = VfsResult<()>> + Send;
    /// How many storage operations have begun, on all volumes. Probes do not count.
    fn operations_begun(&self) -> u64;
    /// When the oldest operation in flight began.
    fn oldest_operation_start(&self) -> Option<Duration>;
}

/// The node's service to its clients.
pub trait Clients {
    fn response_hold(&self) -> &ResponseHold;
    /// True if the node is drained or shuts down.
    fn is_draining(&self) -> bool;
    /// True if no client of the volume is in the middle of something that it could not continue on another node.
    fn are_volume_clients_at_rest(self: &Arc<Self>, volume: VolumeId) -> bool;
    /// Closes the connections of sessions that use the volume, so that their clients reclaim their opens on another node.
    fn disconnect_clients_of(&self, volume: VolumeId, reason: &'static str);
    /// Tries to return the delegations of the volume's directories. The state shows which are left.
    fn return_delegations(&self, volume: VolumeId) -> impl Future<Output = ()> + Send;
}

/// Waits for `event`, but no longer than `limit`. True if it has happened.
pub(crate) async fn wait_at_most(
    runtime: &impl Runtime,
    limit: Duration,
    event: impl Future<Output = ()>,
) -> bool {
    tokio::select! {
        biased;
        () = event => true,
        () = runtime.sleep(limit) => false,
    }
}
