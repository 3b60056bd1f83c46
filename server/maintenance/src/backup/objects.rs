//! Reaches the files of a tree by their paths in a volume's spelling, without following a link that a client has made.

use std::ffi::OsStr;
use std::fs::{self, File, FileTimes, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use holdfast_system::files::entry_names;
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{
    BTRFS_SNAPSHOT_DIRECTORY, STREAMS_DIRECTORY, is_internal_directory,
};
use rustix::fs::{Mode, OFlags, ResolveFlags, XattrFlags};
use serde::{Deserialize, Serialize};

use crate::tree_copy::metadata::{ATTRIBUTE_BYTES_MAX, client_attributes};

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

/// All that clients see of a file or directory, apart from its content.
#[derive(Serialize, Deserialize)]
pub struct ObjectMetadata {
    user: u32,
    group: u32,
    mode: u32,
    modified: SystemTime,
    /// Names and values, sorted.
    attributes: Vec<(Vec<u8>, Vec<u8>)>,
}

impl ObjectMetadata {
    pub fn of(object: &File) -> io::Result<ObjectMetadata> {
        let metadata = object.metadata()?;
        let mut value = vec![0; ATTRIBUTE_BYTES_MAX];
        let mut attributes = Vec::new();
        for name in client_attributes(object)? {
            let length = rustix::fs::fgetxattr(object, &name[..], &mut value[..])?;
            attributes.push((name, value[..length].to_vec()));
        }
        attributes.sort();
        Ok(ObjectMetadata {
            user: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode(),
            // serde cannot write an earlier time.
            modified: metadata.modified()?.max(SystemTime::UNIX_EPOCH),
            attributes,
        })
    }

    pub fn apply_to(&self, object: &File) -> io::Result<()> {
        fchown(object, Some(self.user), Some(self.group))?;
        object.set_permissions(Permissions::from_mode(self.mode))?;
        for (name, value) in &self.attributes {
            rustix::fs::fsetxattr(object, &name[..], value, XattrFlags::empty())?;
        }
        object.set_times(FileTimes::new().set_modified(self.modified))
    }
}
