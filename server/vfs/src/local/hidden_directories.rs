//! The server's own directories at the root of a volume. They are hidden from clients.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};

use super::errno::os_error;
use super::fs_object::FsObject;
use super::volume::{DIRECTORY_MODE, VolumeState, VolumeView, open_beneath};
use crate::name_rules::{
    BTRFS_SNAPSHOT_DIRECTORY, DOCTOR_DIRECTORY, INTERNAL_DIRECTORIES, STAGING_DIRECTORY,
    is_internal_directory,
};
use crate::{DirRef, VfsResult, VolumePath};

impl VolumeState {
    /// True if `name` in the directory `dir` is hidden from clients.
    pub(super) fn is_hidden(&self, dir: FileKey, name: &str) -> bool {
        if self.profile.is_deleted_open_file(name) {
            return true;
        }
        match &self.view {
            VolumeView::Current { snapshots } => {
                let snapshots = snapshots.as_deref();
                let is_snapshots =
                    |snapshot_directory: &str| snapshot_directory.eq_ignore_ascii_case(name);
                self.has_internal_directories(dir) && is_internal_directory(name)
                    || dir == self.root_key
                        && (snapshots.is_some_and(is_snapshots)
                            || self.is_alias_of_internal_directory(name, snapshots))
            }
            // The roots of snapshots contain the server's own directories, too.
            VolumeView::Snapshots => {
                is_internal_directory(name)
                    || (name == BTRFS_SNAPSHOT_DIRECTORY && dir != self.root_key)
            }
        }
    }

    /// True for the volume's root and for its copies in subvolumes. The inodes of these copies differ from the root's
    /// only in the upper half ([`RootSubvolume`](super::identity::RootSubvolume)).
    pub(super) fn has_internal_directories(&self, dir: FileKey) -> bool {
        let inode = |key: FileKey| (key.file >> 64) as u32;
        inode(dir) == inode(self.root_key)
    }

    /// True if `name` at the root is another spelling of one of the server's own directories. Storage that ignores case
    /// may treat more names as equal than clients do. For ASCII names, a case-insensitive comparison is enough.
    fn is_alias_of_internal_directory(&self, name: &str, snapshots: Option<&str>) -> bool {
        if !self.folds_names || name.is_ascii() {
            return false;
        }
        let inode = inode_of(self.root(), name);
        let has_same_inode = |internal: &str| inode_of(self.root(), internal) == inode;
        inode.is_some()
            && (INTERNAL_DIRECTORIES.into_iter().any(has_same_inode)
                || snapshots.is_some_and(has_same_inode))
    }

    /// The directory for files of `dir` that were unlinked while they are open: the staging directory.
    pub(super) fn orphan_directory(&self, dir: &DirRef) -> VfsResult<DirRef> {
        if let Some(staging) = self.subvolume_staging_for(dir)? {
            let depth = staging.subvolume.components().count();
            return Ok(DirRef {
                key: self.key_of_open(staging.fd.as_fd())?,
                path: staging.subvolume.join(STAGING_DIRECTORY),
                ancestors: dir
                    .ancestors
                    .iter()
                    .chain([&dir.key])
                    .take(depth + 1)
                    .copied()
                    .collect(),
            });
        }
        let root = DirRef { key: self.root_key, path: VolumePath::root(), ancestors: Vec::new() };
        Ok(root.child_dir(STAGING_DIRECTORY, self.key_of_open(self.staging())?))
    }

    /// The directory for the storage tests of `holdfast doctor`, created if it is missing.
    pub(super) fn doctor_directory(&self) -> VfsResult<DirRef> {
        const OPERATION: &str = "create the directory for storage tests";
        match rustix::fs::mkdirat(self.root(), DOCTOR_DIRECTORY, DIRECTORY_MODE) {
            Ok(()) => {
                chown_to_volume_owner(self.root(), DOCTOR_DIRECTORY).map_err(os_error(OPERATION))?
            }
            Err(Errno::EXIST) => {}
            Err(errno) => return Err(os_error(OPERATION)(errno)),
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let fd = open_beneath(self.root(), DOCTOR_DIRECTORY, flags, Mode::empty())
            .map_err(os_error("open the directory for storage tests"))?;
        let root = DirRef { key: self.root_key, path: VolumePath::root(), ancestors: Vec::new() };
        Ok(root.child_dir(DOCTOR_DIRECTORY, self.key_of_open(fd.as_fd())?))
    }
}

fn inode_of(dir: BorrowedFd<'_>, name: &str) -> Option<u64> {
    FsObject::Child(dir, name).statx().ok().map(|statx| statx.stx_ino)
}

/// True if the storage finds the staging directory under another spelling: in another case, or with
/// equivalent characters.
pub(super) fn folds_names(root: BorrowedFd<'_>) -> bool {
    let staging_inode = inode_of(root, STAGING_DIRECTORY);
    [".HOLDFAST", ".hold\u{ff46}ast"]
        .into_iter()
        .any(|other| inode_of(root, other) == staging_inode)
}

/// Opens the staging directory, and creates it if it is missing.
pub(super) fn open_staging(root: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    match rustix::fs::mkdirat(root, STAGING_DIRECTORY, DIRECTORY_MODE) {
        Ok(()) => {
            chown_to_volume_owner(root, STAGING_DIRECTORY)?;
            rustix::fs::fsync(root)?;
        }
        Err(Errno::EXIST) => {}
        Err(errno) => return Err(errno),
    }
    open_beneath(root, STAGING_DIRECTORY, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())
}

/// If the process is root, changes the owner of `name` to that of `root`, because the server may later run as that
/// user.
pub(super) fn chown_to_volume_owner(root: BorrowedFd<'_>, name: &str) -> Result<(), Errno> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = FsObject::Open(root).statx()?;
    let user = Uid::from_raw(owner.stx_uid);
    let group = Gid::from_raw(owner.stx_gid);
    rustix::fs::chownat(root, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)
}

#[cfg(test)]
mod tests {
    use super::super::tests::ScratchDirectory;
    use super::*;

    #[test]
    fn own_folders_are_hidden_on_storage_that_folds_names() {
        let scratch = ScratchDirectory::new();
        let mut volume = scratch.volume_state();
        let root = volume.root_key;
        // One object under two names, as on storage that folds names.
        std::fs::write(scratch.path().join(DOCTOR_DIRECTORY), "").unwrap();
        let other = ".hold\u{ad}fast-doctor";
        std::fs::hard_link(scratch.path().join(DOCTOR_DIRECTORY), scratch.path().join(other))
            .unwrap();
        std::fs::write(scratch.path().join("\u{e4}"), "").unwrap();
        volume.folds_names = true;
        assert!(volume.is_hidden(root, other));
        let dir = volume.share_root(&VolumePath::root()).unwrap();
        assert_eq!(volume.lookup(&dir, other), Ok(None));
        assert!(!volume.is_hidden(root, "\u{e4}"));
        assert!(!volume.is_hidden(root, "\u{df}"));
        let elsewhere = FileKey { file: root.file ^ 1_u128 << 64, ..root };
        assert!(!volume.is_hidden(elsewhere, other));
        assert!(!volume.is_hidden(elsewhere, DOCTOR_DIRECTORY));
        // A copy of the root in a subvolume has the server's directories as well.
        let copy = FileKey { file: root.file ^ 1_u128 << 96, ..root };
        assert!(volume.is_hidden(copy, DOCTOR_DIRECTORY));
    }
}
