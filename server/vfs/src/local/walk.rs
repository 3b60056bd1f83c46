//! Resolution of a client's path to a file. Each component is matched exactly first, and then by
//! other names for which it may stand.

use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::Bytes;
use holdfast_proto::fsctl::{ReparsePoint, ReparseTag};
use holdfast_proto::types::FileKey;
use rustix::fs::{Mode, OFlags, RawDir, RawDirEntry, SeekFrom, Statx};
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::in_memory;
use super::reparse::{self, reparse_point};
use super::subvolumes::calls::is_subvolume_root;
use super::unreadable::{confirm_error, dangling_error};
use super::volume::{StatFields, VolumeState, kind_of, open_beneath, retry_if_removed};
use crate::byte_names::decode_name;
use crate::name_cache::MissPolicy;
use crate::name_rules::STAGING_DIRECTORY;
use crate::unix_rights::StrictPermissions;
use crate::unix_rights::{parent_descriptor_for, share_root_descriptor};
use crate::{
    DirEntry, DirRef, FileKind, MAX_DEPTH, PathSecurity, ResolvedPath, VfsError, VfsResult,
    VolumePath, WatchScope, check_name, is_stream,
};

/// What the caller does with the last component of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ResolvePurpose {
    Open,
    /// Creates it if it is missing, after it has reserved the name.
    Create,
    /// Reports its metadata, including [`DirEntry::ea_size`], without opening it.
    Query,
}

impl VolumeState {
    /// The directory that a share exports.
    pub(super) fn share_root(&self, path: &VolumePath) -> VfsResult<DirRef> {
        let mut handle = self.open_path(&VolumePath::root(), OFlags::PATH | OFlags::DIRECTORY);
        let mut dir: Option<DirRef> = None;
        let mut parts = path.components();
        loop {
            let fd = handle.map_err(|errno| match errno {
                Errno::NOENT | Errno::NOTDIR | Errno::LOOP => VfsError::PathNotFound,
                other => os_error("open a share's directory")(other),
            })?;
            let target = FsObject::Handle(fd.as_fd());
            let statx = target.statx().map_err(os_error("statx"))?;
            let key = self.key_of(&target, &statx)?;
            let here = match dir {
                None => DirRef { key, path: VolumePath::root(), ancestors: Vec::new() },
                Some(DirRef { path, ancestors, .. }) => DirRef { key, path, ancestors },
            };
            let Some(part) = parts.next() else {
                let exists = !self.is_missing_from_snapshot(fd.as_fd());
                return exists.then_some(here).ok_or(VfsError::PathNotFound);
            };
            if self.is_hidden(key, part) {
                return Err(VfsError::PathNotFound);
            }
            // The key of the next directory is filled in once it is open.
            dir = Some(here.child_dir(part, key));
            handle =
                open_beneath(fd.as_fd(), part, OFlags::PATH | OFlags::DIRECTORY, Mode::empty());
        }
    }

    /// Resolves a client's path from a share's root, except for its last component.
    pub(super) fn resolve_parent(
        &self,
        root: &DirRef,
        components: &[String],
        strict: Option<StrictPermissions>,
    ) -> VfsResult<ResolvedParent> {
        let (name, ancestors) = components.split_last().ok_or(VfsError::InvalidPath)?;
        if root.depth() + components.len() > MAX_DEPTH {
            return Err(VfsError::TooDeep);
        }
        for component in components {
            check_name(component)?;
        }
        let (mut fd, mut statx) = self.open_dir_with_stat(root)?;
        let mut dir = root.clone();
        let mut traversed = Vec::new();
        let at_depth = |depth, descriptor| match depth {
            0 => share_root_descriptor(descriptor),
            _ => descriptor,
        };
        for (component, requested) in ancestors.iter().enumerate() {
            let directory = FsObject::Handle(fd.as_fd());
            traversed.extend(match strict {
                Some(_) => {
                    self.security_of(&directory, &statx)?.for_share(strict).traverse_descriptor
                }
                None => at_depth(component, self.traverse_descriptor_of(&directory, &statx)?),
            });
            let step = self.open_component(fd.as_fd(), dir.key, requested, component);
            if matches!(step, Err(VfsError::PathNotFound)) {
                self.check_not_reparse_point(fd.as_fd(), component)?;
            }
            let (next, stored_name) =
                step.map_err(|error| confirm_error(fd.as_fd(), requested, error))?;
            let target = FsObject::Handle(next.as_fd());
            statx = self
                .statx_after_lookup(&target, StatFields::Permissions)
                .map_err(|error| confirm_error(fd.as_fd(), &stored_name, error))?;
            dir = dir.child_dir(&stored_name, self.key_of(&target, &statx)?);
            fd = next;
        }
        let security = self.security_of(&FsObject::Handle(fd.as_fd()), &statx)?.for_share(strict);
        let strict = strict.map(|strict| {
            security.unix_rights.as_ref().map_or(strict, |rights| strict.within(rights))
        });
        traversed.extend(at_depth(ancestors.len(), security.traverse_descriptor));
        let security = at_depth(ancestors.len(), Some(security.descriptor));
        Ok(ResolvedParent {
            fd,
            dir,
            traversed,
            security,
            name: name.clone(),
            depth: ancestors.len(),
            strict,
        })
    }

