//! Creating, moving and removing names.
//!
//! Checking a key and acting on it are two system calls. Between them, the reservation of the name
//! keeps every other node away. Programs other than Holdfast are not kept away.

use std::os::fd::{AsFd, BorrowedFd};

use holdfast_proto::types::{FileAttributes, FileKey, FoldedName};
use rustix::fs::{AtFlags, RenameFlags, Statx};
use rustix::io::Errno;

use super::create::{name_aside, take_away};
use super::errno::on;
use super::name_cache::Missing;
use super::target::Target;
use super::volume::{Volume, kind_of};
use crate::byte_names::bytes_of;
use crate::{
    DirRef, FileKind, NameRefusal, Removed, RenameMode, Renamed, VfsError, VfsResult, check_name,
    is_stream,
};

/// [`Named`](crate::Named) with its parts owned.
pub(super) struct OwnedNamed {
    pub(super) dir: DirRef,
    pub(super) name: String,
    pub(super) key: FileKey,
}

impl Volume {
    /// Fails for names that clients may not create in `dir`.
    pub(super) fn check_new_name(&self, dir: &DirRef, name: &str) -> VfsResult<()> {
        check_name(name)?;
        if self.is_hidden(dir.key, name) {
            return Err(VfsError::InvalidName(NameRefusal::Reserved));
        }
        Ok(())
    }

    /// The key of the object that a descriptor has open.
    pub(super) fn key_of_open(&self, fd: BorrowedFd<'_>) -> VfsResult<FileKey> {
        let target = Target::Open(fd);
        let statx = target.statx().map_err(on("statx"))?;
        self.key_of(&target, &statx)
    }

