//! Named streams, stored as Samba's `streams_xattr` does it, so that a tree can change from one
//! server to the other. Each stream is an attribute of its file, `user.DosStream.NAME:$DATA`, with
//! a zero byte after its content.
//!
//! File systems have little space for attributes: ext4 has about 4 KiB for all attributes of a
//! file. A stream of more than [`HERE_MAX`] bytes is therefore stored in a file of its own
//! ([`external`]), to which its attribute points. It stays there for as long as it exists. A stream
//! can therefore be as large as a file, and need not be touched when its file is moved. The pointer
//! is written last, so that a crash leaves either the old or the new state.
//!
//! Every copy of a file has its pointers, too. Whether the content was copied depends on what was copied:
//!
//! - A whole volume was copied or restored. The content is then a copy, too, and belongs to every
//!   file that points there. It is never changed, but copied again at the first write.
//! - Only the file was copied. The content still belongs to the original, and the copy has no such stream.
//!
//! The id of a stream is computed from its file and its name, unless a pointer contains another
//! one. A stream that is renamed first gets a file of its own, and so keeps its id.
//!
//! Invariant: a node that changes an attribute of a stream holds the lock of the stream's file (`flock`).

mod attribute;
mod collecting;
mod external;
mod file;
mod names;
#[cfg(test)]
mod tests;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::{FileKey, fold_char};
use rustix::fs::{Statx, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use super::closing::LockedFds;
use super::errno::on;
use super::open_fd::{lock, reopen};
use super::sync_group::sync_failed;
use super::target::Target;
use super::volume::{Volume, kind_of};
use crate::{
    DirRef, FileKind, FileRef, FileStat, StorageLock, StreamInfo, VfsError, VfsResult,
    shown_attributes,
};
use attribute::{Pointer, StreamContent};
pub(super) use file::open;

/// The most bytes that a stream has in its attribute. ext4 must have room for several streams of
/// this size and a security descriptor.
const HERE_MAX: u64 = 1024;

/// A file whose streams are read or changed.
struct Owner<'v> {
    volume: &'v Volume,
    fd: OwnedFd,
    key: FileKey,
    kind: FileKind,
    /// Lock of a directory whose streams are changed.
    directory_lock: Option<OwnedFd>,
}

/// A named stream of a file.
#[derive(Clone, Debug)]
struct Stream {
    name: String,
    id: u64,
    kept: StreamContent,
}

impl Volume {
    /// Takes the lock that a node needs to change the streams of a file or directory.
    pub(in crate::local) fn lock_object(&self, object: &DirRef) -> VfsResult<StorageLock> {
        let Owner { fd, directory_lock, .. } = self.owner(object, true)?;
        Ok(Box::new(LockedFds([fd].into_iter().chain(directory_lock).collect())))
    }

    /// Opens the file to which streams belong. With `change`, takes its lock, which is released with the descriptor.
    fn owner(&self, file: &DirRef, change: bool) -> VfsResult<Owner<'_>> {
        let (handle, statx) = self.open_handle(&file.place())?;
        self.owner_of(handle.as_fd(), &statx, file.key, change)
    }

    /// Opens the file `fd` again, like [`Volume::owner`].
    fn owner_open(&self, fd: BorrowedFd<'_>, change: bool) -> VfsResult<Owner<'_>> {
        let target = Target::Open(fd);
        let statx = target.statx().map_err(on("statx"))?;
        self.owner_of(fd, &statx, self.key_of(&target, &statx)?, change)
    }

    /// Opens the file of the stream at `place`, like [`Volume::owner`]. Also returns the stream's name.
    fn owner_at<'p>(&self, place: &'p FileRef, change: bool) -> VfsResult<(Owner<'_>, &'p str)> {
        let (path, name) = place.stream().ok_or(VfsError::InvalidPath)?;
        let gone = VfsError::Replaced { expected: place.key, found: None };
        let (handle, statx, key) = self.handle_at(&path)?.ok_or(gone)?;
        Ok((self.owner_of(handle.as_fd(), &statx, key, change)?, name))
    }

    fn owner_of(
        &self,
        handle: BorrowedFd<'_>,
        statx: &Statx,
        key: FileKey,
        change: bool,
    ) -> VfsResult<Owner<'_>> {
        let Some(kind @ (FileKind::File | FileKind::Directory)) = kind_of(statx) else {
            return Err(VfsError::NotAFile);
        };
        let fd = reopen(handle, kind, change).map_err(on("open"))?;
        if change {
            // Each operation has a descriptor of its own, so that the lock also keeps those of one
            // node apart. It is the only lock of directories that nodes of older versions take.
            lock(fd.as_fd())?;
        }
        let is_directory = kind == FileKind::Directory;
        let directory_lock = (change && is_directory).then(|| self.lock_directory(key));
        Ok(Owner { volume: self, fd, key, kind, directory_lock: directory_lock.transpose()? })
    }
}

