//! The server's own folders at the root of a volume. They are hidden from clients.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};

use super::errno::on;
use super::target::Target;
use super::volume::{DIRECTORY_MODE, View, Volume, beneath};
use crate::name_rules::{OWN_FOLDERS, STAGING_FOLDER, TRIAL_FOLDER, is_own_folder};
use crate::{DirRef, VfsResult, VolumePath};

impl Volume {
    /// True if `name` in the directory `dir` is hidden from clients.
    pub(super) fn is_hidden(&self, dir: FileKey, name: &str) -> bool {
        if self.profile.is_deleted_open_file(name) {
            return true;
        }
        match &self.view {
            View::Now { snapshots } => {
                let snapshots = snapshots.as_deref();
                let is_snapshots = |own: &str| own.eq_ignore_ascii_case(name);
                self.has_own_folders(dir) && is_own_folder(name)
                    || dir == self.root_key
                        && (snapshots.is_some_and(is_snapshots)
                            || self.denotes_own(name, snapshots))
            }
            // The roots of snapshots contain the server's own folders, too.
            View::Past => is_own_folder(name),
        }
    }

    /// True for the volume's root and for its copies in subvolumes. The inodes of these copies
    /// differ from the root's only in the upper half ([`Subvolume`](super::identity::Subvolume)).
    fn has_own_folders(&self, dir: FileKey) -> bool {
        let inode = |key: FileKey| (key.file >> 64) as u32;
        inode(dir) == inode(self.root_key)
    }

    /// True if `name` at the root is another spelling of one of the server's own folders. Storage
    /// that ignores case may treat more names as equal than clients do. For ASCII names, a
    /// comparison without case is enough.
    fn denotes_own(&self, name: &str, snapshots: Option<&str>) -> bool {
        if !self.folds_names || name.is_ascii() {
            return false;
        }
        let denoted = inode_of(self.root(), name);
        let is_it = |own: &str| inode_of(self.root(), own) == denoted;
        denoted.is_some() && (OWN_FOLDERS.into_iter().any(is_it) || snapshots.is_some_and(is_it))
    }

    /// The folder for open files that have lost their names: the staging folder.
    pub(super) fn folder_aside(&self) -> VfsResult<DirRef> {
        let root = DirRef { key: self.root_key, path: VolumePath::root(), ancestors: Vec::new() };
        Ok(root.child_dir(STAGING_FOLDER, self.key_of_open(self.staging())?))
    }

    /// The folder for tests of the storage. It is created if it is missing.
    pub(super) fn trial_folder(&self) -> VfsResult<DirRef> {
        const FAILED: &str = "make the folder for trials";
        match rustix::fs::mkdirat(self.root(), TRIAL_FOLDER, DIRECTORY_MODE) {
            Ok(()) => give_to_owner(self.root(), TRIAL_FOLDER).map_err(on(FAILED))?,
            Err(Errno::EXIST) => {}
            Err(errno) => return Err(on(FAILED)(errno)),
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let fd = beneath(self.root(), TRIAL_FOLDER, flags, Mode::empty())
            .map_err(on("open the folder for trials"))?;
        let root = DirRef { key: self.root_key, path: VolumePath::root(), ancestors: Vec::new() };
        Ok(root.child_dir(TRIAL_FOLDER, self.key_of_open(fd.as_fd())?))
    }
}

fn inode_of(dir: BorrowedFd<'_>, name: &str) -> Option<u64> {
    Target::Child(dir, name).statx().ok().map(|statx| statx.stx_ino)
}

/// True if the storage finds the staging folder under another spelling: in another case, or with
/// equivalent characters.
pub(super) fn folds_names(root: BorrowedFd<'_>) -> bool {
    let own = inode_of(root, STAGING_FOLDER);
    [".HOLDFAST", ".hold\u{ff46}ast"].into_iter().any(|other| inode_of(root, other) == own)
}

/// Opens the staging folder, and creates it if it is missing.
pub(super) fn open_staging(root: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    match rustix::fs::mkdirat(root, STAGING_FOLDER, DIRECTORY_MODE) {
        Ok(()) => {
            give_to_owner(root, STAGING_FOLDER)?;
            rustix::fs::fsync(root)?;
        }
        Err(Errno::EXIST) => {}
        Err(errno) => return Err(errno),
    }
    beneath(root, STAGING_FOLDER, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())
}

/// Gives a folder that root has created to the owner of the volume, because the server may run as that user.
pub(super) fn give_to_owner(root: BorrowedFd<'_>, name: &str) -> Result<(), Errno> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = Target::Open(root).statx()?;
    let user = Uid::from_raw(owner.stx_uid);
    let group = Gid::from_raw(owner.stx_gid);
    rustix::fs::chownat(root, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::super::tests::Scratch;
    use super::*;

    #[test]
    fn own_folders_are_hidden_on_storage_that_folds_names() {
        let scratch = Scratch::new();
        let view = View::Now { snapshots: None };
        let mut volume = Volume::open(scratch.path(), VolumeId(7), view).unwrap();
        let root = volume.root_key;
        // One object under two names, as on storage that folds names.
        std::fs::write(scratch.path().join(TRIAL_FOLDER), "").unwrap();
        let other = ".hold\u{ad}fast-doctor";
        std::fs::hard_link(scratch.path().join(TRIAL_FOLDER), scratch.path().join(other)).unwrap();
        std::fs::write(scratch.path().join("\u{e4}"), "").unwrap();
        volume.folds_names = true;
        assert!(volume.is_hidden(root, other));
        let dir = volume.share_root(&VolumePath::root()).unwrap();
        assert_eq!(volume.lookup(&dir, other), Ok(None));
        assert!(!volume.is_hidden(root, "\u{e4}"));
        assert!(!volume.is_hidden(root, "\u{df}"));
        let elsewhere = FileKey { file: root.file ^ 1_u128 << 64, ..root };
        assert!(!volume.is_hidden(elsewhere, other));
        assert!(!volume.is_hidden(elsewhere, TRIAL_FOLDER));
        // A copy of the root in a subvolume has the server's folders as well.
        let copy = FileKey { file: root.file ^ 1_u128 << 96, ..root };
        assert!(volume.is_hidden(copy, TRIAL_FOLDER));
    }
}
