//! The quota group of a btrfs subvolume. Numbers and layouts are those of `linux/btrfs.h`.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::ioctl::{Opcode, opcode};

use super::storage_error;
use crate::local::btrfs_ioctl::{IOCTL_GROUP, SUBVOLUME_INODE, ioctl};
use crate::local::subvolumes::calls::id_of;
use crate::{DirectoryQuota, QuotaError};

const SUPER_MAGIC: u32 = 0x9123_683e;
/// BTRFS_QGROUP_LIMIT_MAX_RFER.
const LIMIT_REFERENCED: u64 = 1;
/// BTRFS_QGROUP_LIMIT_MAX_EXCL.
const LIMIT_EXCLUSIVE: u64 = 2;
/// More than btrfs charges to a subvolume for sealing it, and for deleting the subvolumes in it.
pub(in crate::local) const METADATA_MARGIN: u64 = 4 << 20;

/// Words 2 and 3 are the UUID of the file system.
const FS_INFO: Opcode = opcode::read::<[u64; 128]>(IOCTL_GROUP, 31);
/// Words: the command, and a status.
const QUOTA_CTL: Opcode = opcode::read_write::<[u64; 2]>(IOCTL_GROUP, 40);
const QUOTA_CTL_ENABLE: u64 = 1;
/// Words: flags, which are zero.
const QUOTA_RESCAN: Opcode = opcode::write::<[u64; 8]>(IOCTL_GROUP, 44);
/// Words: quota group (0 for that of the subvolume), flags, and four limits.
const QGROUP_LIMIT: Opcode = opcode::read::<[u64; 6]>(IOCTL_GROUP, 43);

pub(super) fn contains(directory: &OwnedFd) -> Result<bool, QuotaError> {
    Ok(rustix::fs::fstatfs(directory).map_err(storage_error)?.f_type as u32 == SUPER_MAGIC)
}

/// The figures of a subvolume in sysfs, which needs no privileges.
pub(in crate::local) struct QuotaGroup {
    /// The directory of all groups of the file system.
    groups: String,
    subvolume: u64,
}

impl QuotaGroup {
    pub fn of(subvolume: &OwnedFd) -> Result<QuotaGroup, Errno> {
        let info = ioctl::<FS_INFO>(subvolume, &[])?;
        let mut uuid = format!("{:016x}{:016x}", u64::from_be(info[2]), u64::from_be(info[3]));
        for position in [8, 13, 18, 23] {
            uuid.insert(position, '-');
        }
        Ok(QuotaGroup {
            groups: format!("/sys/fs/btrfs/{uuid}/qgroups"),
            subvolume: id_of(subvolume)?,
        })
    }

    /// None if quotas are off.
    pub fn quota(&self) -> Option<DirectoryQuota> {
        let limit = Some(self.figure("max_referenced")?).filter(|limit| *limit > 0);
        // New data is only reserved until its transaction commits.
        let used = self.figure("referenced")?.saturating_add(self.figure("rsv_data")?);
        Some(DirectoryQuota {
            limit,
            used,
            is_counted: !self.is_inconsistent(),
            covers_nested: false,
        })
    }

    /// The bytes that the subvolume refers to. None unless btrfs knows them.
    pub fn referenced(&self) -> Option<u64> {
        self.quota().filter(|_| self.is_exact()).map(|quota| quota.used)
    }

    /// The bytes that only this subvolume refers to. None unless btrfs knows them.
    pub fn exclusive(&self) -> Option<u64> {
        self.figure("exclusive").filter(|_| self.is_exact())
    }

    /// Simple quotas charge data to the subvolume that has written it, and not to those that refer to it.
    fn is_exact(&self) -> bool {
        let mode = std::fs::read_to_string(format!("{}/mode", self.groups));
        !self.is_inconsistent() && !mode.is_ok_and(|mode| mode.trim() == "squota")
    }

    /// True while btrfs counts the groups anew, or has given up counting.
    fn is_inconsistent(&self) -> bool {
        self.read("inconsistent") == Some(1)
    }

    fn figure(&self, name: &str) -> Option<u64> {
        self.read(&format!("0_{}/{name}", self.subvolume))
    }

    fn read(&self, path: &str) -> Option<u64> {
        std::fs::read_to_string(format!("{}/{path}", self.groups)).ok()?.trim().parse().ok()
    }
}

pub(super) fn quota(directory: &OwnedFd) -> Result<DirectoryQuota, QuotaError> {
    require_subvolume(directory)?;
    QuotaGroup::of(directory).map_err(storage_error)?.quota().ok_or(QuotaError::Disabled)
}

/// True if btrfs may come to refuse a small change of the subvolume because of its limit, although no data is added.
pub(in crate::local) fn may_reach_limit(subvolume: &OwnedFd) -> bool {
    let Ok(group) = QuotaGroup::of(subvolume) else { return false };
    let Some(DirectoryQuota { limit: Some(limit), used, .. }) = group.quota() else { return false };
    used.saturating_add(METADATA_MARGIN) > limit || group.is_inconsistent()
}

/// Removes the limits of a subvolume, if it has any and the caller is root.
pub(in crate::local) fn lift_limits(subvolume: &OwnedFd) -> Result<(), Errno> {
    let words = [0, LIMIT_REFERENCED | LIMIT_EXCLUSIVE, u64::MAX, u64::MAX];
    match ioctl::<QGROUP_LIMIT>(subvolume, &words) {
        Ok(_) | Err(Errno::PERM | Errno::NOTCONN | Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno),
    }
}

pub(super) fn set_limit(directory: &OwnedFd, limit: Option<u64>) -> Result<(), QuotaError> {
    require_subvolume(directory)?;
    match ioctl::<QGROUP_LIMIT>(directory, &[0, LIMIT_REFERENCED, limit.unwrap_or(u64::MAX)]) {
        Ok(_) => Ok(()),
        Err(Errno::PERM) => Err(QuotaError::NeedsRoot),
        Err(Errno::NOTCONN) => Err(QuotaError::Disabled),
        Err(errno) => Err(storage_error(errno)),
    }
}

/// Turns quotas on, or has btrfs count anew if they are on. The count goes on in the background. Needs root.
pub fn start_counting(subvolume: &OwnedFd) -> Result<(), QuotaError> {
    if !contains(subvolume)? {
        return Err(QuotaError::Unsupported);
    }
    let started = match QuotaGroup::of(subvolume).map_err(storage_error)?.read("enabled") {
        Some(1) => ioctl::<QUOTA_RESCAN>(subvolume, &[]),
        _ => ioctl::<QUOTA_CTL>(subvolume, &[QUOTA_CTL_ENABLE]),
    };
    match started {
        Ok(_) | Err(Errno::INPROGRESS) => Ok(()),
        Err(Errno::PERM) => Err(QuotaError::NeedsRoot),
        Err(errno) => Err(storage_error(errno)),
    }
}

fn require_subvolume(directory: &OwnedFd) -> Result<(), QuotaError> {
    match rustix::fs::fstat(directory).map_err(storage_error)?.st_ino {
        SUBVOLUME_INODE => Ok(()),
        _ => Err(QuotaError::NoSubvolume),
    }
}
