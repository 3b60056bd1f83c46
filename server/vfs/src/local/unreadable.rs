//! Entries of a directory whose metadata cannot be read: a damaged inode, a dead mount below the volume, or a file with more
//! attributes than Linux can list.
//!
//! Programs that mirror a tree delete what a listing lacks, and Linux takes a listing that fails for a complete one. Such an
//! entry is therefore listed with what is known of it, and no lookup reports it as missing.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};

use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime};
use parking_lot::Mutex;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::attribute_cache::is_settled;
use super::dos_attributes::DosAttributes;
use super::errno::os_error;
use super::fs_object::FsObject;
use super::in_memory;
use super::metadata::read_ea_size;
use super::security::ObjectSecurity;
use super::volume::{
    EXACT_CHANGE_TIME_TYPES, VolumeState, dos_attributes, has_file_system_type, kind_of,
    kind_of_type, last_change,
};
use super::walk::{for_each_entry, for_each_name};
use crate::byte_names::{decode_name, encode_name};
use crate::{
    DirEntry, FileKind, FileStat, FileTimes, UnreadableEntry, VfsError, VfsResult, VolumePath,
    client_attributes,
};

/// Maximum number of entries that a volume remembers. Further ones are listed, but not reported.
const REMEMBERED_MAX: usize = 1024;

/// The unreadable entries that this node has met: the error of each, by its path from the root of the volume.
#[derive(Debug, Default)]
pub(super) struct UnreadableEntries(Mutex<BTreeMap<String, VfsError>>);

impl UnreadableEntries {
    pub(super) fn all(&self) -> Vec<UnreadableEntry> {
        let entry = |(path, error): (&String, &VfsError)| UnreadableEntry {
            path: path.clone(),
            reason: error.to_string(),
        };
        self.0.lock().iter().map(entry).collect()
    }
}

/// What a directory itself stores about an entry.
#[derive(Clone, Copy, Debug)]
struct DirectoryRecord {
    inode: u64,
    file_type: FileType,
}

/// Why a lookup has not found a name that was read from its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Absence {
    /// The name was removed a while ago, so other names that were read with it may be outdated, too.
    Outdated,
    /// The name was probably removed a moment ago.
    Recent,
    /// The directory still has the name, but its inode is free. XFS and btrfs report that damage as ENOENT.
    Dangling,
}

impl VolumeState {
    /// The entry with exactly this name for a listing, even if it cannot be read. `None` if a lookup does not find the name.
    pub(super) fn listed_entry(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        match self.entry(dir, name).map_err(|error| confirm_error(dir, name, error)) {
            Err(VfsError::NotFound) => Ok(None),
            Err(error) if !error.is_transient() => self.unreadable_entry(dir, name, &error),
            result => result,
        }
    }

    /// Reports an entry as unreadable, and returns what is known of it. `None` if it was removed meanwhile.
    pub(super) fn unreadable_entry(
        &self,
        dir: BorrowedFd<'_>,
        name: &str,
        error: &VfsError,
    ) -> VfsResult<Option<DirEntry>> {
        let target = FsObject::Child(dir, name);
        let stat = match self.stat_without_attributes(&target) {
            Some(stat) => stat,
            None => match directory_record(dir, name)? {
                Some(record) => self.stat_from_record(record),
                None => return Ok(None),
            },
        };
        self.report_unreadable(&target, error);
        Ok(Some(DirEntry { is_unreadable: true, ..DirEntry::new(name.to_owned(), stat) }))
    }

    fn stat_without_attributes(&self, target: &FsObject<'_>) -> Option<FileStat> {
        let statx = target.statx().ok()?;
        let kind = kind_of(&statx)?;
        let key = self.key_of(target, &statx).unwrap_or(self.key_of_inode(statx.stx_ino));
        let dos = DosAttributes::default();
        Some(self.stat_from(target, &statx, key, kind, dos, inherent_reparse_tag(kind)))
    }

