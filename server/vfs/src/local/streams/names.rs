//! Creating, renaming and removing streams, and their intent markers.

use std::os::fd::BorrowedFd;

use holdfast_proto::types::FileKey;
use rustix::fs::XattrFlags;

use super::attribute::{self, StreamContent, StreamPointer};
use super::{NamedStream, StreamOwner, stream_attribute_error};
use crate::local::errno::os_error;
use crate::local::fs_object::FsObject;
use crate::local::metadata::has_room_for_attribute;
use crate::local::names::OwnedEntryRef;
use crate::local::open_fd::FdAccess;
use crate::local::staging::{decode_marker, encode_marker};
use crate::local::volume::VolumeState;
use crate::name_rules::STREAMS_DIRECTORY;
use crate::{
    DirEntry, DirRef, FileKind, FileRef, FileStat, IntentMarker, MarkedObject, RemoveResult,
    RenameMode, RenameResult, StreamInfo, VfsError, VfsResult, check_stream_name, is_stream,
};

/// Prefix of the attribute for the marker of a stream. The stream's id follows.
const MARKER_PREFIX: &str = "user.holdfast.intent.";

fn marker_attribute(id: u64) -> String {
    format!("{MARKER_PREFIX}{id:016x}")
}

/// Fails unless a file with these attributes may get another stream.
fn require_room(attributes: &[String], name: &str) -> VfsResult<()> {
    match has_room_for_attribute(attributes, &attribute::attribute(name)) {
        true => Ok(()),
        false => Err(VfsError::NoSpace),
    }
}

impl StreamOwner<'_> {
    fn marker_of(&self, stream: &NamedStream) -> VfsResult<Option<IntentMarker>> {
        let value = self
            .target()
            .attribute(&marker_attribute(stream.id))
            .map_err(os_error("read an intent marker"))?;
        Ok(value.and_then(|value| decode_marker(&value, self.key_of(stream))))
    }

    fn remove_marker(&self, id: u64) -> VfsResult<()> {
        self.target()
            .remove_attribute(&marker_attribute(id))
            .map_err(os_error("clear an intent marker"))
    }

    /// Removes a stream with its content and its marker.
    fn remove(&self, stream: &NamedStream) -> VfsResult<()> {
        self.remove_attributes(&stream.name)?;
        self.remove_marker(stream.id)?;
        match &stream.content {
            // Other files may point to content that came with a copy of the volume.
            StreamContent::External(pointer) if self.owns(pointer)? => {
                self.volume.remove_external(pointer)
            }
            _ => Ok(()),
        }
    }
}

impl VolumeState {
    /// Finds the stream that a name denotes, case-insensitively.
    pub(in crate::local) fn lookup_stream(
        &self,
        file: &DirRef,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        check_stream_name(name)?;
        let owner = self.open_owner(file, FdAccess::ReadOnly)?;
        let Some(stream) = owner.find_ignoring_case(name)? else { return Ok(None) };
        let stat = owner.stat(&stream)?;
        Ok(Some(DirEntry::new(stream.name, stat)))
    }

    /// Metadata of the stream at `location`.
    pub(in crate::local) fn stat_stream(&self, location: &FileRef) -> VfsResult<FileStat> {
        let (owner, name) = self.open_owner_at(location, FdAccess::ReadOnly)?;
        owner.stat(&owner.expect_stream(name, location.key)?)
    }

    /// The named streams of an open file that clients can open. One that they cannot must not hide the others.
    pub(in crate::local) fn streams_of(&self, fd: BorrowedFd<'_>) -> VfsResult<Vec<StreamInfo>> {
        let owner = self.reopen_owner(fd, FdAccess::ReadOnly)?;
        let mut listed = Vec::new();
        for stream in owner.streams()?.iter().filter(|it| check_stream_name(&it.name).is_ok()) {
            match owner.info(stream) {
                Err(VfsError::NotFound) => tracing::warn!(
                    file = %owner.key,
                    stream = stream.name,
                    "a stream is not listed: its content is missing from {STREAMS_DIRECTORY} in the volume's root"
                ),
                info => listed.push(info?),
            }
        }
        Ok(listed)
    }

    /// Creates an empty stream. Its marker is written first. Under the reservation of the name, a node that finds both
    /// can therefore determine which intent created the stream.
    pub(in crate::local) fn create_stream(
        &self,
        file: &DirRef,
        name: &str,
        marker: Option<IntentMarker>,
    ) -> VfsResult<FileKey> {
        check_stream_name(name)?;
        let owner = self.open_owner(file, FdAccess::ReadWrite)?;
        let attributes = owner.attribute_names()?;
        let others = owner.streams_in(&attributes)?;
        if others.iter().any(|other| other.name == name) {
            return Err(VfsError::AlreadyExists);
        }
        require_room(&attributes, name)?;
        let taken = |id: u64| {
            attribute::stream_key(owner.key, id) == owner.key
                || others.iter().any(|other| other.id == id)
        };
        let id = attribute::inline_stream_id(owner.key, name);
        let content = StreamContent::Inline(Vec::new());
        let mut stream = NamedStream { name: name.to_owned(), id, content };
        // The id belongs to a stream that once had this name: a renamed stream keeps its id.
        let is_taken = taken(stream.id);
        while taken(stream.id) {
            stream.id = getrandom::u64().map_err(|_| VfsError::Unavailable)?;
        }
        let key = owner.key_of(&stream);
        if let Some(marker) = marker {
            let attribute = marker_attribute(stream.id);
            let value = encode_marker(marker, key);
            owner
                .target()
                .set_attribute(&attribute, &value, XattrFlags::empty())
                .map_err(stream_attribute_error("store an intent marker"))?;
        }
        match is_taken {
            true => owner.move_to_external(&stream).map(drop)?,
            false => owner.store_stream(name, &stream.content)?,
        }
        Ok(key)
    }

