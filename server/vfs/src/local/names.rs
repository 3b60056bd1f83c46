//! Creating, moving and removing names.
//!
//! Checking a key and acting on it are two system calls. Between them, the reservation of the name excludes every other
//! node, but not programs other than Holdfast.

use std::os::fd::{AsFd, BorrowedFd};

use holdfast_proto::types::{FileAttributes, FileKey, FoldedName};
use rustix::fs::{AtFlags, Mode, OFlags, RenameFlags, Statx};
use rustix::io::Errno;

use super::create::{new_temporary_name, remove_leftover};
use super::errno::os_error;
use super::fs_object::FsObject;
use super::sync_calls;
use super::volume::{VolumeState, kind_of, open_beneath};
use crate::byte_names::encode_name;
use crate::name_cache::MissPolicy;
use crate::{
    DirRef, FileKind, NameError, RemoveResult, RenameMode, RenameResult, VfsError, VfsResult,
    check_name, is_stream,
};

/// An owned [`EntryRef`](crate::EntryRef).
pub(super) struct OwnedEntryRef {
    pub(super) dir: DirRef,
    pub(super) name: String,
    pub(super) key: FileKey,
}

/// The file whose name a rename or link takes.
struct ReplacedEntry<'a> {
    dir: &'a DirRef,
    /// The descriptor of `dir`.
    fd: BorrowedFd<'a>,
    name: &'a str,
    key: FileKey,
}

impl VolumeState {
    /// Fails for names that clients may not create in `dir`.
    pub(super) fn check_new_name(&self, dir: &DirRef, name: &str) -> VfsResult<()> {
        check_name(name)?;
        if self.is_hidden(dir.key, name) {
            return Err(VfsError::InvalidName(NameError::Reserved));
        }
        Ok(())
    }

    /// The key of the object that a descriptor has open.
    pub(super) fn key_of_open(&self, fd: BorrowedFd<'_>) -> VfsResult<FileKey> {
        let target = FsObject::Open(fd);
        let statx = target.statx().map_err(os_error("statx"))?;
        self.key_of(&target, &statx)
    }

