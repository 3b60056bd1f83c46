//! Reaches the files of a tree by their paths in a volume's spelling, without following a link that a client has made.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use holdfast_system::files::entry_names;
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{
    BTRFS_SNAPSHOT_DIRECTORY, STREAMS_DIRECTORY, is_internal_directory,
};
use rustix::fs::{Mode, OFlags, ResolveFlags};

/// `path` is in the spelling of a volume, which stands for any bytes.
pub fn path_on_host(root: &Path, path: &str) -> PathBuf {
    root.join(OsStr::from_bytes(&encode_name(path))).components().collect()
}

/// The entries of a volume's root that belong to the cluster that serves it, and not to its files.
pub fn is_of_cluster(name: &OsStr) -> bool {
    name == BTRFS_SNAPSHOT_DIRECTORY
        || name != STREAMS_DIRECTORY && name.to_str().is_some_and(is_internal_directory)
}

/// Removes what an interrupted restoration has put on a volume.
pub fn empty_volume(volume: &Path) -> io::Result<()> {
    if subvolumes::is_subvolume(volume) {
        for path in subvolumes::list(volume, Some(BTRFS_SNAPSHOT_DIRECTORY))?.iter().rev() {
            subvolumes::delete(&path_on_host(volume, path))?;
        }
    }
    entry_names(volume, &is_of_cluster)?
        .iter()
        .try_for_each(|name| remove_entry(&volume.join(name)))
}

/// Removes a file, or a directory with its content. Succeeds if there is none.
pub fn remove_entry(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => fs::remove_dir_all(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The path of an open directory, which stays that directory whoever renames it.
pub fn pinned_path(directory: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

/// Opens a file or directory for reading. The empty path is `root` itself.
pub fn open_beneath(root: &File, path: &str) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let path = path_on_host(Path::new("."), path);
    Ok(rustix::fs::openat2(root, path, flags, Mode::empty(), rules)?.into())
}
