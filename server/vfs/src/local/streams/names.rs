//! Creating, renaming and removing streams, and the marks that name their intents.

use std::os::fd::BorrowedFd;

use holdfast_proto::types::FileKey;
use rustix::fs::XattrFlags;

use super::attribute::{self, Pointer, StreamContent};
use super::{Owner, Stream, no_room};
use crate::local::errno::on;
use crate::local::names::OwnedNamed;
use crate::local::staging::{encode_mark, read_mark};
use crate::local::target::Target;
use crate::local::volume::Volume;
use crate::{
    DirRef, Entry, FileKind, FileRef, FileStat, IntentMark, Marked, Removed, RenameMode, Renamed,
    StreamInfo, VfsError, VfsResult, check_stream_name, is_stream,
};

/// Prefix of the attribute for the mark of a stream. The stream's id follows.
const MARK_PREFIX: &str = "user.holdfast.intent.";

fn mark_attribute(id: u64) -> String {
    format!("{MARK_PREFIX}{id:016x}")
}

impl Owner<'_> {
    fn mark_of(&self, stream: &Stream) -> VfsResult<Option<IntentMark>> {
        let value =
            self.target().attribute(&mark_attribute(stream.id)).map_err(on("read a mark"))?;
        Ok(value.and_then(|value| read_mark(&value, self.key_of(stream))))
    }

    fn remove_mark(&self, id: u64) -> VfsResult<()> {
        self.target().remove_attribute(&mark_attribute(id)).map_err(on("clear a mark"))
    }

    /// Removes a stream with its content and its mark.
    fn remove(&self, stream: &Stream) -> VfsResult<()> {
        let attribute = attribute::attribute(&stream.name);
        self.target().remove_attribute(&attribute).map_err(on("remove a stream"))?;
        self.remove_further(&stream.name)?;
        self.remove_mark(stream.id)?;
        match &stream.kept {
            // Other files may point to content that came with a copy of the volume.
            StreamContent::External(pointer) if self.owns(pointer)? => {
                self.volume.remove_external(pointer)
            }
            _ => Ok(()),
        }
    }
}

impl Volume {
    /// Finds the stream that a name denotes, without case.
    pub(in crate::local) fn lookup_stream(
        &self,
        file: &DirRef,
        name: &str,
    ) -> VfsResult<Option<Entry>> {
        check_stream_name(name)?;
        let owner = self.owner(file, false)?;
        let Some(stream) = owner.folded(name)? else { return Ok(None) };
        Ok(Some(Entry { stat: owner.stat(&stream)?, name: stream.name, ea_size: 0 }))
    }

    /// Metadata of the stream at a place.
    pub(in crate::local) fn stat_stream(&self, place: &FileRef) -> VfsResult<FileStat> {
        let (owner, name) = self.owner_at(place, false)?;
        owner.stat(&owner.at(name, place.key)?)
    }

    /// The named streams of an open file.
    pub(in crate::local) fn streams_of(&self, fd: BorrowedFd<'_>) -> VfsResult<Vec<StreamInfo>> {
        let owner = self.owner_open(fd, false)?;
        owner.all()?.iter().map(|stream| owner.info(stream)).collect()
    }

    /// Creates an empty stream. Its mark is written first. Under the reservation of the name, a
    /// node that finds both can therefore tell which intent made the stream.
    pub(in crate::local) fn create_stream(
        &self,
        file: &DirRef,
        name: &str,
        mark: Option<IntentMark>,
    ) -> VfsResult<FileKey> {
        check_stream_name(name)?;
        let owner = self.owner(file, true)?;
        let others = owner.all()?;
        if others.iter().any(|other| other.name == name) {
            return Err(VfsError::AlreadyExists);
        }
        let taken = |id: u64| {
            attribute::key_of(owner.key, id) == owner.key
                || others.iter().any(|other| other.id == id)
        };
        let id = attribute::id_of(owner.key, name);
        let kept = StreamContent::Inline(Vec::new());
        let mut stream = Stream { name: name.to_owned(), id, kept };
        // The id belongs to a stream that once had this name: a renamed stream keeps its id.
        let is_taken = taken(stream.id);
        while taken(stream.id) {
            stream.id = getrandom::u64().map_err(|_| VfsError::Unavailable)?;
        }
        let key = owner.key_of(&stream);
        if let Some(mark) = mark {
            let attribute = mark_attribute(stream.id);
            let value = encode_mark(mark, key);
            owner
                .target()
                .set_attribute(&attribute, &value, XattrFlags::empty())
                .map_err(no_room("mark a stream"))?;
        }
        match is_taken {
            true => owner.part(&stream).map(drop)?,
            false => owner.keep(name, &stream.kept)?,
        }
        Ok(key)
    }

