//! Resolution of a client's path to a file. Each component is matched exactly first, and then by
//! other names for which it may stand.

use std::ffi::CStr;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::Bytes;
use holdfast_proto::fsctl::{ReparsePoint, ReparseTag};
use holdfast_proto::types::FileKey;
use rustix::fs::{Mode, OFlags, RawDir, Statx};
use rustix::io::Errno;

use super::errno::on;
use super::in_memory;
use super::name_cache::Missing;
use super::reparse::{self, reparse_point};
use super::target::Target;
use super::volume::{StatFields, Volume, beneath, kind_of, retry_gone};
use crate::byte_names::text_of;
use crate::unix_rights::{security_above, security_of_share};
use crate::{
    DirRef, Entry, FileKind, KeptSecurity, MAX_DEPTH, Resolved, VfsError, VfsResult, VolumePath,
    WatchScope, check_name, is_stream,
};

/// What the caller does with the last component of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Open,
    /// Creates it if it is missing, after it has reserved the name.
    Create,
    /// Reports its metadata, including [`Entry::ea_size`], without opening it.
    Query,
}

impl Volume {
    /// The directory that a share exports.
    pub(super) fn share_root(&self, path: &VolumePath) -> VfsResult<DirRef> {
        let mut handle = self.open_path(&VolumePath::root(), OFlags::PATH | OFlags::DIRECTORY);
        let mut dir: Option<DirRef> = None;
        let mut parts = path.components();
        loop {
            let fd = handle.map_err(|errno| match errno {
                Errno::NOENT | Errno::NOTDIR | Errno::LOOP => VfsError::PathNotFound,
                other => on("open a share's folder")(other),
            })?;
            let target = Target::Handle(fd.as_fd());
            let statx = target.statx().map_err(on("statx"))?;
            let key = self.key_of(&target, &statx)?;
            let here = match dir {
                None => DirRef { key, path: VolumePath::root(), ancestors: Vec::new() },
                Some(DirRef { path, ancestors, .. }) => DirRef { key, path, ancestors },
            };
            let Some(part) = parts.next() else { return Ok(here) };
            if self.is_hidden(key, part) {
                return Err(VfsError::PathNotFound);
            }
            // The key of the next directory is filled in once it is open.
            dir = Some(here.child_dir(part, key));
            handle = beneath(fd.as_fd(), part, OFlags::PATH | OFlags::DIRECTORY, Mode::empty());
        }
    }

    /// Resolves a client's path from a share's root, except for its last component.
    pub(super) fn resolve_parent(&self, root: &DirRef, components: &[String]) -> VfsResult<Parent> {
        let (name, above) = components.split_last().ok_or(VfsError::InvalidPath)?;
        if root.depth() + components.len() > MAX_DEPTH {
            return Err(VfsError::TooDeep);
        }
        for component in components {
            check_name(component)?;
        }
        let (mut fd, mut statx) = self.open_dir_with_stat(root)?;
        let mut dir = root.clone();
        let mut way = Vec::new();
        let at_depth = |depth, descriptor| match depth {
            0 => security_of_share(descriptor),
            _ => descriptor,
        };
        for (component, asked) in above.iter().enumerate() {
            way.extend(at_depth(component, self.limit_of(&Target::Handle(fd.as_fd()), &statx)?));
            let step = self.step(fd.as_fd(), dir.key, asked, component);
            if matches!(step, Err(VfsError::PathNotFound)) {
                self.leads_on(fd.as_fd(), component)?;
            }
            let (next, real) = step?;
            let target = Target::Handle(next.as_fd());
            statx = self.statx_after_lookup(&target, StatFields::Permissions)?;
            dir = dir.child_dir(&real, self.key_of(&target, &statx)?);
            fd = next;
        }
        let security = self.security_of(&Target::Handle(fd.as_fd()), &statx)?;
        way.extend(at_depth(above.len(), security.limit));
        let security = at_depth(above.len(), Some(security.descriptor));
        Ok(Parent { fd, dir, way, security, name: name.clone(), depth: above.len() })
    }

