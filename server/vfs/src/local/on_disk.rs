//! Relates a mounted file system to the content of its disk, which a standby reads without mounting it.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::io::Errno;
use rustix::ioctl::{Opcode, opcode};

use super::btrfs_ioctl::{IOCTL_GROUP, ioctl};
use super::holes::first_physical_offset;
use super::volume::BTRFS_MAGIC;

const START_SYNC: Opcode = opcode::read::<u64>(IOCTL_GROUP, 24);
const WAIT_SYNC: Opcode = opcode::write::<u64>(IOCTL_GROUP, 22);

/// Commits the running transaction of the btrfs that has `file`, and returns its number, which the superblock then contains.
/// Unlike `syncfs`, that does not wait for cached data. `None` for another file system. Blocks.
pub fn commit_transaction(file: &OwnedFd) -> io::Result<Option<u64>> {
    if u64::try_from(rustix::fs::fstatfs(file)?.f_type) != Ok(BTRFS_MAGIC) {
        return Ok(None);
    }
    let transaction = ioctl::<START_SYNC>(file, &[])?[0];
    ioctl::<WAIT_SYNC>(file, &[transaction])?;
    Ok(Some(transaction))
}

/// Where the first byte of a synced file lies on its disk. `None` if the file system does not tell. Not for btrfs, whose
/// addresses are not those of the disk.
pub fn disk_offset(file: &OwnedFd) -> io::Result<Option<u64>> {
    match first_physical_offset(file.as_fd()) {
        Err(Errno::OPNOTSUPP) => Ok(None),
        offset => Ok(offset?),
    }
}
