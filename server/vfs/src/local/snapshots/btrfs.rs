//! Snapshots of a btrfs subvolume, with the subvolumes in it. Numbers and layouts are those of `linux/btrfs.h`.
//!
//! btrfs copies a nested subvolume as an empty directory, and each share with a size limit is one. So each gets a snapshot
//! of its own, and the tree gets its name when it is complete.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, opcode};

use crate::byte_names::{decode_name, encode_name};
use crate::local::btrfs_ioctl::{IOCTL_GROUP, IoctlWords, ioctl, ioctl_in_place};
use crate::local::volume::{DIRECTORY_MODE, open_beneath};
use crate::{SnapshotAccess, VolumePath};

/// Words: one that is unused, and the name.
const SNAP_DESTROY: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 15);
/// Words: the descriptor of the source, six that stay zero, and the name.
const SNAP_CREATE_V2: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 23);
const SUBVOL_SETFLAGS: Opcode = opcode::write::<u64>(IOCTL_GROUP, 26);
/// Words: the first id to report, 255 pairs of subvolume id and directory inode, and a byte with their number.
const GET_SUBVOL_ROOTREF: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 61);
/// Words: directory inode, subvolume id, 32 for the name, and the path of the directory.
const INO_LOOKUP_USER: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 62);
const SUBVOL_RDONLY: u64 = 2;

/// A subvolume directly within another.
struct NestedSubvolume {
    /// The path of its parent directory: empty, or with a trailing `/`.
    directory: String,
    name: String,
}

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
    ioctl::<SNAP_CREATE_V2>(
        parent,
        &with_name(&[source.as_raw_fd() as u64, 0, 0, 0, 0, 0, 0], name),
    )?;
    let copy = open_directory(parent, name)?;
    for NestedSubvolume { directory, name } in nested_subvolumes(source)? {
        let path = format!("{directory}{name}");
        if path.split('/').next() != excluded {
            let parent = open_directory(&copy, &directory)?;
            rustix::fs::unlinkat(&parent, &*encode_name(&name), AtFlags::REMOVEDIR)?;
            copy_tree(&open_directory(source, &path)?, &parent, &name, access, None)?;
        }
    }
    if access == SnapshotAccess::ReadOnly {
        ioctl::<SUBVOL_SETFLAGS>(&copy, &[SUBVOL_RDONLY])?;
    }
    Ok(())
}

fn delete_tree(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    let subvolume = open_directory(parent, name)?;
    ioctl::<SUBVOL_SETFLAGS>(&subvolume, &[0])?;
    for nested in nested_subvolumes(&subvolume)? {
        delete_tree(&open_directory(&subvolume, &nested.directory)?, &nested.name)?;
    }
    ioctl::<SNAP_DESTROY>(parent, &with_name(&[0], name)).map(drop)
}

fn nested_subvolumes(subvolume: &OwnedFd) -> Result<Vec<NestedSubvolume>, Errno> {
    let mut nested = Vec::new();
    let mut page: IoctlWords = [0; _];
    loop {
        let has_more = match ioctl_in_place::<GET_SUBVOL_ROOTREF>(subvolume, &mut page) {
            Err(Errno::OVERFLOW) => true,
            result => result.map(|()| false)?,
        };
        let count = page[511].to_ne_bytes()[0];
        for pair in page[1..].chunks_exact(2).take(count.into()) {
            match ioctl::<INO_LOOKUP_USER>(subvolume, &[pair[1], pair[0]]) {
                Ok(words) => nested.push(NestedSubvolume {
                    name: text_of(&words[2..34]),
                    directory: text_of(&words[34..]),
                }),
                // Another node may just have deleted a snapshot.
                Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno),
            }
        }
        if !has_more {
            return Ok(nested);
        }
    }
}

fn open_directory(parent: &OwnedFd, path: &str) -> Result<OwnedFd, Errno> {
    open_beneath(
        parent.as_fd(),
        &format!("./{path}"),
        OFlags::RDONLY | OFlags::DIRECTORY,
        Mode::empty(),
    )
}

fn with_name(words: &[u64], name: &str) -> Vec<u64> {
    let mut bytes = encode_name(name).to_vec();
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    words
        .iter()
        .copied()
        .chain(bytes.as_chunks().0.iter().copied().map(u64::from_ne_bytes))
        .collect()
}

fn text_of(words: &[u64]) -> String {
    let bytes: Vec<u8> =
        words.iter().flat_map(|word| word.to_ne_bytes()).take_while(|byte| *byte != 0).collect();
    decode_name(&bytes).into_owned()
}
