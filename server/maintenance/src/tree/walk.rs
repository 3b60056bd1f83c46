//! Visits a tree by descriptors and without recursion, so that neither the length of its paths nor its depth matters.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use anyhow::anyhow;
use holdfast_system::input::printable;
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::restore::{entry_names, stat_entry};
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

/// A message shows only both ends of a longer path.
const SHOWN_PATH_CHARS_MAX: usize = 300;

pub struct Entry<'a> {
    pub parent: BorrowedFd<'a>,
    pub name: &'a str,
    pub stat: &'a Stat,
    /// The path that was given for the top, followed by the names below it.
    pub path: &'a str,
}

impl Entry<'_> {
    pub fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.stat.st_mode)
    }

    /// Opens a file or directory for reading. Follows no link, and enters no mount.
    pub fn open(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOATIME | OFlags::CLOEXEC;
        let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        Ok(rustix::fs::openat2(
            self.parent,
            &*encode_name(self.name),
            flags,
            Mode::empty(),
            resolve,
        )?)
    }
}

pub trait Visitor {
    /// What the visitor keeps for a directory while it is inside.
    type Directory;

    /// To enter a directory, returns it opened.
    fn visit(
        &mut self,
        entry: &Entry<'_>,
        parent: &Self::Directory,
    ) -> io::Result<Option<(OwnedFd, Self::Directory)>>;

    /// Follows the last entry of a directory.
    fn leave(&mut self, _entry: &Entry<'_>, _directory: Self::Directory) -> io::Result<()> {
        Ok(())
    }
}

/// A directory that the walk is in.
struct Level<D> {
    fd: OwnedFd,
    name: String,
    stat: Stat,
    unvisited: Vec<String>,
    path_len: usize,
    state: D,
}

/// Visits the entry `name` of `parent`, and everything beneath it. An error names its entry.
pub fn walk<V: Visitor>(
    visitor: &mut V,
    (parent, name): (BorrowedFd<'_>, &str),
    path: &str,
    state: &V::Directory,
) -> anyhow::Result<()> {
    let mut path = path.to_owned();
    let top = visit(visitor, (parent, name.to_owned()), &path, state);
    let mut levels = Vec::from_iter(top.map_err(|error| in_path(&path, error))?);
    while let Some(mut level) = levels.pop() {
        path.truncate(level.path_len);
        let Some(name) = level.unvisited.pop() else {
            let parent = levels.last().map_or(parent, |above| above.fd.as_fd());
            let entry = Entry { parent, name: &level.name, stat: &level.stat, path: &path };
            visitor.leave(&entry, level.state).map_err(|error| in_path(&path, error))?;
            continue;
        };
        path.extend([if path.is_empty() { "" } else { "/" }, &name]);
        let below = visit(visitor, (level.fd.as_fd(), name), &path, &level.state);
        levels.push(level);
        levels.extend(below.map_err(|error| in_path(&path, error))?);
    }
    Ok(())
}

fn visit<V: Visitor>(
    visitor: &mut V,
    (parent, name): (BorrowedFd<'_>, String),
    path: &str,
    state: &V::Directory,
) -> io::Result<Option<Level<V::Directory>>> {
    let stat = stat_entry(parent, &name)?.ok_or(Errno::NOENT)?;
    let Some((fd, state)) =
        visitor.visit(&Entry { parent, name: &name, stat: &stat, path }, state)?
    else {
        return Ok(None);
    };
    let unvisited = entry_names(fd.as_fd())?;
    Ok(Some(Level { fd, name, stat, unvisited, path_len: path.len(), state }))
}

/// Calls `visit` with each file and directory, opened.
pub fn for_each_object(
    top: (BorrowedFd<'_>, &str),
    path: &str,
    visit: impl FnMut(BorrowedFd<'_>, &Entry<'_>) -> io::Result<()>,
) -> anyhow::Result<()> {
    struct Objects<F>(F);

    impl<F: FnMut(BorrowedFd<'_>, &Entry<'_>) -> io::Result<()>> Visitor for Objects<F> {
        type Directory = ();

        fn visit(&mut self, entry: &Entry<'_>, (): &()) -> io::Result<Option<(OwnedFd, ())>> {
            if !matches!(entry.kind(), FileType::Directory | FileType::RegularFile) {
                return Ok(None);
            }
            let object = entry.open()?;
            (self.0)(object.as_fd(), entry)?;
            Ok(entry.kind().is_dir().then_some((object, ())))
        }
    }

    walk(&mut Objects(visit), top, path, &())
}

pub fn in_path(path: &str, error: impl Into<io::Error>) -> anyhow::Error {
    let error = error.into();
    let remedy = match Errno::from_io_error(&error) {
        Some(Errno::NOSPC) => {
            ". Enlarge the volume, or delete snapshots or what `holdfast replaced list` shows"
        }
        Some(Errno::TOOBIG) => {
            ". It has more streams and extended attributes than Linux can list. Restore the entries beside it one by one"
        }
        Some(Errno::IO) => {
            ". If it is damaged, choose another snapshot or backup, or restore the entries beside it one by one"
        }
        _ => "",
    };
    anyhow!("{}: {error}{remedy}", shown(path))
}

/// A path for a message.
pub fn shown(path: &str) -> String {
    let length = path.chars().count();
    let half = SHOWN_PATH_CHARS_MAX / 2;
    if length <= SHOWN_PATH_CHARS_MAX {
        return format!("\"{}\"", printable(path));
    }
    let start: String = path.chars().take(half).collect();
    let end: String = path.chars().skip(length - half).collect();
    format!("\"{}…{}\"", printable(&start), printable(&end))
}

pub fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

/// The directory above, and the last name.
pub fn split_last(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// True if `path` is `top`, or lies beneath it.
pub fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top)
        .is_some_and(|rest| top.is_empty() || rest.is_empty() || rest.starts_with('/'))
}
