//! What each kind of file system needs to be coherent between hosts, and what it cannot store.
//!
//! The node applies the settings that a process controls. Caches that only the mount controls are reported in a
//! [`MountReport`], with the options that switch them off. `docs/design/files.md` has the reason for each entry.

mod gluster;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::os::fd::BorrowedFd;

use holdfast_proto::types::FileTime;
use holdfast_system::mounts::MountEntry;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::volume::retry;
use crate::MountReport;

/// Types of file systems in `statfs`.
const CEPH_MAGIC: u64 = 0x00c3_6400;
const FUSE_MAGIC: u64 = 0x6573_5546;
const NFS_MAGIC: u64 = 0x6969;

/// CephFS stores the seconds of a Unix time as an unsigned 32-bit integer.
const CEPH_SECONDS: RangeInclusive<i64> = 0..=u32::MAX as i64;

const CEPH_REMEDY: &str = "mount the same CephFS directory on every host. If a release up to 85973d1f has \
    served the volume through the kernel's client, add the option wsync";
const NFS_REMEDY: &str = "mount the export on every host with \"-o \
    vers=4.2,hard,lookupcache=none,actimeo=0\" and without local_lock, and give every host a name of \
    its own";
const OTHER_REMEDY: &str = "use a cluster file system such as CephFS, or mount this one on every host \
    without caches of names, attributes and data, and with locks that reach every host";

/// The kinds of file systems that the node treats differently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileSystemProfile {
    CephKernel,
    CephFuse,
    Gluster,
    Nfs,
    /// Local file systems, and unrecognized ones.
    Other,
}

impl FileSystemProfile {
    /// The profile of the file system that contains `object`. `mount_type` returns its type in the mount table; only
    /// that distinguishes FUSE file systems.
    pub(super) fn detect(
        object: BorrowedFd<'_>,
        mount_type: impl FnOnce() -> Result<Option<String>, Errno>,
    ) -> Result<FileSystemProfile, Errno> {
        Ok(match rustix::fs::fstatfs(object)?.f_type as u64 {
            CEPH_MAGIC => FileSystemProfile::CephKernel,
            NFS_MAGIC => FileSystemProfile::Nfs,
            FUSE_MAGIC => mount_type()?
                .map_or(FileSystemProfile::Other, |name| FileSystemProfile::from_fuse_type(&name)),
            _ => FileSystemProfile::Other,
        })
    }

    fn from_fuse_type(mount_type: &str) -> FileSystemProfile {
        match mount_type {
            "fuse.ceph-fuse" | "fuse.ceph" => FileSystemProfile::CephFuse,
            "fuse.glusterfs" => FileSystemProfile::Gluster,
            _ => FileSystemProfile::Other,
        }
    }

    pub(super) fn is_cephfs(self) -> bool {
        matches!(self, FileSystemProfile::CephKernel | FileSystemProfile::CephFuse)
    }

    /// Makes reads through a regular file that was just opened return what other hosts have written.
    ///
    /// NFS keeps cached data and extended attributes while the host has the file open for writing, whatever the mount
    /// options, but not after a direct access. ceph-fuse invalidates the page cache only after the other host's write
    /// has returned. Both take direct accesses of any offset and length.
    pub(super) fn avoid_stale_data(self, file: BorrowedFd<'_>) -> Result<(), Errno> {
        if !matches!(self, FileSystemProfile::Nfs | FileSystemProfile::CephFuse) {
            return Ok(());
        }
        // Set after the open, the flag does not reach ceph-fuse, which keeps using its own, coherent cache.
        let flags = rustix::fs::fcntl_getfl(file)?;
        rustix::fs::fcntl_setfl(file, flags | OFlags::DIRECT)?;
        if self == FileSystemProfile::Nfs && flags.contains(OFlags::RDWR) {
            retry(|| rustix::io::pread(file, &mut [0u8], 0))?;
        }
        Ok(())
    }

    /// The nearest time that the file system can store. Linux clamps times for its own file systems, but a FUSE file
    /// system gets them as they are, and ceph-fuse lets them wrap around.
    pub(super) fn clamp_time(self, time: FileTime) -> FileTime {
        let (seconds, _) = time.to_unix();
        let range = match self {
            FileSystemProfile::CephKernel | FileSystemProfile::CephFuse => CEPH_SECONDS,
            FileSystemProfile::Gluster => gluster::TIME_RANGE_SECONDS,
            FileSystemProfile::Nfs | FileSystemProfile::Other => return time,
        };
        match range.contains(&seconds) {
            true => time,
            false => FileTime::from_unix(seconds.clamp(*range.start(), *range.end()), 0),
        }
    }

    /// True if `fdatasync` leaves a new size in the mount. After the loss of the mount, CephFS recovers the size of the
    /// current file from its objects, but a snapshot that was taken meanwhile keeps the old size.
    pub(super) fn needs_fsync_for_size(self) -> bool {
        self.is_cephfs()
    }

    /// See [`Vfs::has_silly_rename`](crate::Vfs::has_silly_rename).
    pub(super) fn has_silly_rename(self) -> bool {
        self == FileSystemProfile::Nfs
    }

    /// True for the name under which NFS keeps a deleted file until this host has closed it: ".nfs", the file id and a
    /// counter.
    pub(super) fn is_deleted_open_file(self, name: &str) -> bool {
        let is_number = |digits: &str| {
            digits.len() == 24 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        self == FileSystemProfile::Nfs && name.strip_prefix(".nfs").is_some_and(is_number)
    }

    /// True if `fallocate` with `FALLOC_FL_ZERO_RANGE` succeeds without changing the data.
    pub(super) fn ignores_zero_range(self) -> bool {
        self == FileSystemProfile::Gluster
    }

    /// True if `st_blocks` includes space that was allocated beyond the end of a file.
    pub(super) fn counts_preallocation(self) -> bool {
        self == FileSystemProfile::Other
    }

    /// Checks a mount against this profile's requirements. May block.
    pub(super) fn inspect(self, mount: Option<&MountEntry>) -> MountReport {
        let (problems, remedy) = match self {
            FileSystemProfile::CephKernel | FileSystemProfile::CephFuse => {
                (None, CEPH_REMEDY.to_owned())
            }
            FileSystemProfile::Gluster => (mount.map(gluster::problems), gluster::remedy(mount)),
            FileSystemProfile::Nfs => (mount.map(nfs_problems), NFS_REMEDY.to_owned()),
            FileSystemProfile::Other => (None, OTHER_REMEDY.to_owned()),
        };
        MountReport { problems: problems.unwrap_or_default(), remedy }
    }
}

fn nfs_problems(mount: &MountEntry) -> Vec<String> {
    let mut problems = Vec::new();
    if !mount.has_option("lookupcache=none") {
        problems.push("lookupcache is not none".to_owned());
    }
    // The kernel shows "actimeo=0" and "noac" in this way.
    if !mount.has_option("acregmax=0") || !mount.has_option("acdirmax=0") {
        problems.push("actimeo is not 0".to_owned());
    }
    let local_locks = ["local_lock=all", "local_lock=flock"].into_iter();
    let local_locks = local_locks.filter(|option| mount.has_option(option));
    problems.extend(local_locks.map(|option| format!("{option} is set")));
    problems
}
