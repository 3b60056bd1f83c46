//! Keeps the restores of a volume apart, and keeps backups from copying half of one, also across hosts that share the storage.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use anyhow::bail;
use holdfast_system::evictable_lock::EvictableLock;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::restore::{RestoreDirectory, open_directory, stat_entry};
use holdfast_vfs::name_rules::{RESTORES_DIRECTORY, STAGING_DIRECTORY};
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::job::abandon_unless_begun;
use crate::tree::content::Owner;
use crate::tree::walk::in_path;
use crate::volume_job::ServedVolume;

/// In the directory of restores. Held for the whole of a restore, and while a backup takes its snapshots.
pub const RESTORE_LOCK: &str = "lock";
/// In the directory of restores. Held while a backup reads a volume that has no snapshots.
const REFILL_LOCK: &str = "refill-lock";
const RESTORE_WAIT_SECONDS_MAX: u64 = 300;
const WAITING_FOR_RESTORE: &str = "waiting for the end of a restore";

/// Returns the node's user, and the locked file. Fails with `EAGAIN` if a process of any host has the lock.
pub fn try_lock_storage(root: BorrowedFd<'_>, name: &str) -> Result<(Owner, OwnedFd), Errno> {
    let owner = Owner::of(open_directory(root, STAGING_DIRECTORY)?)?;
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let restores = owner.ensure_directory(root, RESTORES_DIRECTORY)?;
    let lock = rustix::fs::openat(restores, name, flags, Mode::RUSR | Mode::WUSR)?;
    owner.take(&lock)?;
    rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive).map(|()| (owner, lock))
}

/// None if the volume cannot take the lock's file. A backup must work then, too, and the file exists once any restore has begun.
fn wait_for_storage_lock(
    root: BorrowedFd<'_>,
    name: &str,
    activity: &str,
) -> anyhow::Result<Option<OwnedFd>> {
    let mut progress = ProgressPoller::without_limit();
    loop {
        match try_lock_storage(root, name) {
            Ok((_, lock)) => return Ok(Some(lock)),
            Err(Errno::AGAIN) => progress.block(activity),
            Err(Errno::NOSPC | Errno::DQUOT | Errno::ROFS) => return Ok(None),
            Err(errno) => return Err(in_path(RESTORES_DIRECTORY, errno)),
        }
    }
}

/// For a restore that will refill a directory. The caller has the restore lock, without which no further backup begins.
pub fn wait_for_live_backup(root: BorrowedFd<'_>) -> CommandResult {
    if stat_entry(open_directory(root, RESTORES_DIRECTORY)?, REFILL_LOCK)?.is_none() {
        return Ok(());
    }
    let activity = "waiting for the end of a backup, which has no snapshot and would copy half of this restore";
    wait_for_storage_lock(root, REFILL_LOCK, activity).map(drop)
}

/// While this exists, no share of the volume is half restored, and no host begins a restore.
pub struct PausedRestores {
    root: File,
    _storage_lock: Option<OwnedFd>,
    _host_lock: EvictableLock,
}

/// While this exists, no host refills a directory of the volume. Files and ordinary folders can be restored.
pub struct PausedRefills {
    _storage_lock: Option<OwnedFd>,
}

impl PausedRestores {
    pub fn wait_for(volume: &ServedVolume) -> anyhow::Result<PausedRestores> {
        let mut progress = ProgressPoller::without_limit();
        let host_lock = loop {
            match EvictableLock::try_acquire(&EvictableLock::path_for_restores(&volume.root))? {
                Some(lock) => break lock,
                None => progress.block(WAITING_FOR_RESTORE),
            }
        };
        let root = File::open(&volume.root)?;
        let storage_lock = wait_for_storage_lock(root.as_fd(), RESTORE_LOCK, WAITING_FOR_RESTORE)?;
        // The log may still decide a restore whose command was killed.
        for id in RestoreDirectory::ids(root.as_fd())? {
            abandon_unless_begun(&RestoreDirectory::open(&root, id)?)?;
        }
        // A node finishes a restore that has begun, as after a failover.
        let mut progress = ProgressPoller::start(RESTORE_WAIT_SECONDS_MAX);
        while RestoreDirectory::is_any_under_way(root.as_fd())? {
            if progress.has_timed_out() {
                bail!(
                    "a restore on volume {} does not finish: see the logs of the node and the maintenance service",
                    volume.id
                );
            }
            progress.block(WAITING_FOR_RESTORE);
        }
        Ok(PausedRestores { root, _storage_lock: storage_lock, _host_lock: host_lock })
    }

    pub fn pause_refills(&self) -> anyhow::Result<PausedRefills> {
        let lock = wait_for_storage_lock(
            self.root.as_fd(),
            REFILL_LOCK,
            "waiting for the end of another backup",
        )?;
        Ok(PausedRefills { _storage_lock: lock })
    }
}
