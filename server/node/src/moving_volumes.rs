//! Gives the [keeper of volumes](holdfast_keeper) its ports to this node.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::ClusterState;
pub use holdfast_keeper::moving_volumes::{MountOpener, VolumePorts};
use holdfast_keeper::ports::{self, Clients, Log, Runtime, Storage};
use holdfast_keeper::response_hold::ResponseHold;
use holdfast_keeper::storage_health::StorageHealth;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::{ProbeDepth, Vfs, VfsError, VfsResult};

use crate::Node;
use crate::planned_stop::StopScope;
use crate::request::submit::submit_until_decided;
use crate::volume::Volume;

/// Returns the task that keeps one moving volume. It is boxed so that it is compiled in this crate.
pub fn start(node: &Arc<Node>, ports: VolumePorts) -> BoxFuture<'static, ()> {
    Box::pin(holdfast_keeper::moving_volumes::start(node, ports))
}

impl ports::Node for Node {}

impl Runtime for Node {
    fn now(&self) -> Duration {
        self.clock.boot()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn sleep_until_poll(&self, interval: Duration) {
        shared_ticks::sleep(interval).await;
    }

    fn random_number(&self) -> u64 {
        self.random.next_u64()
    }
}

impl Log for Node {
    fn incarnation(&self) -> NodeIncarnation {
        self.cluster.incarnation()
    }

    fn state(&self) -> Arc<ClusterState> {
        self.cluster.state()
    }

    async fn catch_up(&self) -> bool {
        self.cluster.read_index().await.is_ok()
    }

    async fn submit_once(&self, command: Command) -> Option<Outcome> {
        self.cluster.submit(command).await.ok()
    }

    async fn submit(&self, command: Command) -> Option<Outcome> {
        submit_until_decided(self, command, "the state of a moving volume").await
    }

    fn report_stuck(&self, incarnation: NodeIncarnation) {
        self.cluster.report_stuck(incarnation);
    }

    fn has_lease_at(&self, time: Duration) -> bool {
        self.cluster.node_lease().is_valid_at(time)
    }

    async fn wait_for_lease(&self) -> bool {
        self.cluster.node_lease().wait_until_valid(&*self.clock).await
    }

    fn is_fenced(&self) -> bool {
        self.cluster.node_lease().is_fenced()
    }
}

impl Storage for Node {
    type Mount = Arc<dyn Vfs>;
    type Volume = Volume;

    fn health(&self) -> &StorageHealth {
        &self.storage_health
    }

    fn volume(&self, id: VolumeId) -> Option<Volume> {
        self.volumes.get(id)
    }

    fn add_volume(&self, vfs: Arc<dyn Vfs>) {
        self.volumes.insert(self.new_volume(vfs));
    }

    fn remove_volume(&self, id: VolumeId) -> Option<Volume> {
        let volume = self.volumes.remove(id);
        self.watches.forget_volume(id);
        volume
    }

    fn is_referenced(&self, id: VolumeId) -> bool {
        self.volumes.is_referenced(id)
    }

    fn has_clones(volume: &Volume) -> bool {
        volume.has_clones()
    }

    async fn probe(&self, volume: &Volume, depth: ProbeDepth) -> VfsResult<()> {
        let result = volume.probe(self.issuer(), depth).await;
        if let Err(VfsError::Fenced) = result {
            self.mark_fenced_by_storage();
        }
        result
    }

    async fn sync_names(&self, volume: &Volume) -> VfsResult<()> {
        let Ok(namespace) = volume.enter(&self.gate).await else { return Ok(()) };
        namespace.sync_all_names(self.issuer()).await
    }

    fn operations_begun(&self) -> u64 {
        self.gate.operations_begun()
    }

    fn oldest_operation_start(&self) -> Option<Duration> {
        self.gate.oldest_start()
    }
}

impl Clients for Node {
    fn response_hold(&self) -> &ResponseHold {
        &self.gate.response_hold
    }

    fn is_draining(&self) -> bool {
        self.service.is_draining() && !self.handovers.is_receiving()
    }

    fn are_volume_clients_at_rest(self: &Arc<Node>, volume: VolumeId) -> bool {
        self.are_clients_at_rest(StopScope::Volume(volume))
    }

    fn disconnect_clients_of(&self, volume: VolumeId, reason: &'static str) {
        for session in self.sessions.all().iter().filter(|session| session.uses_volume(volume)) {
            for connection in session.connections() {
                connection.close(reason);
            }
        }
    }

    async fn return_delegations(&self, volume: VolumeId) {
        self.return_delegations_where(|dir| dir.volume == volume).await;
    }
}