    /// Looks up the last component of a path.
    pub(super) fn resolve_in(
        &self,
        parent: &ResolvedParent,
        purpose: ResolvePurpose,
    ) -> VfsResult<ResolvedPath> {
        let ResolvedParent { fd, dir, traversed, security, name, depth, strict } = parent;
        let miss_policy = match purpose {
            ResolvePurpose::Create => MissPolicy::NameReserved,
            ResolvePurpose::Open | ResolvePurpose::Query => MissPolicy::Confirm,
        };
        let examine = |volume: &VolumeState, dir: BorrowedFd<'_>, name: &str| {
            retry_if_removed(|| volume.examine_leaf(dir, name, purpose, *strict))
        };
        let is_new = miss_policy == MissPolicy::NameReserved
            && self.name_cache.is_known_absent(self.name_reader.of(fd.as_fd()), dir.key, name)?;
        let found = match is_new {
            true => None,
            false => self.find(fd.as_fd(), dir.key, name, miss_policy, examine)?,
        };
        if found.is_none() {
            self.check_not_reparse_point(fd.as_fd(), *depth)?;
        }
        let found = found.unwrap_or_default();
        let parent_descriptor = parent_descriptor_for(security.clone(), found.security.as_ref());
        Ok(ResolvedPath {
            parent: dir.clone(),
            name: name.clone(),
            leaf: found.entry,
            reparse_point: found.reparse_point,
            security: PathSecurity {
                traversed: traversed.clone(),
                parent: parent_descriptor,
                leaf: found.security,
            },
        })
    }

    /// Fails if `dir` is a reparse point. `component` is the index of the path component that was not found in `dir`. A
    /// directory that is a reparse point has no entries, so the component belongs to its target.
    fn check_not_reparse_point(&self, dir: BorrowedFd<'_>, component: usize) -> VfsResult<()> {
        let Some(component) = component.checked_sub(1) else { return Ok(()) };
        let dir = FsObject::Handle(dir);
        let point = match self.has_metadata_in_memory {
            true => dir.read_as_directory(reparse::stored_reparse_point)?,
            // On a network file system, opening the directory may cost a request.
            false => reparse::stored_reparse_point(&dir)?,
        };
        match point {
            None => Ok(()),
            point => Err(VfsError::ReparsePointInPath { component, point }),
        }
    }

    /// Finds the entry that `name` denotes in `dir`.
    pub(super) fn lookup(&self, dir: &DirRef, name: &str) -> VfsResult<Option<DirEntry>> {
        if is_stream(name) {
            return self.lookup_stream(dir, name);
        }
        check_name(name)?;
        self.lookup_in(self.open_dir(dir)?.as_fd(), dir.key, name)
    }

    /// Like [`VolumeState::lookup`], for a valid name in a directory that is open already.
    pub(super) fn lookup_in(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        let reader = self.name_reader.of(dir);
        // Confirming that a name is missing reads a small directory. A mount of CephFS then knows all its names, so the
        // exact name costs no request if it is looked up afterwards.
        if self.profile.is_cephfs()
            && self.name_cache.is_known_absent(reader, key, name)?
            && self.name_cache.find(reader, key, name, MissPolicy::NameReserved)?.is_none()
            && self.entry(dir, name)?.is_none()
        {
            return Ok(None);
        }
        let found = self.find(dir, key, name, MissPolicy::NameReserved, VolumeState::entry)?;
        if found.is_some() && self.name_cache.is_known_absent(reader, key, name)? {
            // Another program has just created the name. A CREATE that fails because of it must find it next time.
            self.name_cache.invalidate(Some(&[key]));
        }
        Ok(found)
    }

    /// Finds the entry that `name` denotes in a directory that a client has open.
    pub(super) fn find_entry(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        check_name(name)?;
        match self.find(dir, key, name, MissPolicy::Confirm, VolumeState::listed_entry) {
            Err(error) if error == dangling_error() => {
                let reader = self.name_reader.of(dir);
                let stored_name = self.name_cache.find(reader, key, name, MissPolicy::Confirm)?;
                stored_name.map_or(Ok(None), |name| self.unreadable_entry(dir, &name, &error))
            }
            found => found,
        }
    }

    /// Opens the directory that a component of a path denotes. Also returns its stored name.
    fn open_component(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        requested: &str,
        component: usize,
    ) -> VfsResult<(OwnedFd, String)> {
        if self.is_hidden(key, requested) {
            return Err(VfsError::PathNotFound);
        }
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let open = |name: &str| match open_beneath(dir, name, flags, Mode::empty()) {
            Ok(fd) => Ok(Some(fd)),
            Err(Errno::NOENT) => Ok(None),
            Err(Errno::NOTDIR) => Err(VfsError::PathNotFound),
            Err(Errno::LOOP) => {
                let point = reparse_point(&FsObject::Child(dir, name), FileKind::Symlink)?;
                Err(VfsError::ReparsePointInPath { component, point })
            }
            Err(errno) => Err(os_error("open a directory")(errno)),
        };
        if let Some(fd) = open(requested)? {
            return Ok((fd, requested.to_owned()));
        }
        let stored_name =
            self.name_cache.find(self.name_reader.of(dir), key, requested, MissPolicy::Confirm)?;
        let stored_name = stored_name
            .filter(|stored_name| !self.is_hidden(key, stored_name))
            .ok_or(VfsError::PathNotFound)?;
        let Some(fd) = open(&stored_name)? else {
            self.require_absent(dir, &stored_name)?;
            return Err(VfsError::PathNotFound);
        };
        Ok((fd, stored_name))
    }

    /// Finds the object that the last component of a path denotes. `examine` examines exactly one name.
    fn find<T>(
        &self,
        dir: BorrowedFd<'_>,
        key: FileKey,
        requested: &str,
        miss_policy: MissPolicy,
        examine: impl Fn(&VolumeState, BorrowedFd<'_>, &str) -> VfsResult<Option<T>>,
    ) -> VfsResult<Option<T>> {
        if self.is_hidden(key, requested) {
            return Ok(None);
        }
        let examine =
            |name: &str| examine(self, dir, name).map_err(|error| confirm_error(dir, name, error));
        if let Some(found) = examine(requested)? {
            return Ok(Some(found));
        }
        match self.name_cache.find(self.name_reader.of(dir), key, requested, miss_policy)? {
            // Hidden directories have short names, too.
            Some(stored_name) if !self.is_hidden(key, &stored_name) => {
                let found = examine(&stored_name)?;
                if found.is_none() {
                    self.require_absent(dir, &stored_name)?;
                }
                Ok(found)
            }
            _ => Ok(None),
        }
    }

    /// The entry with exactly this name, if clients may see it.
    pub(super) fn entry(&self, dir: BorrowedFd<'_>, name: &str) -> VfsResult<Option<DirEntry>> {
        if self.watch_scope == WatchScope::AllHosts {
            return self.read_entry(&FsObject::Child(dir, name), name);
        }
        // A shared file system may query its server at every call that takes a name, so the entry is opened once.
        retry_if_removed(|| match open_entry(dir, name)? {
            Some((fd, statx)) => {
                self.entry_with_ea_size(&FsObject::Handle(fd.as_fd()), &statx, name)
            }
            None => Ok(None),
        })
    }

    /// The entry with exactly this name, with its reparse point and security descriptor. All of
    /// them must belong to the same object.
    fn examine_leaf(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
        purpose: ResolvePurpose,
        strict: Option<StrictPermissions>,
    ) -> VfsResult<Option<ResolvedLeaf>> {
        let Some((fd, statx)) = open_entry(dir, name)? else { return Ok(None) };
        let target = FsObject::Handle(fd.as_fd());
        let entry = match purpose {
            ResolvePurpose::Query => self.entry_with_ea_size(&target, &statx, name)?,
            ResolvePurpose::Open | ResolvePurpose::Create => {
                self.entry_from_stat(&target, &statx, name)?
            }
        };
        let Some(entry) = entry else { return Ok(None) };
        let reparse_point = match entry.stat.reparse_tag {
            ReparseTag::NONE => None,
            _ => reparse_point(&target, entry.stat.kind)?,
        };
        let security = self.descriptor_of(&target, &statx, strict)?;
        Ok(Some(ResolvedLeaf { entry: Some(entry), reparse_point, security }))
    }

    /// The security descriptor that applies to the entry with exactly this name.
    pub(super) fn entry_security(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<Bytes>> {
        retry_if_removed(|| match open_entry(dir, name)? {
            Some((fd, statx)) => self.descriptor_of(&FsObject::Handle(fd.as_fd()), &statx, None),
            None => Ok(None),
        })
        .map_err(|error| confirm_error(dir, name, error))
    }

    /// The security descriptor that applies to an object. Links and devices have none.
    fn descriptor_of(
        &self,
        target: &FsObject<'_>,
        statx: &Statx,
        strict: Option<StrictPermissions>,
    ) -> VfsResult<Option<Bytes>> {
        match kind_of(statx) {
            Some(FileKind::File | FileKind::Directory) => {
                Ok(Some(self.security_of(target, statx)?.for_share(strict).descriptor))
            }
            Some(FileKind::Symlink | FileKind::Special) | None => Ok(None),
        }
    }

    fn read_entry(&self, target: &FsObject<'_>, name: &str) -> VfsResult<Option<DirEntry>> {
        match target.statx() {
            Ok(statx) => match self.entry_with_ea_size(target, &statx, name) {
                // The name was removed between two calls.
                Err(VfsError::NotFound) => Ok(None),
                entry => entry,
            },
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(os_error("statx")(errno)),
        }
    }

    /// An entry with its [`DirEntry::ea_size`], which takes a call of its own.
    fn entry_with_ea_size(
        &self,
        target: &FsObject<'_>,
        statx: &Statx,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        let Some(entry) = self.entry_from_stat(target, statx, name)? else { return Ok(None) };
        if entry.stat.kind.is_link_or_special() {
            return Ok(Some(entry));
        }
        match self.ea_size(target, statx) {
            Ok(ea_size) => Ok(Some(DirEntry { ea_size, ..entry })),
            Err(VfsError::AccessDenied) => Ok(Some(entry)),
            // Everything works with such a file that does not list its attributes, so its user can delete it.
            Err(error @ VfsError::TooManyAttributes) => {
                self.report_unreadable(target, &error);
                Ok(Some(entry))
            }
            Err(failure) => Err(failure),
        }
    }

    /// An entry without its [`DirEntry::ea_size`]. If the object is gone, the error is [`VfsError::NotFound`]: its name
    /// may denote another one by now.
    fn entry_from_stat(
        &self,
        target: &FsObject<'_>,
        statx: &Statx,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        if kind_of(statx).is_none() {
            return Ok(None);
        }
        let stat = self.stat_of(target, statx, self.key_of(target, statx)?)?;
        Ok(stat.map(|stat| DirEntry::new(name.to_owned(), stat)))
    }

    /// The key and kind of the object with exactly this name, hidden or not.
    pub(super) fn key_and_kind(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<(FileKey, Option<FileKind>)>> {
        Ok(self.key_and_stat(dir, name)?.map(|(key, statx)| (key, kind_of(&statx))))
    }

    /// The key and the stat data of the object with exactly this name, hidden or not.
    pub(super) fn key_and_stat(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<(FileKey, Statx)>> {
        let target = FsObject::Child(dir, name);
        match target.statx() {
            Ok(statx) => Ok(Some((self.key_of(&target, &statx)?, statx))),
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(os_error("statx")(errno)),
        }
    }
}

/// Opens the entry with exactly this name as a handle, and returns its stat data, too.
fn open_entry(dir: BorrowedFd<'_>, name: &str) -> VfsResult<Option<(OwnedFd, Statx)>> {
    let fd = match open_beneath(dir, name, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty()) {
        Ok(fd) => fd,
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(os_error("open")(errno)),
    };
    let statx = FsObject::Handle(fd.as_fd()).statx().map_err(os_error("statx"))?;
    Ok(Some((fd, statx)))
}

/// The directory to which a path leads without its last component.
pub(super) struct ResolvedParent {
    fd: OwnedFd,
    dir: DirRef,
    /// Descriptors of the directories on the path that deny traversal to some users.
    traversed: Vec<Bytes>,
    /// The descriptor that applies to the directory itself.
    security: Option<Bytes>,
    /// The last component.
    name: String,
    /// Number of components before the last one.
    depth: usize,
    strict: Option<StrictPermissions>,
}

/// Result of a search for the last component of a path.
#[derive(Default)]
struct ResolvedLeaf {
    entry: Option<DirEntry>,
    reparse_point: Option<ReparsePoint>,
    security: Option<Bytes>,
}

/// Calls `visit` with every name in a directory as text ([`byte_names`](crate::byte_names)),
/// including `.` and `..`.
pub(super) fn for_each_name(dir: BorrowedFd<'_>, visit: impl FnMut(&str)) -> VfsResult<()> {
    for_each_name_from(dir, 0, visit)
}

/// Like [`for_each_name`], from a directory offset on. Each file system has offsets of its own.
pub(super) fn for_each_name_from(
    dir: BorrowedFd<'_>,
    offset: u64,
    mut visit: impl FnMut(&str),
) -> VfsResult<()> {
    for_each_entry(dir, offset, |entry| {
        visit(&decode_name(entry.file_name().to_bytes()));
        true
    })
}

/// True if a directory has no entries and can be removed. The staging directory of a subvolume is removed with it.
pub(super) fn is_empty(dir: BorrowedFd<'_>) -> VfsResult<bool> {
    let mut is_empty = true;
    for_each_entry(dir, 0, |entry| {
        let name = entry.file_name();
        is_empty = matches!(name.to_bytes(), b"." | b"..")
            || name.to_bytes() == STAGING_DIRECTORY.as_bytes() && is_subvolume_root(dir);
        is_empty
    })?;
    Ok(is_empty)
}

/// Calls `visit` for each entry of a directory until it returns false. The directory is read from
/// `offset` on, through a descriptor of its own.
pub(super) fn for_each_entry(
    dir: BorrowedFd<'_>,
    offset: u64,
    mut visit: impl FnMut(&RawDirEntry<'_>) -> bool,
) -> VfsResult<()> {
    const OPERATION: &str = "read a directory";
    if in_memory::miss_if_attempting() {
        return Err(VfsError::Unavailable);
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let fd = open_beneath(dir, ".", flags, Mode::empty()).map_err(os_error(OPERATION))?;
    if offset > 0 {
        rustix::fs::seek(&fd, SeekFrom::Start(offset)).map_err(os_error(OPERATION))?;
    }
    let mut buffer = vec![MaybeUninit::uninit(); 64 << 10];
    let mut entries = RawDir::new(fd, &mut buffer);
    while let Some(entry) = entries.next() {
        match entry {
            Ok(entry) if !visit(&entry) => break,
            Ok(_) => {}
            Err(Errno::INTR) => {}
            Err(errno) => return Err(os_error(OPERATION)(errno)),
        }
    }
    Ok(())
}
