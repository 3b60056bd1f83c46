//! Reaches the files of a tree by their paths in a volume's spelling, without following a link that a client has made.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use holdfast_vfs::byte_names::encode_name;
use rustix::fs::{Mode, OFlags, ResolveFlags};

/// `path` is in the spelling of a volume, which stands for any bytes.
pub fn path_on_host(root: &Path, path: &str) -> PathBuf {
    root.join(OsStr::from_bytes(&encode_name(path))).components().collect()
}

/// The path of an open directory, which stays that directory whoever renames it.
pub fn pinned_path(directory: &impl AsFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", directory.as_fd().as_raw_fd()))
}

/// A short path to an entry, however deep its directory lies.
pub fn path_by_descriptor(directory: BorrowedFd<'_>, name: &str) -> PathBuf {
    pinned_path(&directory).join(OsStr::from_bytes(&encode_name(name)))
}

/// Opens a file or directory for reading. The empty path is `root` itself.
pub fn open_beneath(root: &File, path: &str) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let path = path_on_host(Path::new("."), path);
    Ok(rustix::fs::openat2(root, path, flags, Mode::empty(), rules)?.into())
}
