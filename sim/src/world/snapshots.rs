//! Which snapshots a simulated volume has. They have no content. Calls are slow, and some fail halfway.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::SnapshotId;
use holdfast_proto::types::{FileTime, VolumeId};
use holdfast_vfs::memory::StorageControl;
use holdfast_vfs::{
    IoIssuer, OmittedSubvolume, SnapshotAccess, SnapshotError, SnapshotProvider, VfsError,
    VolumePath,
};
use parking_lot::Mutex;

use super::SimWorld;
use crate::event::{BackupEvent, SimEvent};

const STEP_MILLIS_MAX: u64 = 150;
const FAILURE_ONE_IN: u64 = 20;

#[derive(Debug)]
pub struct SimSnapshots {
    volume: VolumeId,
    control: StorageControl,
    world: Weak<SimWorld>,
    /// Complete and partial ones.
    stored: Mutex<BTreeSet<SnapshotId>>,
}

impl SimSnapshots {
    pub fn new(volume: VolumeId, control: StorageControl, world: Weak<SimWorld>) -> SimSnapshots {
        SimSnapshots { volume, control, world, stored: Mutex::default() }
    }

    pub fn stored(&self) -> BTreeSet<SnapshotId> {
        self.stored.lock().clone()
    }

    /// Waits for the next step of a call. Its node may be killed or fenced meanwhile.
    async fn step(&self, issuer: IoIssuer) -> Result<Arc<SimWorld>, SnapshotError> {
        let world = self.world.upgrade().ok_or(VfsError::Unavailable)?;
        tokio::time::sleep(Duration::from_millis(world.random_below(STEP_MILLIS_MAX))).await;
        if self.control.is_fenced(issuer.node, issuer.incarnation) {
            return Err(VfsError::Fenced.into());
        }
        if world.recorder.now() < world.plan.fault_phase && world.random_below(FAILURE_ONE_IN) == 0
        {
            world.recorder.count("snapshot_calls_failed", 1);
            return Err(VfsError::NoSpace.into());
        }
        Ok(world)
    }
}

#[async_trait]
impl SnapshotProvider for SimSnapshots {
    fn root_at(&self, time: FileTime) -> Result<VolumePath, SnapshotError> {
        Ok(VolumePath::parse(&format!(".snapshots/{}", time.0))?)
    }

    async fn check(&self, _: &VolumePath, _: SnapshotAccess) -> Result<(), SnapshotError> {
        Ok(())
    }

    async fn create(
        &self,
        issuer: IoIssuer,
        time: FileTime,
        _: SnapshotAccess,
        _: Vec<VolumePath>,
    ) -> Result<Vec<OmittedSubvolume>, SnapshotError> {
        let id = SnapshotId { volume: self.volume, time };
        self.step(issuer).await?;
        if !self.stored.lock().insert(id) {
            return Err(SnapshotError::Exists);
        }
        self.step(issuer).await?.recorder.record(SimEvent::Backup(BackupEvent::SnapshotStored(id)));
        Ok(Vec::new())
    }

    async fn delete(&self, issuer: IoIssuer, time: FileTime) -> Result<(), SnapshotError> {
        let id = SnapshotId { volume: self.volume, time };
        self.step(issuer).await?.recorder.record(SimEvent::Backup(BackupEvent::SnapshotErased(id)));
        self.step(issuer).await?;
        self.stored.lock().remove(&id);
        Ok(())
    }
}