    /// The mark of the stream of exactly this name.
    pub(in crate::local) fn find_stream_mark(
        &self,
        file: &DirRef,
        name: &str,
    ) -> VfsResult<Option<Marked>> {
        let owner = self.owner(file, false)?;
        let Some(stream) = owner.exact(name)? else { return Ok(None) };
        let key = owner.key_of(&stream);
        let kind = FileKind::File;
        Ok(owner.mark_of(&stream)?.map(|mark| Marked { mark, key, kind }))
    }

    /// The mark of the stream at a place.
    pub(in crate::local) fn stream_mark(&self, place: &FileRef) -> VfsResult<Option<IntentMark>> {
        let (owner, name) = self.owner_at(place, false)?;
        owner.mark_of(&owner.at(name, place.key)?)
    }

    /// Removes a mark, if it is the given one.
    pub(in crate::local) fn clear_stream_mark(
        &self,
        place: &FileRef,
        mark: IntentMark,
    ) -> VfsResult<()> {
        let (owner, name) = self.owner_at(place, false)?;
        let stream = owner.at(name, place.key)?;
        match owner.mark_of(&stream)? {
            Some(found) if found == mark => owner.remove_mark(stream.id),
            _ => Ok(()),
        }
    }

    /// Renames a stream within its file.
    pub(in crate::local) fn rename_stream(
        &self,
        from: &OwnedNamed,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<Renamed> {
        if !is_stream(&from.name) || !is_stream(name) || from.dir.key != dir.key {
            return Err(VfsError::NotSupported);
        }
        check_stream_name(name)?;
        let owner = self.owner(dir, true)?;
        let target = owner.exact(name)?;
        let is_there = target.as_ref().is_some_and(|target| owner.key_of(target) == from.key);
        let stream = match owner.exact(&from.name)? {
            Some(stream) if owner.key_of(&stream) == from.key => stream,
            _ if is_there => return Ok(Renamed::AlreadyThere),
            Some(other) => {
                let found = Some(owner.key_of(&other));
                return Err(VfsError::Replaced { expected: from.key, found });
            }
            None => return Err(VfsError::NotFound),
        };
        if stream.name == name {
            return Ok(Renamed::AlreadyThere);
        }
        let replaced = target.filter(|_| !is_there);
        match (&replaced, mode) {
            (Some(_), RenameMode::NeverReplace) => return Err(VfsError::AlreadyExists),
            (Some(target), RenameMode::Replace(expected)) if owner.key_of(target) != expected => {
                let found = Some(owner.key_of(target));
                return Err(VfsError::Replaced { expected, found });
            }
            _ => {}
        }
        let pointer = owner.part(&stream)?;
        // From here on, the stream has both names until the old one is removed. After a crash, a
        // repetition completes this.
        owner.keep(name, &StreamContent::External(pointer))?;
        if let Some(replaced) = replaced {
            owner.remove_mark(replaced.id)?;
            self.remove_external(&Pointer { owner: owner.key.file, id: replaced.id })?;
        }
        let old = attribute::attribute(&stream.name);
        owner.target().remove_attribute(&old).map_err(on("rename a stream"))?;
        owner.note_write()?;
        Ok(Renamed::Moved)
    }

    /// Removes a stream.
    pub(in crate::local) fn remove_stream(&self, what: &OwnedNamed) -> VfsResult<Removed> {
        let owner = self.owner(&what.dir, true)?;
        match owner.exact(&what.name)? {
            None => {
                // An earlier attempt may have been interrupted before this step.
                let id = what.key.file as u64;
                owner.remove_mark(id)?;
                self.remove_external(&Pointer { owner: owner.key.file, id })?;
                Ok(Removed::AlreadyGone)
            }
            Some(stream) if owner.key_of(&stream) == what.key => {
                owner.remove(&stream)?;
                owner.note_write()?;
                Ok(Removed::Gone)
            }
            Some(other) => {
                let found = Some(owner.key_of(&other));
                Err(VfsError::Replaced { expected: what.key, found })
            }
        }
    }

    /// Removes the streams of an open file, except those that are in use.
    pub(in crate::local) fn remove_streams(
        &self,
        fd: BorrowedFd<'_>,
        in_use: &[FileKey],
    ) -> VfsResult<()> {
        let attributes = Target::Open(fd).attribute_names().map_err(on("list attributes"))?;
        if !attributes.iter().any(|attribute| attribute::stream_of(attribute).is_some()) {
            return Ok(());
        }
        let owner = self.owner_open(fd, true)?;
        for stream in owner.all()? {
            if !in_use.contains(&owner.key_of(&stream)) {
                owner.remove(&stream)?;
            }
        }
        Ok(())
    }
}
