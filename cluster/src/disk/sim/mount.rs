//! The simulated disk as one boot of a node sees it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::SimOperation;
use super::medium::{BootEpoch, SimMedium};
use super::names::InodeNumber;
use crate::disk::{Disk, DiskFile, check_name};
use crate::gap;

/// How often a stalled call checks whether it may continue.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(10);

const SYNCS_FILE: &str = "file_synced";
/// The kind of reply with which the first sync of a file ends.
pub const SYNCS_NEW_FILE: &str = "new_file_synced";
/// The kind of reply with which the sync of a directory ends.
pub const SYNCS_NAMES: &str = "names_synced";

/// One boot's view of a [`SimDisk`](super::SimDisk). Dead once the power is cut, the node is stopped
/// or the disk is booted again.
pub struct SimMount {
    boot: BootHandle,
}

#[derive(Clone)]
struct BootHandle {
    medium: Arc<Mutex<SimMedium>>,
    epoch: BootEpoch,
    /// Shortest and longest sync.
    latency: (Duration, Duration),
}

impl SimMount {
    pub(super) fn new(
        medium: Arc<Mutex<SimMedium>>,
        epoch: BootEpoch,
        latency: (Duration, Duration),
    ) -> Self {
        Self { boot: BootHandle { medium, epoch, latency } }
    }

    fn file(&self, inode: InodeNumber) -> Arc<dyn DiskFile> {
        Arc::new(SimFile { boot: self.boot.clone(), inode })
    }
}

impl BootHandle {
    /// Runs a call that changes something at once.
    fn mutate<T>(
        &self,
        operation: SimOperation,
        act: impl FnOnce(&mut SimMedium) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut medium = self.medium.lock();
        medium.begin_operation(self.epoch, operation)?;
        let result = act(&mut medium);
        // The planned power cut comes after the change, which may then be kept, lost or torn.
        medium.count_operation(self.epoch)?;
        result
    }

    /// Waits while the disk is stalled.
    async fn wait_while_stalled(&self) {
        while self.medium.lock().stalled {
            tokio::time::sleep(STALL_POLL_INTERVAL).await;
        }
    }

    /// Waits for as long as a sync takes. The simulator distinguishes syncs by `kind`.
    async fn wait_for_sync(&self, kind: &str) {
        self.wait_while_stalled().await;
        let (shortest, longest) = self.latency;
        if longest.is_zero() {
            return;
        }
        let spread = longest.saturating_sub(shortest).as_nanos() as u64;
        let extra = self.medium.lock().random.below(spread + 1);
        tokio::time::sleep(shortest + Duration::from_nanos(extra)).await;
        gap::after_reply(&kind).await;
    }
}

#[async_trait]
impl Disk for SimMount {
    async fn list(&self) -> io::Result<Vec<String>> {
        let mut medium = self.boot.medium.lock();
        medium.begin_operation(self.boot.epoch, SimOperation::Read)?;
        Ok(medium.names())
    }

    async fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        check_name(name)?;
        let mut medium = self.boot.medium.lock();
        medium.begin_operation(self.boot.epoch, SimOperation::Read)?;
        Ok(self.file(medium.find(name)?))
    }

    async fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        check_name(name)?;
        self.boot.mutate(SimOperation::Name, |m| m.create(name)).map(|inode| self.file(inode))
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        check_name(from)?;
        check_name(to)?;
        self.boot.mutate(SimOperation::Name, |m| m.rename(from, to))
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        check_name(name)?;
        self.boot.mutate(SimOperation::Name, |m| m.remove(name))
    }

    async fn sync_dir(&self) -> io::Result<()> {
        let snapshot = {
            let medium = self.boot.medium.lock();
            medium.check_alive(self.boot.epoch)?;
            medium.begin_sync_names()
        };
        self.boot.wait_for_sync(SYNCS_NAMES).await;
        let mut medium = self.boot.medium.lock();
        medium.count_operation(self.boot.epoch)?;
        match medium.begin_operation(self.boot.epoch, SimOperation::SyncDir) {
            Ok(()) => {
                medium.end_sync_names(snapshot);
                Ok(())
            }
            Err(e) => {
                medium.fail_sync_names(snapshot);
                Err(e)
            }
        }
    }

    async fn free_bytes(&self) -> io::Result<u64> {
        self.boot.wait_while_stalled().await;
        let mut medium = self.boot.medium.lock();
        medium.begin_operation(self.boot.epoch, SimOperation::Read)?;
        Ok(medium.free_bytes())
    }

    fn is_blocking(&self) -> bool {
        false
    }
}

struct SimFile {
    boot: BootHandle,
    inode: InodeNumber,
}

#[async_trait]
impl DiskFile for SimFile {
    async fn read_at(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut medium = self.boot.medium.lock();
        medium.begin_operation(self.boot.epoch, SimOperation::Read)?;
        Ok(medium.inode(self.inode)?.read(offset, length))
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.boot.mutate(SimOperation::Write, |m| m.write(self.inode, offset, bytes))
    }

    async fn sync_data(&self) -> io::Result<()> {
        let (snapshot, is_new) = {
            let mut medium = self.boot.medium.lock();
            medium.check_alive(self.boot.epoch)?;
            // The first sync of a file is rare and has more to make durable.
            let is_new = medium.inode(self.inode)?.is_new();
            (medium.begin_sync(self.inode)?, is_new)
        };
        self.boot.wait_for_sync(if is_new { SYNCS_NEW_FILE } else { SYNCS_FILE }).await;
        let mut medium = self.boot.medium.lock();
        // After a power cut in the middle of a sync, each change may be kept, lost or torn.
        medium.count_operation(self.boot.epoch)?;
        let outcome = medium.begin_operation(self.boot.epoch, SimOperation::Sync);
        let inode = medium.inode(self.inode)?;
        match outcome {
            Ok(()) => inode.end_sync(snapshot),
            Err(_) => inode.fail_sync(snapshot),
        }
        outcome
    }

    async fn set_len(&self, length: u64) -> io::Result<()> {
        self.boot.mutate(SimOperation::Write, |m| m.set_len(self.inode, length))
    }

    async fn length(&self) -> io::Result<u64> {
        let mut medium = self.boot.medium.lock();
        medium.begin_operation(self.boot.epoch, SimOperation::Read)?;
        Ok(medium.inode(self.inode)?.cache().len() as u64)
    }
}
