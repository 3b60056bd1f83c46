//! Snapshots of a btrfs subvolume, with the subvolumes in it.
//!
//! btrfs copies a nested subvolume as an empty directory, and each share with a size limit is one. So each gets a snapshot
//! of its own, and the tree gets its name when it is complete.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, RenameFlags};
use rustix::io::Errno;

use crate::byte_names::encode_name;
use crate::local::subvolumes::{
    delete_tree, nested_subvolumes, open_directory, set_read_only, snapshot_in,
};
use crate::local::volume::DIRECTORY_MODE;
use crate::{SnapshotAccess, VolumePath};

pub(super) fn create(
    root: &OwnedFd,
    directory: &VolumePath,
    name: &str,
    access: SnapshotAccess,
) -> Result<(), Errno> {
    let mut parent = open_directory(root, "")?;
    for component in directory.components() {
        match rustix::fs::mkdirat(&parent, component, DIRECTORY_MODE) {
            Ok(()) | Err(Errno::EXIST) => parent = open_directory(&parent, component)?,
            Err(errno) => return Err(errno),
        }
    }
    let partial = partial_name(name);
    copy_tree(root, &parent, &partial, access, directory.components().next())?;
    let renamed =
        rustix::fs::renameat_with(&parent, &partial, &parent, name, RenameFlags::NOREPLACE);
    if renamed.is_err() {
        delete_tree(&parent, &partial)?;
    }
    renamed.and_then(|()| rustix::fs::fsync(&parent))
}

pub(super) fn delete(root: &OwnedFd, directory: &VolumePath, name: &str) -> Result<(), Errno> {
    let parent = open_directory(root, directory.as_str())?;
    let partial = partial_name(name);
    // Clients must not see a snapshot that has lost some of its subvolumes.
    match rustix::fs::renameat_with(&parent, name, &parent, &partial, RenameFlags::NOREPLACE) {
        Ok(()) | Err(Errno::NOENT | Errno::EXIST) => delete_tree(&parent, &partial)?,
        Err(errno) => return Err(errno),
    }
    rustix::fs::fsync(&parent)
}

fn partial_name(name: &str) -> String {
    format!("{name}.partial")
}

/// `excluded` is the entry of `source` that contains the other snapshots.
fn copy_tree(
    source: &OwnedFd,
    parent: &OwnedFd,
    name: &str,
    access: SnapshotAccess,
    excluded: Option<&str>,
) -> Result<(), Errno> {
    snapshot_in(source, parent, name, SnapshotAccess::Writable)?;
    let copy = open_directory(parent, name)?;
    for nested in nested_subvolumes(source)?.iter().filter(|it| !it.is_internal(excluded)) {
        let parent = open_directory(&copy, &nested.directory)?;
        rustix::fs::unlinkat(&parent, &*encode_name(&nested.name), AtFlags::REMOVEDIR)?;
        copy_tree(&open_directory(source, &nested.path())?, &parent, &nested.name, access, None)?;
    }
    match access {
        SnapshotAccess::ReadOnly => set_read_only(&copy),
        SnapshotAccess::Writable => Ok(()),
    }
}
