//! The directory of a btrfs volume's snapshots.
//!
//! The default one is a subvolume, because btrfs neither creates nor deletes a snapshot in a subvolume that is at its size limit,
//! and the volume's root can have one. Up to release 0.5.0 it was an ordinary directory, which is converted where that matters.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, FlockOperation, RenameFlags};
use rustix::io::Errno;

use crate::byte_names::{decode_name, encode_name};
use crate::local::hidden_directories::{chown_to_volume_owner, open_staging};
use crate::local::quota::btrfs::{METADATA_MARGIN, QuotaGroup};
use crate::local::subvolumes::calls::{self, is_subvolume_root, open_directory};
use crate::local::volume::DIRECTORY_MODE;
use crate::name_rules::{BTRFS_SNAPSHOT_DIRECTORY, STAGING_DIRECTORY};
use crate::{SnapshotAccess, VolumePath};

/// In the staging directory: the new subvolume until it is exchanged with the ordinary directory, and then that directory.
const SWAP_NAME: &str = "converted-snapshots";

/// Completes a conversion that was interrupted, so that the directory has all snapshots.
pub(super) fn open(root: &OwnedFd, directory: &VolumePath) -> Result<OwnedFd, Errno> {
    let parent = open_directory(root, directory.as_str())?;
    if directory.as_str() == BTRFS_SNAPSHOT_DIRECTORY
        && let Err(errno) = move_old_snapshots(root, &parent)
    {
        tracing::warn!(%errno, "cannot move snapshots from {STAGING_DIRECTORY}/{SWAP_NAME} to {BTRFS_SNAPSHOT_DIRECTORY}");
    }
    Ok(parent)
}

pub(super) fn open_or_create(root: &OwnedFd, directory: &VolumePath) -> Result<OwnedFd, Errno> {
    let mut parent = open_directory(root, "")?;
    for name in directory.components() {
        if rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW).is_err() {
            let created = match directory.as_str() {
                BTRFS_SNAPSHOT_DIRECTORY => calls::create_in(&parent, name),
                _ => rustix::fs::mkdirat(&parent, name, DIRECTORY_MODE),
            };
            match created {
                Ok(()) => chown_to_volume_owner(parent.as_fd(), name)?,
                Err(Errno::EXIST) => {}
                Err(errno) => return Err(errno),
            }
        }
        parent = open_directory(&parent, name)?;
    }
    // The conversion itself needs room below the limit.
    let quota = QuotaGroup::of(root)?.quota();
    let has_room_below_limit = quota.is_some_and(|quota| {
        quota.limit.is_some_and(|limit| quota.used.saturating_add(METADATA_MARGIN) <= limit)
    });
    if directory.as_str() == BTRFS_SNAPSHOT_DIRECTORY
        && !is_subvolume_root(parent.as_fd())
        && has_room_below_limit
    {
        exchange_for_subvolume(root)?;
    }
    open(root, directory)
}

fn exchange_for_subvolume(root: &OwnedFd) -> Result<(), Errno> {
    let staging = open_staging(root.as_fd())?;
    // Nodes of one host must not exchange the two twice.
    rustix::fs::flock(&staging, FlockOperation::LockExclusive)?;
    if is_subvolume_root(open_directory(root, BTRFS_SNAPSHOT_DIRECTORY)?.as_fd()) {
        return Ok(());
    }
    match calls::create_in(&staging, SWAP_NAME) {
        Ok(()) | Err(Errno::EXIST) => chown_to_volume_owner(staging.as_fd(), SWAP_NAME)?,
        Err(errno) => return Err(errno),
    }
    rustix::fs::renameat_with(
        &staging,
        SWAP_NAME,
        root,
        BTRFS_SNAPSHOT_DIRECTORY,
        RenameFlags::EXCHANGE,
    )
}

fn move_old_snapshots(root: &OwnedFd, parent: &OwnedFd) -> Result<(), Errno> {
    let path = format!("{STAGING_DIRECTORY}/{SWAP_NAME}");
    let old = match open_directory(root, &path) {
        Ok(old) if !is_subvolume_root(old.as_fd()) => old,
        Ok(_) | Err(Errno::NOENT) => return Ok(()),
        Err(errno) => return Err(errno),
    };
    let mut result = Ok(());
    for entry in rustix::fs::Dir::read_from(&old)? {
        let entry = entry?;
        let name = decode_name(entry.file_name().to_bytes());
        if !matches!(&*name, "." | "..") {
            result = result.and(move_snapshot(&old, parent, &name));
        }
    }
    result.and_then(|()| rustix::fs::unlinkat(root, path, AtFlags::REMOVEDIR))
}

/// Only a writable subvolume can move to another directory.
fn move_snapshot(old: &OwnedFd, new: &OwnedFd, name: &str) -> Result<(), Errno> {
    let encoded = encode_name(name);
    let rename =
        || rustix::fs::renameat_with(old, &*encoded, new, &*encoded, RenameFlags::NOREPLACE);
    match rename() {
        Err(Errno::ROFS) => {}
        result => return result,
    }
    let snapshot = open_directory(old, name)?;
    calls::set_access(&snapshot, SnapshotAccess::Writable)?;
    rename().and(calls::set_access(&snapshot, SnapshotAccess::ReadOnly))
}
