//! Named streams, stored as Samba's `streams_xattr` does it, so that a tree can be migrated between the two servers.
//! Each stream is an attribute of its file, `user.DosStream.NAME:$DATA`, with a zero byte after its content.
//!
//! File systems have little space for attributes: ext4 has about 4 KiB for all attributes of a file. A stream of more
//! than [`INLINE_LEN_MAX`] bytes is therefore stored in a file of its own ([`external`]), to which its attribute
//! points. It stays there for as long as it exists. A stream can therefore be as large as a file, and need not be
//! touched when its file is moved. The pointer is written last, so that a crash leaves either the old or the new state.
//!
//! Every copy of a file has its pointers, too. Whether the content was copied depends on what was copied:
//!
//! - A whole volume was copied or restored. The content is then a copy, too, and belongs to every file that points
//!   there. It is never changed, but copied again at the first write.
//! - Only the file was copied. The content still belongs to the original, and the copy has no such stream.
//!
//! The id of a stream is computed from its file and its name, unless a pointer contains another one. A stream that is
//! renamed first gets a file of its own, and so keeps its id.
//!
//! Invariant: a node that changes an attribute of a stream holds the lock of the stream's file (`flock`).

mod attribute;
mod external;
mod file;
mod garbage_collection;
mod names;
pub(super) mod restoring;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::{FileKey, fold_char};
use rustix::fs::{Statx, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use super::closing::LockedFds;
use super::errno::os_error;
use super::fs_object::FsObject;
use super::open_fd::{FdAccess, reopen, try_lock_file};
use super::sync_calls;
use super::volume::{VolumeState, kind_of};
use crate::name_translation::to_storage_name;
use crate::{
    DirRef, FileKind, FileRef, FileStat, StorageLock, StreamInfo, VfsError, VfsResult,
    client_attributes,
};
use attribute::{StreamContent, StreamPointer};
pub(super) use file::open;

/// Maximum number of bytes that a stream has in its attribute. ext4 must have room for several streams of this size and
/// a security descriptor.
const INLINE_LEN_MAX: u64 = 1024;

/// A file whose streams are read or changed.
struct StreamOwner<'v> {
    volume: &'v VolumeState,
    fd: OwnedFd,
    key: FileKey,
    kind: FileKind,
    /// Lock of a directory whose streams are changed.
    directory_lock: Option<OwnedFd>,
}

/// A named stream of a file.
#[derive(Clone, Debug)]
struct NamedStream {
    name: String,
    id: u64,
    content: StreamContent,
}

impl VolumeState {
    /// Takes the lock that a node needs to change the streams of a file or directory.
    pub(in crate::local) fn lock_object(&self, object: &DirRef) -> VfsResult<StorageLock> {
        let StreamOwner { fd, directory_lock, .. } =
            self.open_owner(object, FdAccess::ReadWrite)?;
        Ok(Box::new(LockedFds([fd].into_iter().chain(directory_lock).collect())))
    }

