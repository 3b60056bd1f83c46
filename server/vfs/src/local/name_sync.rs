//! Makes names stable: those of one directory, or all of a volume when it is not known which directories have changed.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Weak};

use holdfast_proto::types::FileKey;
use holdfast_system::mounts::MountTable;
use rustix::fs::{Mode, OFlags, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

use super::errno::os_error;
use super::node_staging::open_directory;
use super::open_fd::{FdAccess, reopen};
use super::sync_calls;
use super::sync_group::SyncGroup;
use super::volume::{StatFields, VolumeState, kind_of};
use crate::{DirRef, FileKind, VfsError, VfsResult};

impl VolumeState {
    pub(super) async fn sync_dir(self: &Arc<Self>, dir: &DirRef) -> VfsResult<()> {
        let group = self.directory_sync_group(dir.key);
        let volume = Arc::clone(self);
        let location = dir.file_ref();
        // The directory is opened by the job, so that callers who share another's sync make no call at all.
        let sync = move || {
            let (handle, statx) = volume.open_handle_with(&location, StatFields::Identity)?;
            // A file can have names, too: those of its streams.
            let kind = kind_of(&statx).ok_or(VfsError::NotADirectory)?;
            sync_by_handle(handle.as_fd(), kind)
        };
        group.sync(&self.dir_sync_failure, || self.pool.sync(sync)).await
    }

    /// Syncs a directory in the job that has changed it, which saves a trip to another thread. False if the caller has to call
    /// [`VolumeState::sync_dir`]: to share a sync with others, or to get the error.
    pub(super) fn try_sync_in_job(&self, key: FileKey, handle: BorrowedFd<'_>) -> bool {
        let Some(_permit) = self.pool.try_reserve_sync() else { return false };
        let sync = || sync_by_handle(handle, FileKind::Directory);
        self.directory_sync_group(key).try_sync_alone(&self.dir_sync_failure, sync)
    }

    /// The group that lets concurrent syncs of one directory share one sync.
    fn directory_sync_group(&self, key: FileKey) -> Arc<SyncGroup> {
        let mut groups = self.dir_syncs.lock();
        if let Some(group) = groups.get(&key).and_then(Weak::upgrade) {
            return group;
        }
        groups.retain(|_, group| group.strong_count() > 0);
        let group = Arc::new(SyncGroup::default());
        groups.insert(key, Arc::downgrade(&group));
        group
    }

    /// A change that is synced commits all earlier ones in the same journal. That also reaches the journal of a file server, where
    /// `syncfs` covers only this host's own changes. `syncfs` writes all dirty data too, so it is left out where the journal is
    /// known to suffice.
    pub(super) fn sync_all_names(&self) -> VfsResult<()> {
        let hidden = open_directory(self.staging(), ".").map_err(os_error("open"))?;
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let touched =
            rustix::fs::futimens(&hidden, &Timestamps { last_access: now, last_modification: now });
        sync_calls::fsync(&hidden)?;
        if touched.is_err() || self.journaled_device.is_none() {
            sync_calls::syncfs(&hidden)?;
        }
        for mount_point in self.query_mount_table(MountTable::mount_points_beneath)? {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match rustix::fs::openat(self.root(), &mount_point, flags, Mode::empty()) {
                Ok(mounted) => sync_calls::syncfs(&mounted)?,
                // No node has changed a name in what is hidden by another mount, is a single file, or is closed to the server.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => {}
                Err(errno) => return Err(os_error("open")(errno)),
            }
        }
        Ok(())
    }
}

fn sync_by_handle(handle: BorrowedFd<'_>, kind: FileKind) -> VfsResult<()> {
    let fd = match kind {
        FileKind::Directory => open_directory(handle, "."),
        _ => reopen(handle, kind, FdAccess::ReadOnly),
    };
    sync_calls::fsync(fd.map_err(os_error("open"))?)
}
