//! The node's use of the mounted file system: its open volume, its probes, and the files of generation and progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_device::{DeviceError, GenerationStamp, StampError, VolumeGrant};
use holdfast_keeper::moving_volumes::MountOpener;
use holdfast_keeper::ports::{Log, Storage};
use holdfast_keeper::storage_health::StorageHealth;
use holdfast_machine::command::ProgressMark;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::{ProbeDepth, VfsError, VfsResult};

use super::Node;
use crate::faults::{Condition, Part};
use crate::kernel::content::{PROGRESS_OFFSET, Write};
use crate::kernel::mounts::Reference;
use crate::kernel::{self, IoError};
use crate::rules::Rule;
use crate::world;

/// Runs `work` in the kernel. Until it returns, the node's process cannot exit.
pub fn system_call<T: Send + 'static>(
    file_system: Reference,
    work: impl AsyncFnOnce(&Reference) -> T + 'static,
) -> impl Future<Output = T> + Send {
    kernel::call(move |host| {
        world::with(|world| world.hosts[host].node_calls += 1);
        async move {
            let result = work(&file_system).await;
            drop(file_system);
            let is_killed = world::with(|world| {
                world.hosts[host].node_calls -= 1;
                !world.hosts[host].node.is_alive()
            });
            if is_killed {
                world::announce_change();
            }
            result
        }
    })
}

/// A node has one volume.
impl Storage for Node {
    type Mount = Reference;
    type Volume = Arc<Reference>;

    fn health(&self) -> &StorageHealth {
        &self.health
    }

    fn volume(&self, _: VolumeId) -> Option<Arc<Reference>> {
        self.volume.lock().clone()
    }

    fn add_volume(&self, root: Reference) {
        let is_kept = world::with(|world| world.follows(Rule::NodeKeepsVolumeOpen));
        *self.volume.lock() = is_kept.then(|| Arc::new(root));
    }

    fn remove_volume(&self, _: VolumeId) -> Option<Arc<Reference>> {
        self.volume.lock().take()
    }

    fn is_referenced(&self, _: VolumeId) -> bool {
        self.volume.lock().as_ref().is_some_and(Node::has_clones)
    }

    fn has_clones(volume: &Arc<Reference>) -> bool {
        Arc::strong_count(volume) > 1
    }

    async fn probe(&self, volume: &Arc<Reference>, depth: ProbeDepth) -> VfsResult<()> {
        let probe = system_call(Reference::clone(volume), async move |file_system| match depth {
            ProbeDepth::Read => file_system.stat().await,
            ProbeDepth::Write => file_system.write(Write::Journal).await,
        });
        probe.await.map_err(|IoError| VfsError::Io { operation: "probe", reason: "EIO".to_owned() })
    }

    async fn sync_names(&self, volume: &Arc<Reference>) -> VfsResult<()> {
        if !self.wait_for_lease().await {
            return Ok(());
        }
        self.probe(volume, ProbeDepth::Write).await
    }

    fn operations_begun(&self) -> u64 {
        self.operations_begun.load(Ordering::Relaxed)
    }

    fn oldest_operation_start(&self) -> Option<Duration> {
        *self.operation_start.lock()
    }
}

/// Reaches the file system by its mount point, as the real opener does.
pub struct Opener {
    pub host: usize,
}

impl Opener {
    fn open_root(&self) -> Result<Reference, DeviceError> {
        Reference::open(self.host).ok_or_else(|| DeviceError("Nothing is mounted.".to_owned()))
    }
}

#[async_trait]
impl MountOpener<Reference> for Opener {
    async fn open(&self, _: VolumeGrant) -> Result<Reference, DeviceError> {
        let root = self.open_root()?;
        system_call(root.clone(), async |root| root.read().await).await?;
        Ok(root)
    }

    async fn read_stamp(&self) -> Result<Option<GenerationStamp>, DeviceError> {
        let content = system_call(self.open_root()?, async |root| root.read().await).await;
        Ok(content?.stamp)
    }

    async fn write_stamp(&self, stamp: GenerationStamp) -> Result<(), StampError> {
        let host = self.host;
        require_space()?;
        let written = system_call(self.open_root()?, async move |root| {
            root.write(Write::Stamp(stamp)).await?;
            world::with(|world| world.step(host, format_args!("has written {stamp:?}")));
            Ok::<(), IoError>(())
        });
        Ok(written.await.map_err(DeviceError::from)?)
    }

    async fn read_progress(&self) -> Result<u64, DeviceError> {
        let content = system_call(self.open_root()?, async |root| root.read().await).await;
        Ok(content?.progress)
    }

    async fn advance_progress(&self) -> Result<ProgressMark, StampError> {
        require_space()?;
        let written = system_call(self.open_root()?, async |root| {
            let counter = root.read().await?.progress + 1;
            root.write(Write::Progress(counter)).await.map(|()| counter)
        });
        let counter = written.await.map_err(DeviceError::from)?;
        Ok(ProgressMark { counter, disk_offset: Some(PROGRESS_OFFSET), disk_value: counter })
    }
}

/// Btrfs needs space even to overwrite a file.
fn require_space() -> Result<(), StampError> {
    match world::with(|world| world.has(Part::Volume, Condition::Full)) {
        true => Err(StampError::NoSpace),
        false => Ok(()),
    }
}
