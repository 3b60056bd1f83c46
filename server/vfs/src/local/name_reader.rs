//! Reads the names of a directory for a case-insensitive search.

use std::os::fd::BorrowedFd;

use rustix::fs::{AtFlags, Statx};

use crate::VfsResult;
use crate::local::errno::os_error;
use crate::local::fs_object::FsObject;
use crate::local::in_memory;
use crate::local::journal::{DeviceNumber, device_of};
use crate::local::profile::FileSystemProfile;
use crate::local::walk::for_each_name_from;
use crate::name_cache::SearchedDirectory;

/// The directory offset at which CephFS continues after `.` and `..`.
const CEPH_FIRST_NAME_OFFSET: u64 = 2;

/// Skips `.` and `..` on ceph-fuse, which asks the metadata server for the attributes of each.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NameReader {
    ceph_fuse_device: Option<DeviceNumber>,
}

impl NameReader {
    /// The reader for a volume whose root has this profile and stat data.
    pub(in crate::local) fn new(profile: FileSystemProfile, root: &Statx) -> NameReader {
        let is_ceph_fuse = profile == FileSystemProfile::CephFuse;
        NameReader { ceph_fuse_device: is_ceph_fuse.then(|| device_of(root)) }
    }

    pub(crate) fn of(self, fd: BorrowedFd<'_>) -> LocalDirectory<'_> {
        LocalDirectory { reader: self, fd }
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

#[derive(Clone, Copy)]
pub(crate) struct LocalDirectory<'a> {
    reader: NameReader,
    fd: BorrowedFd<'a>,
}

impl SearchedDirectory for LocalDirectory<'_> {
    fn for_each_name(self, visit: impl FnMut(&str)) -> VfsResult<()> {
        for_each_name_from(self.fd, self.reader.first_offset(self.fd)?, visit)
    }

    fn has_name(self, name: &str) -> VfsResult<bool> {
        match FsObject::Child(self.fd, name).statx() {
            Ok(_) => Ok(true),
            Err(rustix::io::Errno::NOENT) => Ok(false),
            // Whoever examines the entry gets this error again, and knows whether it concerns only the entry.
            Err(_) => Ok(true),
        }
    }

    fn change_time(self) -> VfsResult<(i64, u32)> {
        let statx = FsObject::Handle(self.fd).statx().map_err(os_error("statx"))?;
        Ok((statx.stx_ctime.tv_sec, statx.stx_ctime.tv_nsec))
    }

    fn gives_up_waiting(self) -> bool {
        in_memory::miss_if_attempting()
    }
}
