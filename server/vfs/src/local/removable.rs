//! Checks whether the operating system lets this process remove a name or change a file, as far as that is predictable.
//!
//! A deletion is decided first, and carried out with the last close. If the storage will refuse it, the client must get
//! the error when it requests the deletion. A CLOSE cannot report it.

use std::os::fd::AsFd;

use rustix::fs::{Access, AtFlags, CWD, Mode, OFlags, Statx, StatxAttributes};
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::names::OwnedEntryRef;
use super::volume::{VolumeState, kind_of, open_beneath};
use crate::{FileKind, FileRef, VfsError, VfsResult, is_stream};

/// Mode bit of directories in which only the owners of a file and of the directory may remove the file.
const STICKY: u16 = 0o1000;

impl VolumeState {
    /// Fails if the removal of the name would fail. Streams are not checked, because removing one
    /// only changes attributes.
    pub(super) fn check_removable(&self, entry: &OwnedEntryRef) -> VfsResult<()> {
        const OPERATION: &str = "check whether a name may be removed";
        if is_stream(&entry.name) {
            return Ok(());
        }
        let (dir, dir_stat) = self.open_dir_with_stat(&entry.dir)?;
        rustix::fs::accessat(&dir, ".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS)
            .map_err(os_error(OPERATION))?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW;
        let file = match open_beneath(dir.as_fd(), &entry.name, flags, Mode::empty()) {
            // The removal itself handles a missing name.
            Err(Errno::NOENT) => return Ok(()),
            found => found.map_err(os_error(OPERATION))?,
        };
        let file = FsObject::Handle(file.as_fd()).statx().map_err(os_error(OPERATION))?;
        let user = rustix::process::geteuid();
        let is_sticky = dir_stat.stx_mode & STICKY != 0 && !user.is_root();
        let is_owner = [dir_stat.stx_uid, file.stx_uid].contains(&user.as_raw());
        if is_immutable_or_append_only(&dir_stat)
            || is_immutable_or_append_only(&file)
            || is_sticky && !is_owner
        {
            return Err(VfsError::AccessDenied);
        }
        Ok(())
    }

    /// Fails if a file could not be opened for writing, or a directory could get no new name.
    pub(super) fn check_writable(&self, location: &FileRef) -> VfsResult<()> {
        let (handle, statx) = self.open_handle(location)?;
        let access = match kind_of(&statx) {
            Some(FileKind::Directory) => Access::WRITE_OK | Access::EXEC_OK,
            _ if is_immutable_or_append_only(&statx) => return Err(VfsError::AccessDenied),
            _ => Access::WRITE_OK,
        };
        let path = FsObject::Handle(handle.as_fd()).proc_path();
        rustix::fs::accessat(CWD, path, access, AtFlags::EACCESS)
            .map_err(os_error("check whether a file may be changed"))
    }
}

/// True if not even root may remove the object or its entries (`chattr +i`, `chattr +a`).
fn is_immutable_or_append_only(statx: &Statx) -> bool {
    statx.stx_attributes.intersects(StatxAttributes::IMMUTABLE | StatxAttributes::APPEND)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::super::tests::ScratchDirectory;
    use super::*;
    use crate::VolumePath;

    #[test]
    fn a_directory_that_cannot_be_written_keeps_its_names() {
        let scratch = ScratchDirectory::new();
        let volume = scratch.volume_state();
        fs::create_dir(scratch.path().join("d")).unwrap();
        fs::write(scratch.path().join("d/f"), "").unwrap();
        let dir = volume.share_root(&VolumePath::parse("d").unwrap()).unwrap();
        let key = volume.lookup(&dir, "f").unwrap().unwrap().stat.key;
        let entry = OwnedEntryRef { dir, name: "f".to_owned(), key };
        assert_eq!(volume.check_removable(&entry), Ok(()));
        fs::set_permissions(scratch.path().join("d"), fs::Permissions::from_mode(0o500)).unwrap();
        let expected = match rustix::process::geteuid().is_root() {
            true => Ok(()),
            false => Err(VfsError::AccessDenied),
        };
        assert_eq!(volume.check_removable(&entry), expected);
        fs::set_permissions(scratch.path().join("d"), fs::Permissions::from_mode(0o700)).unwrap();
    }
}
