//! Quotas of directory trees on CephFS, btrfs and XFS.

pub(super) mod btrfs;
pub mod projects;

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{OFlags, XattrFlags};
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::volume::VolumeState;
use crate::{DirectoryQuota, QuotaError, VolumePath};

/// CephFS: the limit of a tree; absent or 0 without one.
const CEPH_LIMIT: &str = "ceph.quota.max_bytes";
/// CephFS: the sum of the sizes of all files in a tree. Every directory has this attribute.
const CEPH_USAGE: &str = "ceph.dir.rbytes";

impl VolumeState {
    pub(super) fn quota(&self, path: &VolumePath) -> Result<DirectoryQuota, QuotaError> {
        let directory = self.open_quota_directory(path)?;
        if btrfs::contains(&directory)? {
            return btrfs::quota(&directory);
        }
        if self.has_metadata_in_memory {
            return projects::quota(&directory, self.root())?.ok_or(QuotaError::Unsupported);
        }
        let used = number_attribute(&directory, CEPH_USAGE)?.ok_or(QuotaError::Unsupported)?;
        let limit = number_attribute(&directory, CEPH_LIMIT)?.filter(|limit| *limit > 0);
        Ok(DirectoryQuota { limit, used })
    }

    pub(super) fn set_quota(
        &self,
        path: &VolumePath,
        limit: Option<u64>,
    ) -> Result<(), QuotaError> {
        set_directory_limit(&self.open_quota_directory(path)?, limit)
    }

    fn open_quota_directory(&self, path: &VolumePath) -> Result<OwnedFd, QuotaError> {
        self.open_path(path, OFlags::RDONLY | OFlags::DIRECTORY).map_err(storage_error)
    }
}

/// Sets or removes the quota of a subvolume of btrfs, or of a directory of CephFS. Blocks.
pub fn set_directory_limit(directory: &OwnedFd, limit: Option<u64>) -> Result<(), QuotaError> {
    if btrfs::contains(directory)? {
        return btrfs::set_limit(directory, limit);
    }
    let value = limit.unwrap_or(0).to_string();
    match FsObject::Open(directory.as_fd()).set_attribute(
        CEPH_LIMIT,
        value.as_bytes(),
        XattrFlags::empty(),
    ) {
        Err(Errno::OPNOTSUPP) => Err(QuotaError::Unsupported),
        Err(Errno::PERM | Errno::ACCESS) => Err(QuotaError::NeedsCephCapability),
        result => result.map_err(storage_error),
    }
}

/// The bytes in a tree, on XFS with a project quota or on CephFS. `root` is that of the volume.
pub(super) fn counted_bytes(directory: &OwnedFd, root: &OwnedFd) -> Option<u64> {
    match projects::quota(directory, root.as_fd()) {
        Ok(Some(quota)) => Some(quota.used),
        _ => number_attribute(directory, CEPH_USAGE).ok()?,
    }
}

fn number_attribute(directory: &OwnedFd, name: &str) -> Result<Option<u64>, QuotaError> {
    let value = FsObject::Open(directory.as_fd()).attribute(name).map_err(storage_error)?;
    Ok(value.and_then(|value| str::from_utf8(&value).ok()?.parse().ok()))
}

fn storage_error(errno: Errno) -> QuotaError {
    os_error("access a quota")(errno).into()
}
