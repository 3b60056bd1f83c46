//! Makes this host's mounts agree with the owners of moving volumes in the log.
//!
//! Invariants: a volume is among the node's volumes only while its device is attached for the current grant. Clients use it
//! only while the log names this incarnation as its server.

mod decisions;
mod device_monitor;
mod device_report;
mod generation;
mod ownership;
mod progress;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join3;
use holdfast_cluster::command::{ClusterCommand, Command, ProgressMark, VolumeStep};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{MovingVolume, VolumeOwner};
use holdfast_cluster::{inconsistency, version};
use holdfast_device::{DeviceError, GenerationStamp, StampError, VolumeDevice, VolumeGrant};
use holdfast_proto::types::VolumeId;
use holdfast_vfs::Vfs;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ports::Node;
use device_report::DeviceObservations;

/// How often the state is checked. Waiting for its changes would wake these tasks for every request of a client.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Reaches the file system of a volume that is mounted.
#[async_trait]
pub trait MountOpener<Mount = Arc<dyn Vfs>>: Send + Sync {
    /// Fails if the file system is not the cluster's volume, unless the grant is forced.
    async fn open(&self, grant: VolumeGrant) -> Result<Mount, DeviceError>;

    /// `None` if the volume has no stamp, or a damaged one.
    async fn read_stamp(&self) -> Result<Option<GenerationStamp>, DeviceError>;

    /// Returns when the stamp is stable. After a crash, the volume has this stamp or the one before it.
    async fn write_stamp(&self, stamp: GenerationStamp) -> Result<(), StampError>;

    /// The counter of the last [`ProgressMark`]. 0 if the volume has none, or a damaged one.
    async fn read_progress(&self) -> Result<u64, DeviceError>;

    /// Increments the counter. Returns when it is stable on all disks that are in use.
    async fn advance_progress(&self) -> Result<ProgressMark, StampError>;
}

/// One moving volume of this node's configuration.
pub struct VolumePorts<Mount = Arc<dyn Vfs>> {
    pub id: VolumeId,
    pub is_replicated: bool,
    /// The account of this process, if files have owners.
    pub user_id: Option<u32>,
    pub device: Arc<dyn VolumeDevice>,
    pub opener: Arc<dyn MountOpener<Mount>>,
}

/// Declares the volume to the node, which then refuses its clients until it is granted. The returned task runs as long as
/// the incarnation.
pub fn start<N: Node>(
    node: &Arc<N>,
    ports: VolumePorts<N::Mount>,
) -> impl Future<Output = ()> + use<N> {
    node.health().add_moving_volume(ports.id);
    let keeper = VolumeKeeper {
        node: Arc::clone(node),
        ports,
        observations: Mutex::default(),
        inspection_requested: Notify::new(),
        stamp_turn: tokio::sync::Mutex::default(),
        has_ended: AtomicBool::new(false),
    };
    async move {
        // An older log has no generations, so a stale copy would be served.
        if keeper.node.state().version() < version::RELEASE_0_5 {
            return inconsistency::report("a moving volume is kept below state version 24");
        }
        let device =
            join3(keeper.inspect_periodically(), keeper.answer_queries(), keeper.send_heartbeats());
        let log =
            join3(keeper.report_changes(), keeper.follow_grants(), keeper.advance_generations());
        join3(device, log, keeper.mark_progress()).await;
    }
}

struct VolumeKeeper<N: Node> {
    node: Arc<N>,
    ports: VolumePorts<N::Mount>,
    observations: Mutex<DeviceObservations>,
    /// Notified after this node has changed the device.
    inspection_requested: Notify,
    /// Held from the reading of the log's generation until the log has decided about the next, so that a late stamp never
    /// replaces a newer one.
    stamp_turn: tokio::sync::Mutex<()>,
    /// A submit has shown that this incarnation has ended.
    has_ended: AtomicBool,
}

impl<N: Node> VolumeKeeper<N> {
    fn record(&self) -> Option<MovingVolume> {
        self.node.state().moving_volume(self.ports.id).cloned()
    }

    /// The epoch and the grant, if this incarnation owns the volume.
    fn own_grant(&self) -> Option<(u64, VolumeOwner)> {
        let state = self.node.state();
        let volume = state.moving_volume(self.ports.id)?;
        let own = volume.owner.filter(|owner| owner.incarnation == self.node.incarnation());
        own.map(|owner| (volume.epoch, owner))
    }

    /// `None` if this incarnation has ended. A refusal means that the state has moved on, which the next poll finds.
    async fn submit(&self, epoch: u64, step: VolumeStep) -> Option<Outcome> {
        let command =
            Command::Cluster(ClusterCommand::ChangeVolume { volume: self.ports.id, epoch, step });
        let outcome = self.node.submit(command).await;
        self.has_ended.fetch_or(outcome.is_none(), Ordering::Relaxed);
        outcome
    }
}