    /// The marker of the stream of exactly this name.
    pub(in crate::local) fn find_stream_marker(
        &self,
        file: &DirRef,
        name: &str,
    ) -> VfsResult<Option<MarkedObject>> {
        let owner = self.open_owner(file, FdAccess::ReadOnly)?;
        let Some(stream) = owner.find_exact(name)? else { return Ok(None) };
        let key = owner.key_of(&stream);
        let kind = FileKind::File;
        Ok(owner.marker_of(&stream)?.map(|marker| MarkedObject { marker, key, kind }))
    }

    /// The marker of the stream at `location`.
    pub(in crate::local) fn stream_marker(
        &self,
        location: &FileRef,
    ) -> VfsResult<Option<IntentMarker>> {
        let (owner, name) = self.open_owner_at(location, FdAccess::ReadOnly)?;
        owner.marker_of(&owner.expect_stream(name, location.key)?)
    }

    /// Removes a marker, if it is the given one.
    pub(in crate::local) fn clear_stream_marker(
        &self,
        location: &FileRef,
        marker: IntentMarker,
    ) -> VfsResult<()> {
        let (owner, name) = self.open_owner_at(location, FdAccess::ReadOnly)?;
        let stream = owner.expect_stream(name, location.key)?;
        match owner.marker_of(&stream)? {
            Some(found) if found == marker => owner.remove_marker(stream.id),
            _ => Ok(()),
        }
    }

    /// Renames a stream within its file.
    pub(in crate::local) fn rename_stream(
        &self,
        from: &OwnedEntryRef,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<RenameResult> {
        if !is_stream(&from.name) || !is_stream(name) || from.dir.key != dir.key {
            return Err(VfsError::NotSupported);
        }
        check_stream_name(name)?;
        let owner = self.open_owner(dir, FdAccess::ReadWrite)?;
        let target = owner.find_exact(name)?;
        let target_is_source =
            target.as_ref().is_some_and(|target| owner.key_of(target) == from.key);
        let stream = match owner.find_exact(&from.name)? {
            Some(stream) if owner.key_of(&stream) == from.key => stream,
            _ if target_is_source => return Ok(RenameResult::AlreadyMoved),
            Some(other) => {
                let found = Some(owner.key_of(&other));
                return Err(VfsError::Replaced { expected: from.key, found });
            }
            None => return Err(VfsError::NotFound),
        };
        if stream.name == name {
            return Ok(RenameResult::AlreadyMoved);
        }
        if target.is_none() && name.len() > stream.name.len() {
            require_room(&owner.attribute_names()?, name)?;
        }
        let replaced = target.filter(|_| !target_is_source);
        match (&replaced, mode) {
            (Some(_), RenameMode::NeverReplace | RenameMode::Exclusive) => {
                return Err(VfsError::AlreadyExists);
            }
            (Some(target), RenameMode::Replace(expected)) if owner.key_of(target) != expected => {
                let found = Some(owner.key_of(target));
                return Err(VfsError::Replaced { expected, found });
            }
            _ => {}
        }
        let pointer = owner.move_to_external(&stream)?;
        // From here on, the stream has both names until the old one is removed. After a crash, a
        // repetition completes this.
        owner.store_stream(name, &StreamContent::External(pointer))?;
        if let Some(replaced) = replaced {
            owner.remove_marker(replaced.id)?;
            self.remove_external(&StreamPointer { owner: owner.key.file, id: replaced.id })?;
        }
        owner.remove_attributes(&stream.name)?;
        owner.record_write()?;
        Ok(RenameResult::Moved)
    }

    /// Removes a stream.
    pub(in crate::local) fn remove_stream(&self, entry: &OwnedEntryRef) -> VfsResult<RemoveResult> {
        let owner = self.open_owner(&entry.dir, FdAccess::ReadWrite)?;
        match owner.find_exact(&entry.name)? {
            None => {
                // An earlier attempt may have been interrupted before this step.
                let id = entry.key.file as u64;
                owner.remove_marker(id)?;
                self.remove_external(&StreamPointer { owner: owner.key.file, id })?;
                Ok(RemoveResult::AlreadyRemoved)
            }
            Some(stream) if owner.key_of(&stream) == entry.key => {
                owner.remove(&stream)?;
                owner.record_write()?;
                Ok(RemoveResult::Removed)
            }
            Some(other) => {
                let found = Some(owner.key_of(&other));
                Err(VfsError::Replaced { expected: entry.key, found })
            }
        }
    }

    /// Removes the streams of an open file, except those that are in use.
    pub(in crate::local) fn remove_streams(
        &self,
        fd: BorrowedFd<'_>,
        in_use: &[FileKey],
    ) -> VfsResult<()> {
        let attributes =
            FsObject::Open(fd).attribute_names().map_err(os_error("list attributes"))?;
        if !attributes.iter().any(|attribute| attribute::stream_name(attribute).is_some()) {
            return Ok(());
        }
        let owner = self.reopen_owner(fd, FdAccess::ReadWrite)?;
        for stream in owner.streams()? {
            if !in_use.contains(&owner.key_of(&stream)) {
                owner.remove(&stream)?;
            }
        }
        Ok(())
    }
}