    /// Opens the file to which streams belong. With [`FdAccess::ReadWrite`], takes its lock, which is released with the
    /// descriptor.
    fn open_owner(&self, file: &DirRef, access: FdAccess) -> VfsResult<StreamOwner<'_>> {
        let (handle, statx) = self.open_handle(&file.file_ref())?;
        self.owner_from_handle(handle.as_fd(), &statx, file.key, access)
    }

    /// Opens the file `fd` again, like [`VolumeState::open_owner`].
    fn reopen_owner(&self, fd: BorrowedFd<'_>, access: FdAccess) -> VfsResult<StreamOwner<'_>> {
        let target = FsObject::Open(fd);
        let statx = target.statx().map_err(os_error("statx"))?;
        self.owner_from_handle(fd, &statx, self.key_of(&target, &statx)?, access)
    }

    /// Opens the file of the stream at `location`, like [`VolumeState::open_owner`]. Also returns the stream's name.
    fn open_owner_at<'p>(
        &self,
        location: &'p FileRef,
        access: FdAccess,
    ) -> VfsResult<(StreamOwner<'_>, &'p str)> {
        let (path, name) = location.stream().ok_or(VfsError::InvalidPath)?;
        let missing = VfsError::Replaced { expected: location.key, found: None };
        let (handle, statx, key) = self.handle_at(&path)?.ok_or(missing)?;
        Ok((self.owner_from_handle(handle.as_fd(), &statx, key, access)?, name))
    }

    fn owner_from_handle(
        &self,
        handle: BorrowedFd<'_>,
        statx: &Statx,
        key: FileKey,
        access: FdAccess,
    ) -> VfsResult<StreamOwner<'_>> {
        let Some(kind @ (FileKind::File | FileKind::Directory)) = kind_of(statx) else {
            return Err(VfsError::NotAFile);
        };
        let fd = reopen(handle, kind, access).map_err(os_error("open"))?;
        let for_update = access == FdAccess::ReadWrite;
        let is_directory = kind == FileKind::Directory;
        if for_update && !is_directory {
            // Each operation has its own descriptor, so that the lock also serializes operations of one node.
            try_lock_file(fd.as_fd())?;
        }
        let directory_lock = (for_update && is_directory).then(|| self.lock_directory(key));
        Ok(StreamOwner { volume: self, fd, key, kind, directory_lock: directory_lock.transpose()? })
    }
}

