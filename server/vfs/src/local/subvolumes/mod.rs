//! Lists, copies and deletes the subvolumes of btrfs.
//!
//! The functions of this file are for commands. They block, and follow no symbolic link below the tree that they are given. On a
//! full volume they use its [reserve](keep_reserve).

pub(super) mod calls;
pub(super) mod nested;
pub(super) mod removal;
pub(super) mod reserve;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::Errno;

pub use self::calls::is_subvolume_root;
use self::calls::{id_of, open_directory, snapshot_in};
pub use self::nested::Survey;
use self::reserve::{Purpose, Reserve};
use super::volume::{BTRFS_MAGIC, has_file_system_type};
use crate::byte_names::{decode_name, encode_name};
use crate::{SnapshotAccess, VolumePath};

/// The inode number of the empty directory that a snapshot has in the place of a nested subvolume.
const PLACEHOLDER_INODE: u64 = 2;
/// The longest path that a system call accepts.
const PATH_BYTES_MAX: usize = 4095;

pub fn is_on_btrfs(directory: &Path) -> bool {
    open(directory).is_ok()
}

pub fn is_subvolume(directory: &Path) -> bool {
    open(directory).is_ok_and(|fd| is_subvolume_root(fd.as_fd()))
}

/// True if `directory` stands for a subvolume that its snapshot lacks. It looks empty, whatever the original contained.
pub fn is_placeholder(directory: impl AsFd) -> bool {
    rustix::fs::fstat(&directory).is_ok_and(|stat| stat.st_ino == PLACEHOLDER_INODE)
        && has_file_system_type(directory.as_fd(), &[BTRFS_MAGIC])
}

/// All subvolumes with files of clients below the root of a volume. Each of the paths can be opened when it is joined to `root`.
pub fn survey(root: &Path, snapshots: Option<&str>) -> io::Result<Survey> {
    let mut survey = Survey::of(&open(root)?, snapshots)?;
    let is_too_long =
        |path: &mut String| root.as_os_str().len() + 1 + encode_name(path).len() > PATH_BYTES_MAX;
    let too_long = survey.paths.extract_if(.., is_too_long);
    survey.omitted.extend(too_long.map(|path| nested::omission(path, Errno::NAMETOOLONG)));
    Ok(survey)
}

/// The paths of a [`survey`], for callers that need not know what it omits.
pub fn list(root: &Path, snapshots: Option<&str>) -> io::Result<Vec<String>> {
    Ok(survey(root, snapshots)?.paths)
}

/// A number that no other subvolume of the file system has, or will have.
pub fn id(subvolume: &Path) -> io::Result<u64> {
    Ok(id_of(&open(subvolume)?)?)
}

/// Holds back space on the volume at `root`, as far as it has room, so that snapshots can be taken and deleted when it is full.
pub fn keep_reserve(root: &Path) -> io::Result<()> {
    Ok(Reserve::keep(&open(root)?)?)
}

/// Needs only the right to write to the parent.
pub fn create(path: &Path) -> io::Result<()> {
    let (parent, name) = open_parent(path)?;
    Ok(create_in(&parent, &name)?)
}

/// `parent` must be on btrfs.
pub(super) fn create_in(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    Reserve::draw_for(Purpose::Creation, parent, || calls::create_in(parent, name))
}

/// The copy has a [placeholder](is_placeholder) for each nested subvolume. A copy that root makes has no size limit.
pub fn snapshot(source: &Path, copy: &Path, access: SnapshotAccess) -> io::Result<()> {
    let (source, (parent, name)) = (open(source)?, open_parent(copy)?);
    let take = || snapshot_in(&source, &parent, &name, access);
    Ok(Reserve::draw_for(Purpose::Creation, &parent, take)?)
}

/// Puts a writable snapshot of `source` at `path` in `tree`, where nothing or an empty directory is. The parent keeps its time.
pub fn graft(source: &Path, tree: &Path, path: &VolumePath) -> io::Result<()> {
    let (directory, name) = path.split_last().ok_or(Errno::INVAL)?;
    let source = open(source)?;
    let parent = open_directory(&open(tree)?, directory.as_str())?;
    let before = rustix::fs::fstat(&parent)?;
    match rustix::fs::unlinkat(&parent, &*encode_name(name), AtFlags::REMOVEDIR) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    let take = || snapshot_in(&source, &parent, name, SnapshotAccess::Writable);
    Reserve::draw_for(Purpose::Creation, &parent, take)?;
    Ok(Reserve::draw_for(Purpose::Creation, &parent, || restore_write_time(&parent, &before))?)
}

/// Makes a subvolume and those in it read-only.
pub fn seal(tree: &Path) -> io::Result<()> {
    let root = open(tree)?;
    Ok(Reserve::draw_for(Purpose::Creation, &root, || seal_tree(&root))?)
}

/// Deletes a subvolume with those in it. Succeeds if there is none.
pub fn delete(path: &Path) -> io::Result<()> {
    let (parent, name) = open_parent(path)?;
    Ok(Reserve::draw_for(Purpose::Deletion, &parent, || removal::delete_tree(&parent, &name))?)
}

/// Makes btrfs begin to free the space of deleted subvolumes now, and not with its next periodic commit.
pub fn reclaim_space(directory: &Path) -> io::Result<()> {
    Ok(calls::commit(&open(directory)?)?)
}

fn seal_tree(subvolume: &OwnedFd) -> Result<(), Errno> {
    for reference in calls::references(subvolume)? {
        seal_tree(&open_directory(subvolume, &calls::locate(subvolume, reference)?.path())?)?;
    }
    calls::set_access(subvolume, SnapshotAccess::ReadOnly)
}

pub(super) fn restore_write_time(directory: &OwnedFd, before: &Stat) -> Result<(), Errno> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec: before.st_mtime, tv_nsec: before.st_mtime_nsec as _ },
    };
    rustix::fs::futimens(directory, &times)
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