    /// Moves a name.
    pub(super) fn rename(
        &self,
        from: &OwnedEntryRef,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<RenameResult> {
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
        let target = self.key_and_kind(new.as_fd(), name)?;
        let target_is_source = target.is_some_and(|(key, _)| key == from.key);
        let kind = match self.key_and_kind(old.as_fd(), &from.name)? {
            Some((key, kind)) if key == from.key => kind,
            // The file that an earlier attempt replaced may have another name, so its streams stay.
            _ if target_is_source => return Ok(RenameResult::AlreadyMoved),
            Some((found, _)) => {
                return Err(VfsError::Replaced { expected: from.key, found: Some(found) });
            }
            None => return Err(VfsError::NotFound),
        };
        if from.dir.key == dir.key && from.name == name {
            return Ok(RenameResult::AlreadyMoved);
        }
        if target_is_source
            && self.are_distinct_links(old.as_fd(), &from.name, new.as_fd(), name)?
        {
            mode.check_own_link()?;
            // The file has both names: a program gave it two, or an earlier attempt was interrupted.
            self.avoid_silly_rename(old.as_fd())?;
            let removed = rustix::fs::unlinkat(&old, &*encode_name(&from.name), AtFlags::empty());
            return removed.map_err(os_error("rename")).map(|()| RenameResult::Moved);
        }
        if target.is_none() {
            self.check_other_spellings(Some(from), new.as_fd(), dir, name)?;
        }
        let renamed = match (target, mode) {
            (Some(_), RenameMode::NeverReplace | RenameMode::Exclusive) if !target_is_source => {
                Err(VfsError::AlreadyExists)
            }
            (Some((found, _)), RenameMode::Replace(expected)) if found != expected => {
                Err(VfsError::Replaced { expected, found: Some(found) })
            }
            (Some((_, Some(FileKind::Directory))), RenameMode::Replace(_)) => {
                Err(VfsError::IsADirectory)
            }
            (Some((replaced, _)), RenameMode::Replace(_)) => {
                let target = ReplacedEntry { dir, fd: new.as_fd(), name, key: replaced };
                self.rename_replacing(old.as_fd(), &from.name, kind, &target)?;
                Ok(RenameResult::Moved)
            }
            (None, _) | (Some(_), RenameMode::NeverReplace | RenameMode::Exclusive) => {
                let kind = kind.unwrap_or(FileKind::Special);
                let moved = match self.profile.has_silly_rename() {
                    // The file is open, so that removing its old name after a link would leave a hidden one.
                    true => rename_after_check(old.as_fd(), &from.name, new.as_fd(), name),
                    false => {
                        move_without_replacing(old.as_fd(), &from.name, new.as_fd(), name, kind)
                    }
                };
                moved.map_err(os_error("rename")).map(|()| RenameResult::Moved)
            }
        }?;
        let has_set_archive = self.touch_after_rename(new.as_fd(), name, kind);
        if has_set_archive || self.is_btrfs {
            sync_under_new_name(new.as_fd(), name, kind);
        }
        Ok(renamed)
    }

    /// Renames an object of this `kind` over a file, and removes that file's streams with its last link.
    fn rename_replacing(
        &self,
        old: BorrowedFd<'_>,
        from: &str,
        kind: Option<FileKind>,
        target: &ReplacedEntry<'_>,
    ) -> VfsResult<()> {
        self.avoid_silly_rename(target.fd)?;
        let is_last_link = is_only_link(target.fd, target.name)?;
        match kind {
            Some(FileKind::Directory) => self.replace_by_directory(old, from, target)?,
            _ => rustix::fs::renameat(
                old,
                &*encode_name(from),
                target.fd,
                &*encode_name(target.name),
            )
            .map_err(os_error("rename"))?,
        }
        if is_last_link {
            self.remove_streams_of_replaced(target.key);
        }
        Ok(())
    }

    /// Gives a directory the name of a file, which POSIX cannot do in one step. The file waits in the staging directory, so
    /// that it gets its name back if the directory cannot be moved.
    fn replace_by_directory(
        &self,
        old: BorrowedFd<'_>,
        from: &str,
        &ReplacedEntry { dir, fd: new, name, .. }: &ReplacedEntry<'_>,
    ) -> VfsResult<()> {
        let of_subvolume = self.subvolume_staging_for(dir)?;
        let staging = of_subvolume.as_ref().map_or(self.staging(), |it| it.fd.as_fd());
        let replace = || {
            let temporary_name = new_temporary_name()?;
            rustix::fs::renameat(new, &*encode_name(name), staging, &*temporary_name)?;
            let moved = move_without_replacing(old, from, new, name, FileKind::Directory);
            match moved {
                Ok(()) => remove_leftover(staging, &temporary_name, FileKind::File),
                Err(_) => {
                    move_without_replacing(staging, &temporary_name, new, name, FileKind::File)?
                }
            }
            moved
        };
        replace().map_err(os_error("rename"))
    }

    /// On NFS, waits for this host's pending closes before a name in `dir` is removed. A file that is still open would
    /// stay under a hidden name.
    fn avoid_silly_rename(&self, dir: BorrowedFd<'_>) -> VfsResult<()> {
        match self.profile.has_silly_rename() {
            true => self.close_queues.wait_for_closes(dir),
            false => Ok(()),
        }
    }

    /// Updates the attributes of an object that was renamed to `name`. Returns true if that has set ARCHIVE. An error is
    /// only logged, because the rename has happened.
    fn touch_after_rename(&self, dir: BorrowedFd<'_>, name: &str, kind: Option<FileKind>) -> bool {
        let moved = FsObject::Child(dir, name);
        let mut lacked_archive = false;
        let updated = match kind {
            // [MS-FSA] 2.1.5.15.12: a rename sets the ARCHIVE attribute of a file.
            Some(FileKind::File) => self.update_dos_attributes(&moved, None, |stored| {
                // Files without stored attributes have it already.
                let old = stored.attributes.unwrap_or(FileAttributes::ARCHIVE);
                lacked_archive = !old.contains(FileAttributes::ARCHIVE);
                stored.attributes = Some(old | FileAttributes::ARCHIVE);
            }),
            Some(FileKind::Directory) => self.touch_change_time(&moved),
            Some(FileKind::Symlink | FileKind::Special) | None => Ok(()),
        };
        if let Err(error) = updated {
            tracing::debug!(name, %error, "cannot update the ChangeTime of a renamed file");
        }
        lacked_archive
    }

    /// Fails if the reserved `name` denotes an entry of `dir` in another spelling, unless that entry is `renamed`.
    fn check_other_spellings(
        &self,
        renamed: Option<&OwnedEntryRef>,
        fd: BorrowedFd<'_>,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<()> {
        let is_source = |found: &str| {
            renamed.is_some_and(|from| {
                dir.key == from.dir.key && FoldedName::new(found) == FoldedName::new(&from.name)
            })
        };
        match self.name_cache.find(
            self.name_reader.of(fd),
            dir.key,
            name,
            MissPolicy::NameReserved,
        )? {
            Some(found) if !is_source(&found) && !self.is_hidden(dir.key, &found) => {
                Err(VfsError::AlreadyExists)
            }
            _ => Ok(()),
        }
    }

    /// True if a file has these two names. False if they are spellings that the storage treats as one name.
    fn are_distinct_links(
        &self,
        from: BorrowedFd<'_>,
        old: &str,
        to: BorrowedFd<'_>,
        new: &str,
    ) -> VfsResult<bool> {
        Ok(!self.folds_names || is_half_moved(from, old, to, new).map_err(os_error("statx"))?)
    }

    /// Adds a hard link to a file.
    pub(super) fn link(
        &self,
        from: &OwnedEntryRef,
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
        let target = self.key_and_kind(new.as_fd(), name)?;
        if target.is_some_and(|(key, _)| key == from.key) {
            return mode.check_own_link();
        }
        let kind = match self.key_and_kind(old.as_fd(), &from.name)? {
            None => return Err(VfsError::NotFound),
            Some((found, _)) if found != from.key => {
                return Err(VfsError::Replaced { expected: from.key, found: Some(found) });
            }
            Some((_, Some(FileKind::Directory))) => return Err(VfsError::IsADirectory),
            Some((_, kind)) => kind,
        };
        let linked = match (target, mode) {
            (None, _) => {
                self.check_other_spellings(None, new.as_fd(), dir, name)?;
                link(old.as_fd(), &from.name, new.as_fd(), name)
            }
            (Some(_), RenameMode::NeverReplace | RenameMode::Exclusive) => {
                Err(VfsError::AlreadyExists)
            }
            (Some((found, _)), RenameMode::Replace(expected)) if found != expected => {
                Err(VfsError::Replaced { expected, found: Some(found) })
            }
            (Some((_, Some(FileKind::Directory))), _) => Err(VfsError::IsADirectory),
            (Some((replaced, _)), _) => {
                let target = ReplacedEntry { dir, fd: new.as_fd(), name, key: replaced };
                self.link_replacing(old.as_fd(), &from.name, &target)
            }
        };
        linked?;
        if kind == Some(FileKind::File)
            && let Err(error) = self.touch_change_time(&FsObject::Child(new.as_fd(), name))
        {
            tracing::debug!(name, %error, "a link shows in no ChangeTime");
        }
        if self.is_btrfs {
            sync_under_new_name(new.as_fd(), name, kind);
        }
        Ok(())
    }

    /// Gives a file the name of another one in a single step. For that, the file first gets a name
    /// in the staging directory, which is then renamed.
    fn link_replacing(
        &self,
        old: BorrowedFd<'_>,
        from: &str,
        &ReplacedEntry { dir, fd: new, name, key: replaced }: &ReplacedEntry<'_>,
    ) -> VfsResult<()> {
        let of_subvolume = self.subvolume_staging_for(dir)?;
        let staging = of_subvolume.as_ref().map_or(self.staging(), |it| it.fd.as_fd());
        let temporary_name = new_temporary_name().map_err(os_error("create a link"))?;
        self.avoid_silly_rename(new)?;
        let is_last_link = is_only_link(new, name)?;
        link(old, from, staging, &temporary_name)?;
        if let Err(errno) =
            rustix::fs::renameat(staging, &*temporary_name, new, &*encode_name(name))
        {
            remove_leftover(staging, &temporary_name, FileKind::File);
            return Err(os_error("put a link in place")(errno));
        }
        if is_last_link {
            self.remove_streams_of_replaced(replaced);
        }
        Ok(())
    }

    /// Removes the external streams of a file that a rename has replaced. An error is only logged,
    /// because the rename has happened.
    fn remove_streams_of_replaced(&self, replaced: FileKey) {
        if let Err(error) = self.remove_all_external(replaced) {
            tracing::warn!(%replaced, %error, "cannot remove the streams of a replaced file");
        }
    }

    /// Removes a name.
    pub(super) fn remove(&self, entry: &OwnedEntryRef) -> VfsResult<RemoveResult> {
        if is_stream(&entry.name) {
            return self.remove_stream(entry);
        }
        self.remove_in(self.open_dir(&entry.dir)?.as_fd(), entry)
    }

    /// Removes a name. True if that is stable already.
    pub(super) fn remove_and_try_sync(&self, entry: &OwnedEntryRef) -> VfsResult<bool> {
        if is_stream(&entry.name) {
            return self.remove_stream(entry).map(|_| false);
        }
        let dir = self.open_dir(&entry.dir)?;
        self.remove_in(dir.as_fd(), entry)?;
        Ok(self.try_sync_in_job(entry.dir.key, dir.as_fd()))
    }

    fn remove_in(&self, dir: BorrowedFd<'_>, entry: &OwnedEntryRef) -> VfsResult<RemoveResult> {
        if self.is_hidden(entry.dir.key, &entry.name) {
            return Err(VfsError::InvalidName(NameError::Reserved));
        }
        self.avoid_silly_rename(dir)?;
        let statx = match self.key_and_stat(dir, &entry.name)? {
            None => {
                // An earlier attempt may have been interrupted before this step.
                self.remove_all_external(entry.key)?;
                return Ok(RemoveResult::AlreadyRemoved);
            }
            Some((key, statx)) if key == entry.key => statx,
            Some((found, _)) => {
                return Err(VfsError::Replaced { expected: entry.key, found: Some(found) });
            }
        };
        let kind = kind_of(&statx);
        let flags = match kind {
            Some(FileKind::Directory) => {
                self.close_queues.wait_for_closes(dir)?;
                if self.is_btrfs && self.has_internal_directories(entry.key) {
                    super::subvolume_staging::remove_if_unused(dir, &entry.name)?;
                }
                AtFlags::REMOVEDIR
            }
            _ => AtFlags::empty(),
        };
        let is_last_link = kind == Some(FileKind::Directory) || statx.stx_nlink <= 1;
        let has_streams =
            is_last_link && self.may_have_external(&FsObject::Child(dir, &entry.name));
        match rustix::fs::unlinkat(dir, &*encode_name(&entry.name), flags) {
            Ok(()) => {
                if has_streams {
                    self.remove_all_external(entry.key)?;
                }
                Ok(RemoveResult::Removed)
            }
            Err(Errno::NOENT) => Ok(RemoveResult::AlreadyRemoved),
            Err(Errno::EXIST) => Err(VfsError::DirectoryNotEmpty),
            Err(errno) => Err(os_error("remove")(errno)),
        }
    }
}

/// Syncs an object that has got a new name, where the sync of its directory does not cover its attributes: a journal may
/// have committed the name before they changed, and btrfs logs the name without any extended attribute. An error is only
/// logged, because the object has its name.
fn sync_under_new_name(dir: BorrowedFd<'_>, name: &str, kind: Option<FileKind>) {
    if !matches!(kind, Some(FileKind::File | FileKind::Directory)) {
        return;
    }
    // A program of the host may have put a pipe there.
    let opened = open_beneath(dir, name, OFlags::RDONLY | OFlags::NONBLOCK, Mode::empty());
    if let Err(error) = opened.map_err(os_error("open")).and_then(sync_calls::fsync) {
        tracing::warn!(name, %error, "cannot sync a file with a new name: a power cut may undo its attributes");
    }
}

fn link(from: BorrowedFd<'_>, old: &str, to: BorrowedFd<'_>, new: &str) -> VfsResult<()> {
    let linked =
        rustix::fs::linkat(from, &*encode_name(old), to, &*encode_name(new), AtFlags::empty());
    linked.map_err(os_error("link"))
}

/// True if the file has no other names. Otherwise its streams must stay.
fn is_only_link(dir: BorrowedFd<'_>, name: &str) -> VfsResult<bool> {
    let statx = FsObject::Child(dir, name).statx().map_err(os_error("statx"))?;
    Ok(statx.stx_nlink <= 1)
}

/// Renames an object without ever replacing another one.
pub(super) fn move_without_replacing(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
    kind: FileKind,
) -> Result<(), Errno> {
    match rename_no_replace(from, old, to, new)? {
        NoReplaceResult::Renamed => Ok(()),
        NoReplaceResult::Unsupported => move_by_links(from, old, to, new, kind),
    }
}

/// Result of a rename with `RENAME_NOREPLACE`.
pub(super) enum NoReplaceResult {
    Renamed,
    /// The file system does not support the flag: CephFS and NFS, for example.
    Unsupported,
}

pub(super) fn rename_no_replace(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
) -> Result<NoReplaceResult, Errno> {
    let flags = RenameFlags::NOREPLACE;
    match rustix::fs::renameat_with(from, &*encode_name(old), to, &*encode_name(new), flags) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => Ok(NoReplaceResult::Unsupported),
        result => result.map(|()| NoReplaceResult::Renamed),
    }
}