    /// Looks up the last component of a path.
    pub(super) fn resolve_in(&self, parent: &Parent, purpose: Purpose) -> VfsResult<Resolved> {
        let Parent { fd, dir, way, security, name, depth } = parent;
        let missing = match purpose {
            Purpose::Create => Missing::IsReserved,
            Purpose::Open | Purpose::Query => Missing::IsFinal,
        };
        let look = |volume: &Volume, dir: BorrowedFd<'_>, name: &str| {
            retry_gone(|| volume.examine_leaf(dir, name, purpose))
        };
        let is_new =
            missing == Missing::IsReserved && self.spellings.lacks(fd.as_fd(), dir.key, name)?;
        let found = match is_new {
            true => None,
            false => self.find(fd.as_fd(), dir.key, name, missing, look)?,
        };
        if found.is_none() {
            self.leads_on(fd.as_fd(), *depth)?;
        }
        let found = found.unwrap_or_default();
        let above = security_above(security.clone(), found.security.as_ref());
        Ok(Resolved {
            parent: dir.clone(),
            name: name.clone(),
            leaf: found.entry,
            reparse_point: found.reparse_point,
            security: KeptSecurity { way: way.clone(), parent: above, leaf: found.security },
        })
    }

    /// Fails if `dir` is a reparse point. `component` is the index of a path's component that was not found in `dir`. A
    /// directory that is a reparse point has no entries, so that the component lies where it leads.
    fn leads_on(&self, dir: BorrowedFd<'_>, component: usize) -> VfsResult<()> {
        let Some(component) = component.checked_sub(1) else { return Ok(()) };
        let dir = Target::Handle(dir);
        let point = match self.stats_at_once {
            true => dir.read_as_directory(reparse::kept)?,
            // Opening a directory of another host may take a message.
            false => reparse::kept(&dir)?,
        };
        match point {
            None => Ok(()),
            point => Err(VfsError::ReparsePointInPath { component, point }),
        }
    }

    /// Finds the entry that `name` denotes in `dir`.
    pub(super) fn lookup(&self, dir: &DirRef, name: &str) -> VfsResult<Option<Entry>> {
        if is_stream(name) {
            return self.lookup_stream(dir, name);
        }
        check_name(name)?;
        let fd = self.open_dir(dir)?;
        let found = self.find(fd.as_fd(), dir.key, name, Missing::IsReserved, Volume::entry)?;
        if found.is_some() && self.spellings.lacks(fd.as_fd(), dir.key, name)? {
            // Another program has just created the name. A CREATE that fails because of it must find it next time.
            self.spellings.forget(Some(&[dir.key]));
        }
        Ok(found)
    }

    /// Finds the entry that `name` denotes in a directory that a client has open.
    pub(super) fn find_entry(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        name: &str,
    ) -> VfsResult<Option<Entry>> {
        check_name(name)?;
        self.find(dir, key, name, Missing::IsFinal, Volume::entry)
    }

    /// Opens the directory that a component of a path denotes. Also returns its real name.
    fn step(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        asked: &str,
        component: usize,
    ) -> VfsResult<(OwnedFd, String)> {
        if self.is_hidden(key, asked) {
            return Err(VfsError::PathNotFound);
        }
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let open = |name: &str| match beneath(dir, name, flags, Mode::empty()) {
            Ok(fd) => Ok(Some(fd)),
            Err(Errno::NOENT) => Ok(None),
            Err(Errno::NOTDIR) => Err(VfsError::PathNotFound),
            Err(Errno::LOOP) => {
                let point = reparse_point(&Target::Child(dir, name), FileKind::Symlink)?;
                Err(VfsError::ReparsePointInPath { component, point })
            }
            Err(errno) => Err(on("open a directory")(errno)),
        };
        if let Some(fd) = open(asked)? {
            return Ok((fd, asked.to_owned()));
        }
        let real = self.spellings.find(dir, key, asked, Missing::IsFinal)?;
        let real = real.filter(|real| !self.is_hidden(key, real)).ok_or(VfsError::PathNotFound)?;
        let fd = open(&real)?.ok_or(VfsError::PathNotFound)?;
        Ok((fd, real))
    }

    /// Finds the object that the last component of a path denotes. `look` examines exactly one name.
    fn find<T>(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        asked: &str,
        missing: Missing,
        look: impl Fn(&Volume, BorrowedFd<'_>, &str) -> VfsResult<Option<T>>,
    ) -> VfsResult<Option<T>> {
        if self.is_hidden(key, asked) {
            return Ok(None);
        }
        if let Some(found) = look(self, dir, asked)? {
            return Ok(Some(found));
        }
        match self.spellings.find(dir, key, asked, missing)? {
            // Hidden folders have short names, too.
            Some(real) if !self.is_hidden(key, &real) => look(self, dir, &real),
            _ => Ok(None),
        }
    }

    /// The entry with exactly this name, if clients may see it.
    pub(super) fn entry(&self, dir: BorrowedFd<'_>, name: &str) -> VfsResult<Option<Entry>> {
        if self.watch_scope == WatchScope::AllHosts {
            return self.shown(&Target::Child(dir, name), name);
        }
        // A file system that other hosts share may ask its server for the name at every call that takes one.
        retry_gone(|| match open_entry(dir, name)? {
            Some((fd, statx)) => self.listed(&Target::Handle(fd.as_fd()), &statx, name),
            None => Ok(None),
        })
    }

    /// The entry with exactly this name, with its reparse point and security descriptor. All of
    /// them must belong to the same object.
    fn examine_leaf(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
        purpose: Purpose,
    ) -> VfsResult<Option<Leaf>> {
        let Some((fd, statx)) = open_entry(dir, name)? else { return Ok(None) };
        let target = Target::Handle(fd.as_fd());
        let entry = match purpose {
            Purpose::Query => self.listed(&target, &statx, name)?,
            Purpose::Open | Purpose::Create => self.shown_with(&target, &statx, name)?,
        };
        let Some(entry) = entry else { return Ok(None) };
        let reparse_point = match entry.stat.reparse_tag {
            ReparseTag::NONE => None,
            _ => reparse_point(&target, entry.stat.kind)?,
        };
        let security = self.descriptor_of(&target, &statx)?;
        Ok(Some(Leaf { entry: Some(entry), reparse_point, security }))
    }

    /// The security descriptor that applies to the entry with exactly this name.
    pub(super) fn entry_security(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<Bytes>> {
        retry_gone(|| match open_entry(dir, name)? {
            Some((fd, statx)) => self.descriptor_of(&Target::Handle(fd.as_fd()), &statx),
            None => Ok(None),
        })
    }

    /// The security descriptor that applies to an object. Links and devices have none.
    fn descriptor_of(&self, target: &Target<'_>, statx: &Statx) -> VfsResult<Option<Bytes>> {
        match kind_of(statx) {
            Some(FileKind::File | FileKind::Directory) => {
                Ok(Some(self.security_of(target, statx)?.descriptor))
            }
            Some(FileKind::Symlink | FileKind::Special) | None => Ok(None),
        }
    }

    fn shown(&self, target: &Target<'_>, name: &str) -> VfsResult<Option<Entry>> {
        match target.statx() {
            Ok(statx) => self.listed(target, &statx, name),
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(on("statx")(errno)),
        }
    }

    /// An entry with its [`Entry::ea_size`], which takes a call of its own.
    fn listed(&self, target: &Target<'_>, statx: &Statx, name: &str) -> VfsResult<Option<Entry>> {
        let Some(entry) = self.shown_with(target, statx, name)? else { return Ok(None) };
        if entry.stat.kind.is_only_named() {
            return Ok(Some(entry));
        }
        match self.room_of_extended(target, statx) {
            Ok(ea_size) => Ok(Some(Entry { ea_size, ..entry })),
            Err(VfsError::AccessDenied) => Ok(Some(entry)),
            Err(VfsError::NotFound) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// An entry without its [`Entry::ea_size`].
    fn shown_with(
        &self,
        target: &Target<'_>,
        statx: &Statx,
        name: &str,
    ) -> VfsResult<Option<Entry>> {
        if kind_of(statx).is_none() {
            return Ok(None);
        }
        match self.key_of(target, statx).and_then(|key| self.stat_of(target, statx, key)) {
            Ok(stat) => Ok(stat.map(|stat| Entry { name: name.to_owned(), stat, ea_size: 0 })),
            // The object was removed between two calls.
            Err(VfsError::NotFound) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// The key and kind of the object with exactly this name, hidden or not.
    pub(super) fn denoted(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<(FileKey, Option<FileKind>)>> {
        Ok(self.denoted_with_stat(dir, name)?.map(|(key, statx)| (key, kind_of(&statx))))
    }

    /// The key and the stat data of the object with exactly this name, hidden or not.
    pub(super) fn denoted_with_stat(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<(FileKey, Statx)>> {
        let target = Target::Child(dir, name);
        match target.statx() {
            Ok(statx) => Ok(Some((self.key_of(&target, &statx)?, statx))),
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(on("statx")(errno)),
        }
    }
}

/// Opens the entry with exactly this name as a handle, and returns its stat data, too.
fn open_entry(dir: BorrowedFd<'_>, name: &str) -> VfsResult<Option<(OwnedFd, Statx)>> {
    let fd = match beneath(dir, name, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty()) {
        Ok(fd) => fd,
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(on("open")(errno)),
    };
    let statx = Target::Handle(fd.as_fd()).statx().map_err(on("statx"))?;
    Ok(Some((fd, statx)))
}

/// The directory to which a path leads without its last component.
pub(super) struct Parent {
    fd: OwnedFd,
    dir: DirRef,
    /// Descriptors of the directories on the way that keep some users from passing through.
    way: Vec<Bytes>,
    /// The descriptor that applies to the directory itself.
    security: Option<Bytes>,
    /// The last component.
    name: String,
    /// Number of components before the last one.
    depth: usize,
}

/// Result of a search for the last component of a path.
#[derive(Default)]
struct Leaf {
    entry: Option<Entry>,
    reparse_point: Option<ReparsePoint>,
    security: Option<Bytes>,
}

/// Calls `show` with every name in a directory as text ([`byte_names`](crate::byte_names)),
/// including `.` and `..`.
pub(super) fn each_name(dir: BorrowedFd<'_>, mut show: impl FnMut(&str)) -> VfsResult<()> {
    each_entry(dir, |name| {
        show(&text_of(name.to_bytes()));
        true
    })
}

/// True if a directory has no entries and can be removed.
pub(super) fn is_empty(dir: BorrowedFd<'_>) -> VfsResult<bool> {
    let mut is_empty = true;
    each_entry(dir, |name| {
        is_empty = matches!(name.to_bytes(), b"." | b"..");
        is_empty
    })?;
    Ok(is_empty)
}

/// Calls `show` for each entry of a directory until it returns false. The directory is read from
/// its beginning, through a descriptor of its own.
fn each_entry(dir: BorrowedFd<'_>, mut show: impl FnMut(&CStr) -> bool) -> VfsResult<()> {
    const FAILED: &str = "read a directory";
    if in_memory::misses() {
        return Err(VfsError::Unavailable);
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let fd = beneath(dir, ".", flags, Mode::empty()).map_err(on(FAILED))?;
    let mut buffer = vec![MaybeUninit::uninit(); 64 << 10];
    let mut entries = RawDir::new(fd, &mut buffer);
    while let Some(entry) = entries.next() {
        match entry {
            Ok(entry) if !show(entry.file_name()) => break,
            Ok(_) => {}
            Err(Errno::INTR) => {}
            Err(errno) => return Err(on(FAILED)(errno)),
        }
    }
    Ok(())
}
