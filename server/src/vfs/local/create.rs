//! Creation of objects that belong to no intent. Each is complete before it has a name.
//!
//! A file without a security descriptor is open to everybody, and would stay so if its node failed at that
//! moment. Files are therefore created without a name, and get one once they are complete. Directories are
//! created in the staging folder, and so are files where the file system has no nameless ones.
//!
//! Remains of interrupted creates are removed when the volume is opened, once they are old: other
//! nodes may be creating objects there.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::errno::on;
use super::inherited::{NewObject, Origin};
use super::metadata::now;
use super::name_cache::Missing;
use super::names::move_without_replacing;
use super::security::keep_security;
use super::target::Target;
use super::volume::{DIRECTORY_MODE, FILE_MODE, Volume, beneath, kind_of, last_write};
use super::walk::each_name;
use crate::vfs::byte_names::bytes_of;
use crate::vfs::name_rules::NAMELESS;
use crate::vfs::{DirRef, FileKind, NewNode, VfsError, VfsResult};

/// Prefix of such objects in the staging folder. The names of intents never begin with it.
const ASIDE: &str = "new-";

/// Age after which an unfinished object is removed: one day, in units of 100 ns.
const STALE: u64 = 24 * 60 * 60 * 10_000_000;

impl Volume {
    /// Creates a complete object under its name.
    pub(super) fn create_exclusive(
        &self,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<FileKey> {
        self.check_new_name(dir, name)?;
        self.create_in(self.open_dir(dir)?.as_fd(), name, new).map(|(key, _)| key)
    }

    /// Creates an object like [`Volume::create_exclusive`], unless another name in the directory is meant by `name`. The
    /// name must be reserved. The object is returned open for reading and writing, if it is open anyway.
    pub(super) fn create_new(
        &self,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        self.check_new_name(dir, name)?;
        let parent = self.open_dir(dir)?;
        let names = &self.spellings;
        let taken = !names.lacks(parent.as_fd(), dir.key, name)?
            && names.find(parent.as_fd(), dir.key, name, Missing::IsReserved)?.is_some();
        let created = match taken {
            true => Err(VfsError::AlreadyExists),
            false => self.create_in(parent.as_fd(), name, new),
        };
        if created.as_ref().is_err_and(|error| *error == VfsError::AlreadyExists) {
            // Another program may have created the name. The next search must not rely on names that were read before.
            self.spellings.forget(Some(&[dir.key]));
        }
        created
    }

    fn create_in(
        &self,
        parent: BorrowedFd<'_>,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        // On btrfs, syncing a file without a name may do nothing.
        if new.kind == FileKind::File && self.names_later && !new.stable {
            match nameless(parent) {
                // Another file system without nameless files may be mounted there.
                Err(Errno::OPNOTSUPP | Errno::ISDIR | Errno::INVAL) => {}
                file => {
                    let file = file.map_err(on("create a file"))?;
                    inherit(parent, &file, new, Origin::Parent);
                    let key = self.complete(&file, new)?;
                    let named = Target::Open(file.as_fd()).give_name(parent, name);
                    named.map_err(on("name a new file"))?;
                    return Ok((key, Some(file)));
                }
            }
        }
        let made = match self.make_aside(parent, name, new) {
            // Objects cannot be moved into a subvolume, or below a quota of its own.
            Err(VfsError::LeavesVolume) => self.make_in_place(parent, name, new),
            made => made,
        };
        made.map(|key| (key, None))
    }

    /// Creates an object in the staging folder, and moves it to `parent`.
    fn make_aside(&self, parent: BorrowedFd<'_>, name: &str, new: &NewNode) -> VfsResult<FileKey> {
        let aside = name_aside().map_err(on("name a new file"))?;
        let fd = make(self.staging(), &aside, new.kind)?;
        let is_dir = new.kind == FileKind::Directory;
        inherit(parent, &fd, new, Origin::Staging(self.staging()));
        let made = self.complete(&fd, new).and_then(|key| {
            // NFS gives an open file another name when its name is removed.
            drop(fd);
            move_without_replacing(self.staging(), &aside, parent, name, is_dir)
                .map_err(on("put a new file in place"))
                .map(|()| key)
        });
        if made.is_err() {
            take_away(self.staging(), &aside, new.kind);
        }
        made
    }

    /// Creates an object in the directory where it stays. If that fails, its remains are removed.
    pub(super) fn make_in_place(
        &self,
        parent: BorrowedFd<'_>,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<FileKey> {
        let fd = make(parent, name, new.kind)?;
        // The security descriptor comes first: without it, the object is open to everybody.
        let secured = match &new.security {
            Some(descriptor) => keep_security(&Target::Open(fd.as_fd()), descriptor),
            None => Ok(()),
        };
        let made = secured.and_then(|()| {
            inherit(parent, &fd, new, Origin::Parent);
            self.complete(&fd, new)
        });
        if made.is_err() {
            take_away(parent, name, new.kind);
        }
        made
    }

    /// Stores everything that the new object is to have. An id that is stored with it comes first,
    /// to be as stable as the rest.
    fn complete(&self, fd: &OwnedFd, new: &NewNode) -> VfsResult<FileKey> {
        let target = Target::Open(fd.as_fd());
        let statx = target.statx().map_err(on("statx"))?;
        let key = self.key_of(&target, &statx)?;
        self.furnish(fd, &statx, new)?;
        Ok(key)
    }
}

/// Sets group, mode and ACLs. Called before [`Volume::complete`], whose sync then covers them.
fn inherit(parent: BorrowedFd<'_>, fd: &OwnedFd, new: &NewNode, origin: Origin<'_>) {
    NewObject { fd: fd.as_fd(), kind: new.kind, mode: new.mode, origin }.inherit_from(parent);
}

/// Creates and opens an empty object. Fails if the name exists.
pub(super) fn make(dir: BorrowedFd<'_>, name: &str, kind: FileKind) -> VfsResult<OwnedFd> {
    match kind {
        FileKind::File => {
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
            beneath(dir, name, flags, FILE_MODE).map_err(on("create a file"))
        }
        FileKind::Directory => {
            rustix::fs::mkdirat(dir, &*bytes_of(name), DIRECTORY_MODE)
                .map_err(on("create a directory"))?;
            let flags = OFlags::RDONLY | OFlags::DIRECTORY;
            beneath(dir, name, flags, Mode::empty()).map_err(on("open a new directory"))
        }
        FileKind::Symlink | FileKind::Special => Err(VfsError::NotSupported),
    }
}

/// Removes the remains of a failed create. If they cannot be removed, that is only logged: the
/// create has failed in any case.
pub(super) fn take_away(dir: BorrowedFd<'_>, name: &str, kind: FileKind) {
    let flags = match kind {
        FileKind::Directory => AtFlags::REMOVEDIR,
        _ => AtFlags::empty(),
    };
    if let Err(errno) = rustix::fs::unlinkat(dir, &*bytes_of(name), flags) {
        tracing::warn!(name, %errno, "cannot remove the remains of a failed create");
    }
}

/// Creates an empty file without a name. It disappears when it is closed, unless it gets a name.
fn nameless(dir: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    beneath(dir, ".", OFlags::TMPFILE | OFlags::RDWR, FILE_MODE)
}

/// A new name in the staging folder for an object that belongs to no intent.
pub(super) fn name_aside() -> Result<String, Errno> {
    let unique = getrandom::u64().map_err(|_| Errno::IO)?;
    Ok(format!("{ASIDE}{unique:016x}"))
}

/// Tests whether a file can be created without a name and get one later.
pub(super) fn names_later(staging: BorrowedFd<'_>) -> bool {
    let try_it = || -> Result<(), Errno> {
        let (file, name) = (nameless(staging)?, name_aside()?);
        Target::Open(file.as_fd()).give_name(staging, &name)?;
        rustix::fs::unlinkat(staging, name, AtFlags::empty())
    };
    try_it().is_ok()
}

/// Removes old remains of interrupted creates from the staging folder.
pub(super) fn remove_leftovers(staging: BorrowedFd<'_>) {
    let mut left = Vec::new();
    let listed = each_name(staging, |name| {
        if name.starts_with(ASIDE) {
            left.push(name.to_owned());
        }
    });
    if let Err(error) = listed {
        tracing::warn!(%error, "cannot search for the remains of interrupted creates");
    }
    for name in left {
        // Another node may have removed the object, or moved it to its directory.
        let Ok(statx) = Target::Child(staging, &name).statx() else { continue };
        let is_stale = last_write(&statx).0.saturating_add(STALE) < now().0;
        if let Some(kind) = kind_of(&statx).filter(|_| is_stale) {
            take_away(staging, &name, kind);
        }
    }
}

/// Removes files that lost their names while clients of an earlier cluster had them open. No client
/// can ask for them any more. On storage without hard links, such a file may be the only copy of
/// one that was about to be replaced. It then stays.
pub(super) fn remove_nameless(staging: BorrowedFd<'_>) {
    let mut left = Vec::new();
    let listed = each_name(staging, |name| {
        if name.starts_with(NAMELESS) {
            left.push(name.to_owned());
        }
    });
    if let Err(error) = listed {
        tracing::warn!(%error, "cannot search for files that have lost their names");
    }
    for name in left {
        let Ok(second) = name_aside() else { return };
        if Target::Child(staging, &name).give_name(staging, &second).is_ok() {
            take_away(staging, &second, FileKind::File);
            take_away(staging, &name, FileKind::File);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::{Duration, SystemTime};

    use bytes::Bytes;
    use holdfast_proto::types::{FileAttributes, VolumeId};

    use super::super::tests::Scratch;
    use super::super::volume::View;
    use super::*;
    use crate::vfs::name_rules::STAGING_FOLDER;
    use crate::vfs::{NameRefusal, VolumePath};

    fn open(scratch: &Scratch) -> (Volume, DirRef) {
        let view = View::Now { snapshots: None };
        let volume = Volume::open(scratch.path(), VolumeId(7), view).unwrap();
        let root = volume.share_root(&VolumePath::root()).unwrap();
        (volume, root)
    }

    fn new(kind: FileKind) -> NewNode {
        let security = Some(Bytes::from_static(b"descriptor"));
        NewNode { security, ..NewNode::new(kind, FileAttributes::HIDDEN) }
    }

    fn long_ago() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000)
    }

    fn age(path: &Path) {
        fs::File::open(path).unwrap().set_modified(long_ago()).unwrap();
    }

    #[test]
    fn a_new_object_gets_its_name_only_when_complete() {
        let scratch = Scratch::new();
        let (mut volume, root) = open(&scratch);
        for names_later in [volume.names_later, false] {
            volume.names_later = names_later;
            for kind in [FileKind::File, FileKind::Directory] {
                age(scratch.path());
                let refused = vec![("a+b".to_owned(), Bytes::from_static(b"1"))];
                let broken = NewNode { attributes_extended: refused, ..new(kind) };
                let failed = volume.create_exclusive(&root, "a", &broken);
                let why = NameRefusal::ReservedCharacter;
                assert_eq!(failed, Err(VfsError::InvalidName(why)));
                // No name was added and removed again.
                let changed = fs::metadata(scratch.path()).unwrap().modified().unwrap();
                assert_eq!(changed, long_ago());
                let key = volume.create_exclusive(&root, "a", &new(kind)).unwrap();
                let found = volume.lookup(&root, "a").unwrap().unwrap();
                assert_eq!((found.stat.key, found.stat.kind), (key, kind));
                let again = volume.create_exclusive(&root, "a", &new(kind));
                assert_eq!(again, Err(VfsError::AlreadyExists));
                take_away(volume.root(), "a", kind);
            }
        }
        assert_eq!(fs::read_dir(scratch.path().join(STAGING_FOLDER)).unwrap().count(), 0);
    }

    #[test]
    fn an_object_created_in_place_has_its_security_descriptor() {
        let scratch = Scratch::new();
        let (volume, _) = open(&scratch);
        for kind in [FileKind::File, FileKind::Directory] {
            volume.make_in_place(volume.root(), "a", &new(kind)).unwrap();
            let target = Target::Child(volume.root(), "a");
            let kept = volume.security_of(&target, &target.statx().unwrap()).unwrap();
            assert_eq!(Some(kept.descriptor), new(kind).security);
            take_away(volume.root(), "a", kind);
        }
    }

    #[test]
    fn old_remains_of_interrupted_creates_are_removed() {
        let scratch = Scratch::new();
        let (volume, _) = open(&scratch);
        let staging = scratch.path().join(STAGING_FOLDER);
        let intent = format!("{:032x}", 7);
        for name in ["new-1", "new-2", &intent] {
            fs::write(staging.join(name), "").unwrap();
        }
        fs::create_dir(staging.join("new-3")).unwrap();
        for name in ["new-1", "new-3", &intent] {
            age(&staging.join(name));
        }
        remove_leftovers(volume.staging());
        let left = ["new-1", "new-2", "new-3", &intent].map(|name| staging.join(name).exists());
        assert_eq!(left, [false, true, false, true]);
    }
}
