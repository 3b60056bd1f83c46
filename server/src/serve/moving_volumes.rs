//! Connects each moving volume of the configuration with its device, and opens its file system after each mount.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{anyhow, bail};
use async_trait::async_trait;
use holdfast_cluster::command::ProgressMark;
use holdfast_cluster::handle::Cluster;
use holdfast_device::{
    DeviceError, DeviceKind, GenerationStamp, StampError, VolumeDevice, VolumeGrant,
};
use holdfast_host::config::NodeConfig;
use holdfast_mounter::{EmulatedDevice, HelperDevice};
use holdfast_node::Node;
use holdfast_node::moving_volumes::{self, MountOpener, VolumePorts};
use holdfast_proto::types::{Guid, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::VolumeIdFile;

use super::storage::{ExistingId, VolumeManager, random_id, record_volume_id, run_blocking};
use super::{generation_file, progress_file};

/// Starts tasks that run until the process exits.
pub fn start(config: &NodeConfig, node: &Arc<Node>, volumes: &Arc<VolumeManager>) {
    for (id, settings) in &config.devices {
        let path = config.volumes[id].clone();
        let device: Arc<dyn VolumeDevice> = match settings.kind {
            DeviceKind::Emulated => Arc::new(EmulatedDevice::new(&path, config.id.0)),
            _ => Arc::new(HelperDevice::new(Path::new(holdfast_mounter::SOCKET), id.0)),
        };
        let cluster = Arc::clone(&node.cluster);
        let is_replicated = settings.kind.is_replicated();
        let volumes = Arc::clone(volumes);
        let opener = Arc::new(LocalMountOpener { id: *id, path, is_replicated, cluster, volumes });
        let user_id = Some(rustix::process::geteuid().as_raw());
        tokio::spawn(moving_volumes::start(
            node,
            VolumePorts { id: *id, is_replicated, user_id, device, opener },
        ));
    }
}

struct LocalMountOpener {
    id: VolumeId,
    path: PathBuf,
    is_replicated: bool,
    cluster: Arc<dyn Cluster>,
    volumes: Arc<VolumeManager>,
}

#[async_trait]
impl MountOpener for LocalMountOpener {
    async fn open(&self, grant: VolumeGrant) -> Result<Arc<dyn Vfs>, DeviceError> {
        let opened = async {
            self.verify_id_file(grant).await?;
            self.volumes.open_moving(self.id, &self.path).await
        };
        opened.await.map_err(|error| describe(&self.path, &error))
    }

    async fn read_stamp(&self) -> Result<Option<GenerationStamp>, DeviceError> {
        let stamp = self.on_mount(generation_file::read).await;
        stamp.map_err(|error| describe(&generation_file::path(&self.path), &error))
    }

    async fn write_stamp(&self, stamp: GenerationStamp) -> Result<(), StampError> {
        let written = self.on_mount(move |root| generation_file::write(root, stamp)).await;
        written.map_err(|error| describe_write(&generation_file::path(&self.path), &error))
    }

    async fn read_progress(&self) -> Result<u64, DeviceError> {
        let counter = self.on_mount(progress_file::read).await;
        counter.map_err(|error| describe(&progress_file::path(&self.path), &error))
    }

    async fn advance_progress(&self) -> Result<ProgressMark, StampError> {
        let is_replicated = self.is_replicated;
        let mark = self.on_mount(move |root| progress_file::advance(root, is_replicated)).await;
        mark.map_err(|error| describe_write(&progress_file::path(&self.path), &error))
    }
}

fn describe_write(path: &Path, error: &anyhow::Error) -> StampError {
    match error.downcast_ref().map(io::Error::kind) {
        Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => StampError::NoSpace,
        _ => describe(path, error).into(),
    }
}

fn describe(path: &Path, error: &anyhow::Error) -> DeviceError {
    let remedy = match error.downcast_ref().map(io::Error::kind) {
        Some(io::ErrorKind::PermissionDenied) => {
            ". The node's user must have the same id on all hosts, and own the volume's root and .holdfast. To change \
             their owner, mount the volume by hand, run chown, and unmount it"
        }
        _ => "",
    };
    DeviceError(format!("{}: {error}{remedy}", path.display()))
}

impl LocalMountOpener {
    /// Compares the volume id file with the log. Writes both for a new volume, and for a forced grant of another file system.
    async fn verify_id_file(&self, grant: VolumeGrant) -> anyhow::Result<()> {
        let id = self.id;
        let cluster_id = self.volumes.cluster_id();
        let recorded_id = self.cluster.state().volume_guid(id);
        let found = self.on_mount(VolumeIdFile::read).await?;
        let is_ours = |file: &VolumeIdFile| file.cluster == cluster_id && file.volume == id;
        let matches_log =
            |file: &VolumeIdFile| recorded_id.is_none_or(|it: Guid| it == file.random_id);
        match found {
            Some(file) if is_ours(&file) && (matches_log(&file) || file.adopted) => {
                if recorded_id == Some(file.random_id) && !file.adopted {
                    return Ok(());
                }
            }
            None if recorded_id.is_none() => {
                self.on_mount(move |root| VolumeIdFile::create(root, cluster_id, id, random_id()))
                    .await?;
            }
            _ if grant.is_forced => {
                self.on_mount(move |root| VolumeIdFile::adopt(root, cluster_id, id, random_id()))
                    .await?;
            }
            _ => bail!(
                "this is not the file system that the cluster has served as volume {0}. Check the device. To continue with \
                 it anyway, see `holdfast volume force {0} --help`",
                id.0
            ),
        }
        let mut file = self
            .on_mount(VolumeIdFile::read)
            .await?
            .ok_or_else(|| anyhow!("its id file is gone"))?;
        record_volume_id(&*self.cluster, &file, ExistingId::Replace).await?;
        if std::mem::take(&mut file.adopted) {
            self.on_mount(move |root| file.replace(root)).await?;
        }
        Ok(())
    }

    async fn on_mount<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let root = self.path.clone();
        run_blocking(move || call(&root)).await
    }
}