    /// Moves a name.
    pub(super) fn rename(
        &self,
        from: &OwnedNamed,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<Renamed> {
        if is_stream(&from.name) || is_stream(name) {
            return self.rename_stream(from, dir, name, mode);
        }
        self.check_new_name(dir, name)?;
        if dir.key == from.key || dir.ancestors.contains(&from.key) {
            return Err(VfsError::IntoItself);
        }
        let old = self.open_dir(&from.dir)?;
        let other = (*dir != from.dir).then(|| self.open_dir(dir)).transpose()?;
        let new = other.as_ref().unwrap_or(&old);
        let target = self.denoted(new.as_fd(), name)?;
        let is_there = target.is_some_and(|(key, _)| key == from.key);
        let kind = match self.denoted(old.as_fd(), &from.name)? {
            Some((key, kind)) if key == from.key => kind,
            // The file that an earlier attempt replaced may have another name, so its streams stay.
            _ if is_there => return Ok(Renamed::AlreadyThere),
            Some((found, _)) => {
                return Err(VfsError::Replaced { expected: from.key, found: Some(found) });
            }
            None => return Err(VfsError::NotFound),
        };
        if from.dir.key == dir.key && from.name == name {
            return Ok(Renamed::AlreadyThere);
        }
        if is_there && self.are_two_names(old.as_fd(), &from.name, new.as_fd(), name)? {
            // The file has both names: a program gave it two, or an earlier attempt was interrupted.
            let gone = rustix::fs::unlinkat(&old, &*bytes_of(&from.name), AtFlags::empty());
            return gone.map_err(on("rename")).map(|()| Renamed::Moved);
        }
        if target.is_none() {
            self.check_other_spellings(from, new.as_fd(), dir, name)?;
        }
        let renamed = match (target, mode) {
            (Some(_), RenameMode::NeverReplace) if !is_there => Err(VfsError::AlreadyExists),
            (Some((found, _)), RenameMode::Replace(expected)) if found != expected => {
                Err(VfsError::Replaced { expected, found: Some(found) })
            }
            (Some((_, Some(FileKind::Directory))), RenameMode::Replace(_)) => {
                Err(VfsError::IsADirectory)
            }
            (Some((replaced, _)), RenameMode::Replace(_)) => {
                self.avoid_silly_rename(new.as_fd())?;
                let last = is_last_name(new.as_fd(), name)?;
                match kind {
                    Some(FileKind::Directory) => {
                        self.replace_by_directory(old.as_fd(), &from.name, new.as_fd(), name)
                    }
                    _ => rustix::fs::renameat(&old, &*bytes_of(&from.name), new, &*bytes_of(name)),
                }
                .map_err(on("rename"))?;
                if last {
                    self.forget_replaced(replaced);
                }
                Ok(Renamed::Moved)
            }
            (None, _) | (Some(_), RenameMode::NeverReplace) => {
                let is_dir = kind == Some(FileKind::Directory);
                let moved = match self.profile.has_silly_rename() {
                    // The file is open, so that removing its old name after a link would leave a hidden one.
                    true => rename_after_check(old.as_fd(), &from.name, new.as_fd(), name),
                    false => {
                        move_without_replacing(old.as_fd(), &from.name, new.as_fd(), name, is_dir)
                    }
                };
                moved.map_err(on("rename")).map(|()| Renamed::Moved)
            }
        }?;
        self.note_rename(new.as_fd(), name, kind);
        Ok(renamed)
    }

    /// Gives a directory the name of a file, which POSIX cannot do in one step. The file waits in the staging directory, so
    /// that it gets its name back if the directory cannot be moved.
    fn replace_by_directory(
        &self,
        old: BorrowedFd<'_>,
        from: &str,
        new: BorrowedFd<'_>,
        name: &str,
    ) -> Result<(), Errno> {
        let aside = name_aside()?;
        rustix::fs::renameat(new, &*bytes_of(name), self.staging(), &*aside)?;
        let moved = move_without_replacing(old, from, new, name, true);
        match moved {
            Ok(()) => take_away(self.staging(), &aside, FileKind::File),
            Err(_) => move_without_replacing(self.staging(), &aside, new, name, false)?,
        }
        moved
    }

    /// Waits for this host's pending closes before a name in `dir` is removed, where they would keep it under a hidden one.
    fn avoid_silly_rename(&self, dir: BorrowedFd<'_>) -> VfsResult<()> {
        match self.profile.has_silly_rename() {
            true => self.close_queues.wait_for_closes(dir),
            false => Ok(()),
        }
    }

    /// Updates the attributes of an object that was renamed to `name`. An error is only logged, because the rename has happened.
    fn note_rename(&self, dir: BorrowedFd<'_>, name: &str, kind: Option<FileKind>) {
        let moved = Target::Child(dir, name);
        let noted = match kind {
            // [MS-FSA] 2.1.5.15.12: a rename sets the ARCHIVE attribute of a file.
            Some(FileKind::File) => self.mark(&moved, FileAttributes::ARCHIVE, true),
            Some(FileKind::Directory) => self.keep_dos(&moved, None, None, None),
            Some(FileKind::Symlink | FileKind::Special) | None => Ok(()),
        };
        if let Err(error) = noted {
            tracing::debug!(name, %error, "cannot update the ChangeTime of a renamed file");
        }
    }

    /// Fails if the reserved `name` denotes an entry of `dir` in another spelling, unless that entry is `from`.
    fn check_other_spellings(
        &self,
        from: &OwnedNamed,
        fd: BorrowedFd<'_>,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<()> {
        let is_source = |found: &str| {
            dir.key == from.dir.key && FoldedName::new(found) == FoldedName::new(&from.name)
        };
        match self.spellings.find(fd, dir.key, name, Missing::IsReserved)? {
            Some(found) if !is_source(&found) && !self.is_hidden(dir.key, &found) => {
                Err(VfsError::AlreadyExists)
            }
            _ => Ok(()),
        }
    }

    /// True if a file has these two names. False if they are spellings that the storage treats as one name.
    fn are_two_names(
        &self,
        from: BorrowedFd<'_>,
        old: &str,
        to: BorrowedFd<'_>,
        new: &str,
    ) -> VfsResult<bool> {
        Ok(!self.folds_names || is_half_moved(from, old, to, new).map_err(on("statx"))?)
    }

    /// Gives a file a further name.
    pub(super) fn link(
        &self,
        from: &OwnedNamed,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<()> {
        if is_stream(&from.name) || is_stream(name) {
            return Err(VfsError::NotSupported);
        }
        self.check_new_name(dir, name)?;
        let old = self.open_dir(&from.dir)?;
        let new = self.open_dir(dir)?;
        let target = self.denoted(new.as_fd(), name)?;
        if target.is_some_and(|(key, _)| key == from.key) {
            return Ok(());
        }
        let kind = match self.denoted(old.as_fd(), &from.name)? {
            None => return Err(VfsError::NotFound),
            Some((found, _)) if found != from.key => {
                return Err(VfsError::Replaced { expected: from.key, found: Some(found) });
            }
            Some((_, Some(FileKind::Directory))) => return Err(VfsError::IsADirectory),
            Some((_, kind)) => kind,
        };
        let linked = match (target, mode) {
            (None, _) => {
                self.check_other_spellings(from, new.as_fd(), dir, name)?;
                link(old.as_fd(), &from.name, new.as_fd(), name)
            }
            (Some(_), RenameMode::NeverReplace) => Err(VfsError::AlreadyExists),
            (Some((found, _)), RenameMode::Replace(expected)) if found != expected => {
                Err(VfsError::Replaced { expected, found: Some(found) })
            }
            (Some((_, Some(FileKind::Directory))), _) => Err(VfsError::IsADirectory),
            (Some((replaced, _)), _) => {
                self.link_over(old.as_fd(), &from.name, new.as_fd(), name, replaced)
            }
        };
        linked?;
        if kind == Some(FileKind::File)
            && let Err(error) = self.keep_dos(&Target::Child(new.as_fd(), name), None, None, None)
        {
            tracing::debug!(name, %error, "a link shows in no ChangeTime");
        }
        Ok(())
    }

    /// Gives a file the name of another one in a single step. For that, the file first gets a name
    /// in the staging folder, which is then renamed.
    fn link_over(
        &self,
        old: BorrowedFd<'_>,
        from: &str,
        new: BorrowedFd<'_>,
        name: &str,
        replaced: FileKey,
    ) -> VfsResult<()> {
        let aside = name_aside().map_err(on("create a link"))?;
        self.avoid_silly_rename(new)?;
        let last = is_last_name(new, name)?;
        link(old, from, self.staging(), &aside)?;
        if let Err(errno) = rustix::fs::renameat(self.staging(), &*aside, new, &*bytes_of(name)) {
            take_away(self.staging(), &aside, FileKind::File);
            return Err(on("put a link in place")(errno));
        }
        if last {
            self.forget_replaced(replaced);
        }
        Ok(())
    }

    /// Removes the external streams of a file that a rename has replaced. An error is only logged,
    /// because the rename has happened.
    fn forget_replaced(&self, replaced: FileKey) {
        if let Err(error) = self.remove_all_external(replaced) {
            tracing::warn!(%replaced, %error, "cannot remove the streams of a replaced file");
        }
    }

    /// Removes a name.
    pub(super) fn remove(&self, what: &OwnedNamed) -> VfsResult<Removed> {
        if is_stream(&what.name) {
            return self.remove_stream(what);
        }
        let dir = self.open_dir(&what.dir)?;
        if self.is_hidden(what.dir.key, &what.name) {
            return Err(VfsError::InvalidName(NameRefusal::Reserved));
        }
        self.avoid_silly_rename(dir.as_fd())?;
        let statx = match self.denoted_with_stat(dir.as_fd(), &what.name)? {
            None => {
                // An earlier attempt may have been interrupted before this step.
                self.remove_all_external(what.key)?;
                return Ok(Removed::AlreadyGone);
            }
            Some((key, statx)) if key == what.key => statx,
            Some((found, _)) => {
                return Err(VfsError::Replaced { expected: what.key, found: Some(found) });
            }
        };
        let kind = kind_of(&statx);
        let flags = match kind {
            Some(FileKind::Directory) => {
                self.close_queues.wait_for_closes(dir.as_fd())?;
                AtFlags::REMOVEDIR
            }
            _ => AtFlags::empty(),
        };
        let last = kind == Some(FileKind::Directory) || statx.stx_nlink <= 1;
        let has_streams = last && self.may_have_external(&Target::Child(dir.as_fd(), &what.name));
        match rustix::fs::unlinkat(&dir, &*bytes_of(&what.name), flags) {
            Ok(()) => {
                if has_streams {
                    self.remove_all_external(what.key)?;
                }
                Ok(Removed::Gone)
            }
            Err(Errno::NOENT) => Ok(Removed::AlreadyGone),
            Err(Errno::EXIST) => Err(VfsError::DirectoryNotEmpty),
            Err(errno) => Err(on("remove")(errno)),
        }
    }
}

fn link(from: BorrowedFd<'_>, old: &str, to: BorrowedFd<'_>, new: &str) -> VfsResult<()> {
    let linked = rustix::fs::linkat(from, &*bytes_of(old), to, &*bytes_of(new), AtFlags::empty());
    linked.map_err(on("link"))
}

/// True if the file has no other names. Otherwise its streams must stay.
fn is_last_name(dir: BorrowedFd<'_>, name: &str) -> VfsResult<bool> {
    let statx = Target::Child(dir, name).statx().map_err(on("statx"))?;
    Ok(statx.stx_nlink <= 1)
}

/// Renames an object without ever replacing another one.
pub(super) fn move_without_replacing(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
    is_dir: bool,
) -> Result<(), Errno> {
    match rename_no_replace(from, old, to, new)? {
        NoReplace::Renamed => Ok(()),
        NoReplace::Unsupported => move_by_links(from, old, to, new, is_dir),
    }
}

/// Result of a rename with `RENAME_NOREPLACE`.
pub(super) enum NoReplace {
    Renamed,
    /// The file system does not know the flag: CephFS and NFS, for example.
    Unsupported,
}

pub(super) fn rename_no_replace(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
) -> Result<NoReplace, Errno> {
    let flags = RenameFlags::NOREPLACE;
    match rustix::fs::renameat_with(from, &*bytes_of(old), to, &*bytes_of(new), flags) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(NoReplace::Unsupported),
        result => result.map(|()| NoReplace::Renamed),
    }
}

/// Moves an object where the file system cannot rename without replacing. A file gets the new name by a link,
/// and then loses the old one. A directory is renamed after a check.
pub(super) fn move_by_links(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
    is_dir: bool,
) -> Result<(), Errno> {
    if is_dir {
        return rename_after_check(from, old, to, new);
    }
    match rustix::fs::linkat(from, &*bytes_of(old), to, &*bytes_of(new), AtFlags::empty()) {
        Err(Errno::EXIST) if is_half_moved(from, old, to, new)? => {}
        linked => linked?,
    }
    match rustix::fs::unlinkat(from, &*bytes_of(old), AtFlags::empty()) {
        // A node that opens the volume removes the staged name of a file that has its final one.
        Err(Errno::NOENT) => Ok(()),
        result => result,
    }
}

/// Renames an object unless its new name exists. Only the reservation of that name keeps it free in between.
fn rename_after_check(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
) -> Result<(), Errno> {
    match Target::Child(to, new).statx() {
        Ok(_) => Err(Errno::EXIST),
        Err(Errno::NOENT) => rustix::fs::renameat(from, &*bytes_of(old), to, &*bytes_of(new)),
        Err(errno) => Err(errno),
    }
}

/// True if both names denote the same file, because a node failed between the two steps of a move.
/// False for two spellings that the storage treats as one name.
fn is_half_moved(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
) -> Result<bool, Errno> {
    let object = |statx: Statx| (statx.stx_dev_major, statx.stx_dev_minor, statx.stx_ino);
    let named = |dir, name| Target::Child(dir, name).statx().map(object);
    let opened = |dir| Target::Open(dir).statx().map(object);
    let one_name = old.to_lowercase() == new.to_lowercase() && opened(from)? == opened(to)?;
    let left = Target::Child(from, old).statx()?;
    Ok(!one_name && left.stx_nlink > 1 && object(left) == named(to, new)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::tests::Scratch;

    #[test]
    fn hard_links_replace_a_rename_that_must_not_overwrite() {
        let scratch = Scratch::new();
        let root = std::fs::File::open(scratch.path()).unwrap();
        let root = root.as_fd();
        std::fs::write(scratch.path().join("a"), "a").unwrap();
        std::fs::write(scratch.path().join("b"), "b").unwrap();
        std::fs::create_dir(scratch.path().join("d")).unwrap();
        std::fs::create_dir(scratch.path().join("e")).unwrap();
        assert_eq!(move_by_links(root, "a", root, "b", false), Err(Errno::EXIST));
        assert_eq!(move_by_links(root, "a", root, "c", false), Ok(()));
        std::fs::write(scratch.path().join("half"), "half").unwrap();
        std::fs::hard_link(scratch.path().join("half"), scratch.path().join("way")).unwrap();
        assert_eq!(move_by_links(root, "half", root, "way", false), Ok(()));
        assert_eq!(move_by_links(root, "d", root, "e", true), Err(Errno::EXIST));
        assert_eq!(move_by_links(root, "d", root, "f", true), Ok(()));
        let mut names: Vec<_> = std::fs::read_dir(scratch.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert_eq!(names, ["b", "c", "e", "f", "way"]);
        assert_eq!(std::fs::read(scratch.path().join("b")).unwrap(), b"b");
    }
}
