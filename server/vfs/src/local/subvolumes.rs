//! Lists, copies and deletes the subvolumes of btrfs. Numbers and layouts are those of `linux/btrfs.h`.
//!
//! The functions that take a [`Path`] are for commands. They block, and follow no symbolic link below the tree that they are given.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, opcode};

use super::btrfs_ioctl::{IOCTL_GROUP, IoctlWords, SUBVOLUME_INODE, ioctl, ioctl_in_place};
use super::volume::{BTRFS_MAGIC, has_file_system_type, open_beneath};
use crate::byte_names::{decode_name, encode_name};
use crate::name_rules::is_internal_directory;
use crate::{SnapshotAccess, VolumePath};

/// Words: one that is unused, and the name.
const SUBVOL_CREATE: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 14);
/// Words: one that is unused, and the name.
const SNAP_DESTROY: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 15);
/// Words: subvolume id, inode number, and a path.
const INO_LOOKUP: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 18);
/// Words: the descriptor of the source, a transaction id, the flags, four that stay zero, and the name.
const SNAP_CREATE_V2: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 23);
const SUBVOL_SETFLAGS: Opcode = opcode::write::<u64>(IOCTL_GROUP, 26);
/// Words: the first id to report, 255 pairs of subvolume id and directory inode, and a byte with their number.
const GET_SUBVOL_ROOTREF: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 61);
/// Words: directory inode, subvolume id, 32 for the name, and the path of the directory.
const INO_LOOKUP_USER: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 62);
const SUBVOL_RDONLY: u64 = 2;

/// A subvolume directly within another.
pub(super) struct NestedSubvolume {
    /// The path of its parent directory: empty, or with a trailing `/`.
    pub directory: String,
    pub name: String,
}

impl NestedSubvolume {
    pub fn path(&self) -> String {
        format!("{}{}", self.directory, self.name)
    }

    /// True for snapshots and the server's other subvolumes. `snapshots` is the entry of the volume's root that contains the former.
    pub fn is_internal(&self, snapshots: Option<&str>) -> bool {
        let path = self.path();
        let top = path.split('/').next().unwrap_or_default();
        is_internal_directory(top) || Some(top) == snapshots
    }
}

pub fn is_on_btrfs(directory: &Path) -> bool {
    open(directory).is_ok()
}

pub fn is_subvolume(directory: &Path) -> bool {
    open(directory).is_ok_and(|fd| is_subvolume_root(fd.as_fd()))
}

/// The paths of all subvolumes with files of clients below the root of a volume, parents first.
pub fn list(root: &Path, snapshots: Option<&str>) -> io::Result<Vec<String>> {
    Ok(paths_beneath(&open(root)?, snapshots)?)
}

/// A number that no other subvolume of the file system has, or will have.
pub fn id(subvolume: &Path) -> io::Result<u64> {
    Ok(id_of(&open(subvolume)?)?)
}

/// Needs only the right to write to the parent.
pub fn create(path: &Path) -> io::Result<()> {
    let (parent, name) = open_parent(path)?;
    Ok(ioctl::<SUBVOL_CREATE>(&parent, &with_name(&[0], &name)).map(drop)?)
}

/// The copy has an empty directory in the place of each nested subvolume.
pub fn snapshot(source: &Path, copy: &Path, access: SnapshotAccess) -> io::Result<()> {
    let (parent, name) = open_parent(copy)?;
    Ok(snapshot_in(&open(source)?, &parent, &name, access)?)
}

/// Puts a writable snapshot of `source` at `path` in `tree`, where nothing or an empty directory is. The parent keeps its time.
pub fn graft(source: &Path, tree: &Path, path: &VolumePath) -> io::Result<()> {
    let (directory, name) = path.split_last().ok_or(Errno::INVAL)?;
    let parent = open_directory(&open(tree)?, directory.as_str())?;
    let before = rustix::fs::fstat(&parent)?;
    match rustix::fs::unlinkat(&parent, &*encode_name(name), AtFlags::REMOVEDIR) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    snapshot_in(&open(source)?, &parent, name, SnapshotAccess::Writable)?;
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec: before.st_mtime, tv_nsec: before.st_mtime_nsec as _ },
    };
    Ok(rustix::fs::futimens(&parent, &times)?)
}

