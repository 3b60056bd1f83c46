//! One object of the tree, reached through a descriptor or by its name in an open directory. Gives
//! access to its stat data and its extended attributes.
//!
//! Invariant: a name is one component, so that it cannot lead out of the directory.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxFlags, XattrFlags};
use rustix::io::Errno;

use super::in_memory;
use super::mount_monitor::record_error;
use super::thread_role::debug_assert_may_call_storage;
use super::volume::open_beneath;
use crate::byte_names::{decode_name, encode_name};

/// How an object is reached.
#[derive(Clone, Copy, Debug)]
pub(super) enum FsObject<'a> {
    /// A descriptor that was opened for reading or writing.
    Open(BorrowedFd<'a>),
    /// A descriptor that only names its object (`O_PATH`).
    Handle(BorrowedFd<'a>),
    /// A name in an open directory. Links are not followed.
    Child(BorrowedFd<'a>, &'a str),
}

/// The fields that are requested from `statx`: all that a [`FileStat`](crate::FileStat) needs.
fn statx_mask() -> StatxFlags {
    StatxFlags::BASIC_STATS | StatxFlags::BTIME
}

impl FsObject<'_> {
    /// `statx` without following a link and without triggering a mount.
    pub(super) fn statx(&self) -> Result<Statx, Errno> {
        self.statx_with(AtFlags::STATX_SYNC_AS_STAT)
    }

    /// Like [`FsObject::statx`]. `sync` selects whether a network file system queries its server.
    pub(super) fn statx_with(&self, sync: AtFlags) -> Result<Statx, Errno> {
        debug_assert_may_call_storage();
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT | sync;
        match self {
            FsObject::Open(fd) | FsObject::Handle(fd) => {
                rustix::fs::statx(fd, c"", flags | AtFlags::EMPTY_PATH, statx_mask())
            }
            // Only `openat2` can refuse to read the directory, or to enter a file system that is mounted at the name.
            FsObject::Child(dir, name) if in_memory::is_attempting() => {
                let handle =
                    open_beneath(*dir, name, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty())?;
                FsObject::Handle(handle.as_fd()).statx()
            }
            FsObject::Child(dir, name) => {
                rustix::fs::statx(dir, &*encode_name(name), flags, statx_mask())
            }
        }
        .inspect_err(record_error)
    }

    /// Path of the object in `/proc`, for system calls that take no descriptor. Its magic link
    /// stands for an open descriptor, so that no other object can take its place.
    pub(super) fn proc_path(&self) -> Vec<u8> {
        let (fd, name) = match self {
            FsObject::Open(fd) | FsObject::Handle(fd) => (fd.as_raw_fd(), None),
            FsObject::Child(dir, name) => (dir.as_raw_fd(), Some(name)),
        };
        let mut path = format!("/proc/self/fd/{fd}").into_bytes();
        if let Some(name) = name {
            path.push(b'/');
            path.extend_from_slice(&encode_name(name));
        }
        path
    }

    /// Links an open file under a new name. Fails if the name exists.
    pub(super) fn link_as(&self, dir: BorrowedFd<'_>, name: &str) -> Result<(), Errno> {
        let name = &*encode_name(name);
        if let FsObject::Open(fd) = self {
            // Faster than a path in `/proc`, but before Linux 6.10 it requires a capability.
            match rustix::fs::linkat(fd, c"", dir, name, AtFlags::EMPTY_PATH) {
                Err(Errno::NOENT) => {}
                named => return named,
            }
        }
        rustix::fs::linkat(CWD, self.proc_path(), dir, name, AtFlags::SYMLINK_FOLLOW)
    }

    /// Reads extended attributes of a directory. Through an `O_PATH` handle, each read costs a path lookup in `/proc`.
    /// The directory is therefore opened for reading, if that is allowed.
    pub(super) fn read_as_directory<T>(&self, read: impl FnOnce(&FsObject<'_>) -> T) -> T {
        let FsObject::Handle(handle) = *self else { return read(self) };
        match open_beneath(handle, ".", OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty()) {
            Ok(fd) => read(&FsObject::Open(fd.as_fd())),
            Err(_) => read(self),
        }
    }

    /// The id of the file system that contains the object. Each btrfs subvolume has an id of its
    /// own, which applies from the subvolume's root directory on.
    pub(super) fn file_system_id(&self, is_dir: bool) -> Result<u64, Errno> {
        let stat = match self {
            FsObject::Open(fd) | FsObject::Handle(fd) => rustix::fs::fstatvfs(fd),
            FsObject::Child(..) if is_dir => rustix::fs::statvfs(self.proc_path()),
            FsObject::Child(dir, _) => rustix::fs::fstatvfs(dir),
        };
        Ok(stat?.f_fsid)
    }

    /// Target of the link. `None` for other objects.
    pub(super) fn link_target(&self) -> Option<String> {
        let read = match self {
            FsObject::Open(fd) | FsObject::Handle(fd) => {
                rustix::fs::readlinkat(fd, c"", Vec::new())
            }
            FsObject::Child(dir, name) => {
                rustix::fs::readlinkat(dir, &*encode_name(name), Vec::new())
            }
        };
        Some(decode_name(read.inspect_err(record_error).ok()?.as_bytes()).into_owned())
    }

    fn read_attribute(&self, name: &str, into: &mut [u8]) -> Result<usize, Errno> {
        debug_assert_may_call_storage();
        match self {
            FsObject::Open(fd) => rustix::fs::fgetxattr(fd, name, into),
            FsObject::Handle(_) => rustix::fs::getxattr(self.proc_path(), name, into),
            FsObject::Child(..) => rustix::fs::lgetxattr(self.proc_path(), name, into),
        }
        .inspect_err(record_error)
    }

    /// True if there is an extended attribute with this full name.
    pub(super) fn has_attribute(&self, name: &str) -> bool {
        self.read_attribute(name, &mut []).is_ok()
    }

    /// An extended attribute by its full name. `None` if there is none, or if the file system has none.
    pub(super) fn attribute(&self, name: &str) -> Result<Option<Vec<u8>>, Errno> {
        // Room for a security descriptor of some dozen entries. Each further attempt is a request to the storage.
        let mut small = [0u8; 2048];
        let mut size = match self.read_attribute(name, &mut small) {
            Ok(len) => return Ok(Some(small[..len].to_vec())),
            Err(Errno::NODATA | Errno::OPNOTSUPP) => return Ok(None),
            Err(Errno::RANGE) => 8192,
            Err(errno) => return Err(errno),
        };
        loop {
            let mut value = vec![0; size];
            match self.read_attribute(name, &mut value) {
                Ok(len) => {
                    value.truncate(len);
                    return Ok(Some(value));
                }
                Err(Errno::NODATA) => return Ok(None),
                // Linux limits a value to 64 KiB.
                Err(Errno::RANGE) if size < 1 << 16 => size = 1 << 16,
                Err(errno) => return Err(errno),
            }
        }
    }

    /// Sets an extended attribute by its full name.
    pub(super) fn set_attribute(
        &self,
        name: &str,
        value: &[u8],
        flags: XattrFlags,
    ) -> Result<(), Errno> {
        debug_assert_may_call_storage();
        // A lookup stores the id of a file that has none. That blocks while the file system is frozen.
        if in_memory::miss_if_attempting() {
            return Err(Errno::CANCELED);
        }
        match self {
            FsObject::Open(fd) => rustix::fs::fsetxattr(fd, name, value, flags),
            FsObject::Handle(_) => rustix::fs::setxattr(self.proc_path(), name, value, flags),
            FsObject::Child(..) => rustix::fs::lsetxattr(self.proc_path(), name, value, flags),
        }
    }

    /// Removes an extended attribute by its full name. Succeeds if there is none.
    pub(super) fn remove_attribute(&self, name: &str) -> Result<(), Errno> {
        let removed = match self {
            FsObject::Open(fd) => rustix::fs::fremovexattr(fd, name),
            FsObject::Handle(_) => rustix::fs::removexattr(self.proc_path(), name),
            FsObject::Child(..) => rustix::fs::lremovexattr(self.proc_path(), name),
        };
        match removed {
            Err(Errno::NODATA) => Ok(()),
            other => other,
        }
    }

    fn read_attribute_names(&self, into: &mut [u8]) -> Result<usize, Errno> {
        debug_assert_may_call_storage();
        match self {
            FsObject::Open(fd) => rustix::fs::flistxattr(fd, into),
            FsObject::Handle(_) => rustix::fs::listxattr(self.proc_path(), into),
            FsObject::Child(..) => rustix::fs::llistxattr(self.proc_path(), into),
        }
    }

    /// The full names of all extended attributes, in order. Names that are not UTF-8 are left out.
    pub(super) fn attribute_names(&self) -> Result<Vec<String>, Errno> {
        let mut size = 1024;
        loop {
            let mut list = vec![0; size];
            match self.read_attribute_names(&mut list) {
                Ok(len) => {
                    let names = list[..len].split(|byte| *byte == 0);
                    let mut names: Vec<String> = names
                        .filter(|name| !name.is_empty())
                        .filter_map(|name| std::str::from_utf8(name).ok().map(str::to_owned))
                        .collect();
                    names.sort_unstable();
                    return Ok(names);
                }
                Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
                // Linux limits the list to 64 KiB.
                Err(Errno::RANGE) if size < 1 << 16 => size = 1 << 16,
                Err(errno) => return Err(errno),
            }
        }
    }
}
