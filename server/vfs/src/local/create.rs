//! Creation of objects that belong to no intent. Each is complete before it has a name.
//!
//! A file without a security descriptor is open to everybody, and would stay so if its node failed at that moment.
//! Files are therefore created with `O_TMPFILE`, and linked once they are complete. Directories are created in the
//! node's staging directory ([`super::node_staging`]), and so are files where the file system lacks `O_TMPFILE`, and on
//! ZFS.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use holdfast_proto::types::{FileKey, NodeId};
use rustix::fs::{AtFlags, Mode, OFlags, Statx};
use rustix::io::Errno;

use super::errno::os_error;
use super::file::LocalFile;
use super::fs_object::FsObject;
use super::inheritance::{CreationSite, NewObject, ParentDirectory};
use super::journal::device_of;
use super::node_staging::FlushTiming;
use super::open_fd::FdAccess;
use super::security::replace_descriptor;
use super::staging::store_marker;
use super::volume::{
    DIRECTORY_MODE, FILE_MODE, VolumeState, ZFS_MAGIC, has_file_system_type, open_beneath,
};
use super::walk::for_each_name;
use crate::byte_names::encode_name;
use crate::name_cache::MissPolicy;
use crate::name_rules::ORPHAN_PREFIX;
use crate::{CreateParams, CreatedFile, DirRef, FileKind, VfsError, VfsResult};

/// Prefix of temporary names in a staging directory. The names of intents never begin with it.
pub(super) const TEMPORARY_PREFIX: &str = "new-";

/// An object that has just got its name.
pub(super) struct NamedObject {
    pub(super) key: FileKey,
    /// A descriptor for reading and writing, if the object could stay open.
    pub(super) fd: Option<OwnedFd>,
    pub(super) is_name_stable: bool,
}

impl NamedObject {
    /// Turns the descriptor into an open file of `volume`.
    pub(super) fn adopt(self, volume: &Arc<VolumeState>) -> VfsResult<CreatedFile> {
        let NamedObject { key, fd, is_name_stable } = self;
        let mut created = CreatedFile { key, opened: None, is_name_stable };
        if let Some(fd) = fd {
            volume.profile.avoid_stale_data(fd.as_fd()).map_err(os_error("open"))?;
            let file = LocalFile::adopt(volume, fd, key, FileKind::File, FdAccess::ReadWrite)?;
            created.opened = Some(Arc::new(file));
        }
        Ok(created)
    }
}

