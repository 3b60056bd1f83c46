//! The node's use of the mounted file system: its open volume, its probes, and the generation file.

use std::sync::Arc;

use async_trait::async_trait;
use holdfast_device::{DeviceError, GenerationStamp, StampError, VolumeGrant};
use holdfast_proto::types::VolumeId;

use super::cluster::Ended;
use super::{Gate, Issuer};
use crate::faults::{Condition, Part};
use crate::kernel::content::Write;
use crate::kernel::mounts::Reference;
use crate::kernel::{self, IoError};
use crate::moving_volumes::MountOpener;
use crate::runtime::mutex::Mutex;
use crate::world::{self, VOLUME};

pub trait Vfs: Send + Sync {
    fn reference(&self) -> &Reference;
}

impl Vfs for Reference {
    fn reference(&self) -> &Reference {
        self
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProbeDepth {
    Read,
    Write,
}

#[derive(Debug)]
#[expect(dead_code, reason = "the storage monitor names errors that only other storage has")]
pub enum VfsError {
    Unavailable,
    Fenced,
    Io,
}

impl std::fmt::Display for VfsError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
        write!(formatter, "{self:?}")
    }
}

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

#[derive(Clone)]
pub struct Volume(Arc<dyn Vfs>);

impl Volume {
    pub fn new(vfs: Arc<dyn Vfs>) -> Volume {
        Volume(vfs)
    }

    pub fn id(&self) -> VolumeId {
        VOLUME
    }

    pub fn reference(&self) -> &Reference {
        self.0.reference()
    }

    pub fn has_clones(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub async fn enter(&self, gate: &Gate) -> Result<&Volume, Ended> {
        gate.wait_for_node_lease().await.map(|()| self)
    }

    pub async fn sync_all_names(&self, issuer: Issuer) -> Result<(), VfsError> {
        self.probe(issuer, ProbeDepth::Write).await
    }

    pub async fn probe(&self, _: Issuer, depth: ProbeDepth) -> Result<(), VfsError> {
        let probe = system_call(self.reference().clone(), async move |file_system| match depth {
            ProbeDepth::Read => file_system.stat().await,
            ProbeDepth::Write => file_system.write(Write::Journal).await,
        });
        probe.await.map_err(|IoError| VfsError::Io)
    }
}

#[derive(Default)]
pub struct Volumes(Mutex<Option<Volume>>);

impl Volumes {
    pub fn get(&self) -> Option<Volume> {
        self.0.lock().clone()
    }

    pub fn insert(&self, volume: Volume) {
        *self.0.lock() = Some(volume);
    }

    pub fn remove(&self, _: VolumeId) -> Option<Volume> {
        self.0.lock().take()
    }

    pub fn is_referenced(&self, _: VolumeId) -> bool {
        self.0.lock().as_ref().is_some_and(Volume::has_clones)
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
impl MountOpener for Opener {
    async fn open(&self, _: VolumeGrant) -> Result<Arc<dyn Vfs>, DeviceError> {
        let root = self.open_root()?;
        system_call(root.clone(), async |root| root.read().await).await?;
        Ok(Arc::new(root))
    }

    async fn read_stamp(&self) -> Result<Option<GenerationStamp>, DeviceError> {
        let content = system_call(self.open_root()?, async |root| root.read().await).await;
        Ok(content?.stamp)
    }

    async fn write_stamp(&self, stamp: GenerationStamp) -> Result<(), StampError> {
        let host = self.host;
        // Btrfs needs space even to overwrite the file.
        if world::with(|world| world.has(Part::Volume, Condition::Full)) {
            return Err(StampError::NoSpace);
        }
        let written = system_call(self.open_root()?, async move |root| {
            root.write(Write::Stamp(stamp)).await?;
            world::with(|world| world.step(host, format_args!("has written {stamp:?}")));
            Ok::<(), IoError>(())
        });
        Ok(written.await.map_err(DeviceError::from)?)
    }
}