    fn stat_from_record(&self, record: DirectoryRecord) -> FileStat {
        // Some file systems store no type. A directory that passes for a file would cost its mirror a whole tree.
        let kind = kind_of_type(record.file_type).unwrap_or(FileKind::Directory);
        let key = self.key_of_inode(record.inode);
        FileStat {
            key,
            file_key: key,
            kind,
            len: 0,
            allocated: 0,
            times: FileTimes::default(),
            attributes: client_attributes(kind, FileAttributes::NONE),
            reparse_tag: inherent_reparse_tag(kind),
            links: 1,
        }
    }

    fn key_of_inode(&self, inode: u64) -> FileKey {
        FileKey { volume: self.id, file: u128::from(inode) << 64 }
    }

    /// Finds out why a lookup has just not found `name`, which was read from `dir` before.
    pub(super) fn explain_absence(&self, dir: BorrowedFd<'_>, name: &str) -> VfsResult<Absence> {
        // A name that is removed and created all the time looks like a dangling one, unless the directory is at rest.
        let at_rest_since = self.settled_change_time(dir)?;
        let target = FsObject::Child(dir, name);
        let is_known = self.is_known_as_dangling(&target);
        if at_rest_since.is_none() && !is_known {
            return Ok(Absence::Recent);
        }
        match directory_record(dir, name) {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(Absence::Outdated),
            // The directory itself was removed, so it cannot be read again.
            Err(VfsError::NotFound) => return Ok(Absence::Recent),
            Err(error) => return Err(error),
        }
        let is_dangling = matches!(target.statx(), Err(Errno::NOENT))
            && (is_known || self.settled_change_time(dir)? == at_rest_since);
        Ok(if is_dangling { Absence::Dangling } else { Absence::Recent })
    }

    /// Fails if `name`, which a lookup has just not found, is [`Absence::Dangling`].
    pub(super) fn require_absent(&self, dir: BorrowedFd<'_>, name: &str) -> VfsResult<()> {
        match self.explain_absence(dir, name)? {
            Absence::Dangling => Err(dangling_error()),
            Absence::Outdated | Absence::Recent => Ok(()),
        }
    }

    /// The change time of a directory, if every later change gives it another one.
    fn settled_change_time(&self, dir: BorrowedFd<'_>) -> VfsResult<Option<FileTime>> {
        if !self.has_metadata_in_memory || !has_file_system_type(dir, &EXACT_CHANGE_TIME_TYPES) {
            return Ok(None);
        }
        let statx = FsObject::Handle(dir).statx().map_err(os_error("statx"))?;
        Ok(Some(last_change(&statx)).filter(|time| is_settled(*time)))
    }

    fn is_known_as_dangling(&self, target: &FsObject<'_>) -> bool {
        let known = self.unreadable.0.lock();
        !known.is_empty() && known.get(&self.path_for_report(target)) == Some(&dangling_error())
    }

    /// Names an object in the log, once, and in [`Vfs::unreadable_entries`](crate::Vfs::unreadable_entries).
    pub(super) fn report_unreadable(&self, target: &FsObject<'_>, error: &VfsError) {
        let path = self.path_for_report(target);
        let mut known = self.unreadable.0.lock();
        if known.len() < REMEMBERED_MAX && known.insert(path.clone(), error.clone()).is_none() {
            tracing::warn!(
                volume = self.id.0,
                path,
                %error,
                "a file or directory cannot be read: repair or remove it on the host"
            );
        }
    }

    /// The kernel reports no path above 4 KiB. The name alone has to do then.
    fn path_for_report(&self, target: &FsObject<'_>) -> String {
        let (fd, name) = match *target {
            FsObject::Open(fd) | FsObject::Handle(fd) => (fd, ""),
            FsObject::Child(dir, name) => (dir, name),
        };
        let path = self.path_below_root(fd).unwrap_or_else(|_| b"...".to_vec());
        format!("{}/{name}", decode_name(&path)).trim_matches('/').to_owned()
    }

