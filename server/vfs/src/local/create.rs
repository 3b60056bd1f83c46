//! Creation of objects that belong to no intent. Each is complete before it has a name.
//!
//! A file without a security descriptor is open to everybody, and would stay so if its node failed at that
//! moment. Files are therefore created without a name, and get one once they are complete. Directories are
//! created in the node's staging directory ([`super::node_staging`]), and so are files where the file system has no
//! nameless ones.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::{FileKey, NodeId};
use rustix::fs::{AtFlags, Mode, OFlags, Statx};
use rustix::io::Errno;

use super::errno::on;
use super::inherited::{NewObject, Origin, ParentDirectory};
use super::name_cache::Missing;
use super::security::keep_security;
use super::target::Target;
use super::volume::{DIRECTORY_MODE, FILE_MODE, Volume, beneath};
use super::walk::each_name;
use crate::byte_names::bytes_of;
use crate::name_rules::NAMELESS;
use crate::{DirRef, FileKind, NewNode, VfsError, VfsResult};

/// Prefix of such objects while they are staged. The names of intents never begin with it.
pub(super) const ASIDE: &str = "new-";

impl Volume {
    /// Creates a complete object under its name.
    pub(super) fn create_exclusive(
        &self,
        node: NodeId,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<FileKey> {
        self.check_new_name(dir, name)?;
        let (fd, statx) = self.open_dir_with_stat(dir)?;
        self.create_in(node, ParentDirectory { fd: fd.as_fd(), statx: &statx }, name, new)
            .map(|(key, _)| key)
    }

    /// Creates an object like [`Volume::create_exclusive`], unless another name in the directory is meant by `name`. The
    /// name must be reserved. The object is returned open for reading and writing, if it is open anyway.
    pub(super) fn create_new(
        &self,
        node: NodeId,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        self.check_new_name(dir, name)?;
        let (fd, statx) = self.open_dir_with_stat(dir)?;
        let parent = ParentDirectory { fd: fd.as_fd(), statx: &statx };
        let names = &self.spellings;
        let taken = !names.lacks(parent.fd, dir.key, name)?
            && names.find(parent.fd, dir.key, name, Missing::IsReserved)?.is_some();
        let created = match taken {
            true => Err(VfsError::AlreadyExists),
            false => self.create_in(node, parent, name, new),
        };
        if created.as_ref().is_err_and(|error| *error == VfsError::AlreadyExists) {
            // Another program may have created the name. The next search must not rely on names that were read before.
            self.spellings.forget(Some(&[dir.key]));
        }
        created
    }

    fn create_in(
        &self,
        node: NodeId,
        parent: ParentDirectory<'_>,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        // On btrfs, syncing a file without a name may do nothing.
        if new.kind == FileKind::File && self.names_later && !new.stable {
            match nameless(parent.fd) {
                // Another file system without nameless files may be mounted there.
                Err(Errno::OPNOTSUPP | Errno::ISDIR | Errno::INVAL) => {}
                file => {
                    let file = file.map_err(on("create a file"))?;
                    let key = self.complete(&file, new, parent, Origin::Parent)?;
                    let named = Target::Open(file.as_fd()).give_name(parent.fd, name);
                    named.map_err(on("name a new file"))?;
                    return Ok((key, Some(file)));
                }
            }
        }
        match self.make_aside(node, parent, name, new) {
            // Objects cannot be moved into a subvolume, or below a quota of its own.
            Err(VfsError::LeavesVolume) => {
                self.make_in_place(parent, name, new).map(|key| (key, None))
            }
            made => made,
        }
    }

    /// Creates an object in the staging directory of `node`, and moves it to `parent`.
    fn make_aside(
        &self,
        node: NodeId,
        parent: ParentDirectory<'_>,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        let aside = name_aside().map_err(on("name a new file"))?;
        let (staging, fd) = self.make_staged(node, &aside, new.kind)?;
        let made = self.complete(&fd, new, parent, Origin::Staging(&staging));
        // NFS and most FUSE file systems give an open file another name when its name is removed.
        let fd = Some(fd).filter(|_| self.profile.is_cephfs() && new.kind == FileKind::File);
        let made =
            made.and_then(|key| staging.move_out(&aside, new.kind, parent.fd, name).map(|()| key));
        let key = made.inspect_err(|_| take_away(staging.fd(), &aside, new.kind))?;
        // The caller syncs the directory of a stable object, which has the same effect.
        if !new.stable {
            staging.flush_journal_later(new.in_own_directory);
        }
        Ok((key, fd))
    }

    /// Creates an object in the directory where it stays. If that fails, its remains are removed.
    pub(super) fn make_in_place(
        &self,
        parent: ParentDirectory<'_>,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<FileKey> {
        let fd = make(parent.fd, name, new.kind)?;
        // The security descriptor comes first: without it, the object is open to everybody.
        let secured = match &new.security {
            Some(descriptor) => keep_security(&Target::Open(fd.as_fd()), descriptor),
            None => Ok(()),
        };
        let made = secured.and_then(|()| self.complete(&fd, new, parent, Origin::Parent));
        if made.is_err() {
            take_away(parent.fd, name, new.kind);
        }
        made
    }

    /// Stores everything that the new object is to have. [`Volume::furnish`] comes last, because its sync covers the rest.
    fn complete(
        &self,
        fd: &OwnedFd,
        new: &NewNode,
        parent: ParentDirectory<'_>,
        origin: Origin<'_>,
    ) -> VfsResult<FileKey> {
        let target = Target::Open(fd.as_fd());
        let statx = &target.statx().map_err(on("statx"))?;
        NewObject { fd: fd.as_fd(), statx, kind: new.kind, mode: new.mode, origin }
            .inherit_from(parent);
        let key = self.key_of_new(&target, statx)?;
        self.furnish(fd, statx, new)?;
        Ok(key)
    }

    /// The key of an object that was just created, and so has no stored id that could be read.
    pub(super) fn key_of_new(&self, target: &Target<'_>, statx: &Statx) -> VfsResult<FileKey> {
        let id = self.identity_of(statx).assign_file_id(target, statx);
        self.key_from_id(id.map_err(on("store a file's id"))?, target, statx)
    }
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
        let file = nameless(staging)?;
        let name = name_aside()?;
        Target::Open(file.as_fd()).give_name(staging, &name)?;
        rustix::fs::unlinkat(staging, name, AtFlags::empty())
    };
    try_it().is_ok()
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
    use crate::name_rules::STAGING_FOLDER;
    use crate::{NameRefusal, VolumePath};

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
                let failed = volume.create_exclusive(NodeId(1), &root, "a", &broken);
                let why = NameRefusal::ReservedCharacter;
                assert_eq!(failed, Err(VfsError::InvalidName(why)));
                // No name was added and removed again.
                let changed = fs::metadata(scratch.path()).unwrap().modified().unwrap();
                assert_eq!(changed, long_ago());
                let key = volume.create_exclusive(NodeId(1), &root, "a", &new(kind)).unwrap();
                let found = volume.lookup(&root, "a").unwrap().unwrap();
                assert_eq!((found.stat.key, found.stat.kind), (key, kind));
                let again = volume.create_exclusive(NodeId(1), &root, "a", &new(kind));
                assert_eq!(again, Err(VfsError::AlreadyExists));
                take_away(volume.root(), "a", kind);
            }
        }
        let staging = scratch.path().join(STAGING_FOLDER).join("staging-1");
        assert_eq!(fs::read_dir(staging).unwrap().count(), 0);
    }

    #[test]
    fn an_object_created_in_place_has_its_security_descriptor() {
        let scratch = Scratch::new();
        let (volume, _) = open(&scratch);
        for kind in [FileKind::File, FileKind::Directory] {
            let statx = &Target::Open(volume.root()).statx().unwrap();
            volume
                .make_in_place(ParentDirectory { fd: volume.root(), statx }, "a", &new(kind))
                .unwrap();
            let target = Target::Child(volume.root(), "a");
            let kept = volume.security_of(&target, &target.statx().unwrap()).unwrap();
            assert_eq!(Some(kept.descriptor), new(kind).security);
            take_away(volume.root(), "a", kind);
        }
    }
}
