//! Quotas of directory trees on CephFS, btrfs and XFS.

pub(super) mod btrfs;
pub mod projects;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use holdfast_system::mounts::MountTable;
use rustix::fs::{OFlags, XattrFlags};
use rustix::io::Errno;

pub use self::btrfs::start_counting;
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
        if self.has_metadata_in_memory && !btrfs::contains(&directory)? {
            return projects::quota(&directory, self.root())?.ok_or(QuotaError::Unsupported);
        }
        directory_quota(&directory)
    }

    pub(super) fn set_quota(
        &self,
        path: &VolumePath,
        limit: Option<u64>,
    ) -> Result<(), QuotaError> {
        let directory = self.open_quota_directory(path)?;
        set_directory_limit(&directory, limit)?;
        match self.is_btrfs {
            true => rustix::fs::syncfs(directory).map_err(storage_error),
            false => Ok(()),
        }
    }

    fn open_quota_directory(&self, path: &VolumePath) -> Result<OwnedFd, QuotaError> {
        self.open_path(path, OFlags::RDONLY | OFlags::DIRECTORY).map_err(storage_error)
    }
}

/// How the storage limits a directory.
pub enum QuotaMeans {
    /// By [`set_directory_limit`].
    Directories,
    /// By a project of XFS.
    Projects { mount_point: PathBuf },
    /// The reason, with the remedy.
    Missing(&'static str),
}

impl QuotaMeans {
    /// For the directory at `path` of the volume at `root`, which need not exist yet. Blocks.
    pub fn of(root: &Path, path: &VolumePath) -> io::Result<QuotaMeans> {
        let mounts = MountTable::mounted().map_err(io::Error::other)?;
        let mount = mounts.entry_containing(&root.canonicalize()?.join(path.as_str()));
        Ok(match mount.map(|mount| (mount, mount.fs_type.as_str())) {
            Some((mount, "xfs")) if !mount.has_option("prjquota") => QuotaMeans::Missing(
                "this XFS enforces no project quotas. Mount it with the option prjquota",
            ),
            // The server's own directories are there, whose files must move to and from all projects.
            Some((_, "xfs")) if path.is_root() => QuotaMeans::Missing(
                "XFS limits only directories below the root of a volume. Remove the limit",
            ),
            Some((mount, "xfs")) => QuotaMeans::Projects { mount_point: mount.mount_point.clone() },
            Some((_, kind)) if kind == "btrfs" || kind.contains("ceph") || kind == "fuse" => {
                QuotaMeans::Directories
            }
            _ => QuotaMeans::Missing(
                "that takes CephFS, btrfs, or XFS with the mount option prjquota. Remove the limit",
            ),
        })
    }
}

/// The quota of a subvolume of btrfs, or of a directory of CephFS. Blocks.
pub fn directory_quota(directory: &OwnedFd) -> Result<DirectoryQuota, QuotaError> {
    if btrfs::contains(directory)? {
        return btrfs::quota(directory);
    }
    let used = number_attribute(directory, CEPH_USAGE)?.ok_or(QuotaError::Unsupported)?;
    let limit = number_attribute(directory, CEPH_LIMIT)?.filter(|limit| *limit > 0);
    Ok(DirectoryQuota { limit, used, is_counted: true, covers_nested: true })
}

/// Sets or removes the quota of a subvolume of btrfs, or of a directory of CephFS. On btrfs, that is stable only after a `syncfs`.
/// Blocks.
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