    /// Forgets the entries that were repaired or removed. Changes nothing on the storage.
    pub(super) fn recheck_unreadable(&self) {
        for UnreadableEntry { path, .. } in self.unreadable.all() {
            if matches!(self.read_all_metadata(&path), Ok(()) | Err(VfsError::PathNotFound)) {
                self.unreadable.0.lock().remove(&path);
                tracing::info!(volume = self.id.0, path, "an unreadable entry is readable or gone");
            }
        }
    }

    /// [`VfsError::PathNotFound`] if nothing is at `path`.
    fn read_all_metadata(&self, path: &str) -> VfsResult<()> {
        let path = VolumePath::parse(path).map_err(|_| VfsError::PathNotFound)?;
        let open = |path: &VolumePath| match self.open_path(path, OFlags::PATH | OFlags::NOFOLLOW) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Err(VfsError::PathNotFound),
            opened => opened.map_err(os_error("open")),
        };
        let handle = match (open(&path), path.split_last()) {
            (Err(VfsError::PathNotFound), Some((parent, name))) => {
                return self.require_absent(open(&parent)?.as_fd(), name);
            }
            (opened, _) => opened?,
        };
        let target = FsObject::Handle(handle.as_fd());
        let statx = target.statx().map_err(os_error("statx"))?;
        let kind = kind_of(&statx);
        if kind.is_some_and(FileKind::is_link_or_special) {
            return Ok(());
        }
        dos_attributes(&target)?;
        read_ea_size(&target)?;
        ObjectSecurity::read(&target, &statx)?;
        if kind == Some(FileKind::Directory) {
            for_each_name(handle.as_fd(), |_| {})?;
        }
        Ok(())
    }
}

/// The error of every access to a name that is [`Absence::Dangling`].
pub(super) fn dangling_error() -> VfsError {
    let reason = "the directory has the name, but its inode is missing".to_owned();
    VfsError::Io { operation: "look up a name", reason }
}

/// Corrects the error of an access to the entry `name` that would blame something else than that entry: ESTALE passes for a
/// missing name, and a mount below the volume that does not answer for the whole volume.
pub(super) fn confirm_error(dir: BorrowedFd<'_>, name: &str, error: VfsError) -> VfsError {
    let io_error = |reason: &str| VfsError::Io { operation: "open", reason: reason.to_owned() };
    match error {
        VfsError::NotFound => match directory_record(dir, name) {
            Ok(Some(_)) => io_error("the directory has the name, but its file handle is stale"),
            Ok(None) => VfsError::NotFound,
            Err(error_of_directory) => error_of_directory,
        },
        VfsError::Unavailable if !in_memory::miss_if_attempting() && is_mount_point(dir, name) => {
            io_error("the file system that is mounted there does not answer")
        }
        other => other,
    }
}

/// Makes no request to the mounted file system.
fn is_mount_point(dir: BorrowedFd<'_>, name: &str) -> bool {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let resolve = ResolveFlags::NO_XDEV;
    let opened = rustix::fs::openat2(dir, &*encode_name(name), flags, Mode::empty(), resolve);
    matches!(opened, Err(Errno::XDEV))
}

fn directory_record(dir: BorrowedFd<'_>, name: &str) -> VfsResult<Option<DirectoryRecord>> {
    let name = encode_name(name);
    let mut found = None;
    for_each_entry(dir, 0, |entry| {
        if entry.file_name().to_bytes() == &*name {
            found = Some(DirectoryRecord { inode: entry.ino(), file_type: entry.file_type() });
        }
        found.is_none()
    })?;
    Ok(found)
}

fn inherent_reparse_tag(kind: FileKind) -> ReparseTag {
    if kind == FileKind::Symlink { ReparseTag::SYMLINK } else { ReparseTag::NONE }
}