impl Owner<'_> {
    fn target(&self) -> Target<'_> {
        Target::Open(self.fd.as_fd())
    }

    /// All named streams, in order of name.
    fn all(&self) -> VfsResult<Vec<Stream>> {
        let attributes = self.target().attribute_names().map_err(on("list attributes"))?;
        let names = attributes.iter().filter_map(|attribute| attribute::stream_of(attribute));
        let found = names.map(|name| self.exact(&name)).collect::<VfsResult<Vec<_>>>()?;
        Ok(found.into_iter().flatten().collect())
    }

    /// The stream of exactly this name.
    fn exact(&self, name: &str) -> VfsResult<Option<Stream>> {
        const FAILED: &str = "read a stream";
        let value = self.target().attribute(&attribute::attribute(name)).map_err(on(FAILED))?;
        let Some((mut kept, further)) = value.map(StreamContent::decode) else { return Ok(None) };
        if let StreamContent::External(pointer) = &kept
            && !self.has_content(pointer)?
        {
            return Ok(None);
        }
        if let StreamContent::Inline(content) = &mut kept {
            for number in 1..=further {
                let attribute = attribute::further_attribute(name, number);
                match self.target().attribute(&attribute).map_err(on(FAILED))? {
                    Some(more) => content.extend(more),
                    None => break,
                }
            }
        }
        let id = match kept {
            StreamContent::Inline(_) => attribute::id_of(self.key, name),
            StreamContent::External(Pointer { id, .. }) => id,
        };
        Ok(Some(Stream { name: name.to_owned(), id, kept }))
    }

    /// True if the content to which a pointer leads belongs to this file.
    fn has_content(&self, pointer: &Pointer) -> VfsResult<bool> {
        if pointer.owner == self.key.file {
            return Ok(true);
        }
        match self.volume.open_external(self.fd.as_fd(), pointer, false) {
            // A copy or a snapshot may have been made without the folder of the streams.
            Err(VfsError::NotFound) => Ok(false),
            content => Ok(external::is_copied(content?.as_fd())? || self.owns(pointer)?),
        }
    }

    /// True if this very file has stored the stream there.
    fn owns(&self, pointer: &Pointer) -> VfsResult<bool> {
        Ok(pointer.owner == self.key.file
            || self.volume.was_identified_as(&self.target(), pointer.owner)?)
    }

    /// The stream with this name. Its name is matched exactly first, then without case.
    fn folded(&self, name: &str) -> VfsResult<Option<Stream>> {
        if let Some(found) = self.exact(name)? {
            return Ok(Some(found));
        }
        let fold = |name: &str| name.chars().map(fold_char).collect::<Vec<_>>();
        let wanted = fold(name);
        Ok(self.all()?.into_iter().find(|stream| fold(&stream.name) == wanted))
    }

    /// The stream with this id. `name` is its last known name.
    fn by_id(&self, name: &str, id: u64) -> VfsResult<Option<Stream>> {
        let found = self.exact(name)?.filter(|stream| stream.id == id);
        match found {
            Some(found) => Ok(Some(found)),
            None => Ok(self.all()?.into_iter().find(|stream| stream.id == id)),
        }
    }

    /// The stream with this name, if its key is the expected one.
    fn at(&self, name: &str, expected: FileKey) -> VfsResult<Stream> {
        let found = self.exact(name)?;
        match found {
            Some(stream) if self.key_of(&stream) == expected => Ok(stream),
            other => {
                let found = other.map(|stream| self.key_of(&stream));
                Err(VfsError::Replaced { expected, found })
            }
        }
    }

    fn key_of(&self, stream: &Stream) -> FileKey {
        attribute::key_of(self.key, stream.id)
    }

    /// Writes the attribute of a stream.
    fn keep(&self, name: &str, kept: &StreamContent) -> VfsResult<()> {
        let value = kept.encode();
        self.target()
            .set_attribute(&attribute::attribute(name), &value, XattrFlags::empty())
            .map_err(no_room("store a stream"))?;
        self.remove_further(name)
    }

    /// Removes all further attributes that Samba has used for this stream.
    fn remove_further(&self, name: &str) -> VfsResult<()> {
        for number in 1..=u8::MAX {
            let attribute = attribute::further_attribute(name, number);
            if self.target().attribute(&attribute).map_err(on("read a stream"))?.is_none() {
                break;
            }
            self.target().remove_attribute(&attribute).map_err(on("remove a stream"))?;
        }
        Ok(())
    }

    /// Moves a stream to a file of its own, unless it has one that may be written. The pointer is stable when this
    /// returns. Otherwise the old attribute could come back after a crash and hide what was written to the file.
    fn part(&self, stream: &Stream) -> VfsResult<Pointer> {
        let source = match &stream.kept {
            StreamContent::Inline(content) => Source::Bytes(content),
            StreamContent::External(pointer) if self.owns(pointer)? => return Ok(*pointer),
            StreamContent::External(pointer) => {
                Source::File(self.volume.open_external(self.fd.as_fd(), pointer, false)?)
            }
        };
        let pointer = Pointer { owner: self.key.file, id: stream.id };
        // The lock of the new file keeps it from being collected before the pointer is written.
        let _made = self.volume.create_external(self.fd.as_fd(), &pointer, &source)?;
        self.keep(&stream.name, &StreamContent::External(pointer))?;
        rustix::fs::fsync(&self.fd).map_err(sync_failed)?;
        Ok(pointer)
    }

    fn info(&self, stream: &Stream) -> VfsResult<StreamInfo> {
        let (len, allocated) = match &stream.kept {
            // Allocated space of a stream in an attribute, as NTFS counts it.
            StreamContent::Inline(content) => {
                let len = content.len() as u64;
                (len, len.next_multiple_of(8))
            }
            StreamContent::External(pointer) => {
                let fd = self.volume.open_external(self.fd.as_fd(), pointer, false)?;
                let stat = rustix::fs::fstat(&fd).map_err(on("stat"))?;
                (stat.st_size as u64, (stat.st_blocks as u64).saturating_mul(512))
            }
        };
        Ok(StreamInfo { name: stream.name.clone(), len, allocated })
    }

    /// Metadata of a stream. Most of it is that of its file.
    fn stat(&self, stream: &Stream) -> VfsResult<FileStat> {
        let file = self.volume.stat(&self.target(), self.key)?.ok_or(VfsError::NotAFile)?;
        let StreamInfo { len, allocated, .. } = self.info(stream)?;
        Ok(FileStat {
            key: self.key_of(stream),
            kind: FileKind::File,
            len,
            allocated,
            attributes: shown_attributes(FileKind::File, file.attributes),
            ..file
        })
    }

    /// Records a change of a stream as a change of its file ([MS-FSA] 2.1.4.17).
    fn note_write(&self) -> VfsResult<()> {
        let at = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
        let times = Timestamps {
            last_access: at(rustix::fs::UTIME_OMIT),
            last_modification: at(rustix::fs::UTIME_NOW),
        };
        rustix::fs::futimens(&self.fd, &times).map_err(on("set times"))?;
        if self.kind == FileKind::File {
            self.volume.mark_to_archive(&self.target())?;
        }
        Ok(())
    }
}

/// Content that is to be stored in a file of its own.
enum Source<'a> {
    Bytes(&'a [u8]),
    File(OwnedFd),
}

/// Converts errors of setting an attribute. File systems report in several ways that a file has no
/// room for another one.
fn no_room(operation: &'static str) -> impl Fn(Errno) -> VfsError {
    move |errno| match errno {
        Errno::TOOBIG | Errno::RANGE | Errno::NOSPC => VfsError::NoSpace,
        other => on(operation)(other),
    }
}