/// Moves an object where the file system cannot rename without replacing. A file gets the new name by a link,
/// and then loses the old one. A directory is renamed after a check.
pub(super) fn move_by_links(
    from: BorrowedFd<'_>,
    old: &str,
    to: BorrowedFd<'_>,
    new: &str,
    kind: FileKind,
) -> Result<(), Errno> {
    if kind == FileKind::Directory {
        return rename_after_check(from, old, to, new);
    }
    match rustix::fs::linkat(from, &*encode_name(old), to, &*encode_name(new), AtFlags::empty()) {
        Err(Errno::EXIST) if is_half_moved(from, old, to, new)? => {}
        linked => linked?,
    }
    match rustix::fs::unlinkat(from, &*encode_name(old), AtFlags::empty()) {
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
    match FsObject::Child(to, new).statx() {
        Ok(_) => Err(Errno::EXIST),
        Err(Errno::NOENT) => rustix::fs::renameat(from, &*encode_name(old), to, &*encode_name(new)),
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
    let named = |dir, name| FsObject::Child(dir, name).statx().map(object);
    let opened = |dir| FsObject::Open(dir).statx().map(object);
    let is_same_name = old.to_lowercase() == new.to_lowercase() && opened(from)? == opened(to)?;
    let source = FsObject::Child(from, old).statx()?;
    Ok(!is_same_name && source.stx_nlink > 1 && object(source) == named(to, new)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::tests::ScratchDirectory;

    #[test]
    fn hard_links_replace_a_rename_that_must_not_overwrite() {
        let scratch = ScratchDirectory::new();
        let root = std::fs::File::open(scratch.path()).unwrap();
        let root = root.as_fd();
        std::fs::write(scratch.path().join("a"), "a").unwrap();
        std::fs::write(scratch.path().join("b"), "b").unwrap();
        std::fs::create_dir(scratch.path().join("d")).unwrap();
        std::fs::create_dir(scratch.path().join("e")).unwrap();
        assert_eq!(move_by_links(root, "a", root, "b", FileKind::File), Err(Errno::EXIST));
        assert_eq!(move_by_links(root, "a", root, "c", FileKind::File), Ok(()));
        std::fs::write(scratch.path().join("half"), "half").unwrap();
        std::fs::hard_link(scratch.path().join("half"), scratch.path().join("way")).unwrap();
        assert_eq!(move_by_links(root, "half", root, "way", FileKind::File), Ok(()));
        assert_eq!(move_by_links(root, "d", root, "e", FileKind::Directory), Err(Errno::EXIST));
        assert_eq!(move_by_links(root, "d", root, "f", FileKind::Directory), Ok(()));
        let mut names: Vec<_> = std::fs::read_dir(scratch.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert_eq!(names, ["b", "c", "e", "f", "way"]);
        assert_eq!(std::fs::read(scratch.path().join("b")).unwrap(), b"b");
    }
}
