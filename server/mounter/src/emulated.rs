//! A device for trials without root: a directory that all nodes of one host share, and a record of who has it.
//!
//! The record orders the epochs as a real device does, but stops no write. The caller must end the old owner's process.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use holdfast_device::{
    AttachError, CopyPolicy, DetachMode, DeviceError, DeviceStatus, DiskFinding, DiskMark,
    MountState, OwnershipAnswer, OwnershipQuery, VolumeDevice, VolumeGrant,
};
use serde::{Deserialize, Serialize};

use crate::host::{Context, LocalHost, in_thread, json_file};

const RECORD_FILE: &str = "emulated-device.json";
const LOCK_FILE: &str = "emulated-device.lock";

/// One node's view of an emulated device.
#[derive(Clone, Debug)]
pub struct EmulatedDevice {
    state_directory: PathBuf,
    node: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The last attach. A detach keeps it, so that older grants are still refused.
    holder: Option<Holder>,
    /// The epoch of each node's mount. As a real mount does, it outlives the node's process.
    mounts: BTreeMap<u64, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Holder {
    node: u64,
    epoch: u64,
}

impl Record {
    fn mount_state(&self, node: u64) -> MountState {
        match self.mounts.get(&node) {
            None => MountState::Detached,
            Some(&epoch) if self.holder == Some(Holder { node, epoch }) => {
                MountState::Mounted { epoch }
            }
            Some(_) => MountState::Unusable,
        }
    }
}

impl EmulatedDevice {
    pub fn new(directory: &Path, node: u64) -> EmulatedDevice {
        EmulatedDevice { state_directory: directory.join(".holdfast"), node }
    }

    fn record_file(&self) -> PathBuf {
        self.state_directory.join(RECORD_FILE)
    }

    /// Takes no lock, so that a node that is frozen during an inspection does not block the others.
    fn read(&self) -> Result<Record, DeviceError> {
        Ok(json_file::read(&LocalHost, &self.record_file())?.unwrap_or_default())
    }

    fn update(
        &self,
        change: impl FnOnce(&mut Record) -> Result<(), DeviceError>,
    ) -> Result<(), DeviceError> {
        let directory = &self.state_directory;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created.cannot("create", directory)?;
        let lock_file = directory.join(LOCK_FILE);
        let lock = File::create(&lock_file).cannot("create", &lock_file)?;
        lock.lock().cannot("lock", &lock_file)?;
        let mut record = self.read()?;
        change(&mut record)?;
        json_file::write(&LocalHost, &self.record_file(), &record)
    }

    fn take(&self, record: &mut Record, epoch: u64) -> Result<(), DeviceError> {
        let claim = Holder { node: self.node, epoch };
        if let Some(holder) = record.holder.filter(|held| held.epoch >= epoch && *held != claim) {
            return Err(DeviceError(format!(
                "Node {} has attached the volume with epoch {}, so the grant of epoch {epoch} is obsolete. If the \
                 directory was used by another cluster, delete {}.",
                holder.node,
                holder.epoch,
                self.record_file().display()
            )));
        }
        let is_adopted = matches!(
            record.mount_state(self.node),
            MountState::Mounted { epoch: mounted } if mounted + 1 == epoch
        );
        if record.mounts.get(&self.node).is_some_and(|mounted| *mounted != epoch) && !is_adopted {
            return Err(DeviceError("An earlier mount must be detached first.".to_owned()));
        }
        record.holder = Some(claim);
        record.mounts.insert(self.node, epoch);
        Ok(())
    }
}

#[async_trait]
impl VolumeDevice for EmulatedDevice {
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        let device = self.clone();
        let record = in_thread(move || device.read()).await??;
        Ok(DeviceStatus { mount: record.mount_state(self.node), ..DeviceStatus::default() })
    }

    async fn heartbeat(&self) -> Result<(), DeviceError> {
        Ok(())
    }

    async fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError> {
        let device = self.clone();
        Ok(in_thread(move || device.update(|record| device.take(record, grant.epoch))).await??)
    }

    async fn detach(&self, _: DetachMode) -> Result<(), DeviceError> {
        let device = self.clone();
        let unmount = move || {
            device.update(|record| {
                record.mounts.remove(&device.node);
                Ok(())
            })
        };
        in_thread(unmount).await?
    }

    async fn reconnect(
        &self,
        _: CopyPolicy,
        _: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError> {
        Ok(None)
    }

    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError> {
        std::future::pending().await
    }

    async fn answer(&self, _: OwnershipQuery, _: OwnershipAnswer) -> Result<(), DeviceError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(epoch: u64) -> VolumeGrant {
        VolumeGrant { epoch, is_forced: false, cluster: None }
    }

    async fn state(device: &EmulatedDevice) -> MountState {
        device.inspect().await.unwrap().mount
    }

    #[tokio::test]
    async fn a_preempted_mount_is_unusable_until_it_is_detached() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = [1, 2].map(|node| EmulatedDevice::new(directory.path(), node));
        assert_eq!(state(&first).await, MountState::Detached);
        first.attach(grant(1)).await.unwrap();
        first.attach(grant(1)).await.unwrap();
        second.attach(grant(2)).await.unwrap();
        assert_eq!(state(&first).await, MountState::Unusable);
        first.attach(grant(3)).await.unwrap_err();
        first.detach(DetachMode::Abandon).await.unwrap();
        assert_eq!(state(&second).await, MountState::Mounted { epoch: 2 });
        first.attach(grant(3)).await.unwrap();
    }

    #[tokio::test]
    async fn a_late_grantee_is_refused_even_after_the_owner_has_detached() {
        let directory = tempfile::tempdir().unwrap();
        let [late, owner] = [1, 2].map(|node| EmulatedDevice::new(directory.path(), node));
        owner.attach(grant(2)).await.unwrap();
        owner.detach(DetachMode::Orderly).await.unwrap();
        late.attach(grant(1)).await.unwrap_err();
        assert_eq!(state(&late).await, MountState::Detached);
    }

    #[tokio::test]
    async fn only_the_mount_of_the_epoch_before_is_adopted() {
        let directory = tempfile::tempdir().unwrap();
        let device = EmulatedDevice::new(directory.path(), 1);
        device.attach(grant(1)).await.unwrap();
        device.attach(grant(3)).await.unwrap_err();
        device.attach(grant(2)).await.unwrap();
        assert_eq!(state(&device).await, MountState::Mounted { epoch: 2 });
    }
}
