//! The calls of btrfs for subvolumes, one function each. Numbers and layouts are those of `linux/btrfs.h`.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, opcode};

use crate::SnapshotAccess;
use crate::byte_names::{decode_name, encode_name};
use crate::local::btrfs_ioctl::{IOCTL_GROUP, IoctlWords, SUBVOLUME_INODE, ioctl, ioctl_in_place};
use crate::local::quota::btrfs::lift_limits;
use crate::local::volume::{BTRFS_MAGIC, has_file_system_type, open_beneath};

const SYNC: Opcode = opcode::none(IOCTL_GROUP, 8);
/// Words: one that is unused, and the name.
const SUBVOL_CREATE: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 14);
/// Words: one that is unused, and the name.
const SNAP_DESTROY: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 15);
/// Words: subvolume id, inode number, and a path.
const INO_LOOKUP: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 18);
/// Words: the descriptor of the source, a transaction id, the flags, four that stay zero, and the name.
const SNAP_CREATE_V2: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 23);
const SUBVOL_SETFLAGS: Opcode = opcode::write::<u64>(IOCTL_GROUP, 26);
/// Word 43 is the last transaction that has changed an inode of the subvolume.
const GET_SUBVOL_INFO: Opcode = opcode::read::<[u64; 63]>(IOCTL_GROUP, 60);
/// Words: the first id to report, 255 pairs of subvolume id and directory inode, and a byte with their number.
const GET_SUBVOL_ROOTREF: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 61);
/// Words: directory inode, subvolume id, 32 for the name, and the path of the directory.
const INO_LOOKUP_USER: Opcode = opcode::read_write::<IoctlWords>(IOCTL_GROUP, 62);
/// Words: two that are unused, the flags, four that stay zero, and the subvolume id.
const SNAP_DESTROY_V2: Opcode = opcode::write::<IoctlWords>(IOCTL_GROUP, 63);
const SUBVOL_RDONLY: u64 = 2;
const SUBVOL_SPEC_BY_ID: u64 = 16;

/// How a subvolume refers to one that is directly within it.
#[derive(Clone, Copy)]
pub struct SubvolumeReference {
    pub id: u64,
    pub directory_inode: u64,
}

/// Where a subvolume is within the enclosing one.
pub struct Location {
    /// The path of its parent directory: empty, or with a trailing `/`.
    pub directory: String,
    pub name: String,
}

impl Location {
    pub fn path(&self) -> String {
        format!("{}{}", self.directory, self.name)
    }
}

pub fn is_subvolume_root(directory: BorrowedFd<'_>) -> bool {
    has_file_system_type(directory, &[BTRFS_MAGIC])
        && rustix::fs::fstat(directory).is_ok_and(|stat| stat.st_ino == SUBVOLUME_INODE)
}

pub fn open_directory(parent: &OwnedFd, path: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    open_beneath(parent.as_fd(), &format!("./{path}"), flags, Mode::empty())
}

pub fn id_of(subvolume: &OwnedFd) -> Result<u64, Errno> {
    Ok(ioctl::<INO_LOOKUP>(subvolume, &[0, SUBVOLUME_INODE])?[0])
}

/// The last transaction that has changed a file or directory of the subvolume. A new snapshot has that of its source. Writes count
/// once they have left the page cache. The replay of the log after a crash does not count.
pub fn last_change_of(subvolume: &OwnedFd) -> Result<u64, Errno> {
    Ok(ioctl::<GET_SUBVOL_INFO>(subvolume, &[])?[43])
}

pub fn create_in(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    ioctl::<SUBVOL_CREATE>(parent, &with_name(&[0], name)).map(drop)
}

/// btrfs gives a snapshot the size limit of its source, and refuses most changes beyond a limit, even of the read-only flag.
/// Root lifts the limit here. Other users cannot.
pub fn snapshot_in(
    source: &OwnedFd,
    parent: &OwnedFd,
    name: &str,
    access: SnapshotAccess,
) -> Result<(), Errno> {
    let words = [source.as_raw_fd() as u64, 0, flags_for(access), 0, 0, 0, 0];
    ioctl::<SNAP_CREATE_V2>(parent, &with_name(&words, name))?;
    lift_limits(&open_directory(parent, name)?)
}

pub fn set_access(subvolume: &OwnedFd, access: SnapshotAccess) -> Result<(), Errno> {
    ioctl::<SUBVOL_SETFLAGS>(subvolume, &[flags_for(access)]).map(drop)
}

/// Needs no free space. Only root can destroy a read-only subvolume, and nobody one that contains another.
pub fn destroy(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    ioctl::<SNAP_DESTROY>(parent, &with_name(&[0], name)).map(drop)
}

/// Needs no path, but root.
pub fn destroy_by_id(file_system: &OwnedFd, id: u64) -> Result<(), Errno> {
    ioctl::<SNAP_DESTROY_V2>(file_system, &[0, 0, SUBVOL_SPEC_BY_ID, 0, 0, 0, 0, id]).map(drop)
}

/// Commits the transaction, and wakes the thread that frees the space of deleted subvolumes.
pub fn commit(file_system: &OwnedFd) -> Result<(), Errno> {
    ioctl::<SYNC>(file_system, &[]).map(drop)
}

pub fn references(subvolume: &OwnedFd) -> Result<Vec<SubvolumeReference>, Errno> {
    let mut references = Vec::new();
    let mut page: IoctlWords = [0; _];
    loop {
        let has_more = match ioctl_in_place::<GET_SUBVOL_ROOTREF>(subvolume, &mut page) {
            Err(Errno::OVERFLOW) => true,
            result => result.map(|()| false)?,
        };
        let count = page[511].to_ne_bytes()[0];
        let pairs = page[1..].as_chunks::<2>().0.iter().take(count.into());
        references
            .extend(pairs.map(|&[id, directory_inode]| SubvolumeReference { id, directory_inode }));
        if !has_more {
            return Ok(references);
        }
    }
}

/// Fails if the path has more than 3,823 bytes, or leads through a directory that the caller may not read.
pub fn locate(enclosing: &OwnedFd, reference: SubvolumeReference) -> Result<Location, Errno> {
    let words = ioctl::<INO_LOOKUP_USER>(enclosing, &[reference.directory_inode, reference.id])?;
    Ok(Location { name: text_of(&words[2..34]), directory: text_of(&words[34..]) })
}

fn flags_for(access: SnapshotAccess) -> u64 {
    match access {
        SnapshotAccess::ReadOnly => SUBVOL_RDONLY,
        SnapshotAccess::Writable => 0,
    }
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
