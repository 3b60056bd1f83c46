//! Reads the names of a directory for a case-insensitive search.

use std::os::fd::BorrowedFd;

use rustix::fs::{AtFlags, Statx};

use crate::VfsResult;
use crate::local::errno::os_error;
use crate::local::fs_object::FsObject;
use crate::local::journal::{DeviceNumber, device_of};
use crate::local::profile::FileSystemProfile;
use crate::local::walk::for_each_name_from;
use crate::search::NameSearch;

/// The directory offset at which CephFS continues after `.` and `..`.
const CEPH_FIRST_NAME_OFFSET: u64 = 2;

/// Skips `.` and `..` on ceph-fuse, which asks the metadata server for the attributes of each.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::local) struct NameReader {
    ceph_fuse_device: Option<DeviceNumber>,
}

impl NameReader {
    /// The reader for a volume whose root has this profile and stat data.
    pub(in crate::local) fn new(profile: FileSystemProfile, root: &Statx) -> NameReader {
        let is_ceph_fuse = profile == FileSystemProfile::CephFuse;
        NameReader { ceph_fuse_device: is_ceph_fuse.then(|| device_of(root)) }
    }

    /// Calls `visit` with every name in `dir`. That may include `.` and `..`.
    pub(super) fn for_each_name(
        self,
        dir: BorrowedFd<'_>,
        visit: impl FnMut(&str),
    ) -> VfsResult<()> {
        for_each_name_from(dir, self.first_offset(dir)?, visit)
    }

    /// Finds the stored name in `dir` that matches `requested`. Also returns the number of names.
    pub(super) fn search(
        self,
        dir: BorrowedFd<'_>,
        requested: &str,
    ) -> VfsResult<(Option<String>, usize)> {
        let mut search = NameSearch::new(requested);
        let mut count = 0;
        self.for_each_name(dir, |name| {
            count += 1;
            search.consider(name);
        })?;
        Ok((search.into_match(), count))
    }

    fn first_offset(self, dir: BorrowedFd<'_>) -> VfsResult<u64> {
        let Some(device) = self.ceph_fuse_device else { return Ok(0) };
        // Another file system may be mounted below the volume.
        let statx = FsObject::Handle(dir)
            .statx_with(AtFlags::STATX_DONT_SYNC)
            .map_err(os_error("statx"))?;
        Ok(if device_of(&statx) == device { CEPH_FIRST_NAME_OFFSET } else { 0 })
    }
}
