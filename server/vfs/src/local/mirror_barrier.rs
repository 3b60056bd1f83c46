//! Makes a sync on DRBD wait for the disk of the other host.
//!
//! A sync that has no metadata to commit, such as `fdatasync` after an overwrite, ends in a cache flush without data. DRBD passes
//! such a flush on, but does not wait for its peer. The peer acknowledges a later write only after that flush, so one stable write
//! that begins after the sync closes the gap. A caller cannot tell which sync was empty, so each is followed by such a write.
//!
//! btrfs needs none, because each of its commits ends with a stable write of the superblock.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

use super::closing::{CloseQueues, StorageFd};
use super::fs_object::FsObject;
use super::hidden_directories::chown_to_volume_owner;
use super::io_buffers::IoBuffer;
use super::journal::{DeviceNumber, device_of};
use super::shared_call::SharedCall;
use super::volume::{FILE_MODE, open_beneath, retry};
use crate::name_rules::STAGING_DIRECTORY;

/// The file in the staging directory whose only block is overwritten.
pub(super) const FILE_NAME: &str = "mirror-barrier";
/// A multiple of the sector size of every disk.
const BLOCK_SIZE: usize = 4096;
/// The major number of DRBD's devices.
const DRBD_MAJOR: u32 = 147;

/// The write that follows each sync of one volume.
#[derive(Debug)]
pub(super) struct MirrorBarrier {
    staging: StorageFd,
    /// Open for direct, stable writes. `None` if the volume was too full for it, or has no direct I/O.
    file: Option<StorageFd>,
    writes: SharedCall<Result<(), Errno>>,
}

impl MirrorBarrier {
    /// `None` unless the staging directory is on DRBD. btrfs reports device numbers of its own, and so gets none. Blocks.
    pub(super) fn if_needed(staging: BorrowedFd<'_>) -> io::Result<Option<MirrorBarrier>> {
        let device = device_of(&FsObject::Open(staging).statx()?);
        is_on_drbd(Path::new("/sys"), device).then(|| MirrorBarrier::open(staging)).transpose()
    }

    pub(super) fn open(staging: BorrowedFd<'_>) -> io::Result<MirrorBarrier> {
        let statx = FsObject::Open(staging).statx()?;
        let staging = CloseQueues::default().adopt(staging.try_clone_to_owned()?, &statx);
        let open_allocated = || {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::DIRECT | OFlags::DSYNC;
            let file = open_beneath(staging.as_fd(), FILE_NAME, flags, FILE_MODE)?;
            chown_to_volume_owner(staging.as_fd(), FILE_NAME)?;
            overwrite(file.as_fd()).map(|()| staging.adopt_sibling(file))
        };
        let log = |errno: &Errno| {
            tracing::warn!(%errno, "cannot write {STAGING_DIRECTORY}/{FILE_NAME}: syncs are slower until the next mount");
        };
        let file = open_allocated().inspect_err(log).ok();
        Ok(MirrorBarrier { staging, file, writes: SharedCall::new() })
    }

    /// Returns when all syncs that had returned before this call are stable on both disks. Blocks.
    pub(super) fn wait(&self) -> Result<(), Errno> {
        self.writes.run(|| match self.file.as_ref().map(|file| overwrite(file.as_fd())) {
            // An overwrite needs space if a copy of the file shares its block.
            None | Some(Err(Errno::NOSPC | Errno::DQUOT | Errno::NOMEM)) => self.commit_journal(),
            Some(written) => written,
        })
    }

    /// A stable write of the journal, which needs no free space.
    fn commit_journal(&self) -> Result<(), Errno> {
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let times = Timestamps { last_access: now, last_modification: now };
        rustix::fs::futimens(&self.staging, &times)?;
        rustix::fs::fsync(&self.staging)
    }
}

/// Returns when the syncs that a caller has made itself, on the volume at `root`, are stable on both disks of its mirror. Does
/// nothing on other storage. Blocks.
pub fn wait_for_mirror(root: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let staging = rustix::fs::open(root.join(STAGING_DIRECTORY), flags, Mode::empty())?;
    Ok(MirrorBarrier::if_needed(staging.as_fd())?.map_or(Ok(()), |barrier| barrier.wait())?)
}

fn overwrite(file: BorrowedFd<'_>) -> Result<(), Errno> {
    let mut block = IoBuffer::aligned(BLOCK_SIZE);
    let block = block.as_mut_slice();
    // The buffer may have data of clients.
    block.fill(0);
    match retry(|| rustix::io::pwrite(file, block, 0))? {
        BLOCK_SIZE => Ok(()),
        _ => Err(Errno::IO),
    }
}

/// True for a device of DRBD, and for one that is stacked on it, as by dm-crypt or LVM.
fn is_on_drbd(sysfs: &Path, (major, minor): DeviceNumber) -> bool {
    if major == DRBD_MAJOR {
        return true;
    }
    let Ok(lower_devices) = sysfs.join(format!("dev/block/{major}:{minor}/slaves")).read_dir()
    else {
        return false;
    };
    let number_of = |device: std::fs::DirEntry| {
        let text = std::fs::read_to_string(device.path().join("dev")).ok()?;
        let (major, minor) = text.trim().split_once(':')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    lower_devices.flatten().filter_map(number_of).any(|lower| is_on_drbd(sysfs, lower))
}

#[cfg(test)]
mod tests;