impl VolumeState {
    /// Creates a complete object under its name.
    pub(super) fn create_exclusive(
        &self,
        node: NodeId,
        dir: &DirRef,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<FileKey> {
        self.check_new_name(dir, name)?;
        let (fd, statx) = self.open_dir_with_stat(dir)?;
        self.create_in(node, dir, ParentDirectory { fd: fd.as_fd(), statx: &statx }, name, params)
            .map(|(key, _)| key)
    }

    /// Creates an object like [`VolumeState::create_exclusive`], unless `name` matches an existing one in another
    /// spelling. The name must be reserved.
    pub(super) fn create_new(
        &self,
        node: NodeId,
        dir: &DirRef,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<NamedObject> {
        self.check_new_name(dir, name)?;
        let (fd, statx) = self.open_dir_with_stat(dir)?;
        let parent = ParentDirectory { fd: fd.as_fd(), statx: &statx };
        let names = &self.name_cache;
        // Beside its sync, a stable create hardly notices the read of a small directory. That finds what the host has just created.
        let exists = (params.stable
            || !names.is_known_absent(self.name_reader.of(parent.fd), dir.key, name)?)
            && names
                .find(self.name_reader.of(parent.fd), dir.key, name, MissPolicy::NameReserved)?
                .is_some();
        let created = match exists {
            true => Err(VfsError::AlreadyExists),
            false => self.create_in(node, dir, parent, name, params),
        };
        if created.as_ref().is_err_and(|error| *error == VfsError::AlreadyExists) {
            // Another program may have created the name. The next search must not rely on names that were read before.
            self.name_cache.invalidate(Some(&[dir.key]));
        }
        let (key, fd) = created?;
        let is_name_stable = params.stable && self.try_sync_in_job(dir.key, parent.fd);
        Ok(NamedObject { key, fd, is_name_stable })
    }

    fn create_in(
        &self,
        node: NodeId,
        dir: &DirRef,
        parent: ParentDirectory<'_>,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        // On btrfs, syncing an unlinked file may do nothing.
        let needs_own_sync =
            params.stable && self.journaled_device != Some(device_of(parent.statx));
        let is_on_slow_mount = || {
            !self.subvolume.shares_file_system_with(parent.statx)
                && links_tmpfiles_slowly(parent.fd)
        };
        if params.kind == FileKind::File
            && self.supports_tmpfile
            && !needs_own_sync
            && params.allocation == 0
            && !is_on_slow_mount()
        {
            match create_tmpfile(parent.fd, self.access_before_naming()) {
                // Another file system without `O_TMPFILE` may be mounted there.
                Err(Errno::OPNOTSUPP | Errno::ISDIR | Errno::INVAL) => {}
                file => {
                    let file = file.map_err(os_error("create a file"))?;
                    let key =
                        self.initialize_object(&file, params, parent, CreationSite::Parent)?;
                    let named = FsObject::Open(file.as_fd()).link_as(parent.fd, name);
                    named.map_err(os_error("name a new file"))?;
                    return Ok((key, self.descriptor_after_naming(file, parent.fd, name)));
                }
            }
        }
        match self.create_via_staging(node, dir, parent, name, params) {
            // Objects cannot be moved onto another mount, or below a quota of CephFS.
            Err(VfsError::LeavesVolume) => {
                self.create_in_place(parent, name, params).map(|key| (key, None))
            }
            created => created,
        }
    }

    /// Creates an object in the staging directory of `node`, and moves it to `parent`.
    fn create_via_staging(
        &self,
        node: NodeId,
        dir: &DirRef,
        parent: ParentDirectory<'_>,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<(FileKey, Option<OwnedFd>)> {
        let temporary_name = new_temporary_name().map_err(os_error("name a new file"))?;
        let (staging, fd) = match params.for_quota && self.is_btrfs {
            true => self.create_subvolume_in_staging(node, dir, &temporary_name)?,
            false => self.create_in_staging(node, dir, &temporary_name, params.kind)?,
        };
        let created = self.initialize_object(&fd, params, parent, CreationSite::Staging(&staging));
        let fd = self.stays_open_when_moved(params.kind).then_some(fd);
        let created = created.and_then(|key| {
            staging.move_out(&temporary_name, params.kind, parent.fd, name).map(|()| key)
        });
        let key =
            created.inspect_err(|_| remove_leftover(staging.fd(), &temporary_name, params.kind))?;
        // The caller syncs the directory of a stable object, which has the same effect.
        if !params.stable {
            let timing =
                if params.in_own_directory { FlushTiming::Batched } else { FlushTiming::Immediate };
            staging.flush_journal_later(timing);
        }
        Ok((key, fd.and_then(|fd| self.descriptor_after_naming(fd, parent.fd, name))))
    }

    /// Programs on the host take inotify's CLOSE_WRITE for the end of an upload. The close of a descriptor that can neither read nor
    /// write reports none.
    fn access_before_naming(&self) -> OFlags {
        if self.has_metadata_in_memory { OFlags::ACCMODE } else { OFlags::RDWR }
    }

    /// A descriptor for reading and writing of the new `file`, which has just got its name. inotify reports the name by which a
    /// descriptor was opened, so a local file is opened again.
    pub(super) fn descriptor_after_naming(
        &self,
        file: OwnedFd,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> Option<OwnedFd> {
        if !self.has_metadata_in_memory {
            return Some(file);
        }
        // The host may have replaced the file. The caller then opens it by its key, which reports that.
        let named = open_beneath(
            dir,
            name,
            OFlags::RDWR | OFlags::NONBLOCK | OFlags::NOCTTY,
            Mode::empty(),
        )
        .ok()?;
        let inode = |fd| rustix::fs::fstat(fd).ok().map(|stat| (stat.st_dev, stat.st_ino));
        (inode(&named)? == inode(&file)?).then_some(named)
    }

    /// True if a staged object may stay open while it gets its name, which saves its first open a lookup. NFS and most
    /// FUSE file systems give an open file another name when its staged name is removed.
    pub(super) fn stays_open_when_moved(&self, kind: FileKind) -> bool {
        kind == FileKind::File && (self.profile.is_cephfs() || self.has_metadata_in_memory)
    }

    /// Creates an object directly in its final directory. On failure, the incomplete object is removed.
    pub(super) fn create_in_place(
        &self,
        parent: ParentDirectory<'_>,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<FileKey> {
        let fd = create_empty(parent.fd, name, params.kind)?;
        // The security descriptor comes first: without it, the object is open to everybody.
        let secured = match &params.security {
            Some(descriptor) => replace_descriptor(&FsObject::Open(fd.as_fd()), descriptor),
            None => Ok(()),
        };
        let created = secured
            .and_then(|()| self.initialize_object(&fd, params, parent, CreationSite::Parent));
        if created.is_err() {
            remove_leftover(parent.fd, name, params.kind);
        }
        created
    }

    /// Stores everything that the new object is to have. [`VolumeState::store_initial_metadata`] comes last, because its sync covers the rest.
    fn initialize_object(
        &self,
        fd: &OwnedFd,
        params: &CreateParams,
        parent: ParentDirectory<'_>,
        site: CreationSite<'_>,
    ) -> VfsResult<FileKey> {
        let target = FsObject::Open(fd.as_fd());
        let statx = &target.statx().map_err(os_error("statx"))?;
        let may_have_acls = self.may_have_posix_acl(statx);
        NewObject {
            fd: fd.as_fd(),
            statx,
            kind: params.kind,
            mode: params.mode,
            owner: params.owner,
            site,
            may_have_acls,
        }
        .inherit_from(parent)?;
        let key = self.key_of_new(&target, statx)?;
        if let Some(marker) = params.marker {
            store_marker(&target, marker, key)?;
        }
        self.store_initial_metadata(fd, statx, params)?;
        Ok(key)
    }

    /// The key of an object that was just created, and so has no stored id that could be read.
    pub(super) fn key_of_new(&self, target: &FsObject<'_>, statx: &Statx) -> VfsResult<FileKey> {
        let id = self.id_scheme_of(statx).assign_file_id(target, statx);
        self.key_from_id(id.map_err(os_error("store a file's id"))?, target, statx)
    }
}

/// Creates and opens an empty object. Fails if the name exists.
pub(super) fn create_empty(dir: BorrowedFd<'_>, name: &str, kind: FileKind) -> VfsResult<OwnedFd> {
    match kind {
        FileKind::File => {
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
            open_beneath(dir, name, flags, FILE_MODE).map_err(os_error("create a file"))
        }
        FileKind::Directory => {
            rustix::fs::mkdirat(dir, &*encode_name(name), DIRECTORY_MODE)
                .map_err(os_error("create a directory"))?;
            let flags = OFlags::RDONLY | OFlags::DIRECTORY;
            open_beneath(dir, name, flags, Mode::empty()).map_err(os_error("open a new directory"))
        }
        FileKind::Symlink | FileKind::Special => Err(VfsError::NotSupported),
    }
}

/// Removes what a failed create left behind. An error is only logged: the create has failed in any case.
pub(super) fn remove_leftover(dir: BorrowedFd<'_>, name: &str, kind: FileKind) {
    let flags = match kind {
        FileKind::Directory => AtFlags::REMOVEDIR,
        _ => AtFlags::empty(),
    };
    if let Err(errno) = rustix::fs::unlinkat(dir, &*encode_name(name), flags) {
        tracing::warn!(name, %errno, "cannot remove the remains of a failed create");
    }
}

/// Creates an empty file with `O_TMPFILE`. It disappears when it is closed, unless it is linked.
fn create_tmpfile(dir: BorrowedFd<'_>, access: OFlags) -> Result<OwnedFd, Errno> {
    open_beneath(dir, ".", OFlags::TMPFILE | access, FILE_MODE)
}

/// A new name in the staging directory for an object that belongs to no intent.
pub(super) fn new_temporary_name() -> Result<String, Errno> {
    let unique = getrandom::u64().map_err(|_| Errno::IO)?;
    Ok(format!("{TEMPORARY_PREFIX}{unique:016x}"))
}

/// ZFS waits for its next transaction group when a file without a name is linked, which can take seconds.
fn links_tmpfiles_slowly(dir: BorrowedFd<'_>) -> bool {
    has_file_system_type(dir, &[ZFS_MAGIC])
}

/// Tests whether a file can be created with `O_TMPFILE`, and linked later without a wait.
pub(super) fn supports_tmpfile(staging: BorrowedFd<'_>) -> bool {
    let probe = || -> Result<(), Errno> {
        let file = create_tmpfile(staging, OFlags::RDWR)?;
        let name = new_temporary_name()?;
        FsObject::Open(file.as_fd()).link_as(staging, &name)?;
        rustix::fs::unlinkat(staging, name, AtFlags::empty())
    };
    !links_tmpfiles_slowly(staging) && probe().is_ok()
}

/// Removes orphans: files that were unlinked while clients of an earlier cluster had them open. No client can reclaim
/// them any more. On storage without hard links, an orphan may be the only copy of a file that was about to be
/// replaced. It then stays.
pub(super) fn remove_orphans(staging: BorrowedFd<'_>) {
    let mut orphans = Vec::new();
    let listed = for_each_name(staging, |name| {
        if name.starts_with(ORPHAN_PREFIX) {
            orphans.push(name.to_owned());
        }
    });
    if let Err(error) = listed {
        tracing::warn!(%error, "cannot search for files that have lost their names");
    }
    for name in orphans {
        let Ok(second_name) = new_temporary_name() else { return };
        if FsObject::Child(staging, &name).link_as(staging, &second_name).is_ok() {
            remove_leftover(staging, &second_name, FileKind::File);
            remove_leftover(staging, &name, FileKind::File);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;
    use holdfast_proto::types::FileAttributes;

    use super::super::tests::{ScratchDirectory, backdate, long_ago};
    use super::*;
    use crate::NameError;
    use crate::name_rules::STAGING_DIRECTORY;

    fn new(kind: FileKind) -> CreateParams {
        let security = Some(Bytes::from_static(b"descriptor"));
        CreateParams { security, ..CreateParams::new(kind, FileAttributes::HIDDEN) }
    }

    #[test]
    fn a_new_object_gets_its_name_only_when_complete() {
        let scratch = ScratchDirectory::new();
        let (mut volume, root) = scratch.volume_state_with_root();
        for supports_tmpfile in [volume.supports_tmpfile, false] {
            volume.supports_tmpfile = supports_tmpfile;
            for kind in [FileKind::File, FileKind::Directory] {
                backdate(scratch.path());
                let refused = vec![("a+b".to_owned(), Bytes::from_static(b"1"))];
                let broken = CreateParams { extended_attributes: refused, ..new(kind) };
                let failed = volume.create_exclusive(NodeId(1), &root, "a", &broken);
                let expected = NameError::ReservedCharacter;
                assert_eq!(failed, Err(VfsError::InvalidName(expected)));
                // No name was added and removed again.
                let changed = fs::metadata(scratch.path()).unwrap().modified().unwrap();
                assert_eq!(changed, long_ago());
                let key = volume.create_exclusive(NodeId(1), &root, "a", &new(kind)).unwrap();
                let found = volume.lookup(&root, "a").unwrap().unwrap();
                assert_eq!((found.stat.key, found.stat.kind), (key, kind));
                let again = volume.create_exclusive(NodeId(1), &root, "a", &new(kind));
                assert_eq!(again, Err(VfsError::AlreadyExists));
                remove_leftover(volume.root(), "a", kind);
            }
        }
        let staging = scratch.path().join(STAGING_DIRECTORY).join("staging-1");
        assert_eq!(fs::read_dir(staging).unwrap().count(), 0);
    }

    #[test]
    fn an_object_created_in_place_has_its_security_descriptor() {
        let scratch = ScratchDirectory::new();
        let (volume, _) = scratch.volume_state_with_root();
        for kind in [FileKind::File, FileKind::Directory] {
            let statx = &FsObject::Open(volume.root()).statx().unwrap();
            volume
                .create_in_place(ParentDirectory { fd: volume.root(), statx }, "a", &new(kind))
                .unwrap();
            let target = FsObject::Child(volume.root(), "a");
            let security = volume.security_of(&target, &target.statx().unwrap()).unwrap();
            assert_eq!(Some(security.descriptor), new(kind).security);
            remove_leftover(volume.root(), "a", kind);
        }
    }
}
