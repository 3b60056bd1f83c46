//! Deletes a subvolume with those in it, also if it is beyond its size limit.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, Mode};
use rustix::io::Errno;

use super::calls::{self, is_subvolume_root, open_directory};
use crate::SnapshotAccess;
use crate::byte_names::decode_name;
use crate::local::quota::btrfs::lift_limits;

/// Each level of directories takes a file descriptor.
const EMPTIED_DEPTH_MAX: u32 = 256;

/// Succeeds if there is no such subvolume.
pub fn delete_tree(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    // The deletion comes first because it needs no space, unlike a change of the read-only flag.
    match calls::destroy(parent, name) {
        Err(Errno::ROFS | Errno::NOTEMPTY | Errno::ACCESS) => {}
        Err(Errno::NOENT) => return Ok(()),
        result => return result,
    }
    let subvolume = open_directory(parent, name)?;
    lift_limits(&subvolume)?;
    calls::set_access(&subvolume, SnapshotAccess::Writable)?;
    match delete_nested(&subvolume) {
        Err(Errno::DQUOT) => {
            // Beyond its limit, a subvolume can lose files, but no subvolumes.
            unlink_files(&subvolume, EMPTIED_DEPTH_MAX)?;
            calls::commit(&subvolume)?;
            delete_nested(&subvolume)?;
        }
        result => result?,
    }
    match calls::destroy(parent, name) {
        Err(Errno::ACCESS) => {
            // The owner needs the right to write to the subvolume's root.
            rustix::fs::fchmod(&subvolume, Mode::RWXU)?;
            calls::destroy(parent, name)
        }
        result => result,
    }
}

fn delete_nested(subvolume: &OwnedFd) -> Result<(), Errno> {
    for reference in calls::references(subvolume)? {
        match calls::locate(subvolume, reference) {
            Ok(location) => {
                delete_tree(&open_directory(subvolume, &location.directory)?, &location.name)?
            }
            Err(Errno::NOENT) => {}
            Err(_) => calls::destroy_by_id(subvolume, reference.id)?,
        }
    }
    Ok(())
}

/// Unlinks the files below `directory` that the caller may unlink. Enters no other subvolume.
fn unlink_files(directory: &OwnedFd, levels: u32) -> Result<(), Errno> {
    for entry in rustix::fs::Dir::read_from(directory)? {
        let entry = entry?;
        let name = decode_name(entry.file_name().to_bytes());
        let unlinked = match rustix::fs::unlinkat(directory, entry.file_name(), AtFlags::empty()) {
            Err(Errno::ISDIR) if levels == 0 || matches!(&*name, "." | "..") => Ok(()),
            Err(Errno::ISDIR) => open_directory(directory, &name).and_then(|child| {
                match is_subvolume_root(child.as_fd()) {
                    true => Ok(()),
                    false => unlink_files(&child, levels - 1),
                }
            }),
            result => result,
        };
        match unlinked {
            Ok(()) | Err(Errno::ACCESS | Errno::PERM) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}
