//! The quota group of a btrfs subvolume. Numbers and layouts are those of `linux/btrfs.h`.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::ioctl::{Opcode, opcode};

use super::storage_error;
use crate::local::btrfs_ioctl::{IOCTL_GROUP, SUBVOLUME_INODE, ioctl};
use crate::local::subvolumes;
use crate::{DirectoryQuota, QuotaError};

const SUPER_MAGIC: u32 = 0x9123_683e;
/// BTRFS_QGROUP_LIMIT_MAX_RFER.
const LIMIT_REFERENCED: u64 = 1;

/// Words 2 and 3 are the UUID of the file system.
const FS_INFO: Opcode = opcode::read::<[u64; 128]>(IOCTL_GROUP, 31);
/// Words: quota group (0 for that of the subvolume), flags, and four limits.
const QGROUP_LIMIT: Opcode = opcode::read::<[u64; 6]>(IOCTL_GROUP, 43);

pub(super) fn contains(directory: &OwnedFd) -> Result<bool, QuotaError> {
    Ok(rustix::fs::fstatfs(directory).map_err(storage_error)?.f_type as u32 == SUPER_MAGIC)
}

/// Reads the quota from sysfs, which needs no privileges.
pub(super) fn quota(directory: &OwnedFd) -> Result<DirectoryQuota, QuotaError> {
    require_subvolume(directory)?;
    let subvolume = subvolumes::id_of(directory).map_err(storage_error)?;
    let info = ioctl::<FS_INFO>(directory, &[]).map_err(storage_error)?;
    let mut uuid = format!("{:016x}{:016x}", u64::from_be(info[2]), u64::from_be(info[3]));
    for position in [8, 13, 18, 23] {
        uuid.insert(position, '-');
    }
    let read = |name: &str| {
        let text =
            std::fs::read_to_string(format!("/sys/fs/btrfs/{uuid}/qgroups/0_{subvolume}/{name}"));
        text.ok().and_then(|text| text.trim().parse::<u64>().ok()).ok_or(QuotaError::Disabled)
    };
    let limit = Some(read("max_referenced")?).filter(|limit| *limit > 0);
    // New data is only reserved until its transaction commits.
    Ok(DirectoryQuota { limit, used: read("referenced")?.saturating_add(read("rsv_data")?) })
}

pub(super) fn set_limit(directory: &OwnedFd, limit: Option<u64>) -> Result<(), QuotaError> {
    require_subvolume(directory)?;
    match ioctl::<QGROUP_LIMIT>(directory, &[0, LIMIT_REFERENCED, limit.unwrap_or(u64::MAX)]) {
        // The limit is stable only once its transaction commits.
        Ok(_) => rustix::fs::syncfs(directory).map_err(storage_error),
        Err(Errno::PERM) => Err(QuotaError::NeedsRoot),
        Err(Errno::NOTCONN) => Err(QuotaError::Disabled),
        Err(errno) => Err(storage_error(errno)),
    }
}

fn require_subvolume(directory: &OwnedFd) -> Result<(), QuotaError> {
    match rustix::fs::fstat(directory).map_err(storage_error)?.st_ino {
        SUBVOLUME_INODE => Ok(()),
        _ => Err(QuotaError::NoSubvolume),
    }
}