impl StreamOwner<'_> {
    fn target(&self) -> FsObject<'_> {
        FsObject::Open(self.fd.as_fd())
    }

    /// All named streams, in order of name.
    fn streams(&self) -> VfsResult<Vec<NamedStream>> {
        self.streams_in(&self.attribute_names()?)
    }

    /// The named streams that are stored in these attributes, in order of name.
    fn streams_in(&self, attributes: &[String]) -> VfsResult<Vec<NamedStream>> {
        let stored_names = attributes.iter().filter_map(|stored| attribute::stream_name(stored));
        let names: BTreeSet<String> =
            stored_names.map(|stored| attribute::client_name(&stored)).collect();
        let found = names.iter().map(|name| self.find_exact(name));
        found.filter_map(Result::transpose).collect()
    }

    fn attribute_names(&self) -> VfsResult<Vec<String>> {
        self.target().attribute_names().map_err(os_error("list attributes"))
    }

    /// The names of all streams, as their attributes spell them.
    fn stored_names(&self) -> VfsResult<Vec<String>> {
        let attributes = self.attribute_names()?;
        Ok(attributes.iter().filter_map(|attribute| attribute::stream_name(attribute)).collect())
    }

    /// The spellings under which the stream `name` is stored, or else `name`. The first one counts. There are two if an
    /// older release, which did not find Samba's spelling, has created the stream again.
    fn spellings(&self, name: &str) -> VfsResult<Vec<String>> {
        let mut spellings = Vec::new();
        if to_storage_name(name).is_some() {
            spellings = self.stored_names()?;
            spellings.retain(|stored| attribute::client_name(stored) == name);
            spellings.sort_by_key(|stored| stored != name);
        }
        if spellings.is_empty() {
            spellings.push(name.to_owned());
        }
        Ok(spellings)
    }

    /// The stream of exactly this name.
    fn find_exact(&self, name: &str) -> VfsResult<Option<NamedStream>> {
        const OPERATION: &str = "read a stream";
        let spelling = &self.spellings(name)?[0];
        let value = self
            .target()
            .attribute(&attribute::attribute(spelling))
            .map_err(os_error(OPERATION))?;
        let Some((mut stored, continuations)) = value.map(StreamContent::decode) else {
            return Ok(None);
        };
        if let StreamContent::External(pointer) = &stored
            && !self.has_content(pointer)?
        {
            return Ok(None);
        }
        if let StreamContent::Inline(content) = &mut stored {
            for number in 1..=continuations {
                let attribute = attribute::continuation_attribute(spelling, number);
                match self.target().attribute(&attribute).map_err(os_error(OPERATION))? {
                    Some(continuation) => content.extend(continuation),
                    None => break,
                }
            }
        }
        let id = match stored {
            StreamContent::Inline(_) => attribute::inline_stream_id(self.key, name),
            StreamContent::External(StreamPointer { id, .. }) => id,
        };
        Ok(Some(NamedStream { name: name.to_owned(), id, content: stored }))
    }

    /// True if the content to which a pointer leads belongs to this file.
    fn has_content(&self, pointer: &StreamPointer) -> VfsResult<bool> {
        if pointer.owner == self.key.file {
            return Ok(true);
        }
        match self.volume.open_external(self.fd.as_fd(), pointer, FdAccess::ReadOnly) {
            // A copy or a snapshot may have been made without the directory of the streams.
            Err(VfsError::NotFound) => Ok(false),
            content => Ok(external::is_copied(content?.as_fd())? || self.owns(pointer)?),
        }
    }

    /// True if this file itself has stored the stream there.
    fn owns(&self, pointer: &StreamPointer) -> VfsResult<bool> {
        Ok(pointer.owner == self.key.file
            || self.volume.was_identified_as(&self.target(), pointer.owner)?)
    }

    /// The stream with this name. Its name is matched exactly first, then case-insensitively, and last with the characters
    /// for which the client may have sent replacements.
    fn find_ignoring_case(&self, name: &str) -> VfsResult<Option<NamedStream>> {
        if let Some(found) = self.find_exact(name)? {
            return Ok(Some(found));
        }
        let fold = |name: &str| name.chars().map(fold_char).collect::<Vec<_>>();
        let stored_names = self.stored_names()?;
        let names =
            BTreeSet::from_iter(stored_names.iter().map(|name| attribute::client_name(name)));
        let replaced = to_storage_name(name).map(|stored| attribute::client_name(&stored));
        for requested in [name].into_iter().chain(replaced.as_deref()).map(fold) {
            for candidate in names.iter().filter(|candidate| fold(candidate) == requested) {
                if let Some(found) = self.find_exact(candidate)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The stream with this id. `name` is its last known name.
    fn find_by_id(&self, name: &str, id: u64) -> VfsResult<Option<NamedStream>> {
        let found = self.find_exact(name)?.filter(|stream| stream.id == id);
        match found {
            Some(found) => Ok(Some(found)),
            None => Ok(self.streams()?.into_iter().find(|stream| stream.id == id)),
        }
    }

    /// The stream with this name, if its key is the expected one.
    fn expect_stream(&self, name: &str, expected: FileKey) -> VfsResult<NamedStream> {
        let found = self.find_exact(name)?;
        match found {
            Some(stream) if self.key_of(&stream) == expected => Ok(stream),
            other => {
                let found = other.map(|stream| self.key_of(&stream));
                Err(VfsError::Replaced { expected, found })
            }
        }
    }

    fn key_of(&self, stream: &NamedStream) -> FileKey {
        attribute::stream_key(self.key, stream.id)
    }

    /// Writes the attribute of a stream.
    fn store_stream(&self, name: &str, stored: &StreamContent) -> VfsResult<()> {
        let spelling = &self.spellings(name)?[0];
        self.target()
            .set_attribute(&attribute::attribute(spelling), &stored.encode(), XattrFlags::empty())
            .map_err(stream_attribute_error("store a stream"))?;
        self.remove_continuations(spelling)
    }

    /// Removes the attributes of a stream. The spelling that counts goes last, so that no crash uncovers another one.
    fn remove_attributes(&self, name: &str) -> VfsResult<()> {
        for spelling in self.spellings(name)?.iter().rev() {
            let attribute = attribute::attribute(spelling);
            self.target().remove_attribute(&attribute).map_err(os_error("remove a stream"))?;
            self.remove_continuations(spelling)?;
        }
        Ok(())
    }

    /// Removes all continuation attributes that Samba has used for this stream.
    fn remove_continuations(&self, name: &str) -> VfsResult<()> {
        for number in 1..=u8::MAX {
            let attribute = attribute::continuation_attribute(name, number);
            if self.target().attribute(&attribute).map_err(os_error("read a stream"))?.is_none() {
                break;
            }
            self.target().remove_attribute(&attribute).map_err(os_error("remove a stream"))?;
        }
        Ok(())
    }

    /// Moves a stream to a file of its own, unless it has one that may be written. The pointer is stable when this
    /// returns. Otherwise the old attribute could come back after a crash and hide what was written to the file.
    fn move_to_external(&self, stream: &NamedStream) -> VfsResult<StreamPointer> {
        let source = match &stream.content {
            StreamContent::Inline(content) => ContentSource::Bytes(content),
            StreamContent::External(pointer) if self.owns(pointer)? => return Ok(*pointer),
            StreamContent::External(pointer) => {
                let fd = self.volume.open_external(self.fd.as_fd(), pointer, FdAccess::ReadOnly)?;
                ContentSource::File(fd)
            }
        };
        let pointer = StreamPointer { owner: self.key.file, id: stream.id };
        // The lock of the new file keeps it from being collected before the pointer is written.
        let _external_lock = self.volume.create_external(self.fd.as_fd(), &pointer, &source)?;
        self.store_stream(&stream.name, &StreamContent::External(pointer))?;
        sync_calls::fsync(&self.fd)?;
        Ok(pointer)
    }

    fn info(&self, stream: &NamedStream) -> VfsResult<StreamInfo> {
        let (len, allocated) = match &stream.content {
            // Allocated space of a stream in an attribute, as NTFS counts it.
            StreamContent::Inline(content) => {
                let len = content.len() as u64;
                (len, len.next_multiple_of(8))
            }
            StreamContent::External(pointer) => {
                let fd = self.volume.open_external(self.fd.as_fd(), pointer, FdAccess::ReadOnly)?;
                let stat = rustix::fs::fstat(&fd).map_err(os_error("stat"))?;
                (stat.st_size as u64, (stat.st_blocks as u64).saturating_mul(512))
            }
        };
        Ok(StreamInfo { name: stream.name.clone(), len, allocated })
    }

    /// Metadata of a stream. Most of it is that of its file.
    fn stat(&self, stream: &NamedStream) -> VfsResult<FileStat> {
        let file = self.volume.stat(&self.target(), self.key)?.ok_or(VfsError::NotAFile)?;
        let StreamInfo { len, allocated, .. } = self.info(stream)?;
        Ok(FileStat {
            key: self.key_of(stream),
            kind: FileKind::File,
            len,
            allocated,
            attributes: client_attributes(FileKind::File, file.attributes),
            ..file
        })
    }

    /// Records a change of a stream as a change of its file ([MS-FSA] 2.1.4.17).
    fn record_write(&self) -> VfsResult<()> {
        let at = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
        let times = Timestamps {
            last_access: at(rustix::fs::UTIME_OMIT),
            last_modification: at(rustix::fs::UTIME_NOW),
        };
        rustix::fs::futimens(&self.fd, &times).map_err(os_error("set times"))?;
        if self.kind == FileKind::File {
            self.volume.set_archive_flag(&self.target())?;
        }
        Ok(())
    }
}

/// Content that is to be stored in a file of its own.
enum ContentSource<'a> {
    Bytes(&'a [u8]),
    File(OwnedFd),
}

/// Converts errors of setting an attribute. File systems report in several ways that a file has no
/// room for another one.
fn stream_attribute_error(operation: &'static str) -> impl Fn(Errno) -> VfsError {
    move |errno| match errno {
        Errno::TOOBIG | Errno::RANGE | Errno::NOSPC => VfsError::NoSpace,
        other => os_error(operation)(other),
    }
}