/// Makes a subvolume and those in it read-only.
pub fn seal(tree: &Path) -> io::Result<()> {
    let root = open(tree)?;
    for path in paths_beneath(&root, None)? {
        set_read_only(&open_directory(&root, &path)?)?;
    }
    Ok(set_read_only(&root)?)
}

/// Deletes a subvolume with those in it. Succeeds if there is none.
pub fn delete(path: &Path) -> io::Result<()> {
    let (parent, name) = open_parent(path)?;
    match delete_tree(&parent, &name) {
        Err(Errno::NOENT) if !path.exists() => Ok(()),
        deleted => Ok(deleted?),
    }
}

/// Fails on other file systems, to which the calls of btrfs could mean something else.
fn open(directory: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let fd = rustix::fs::open(directory, flags, Mode::empty())?;
    has_file_system_type(fd.as_fd(), &[BTRFS_MAGIC]).then_some(fd).ok_or(Errno::OPNOTSUPP)
}

fn open_parent(path: &Path) -> Result<(OwnedFd, String), Errno> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
    Ok((open(parent)?, decode_name(name.as_encoded_bytes()).into_owned()))
}

pub(super) fn is_subvolume_root(directory: BorrowedFd<'_>) -> bool {
    has_file_system_type(directory, &[BTRFS_MAGIC])
        && rustix::fs::fstat(directory).is_ok_and(|stat| stat.st_ino == SUBVOLUME_INODE)
}

pub(super) fn id_of(subvolume: &OwnedFd) -> Result<u64, Errno> {
    Ok(ioctl::<INO_LOOKUP>(subvolume, &[0, SUBVOLUME_INODE])?[0])
}

pub(super) fn paths_beneath(root: &OwnedFd, snapshots: Option<&str>) -> Result<Vec<String>, Errno> {
    let mut paths = Vec::new();
    for nested in nested_subvolumes(root)?.iter().filter(|it| !it.is_internal(snapshots)) {
        let path = nested.path();
        let deeper = paths_beneath(&open_directory(root, &path)?, None)?;
        paths.push(path.clone());
        paths.extend(deeper.iter().map(|below| format!("{path}/{below}")));
    }
    Ok(paths)
}

pub(super) fn snapshot_in(
    source: &OwnedFd,
    parent: &OwnedFd,
    name: &str,
    access: SnapshotAccess,
) -> Result<(), Errno> {
    let flags = if access == SnapshotAccess::ReadOnly { SUBVOL_RDONLY } else { 0 };
    let words = [source.as_raw_fd() as u64, 0, flags, 0, 0, 0, 0];
    ioctl::<SNAP_CREATE_V2>(parent, &with_name(&words, name)).map(drop)
}

pub(super) fn set_read_only(subvolume: &OwnedFd) -> Result<(), Errno> {
    ioctl::<SUBVOL_SETFLAGS>(subvolume, &[SUBVOL_RDONLY]).map(drop)
}

pub(super) fn delete_tree(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    let subvolume = open_directory(parent, name)?;
    ioctl::<SUBVOL_SETFLAGS>(&subvolume, &[0])?;
    for nested in nested_subvolumes(&subvolume)? {
        delete_tree(&open_directory(&subvolume, &nested.directory)?, &nested.name)?;
    }
    ioctl::<SNAP_DESTROY>(parent, &with_name(&[0], name)).map(drop)
}

pub(super) fn nested_subvolumes(subvolume: &OwnedFd) -> Result<Vec<NestedSubvolume>, Errno> {
    let mut nested = Vec::new();
    let mut page: IoctlWords = [0; _];
    loop {
        let has_more = match ioctl_in_place::<GET_SUBVOL_ROOTREF>(subvolume, &mut page) {
            Err(Errno::OVERFLOW) => true,
            result => result.map(|()| false)?,
        };
        let count = page[511].to_ne_bytes()[0];
        for pair in page[1..].as_chunks::<2>().0.iter().take(count.into()) {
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

pub(super) fn open_directory(parent: &OwnedFd, path: &str) -> Result<OwnedFd, Errno> {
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
