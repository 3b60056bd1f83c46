//! An open file or directory. It keeps its object alive, and becomes invalid by a power cut.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime, FoldedName};

use super::environment::StorageOperation;
use super::metadata;
use super::state::StorageState;
use super::store::{BootCount, SharedStorage};
use super::tree::{InodeBody, InodeId};
use crate::name_rules::check_attribute_name;
use crate::{
    DirEntry, DirListing, FileKind, FileRef, FileStat, IoIssuer, OpenAccess, OverwriteParams,
    SetTimes, StreamInfo, VfsError, VfsFile, VfsResult, check_name, zeros,
};

/// An open file or directory.
#[derive(Debug)]
pub(super) struct MemoryFile {
    store: Arc<SharedStorage>,
    issuer: IoIssuer,
    boot: BootCount,
    id: InodeId,
    key: FileKey,
    kind: FileKind,
    writable: bool,
}

impl MemoryFile {
    /// Opens the object at `location`. The same step increases its count of descriptors, so that the object cannot be
    /// removed in between.
    pub(super) async fn open(
        store: &Arc<SharedStorage>,
        issuer: IoIssuer,
        location: &FileRef,
        access: OpenAccess,
    ) -> VfsResult<MemoryFile> {
        let operation = StorageOperation::Open { key: location.key };
        let location = location.clone();
        let file_store = Arc::clone(store);
        store
            .submit(issuer, None, operation, move |state, _| {
                let id = state.at_location(&location)?;
                let kind = state.inode(id)?.kind();
                if kind == FileKind::Directory && access.write {
                    return Err(VfsError::IsADirectory);
                }
                *state.opens.entry(id).or_default() += 1;
                let boot = state.boot;
                let key = location.key;
                let writable = access.write;
                Ok(MemoryFile { store: file_store, issuer, boot, id, key, kind, writable })
            })
            .await
    }

    async fn submit<T, F>(&self, operation: StorageOperation, step: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut StorageState, InodeId, FileTime) -> VfsResult<T> + Send + 'static,
    {
        let id = self.id;
        let step = move |state: &mut StorageState, now| step(state, id, now);
        self.store.submit(self.issuer, Some(self.boot), operation, step).await
    }

    /// Changes metadata, and sets ChangeTime to the current time.
    async fn set_metadata<F>(&self, set: F) -> VfsResult<()>
    where
        F: FnOnce(&mut super::tree::InodeMetadata) -> VfsResult<()> + Send + 'static,
    {
        self.set_metadata_as_of(None, set).await
    }

    /// Changes metadata, and sets ChangeTime to `change`, or to the current time if that is `None`.
    async fn set_metadata_as_of<F>(&self, change: Option<FileTime>, set: F) -> VfsResult<()>
    where
        F: FnOnce(&mut super::tree::InodeMetadata) -> VfsResult<()> + Send + 'static,
    {
        self.submit(StorageOperation::SetMetadata { key: self.key }, move |state, id, now| {
            let metadata = &mut state.inode_mut(state.file_of(id))?.metadata;
            set(metadata)?;
            metadata.change = change.unwrap_or(now);
            Ok(())
        })
        .await
    }

    fn require_kind(&self, kind: FileKind) -> VfsResult<()> {
        match (kind, self.kind) {
            (FileKind::File, FileKind::Directory) => Err(VfsError::IsADirectory),
            (FileKind::Directory, FileKind::File) => Err(VfsError::NotADirectory),
            _ => Ok(()),
        }
    }

    fn require_writable(&self) -> VfsResult<()> {
        self.require_kind(FileKind::File)?;
        if self.writable { Ok(()) } else { Err(VfsError::AccessDenied) }
    }

    async fn write(
        &self,
        offset: u64,
        data: Bytes,
        stable: bool,
        placement: WritePlacement,
    ) -> VfsResult<()> {
        self.require_writable()?;
        check_end(offset, data.len())?;
        let operation =
            StorageOperation::Write { key: self.key, offset, data: data.clone(), stable };
        self.submit(operation, move |state, id, now| {
            let InodeBody::File(pages) = &state.inode(id)?.body else {
                return Err(VfsError::IsADirectory);
            };
            let data = match placement {
                WritePlacement::AtEnd if pages.len() != offset => return Err(VfsError::EndMoved),
                WritePlacement::Anywhere | WritePlacement::AtEnd => data,
                WritePlacement::WithinFile => {
                    data.slice(..data.len().min(pages.len().saturating_sub(offset) as usize))
                }
            };
            let growth = |pages: &super::pages::FilePages| pages.growth(offset, data.len());
            state.change_data(id, growth, |pages, metadata| {
                pages.write(offset, &data);
                if !data.is_empty() {
                    metadata::record_write(metadata, now);
                }
            })?;
            if stable {
                state.trees.sync(id);
            }
            Ok(())
        })
        .await
    }

    async fn resize(
        &self,
        len: u64,
        new_len: fn(u64, u64) -> Option<u64>,
        allocation: u64,
    ) -> VfsResult<()> {
        self.submit(StorageOperation::Resize { key: self.key, len }, move |state, id, now| {
            state.change_data(
                id,
                |_| 0,
                |pages, metadata| {
                    metadata.allocation = allocation;
                    let write = metadata.write;
                    metadata::record_write(metadata, now);
                    match new_len(pages.len(), len) {
                        Some(len) => pages.set_len(len),
                        None => metadata.write = write,
                    }
                },
            )
        })
        .await
    }
}

/// How a write relates to the end of the file, at the moment when the storage carries it out.
#[derive(Clone, Copy)]
enum WritePlacement {
    Anywhere,
    /// The write fails unless the file ends at its offset.
    AtEnd,
    /// What lies beyond the end is not written.
    WithinFile,
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        self.store.with_state(|state| {
            if state.boot != self.boot {
                return;
            }
            if let Some(count) = state.opens.get_mut(&self.id) {
                *count -= 1;
                if *count == 0 {
                    state.opens.remove(&self.id);
                }
            }
            state.remove_if_unreferenced(self.id);
        });
    }
}

/// Fails if files cannot be that large.
fn check_end(offset: u64, len: usize) -> VfsResult<()> {
    let end = offset.checked_add(len as u64).filter(|end| i64::try_from(*end).is_ok());
    end.map(|_| ()).ok_or(VfsError::TooLarge)
}

/// Number of zeros that are written at once.
const ZERO_CHUNK_SIZE: u64 = 1 << 20;

/// The writes that fill `range` with zeros: their offsets and data.
fn zero_chunks(range: Range<u64>) -> impl Iterator<Item = (u64, Bytes)> {
    let end = range.end;
    let length_at = move |offset: u64| ZERO_CHUNK_SIZE.min(end - offset) as usize;
    let zeros = Bytes::from(vec![0; length_at(range.start)]);
    range
        .step_by(ZERO_CHUNK_SIZE as usize)
        .map(move |offset| (offset, zeros.slice(..length_at(offset))))
}

#[async_trait]
impl VfsFile for MemoryFile {
    fn key(&self) -> FileKey {
        self.key
    }

    fn kind(&self) -> FileKind {
        self.kind
    }

    async fn read_at(&self, offset: u64, len: u32) -> VfsResult<Bytes> {
        self.require_kind(FileKind::File)?;
        check_end(offset, len as usize)?;
        let operation = StorageOperation::Read { key: self.key, offset, len };
        self.submit(operation, move |state, id, _| match &state.inode(id)?.body {
            InodeBody::File(pages) => Ok(Bytes::from(pages.read(offset, len as usize))),
            InodeBody::Directory(_) => Err(VfsError::IsADirectory),
        })
        .await
    }

    async fn write_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<()> {
        self.write(offset, data, stable, WritePlacement::Anywhere).await
    }

    async fn append_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<u64> {
        self.write(offset, data, stable, WritePlacement::AtEnd).await.map(|()| offset)
    }

    async fn zero_range(&self, range: Range<u64>) -> VfsResult<()> {
        // Like the punching of a hole, a short range is one call to the storage.
        let is_short = range.end.saturating_sub(range.start) <= ZERO_CHUNK_SIZE;
        let len = if is_short { range.end } else { self.stat().await?.len };
        for (offset, zeros) in zero_chunks(zeros::clamp_to_len(&range, len)) {
            self.write(offset, zeros, false, WritePlacement::WithinFile).await?;
        }
        Ok(())
    }

    async fn sync(&self) -> VfsResult<()> {
        self.submit(StorageOperation::Sync { key: self.key }, |state, id, _| {
            state.trees.sync(id);
            // The times and attributes of a stream are those of its file.
            let file = state.file_of(id);
            if file != id {
                state.trees.sync(file);
            }
            Ok(())
        })
        .await
    }

    async fn set_len(&self, len: u64) -> VfsResult<()> {
        self.require_writable()?;
        check_end(len, 0)?;
        self.resize(len, |_, len| Some(len), 0).await
    }

    async fn allocate(&self, size: u64) -> VfsResult<()> {
        self.require_writable()?;
        check_end(size, 0)?;
        self.resize(size, |len, size| (size < len).then_some(size), size).await
    }

    async fn set_sparse(&self, sparse: bool) -> VfsResult<()> {
        self.require_kind(FileKind::File)?;
        self.set_metadata(move |metadata| {
            metadata::set_attribute_flag(metadata, FileAttributes::SPARSE_FILE, sparse);
            Ok(())
        })
        .await
    }

    async fn overwrite(&self, params: &OverwriteParams) -> VfsResult<()> {
        self.require_writable()?;
        let params = params.clone();
        for (name, _) in &params.extended_attributes {
            check_attribute_name(name)?;
        }
        let streams_in_use = params.streams_in_use.clone();
        self.submit(
            StorageOperation::Overwrite { key: self.key, streams_in_use },
            move |state, id, now| {
                if state.file_of(id) == id {
                    state.remove_streams(id, &params.streams_in_use);
                }
                let is_stream = state.file_of(id) != id;
                state.change_data(
                    id,
                    |_| 0,
                    |pages, metadata| {
                        pages.set_len(0);
                        metadata.allocation = params.allocation;
                        metadata.write = now;
                        metadata.change = now;
                        if is_stream {
                            return Ok(());
                        }
                        metadata::set_attribute_flag(metadata, FileAttributes::SPARSE_FILE, false);
                        metadata::set_reparse_point(metadata, None);
                        metadata::set_attributes(metadata, params.attributes);
                        metadata.extended_attributes.clear();
                        if params.supersede {
                            metadata.creation = now;
                        }
                        for (name, value) in &params.extended_attributes {
                            metadata::set_extended_attribute(metadata, name, value)?;
                        }
                        VfsResult::Ok(())
                    },
                )??;
                if params.stable {
                    state.trees.sync(id);
                    // The names of a file are those of its streams.
                    state.trees.sync_names(id);
                }
                Ok(())
            },
        )
        .await
    }

    async fn stat(&self) -> VfsResult<FileStat> {
        self.submit(StorageOperation::Lookup, |state, id, _| state.stat(id)).await
    }

    async fn set_times(&self, times: SetTimes) -> VfsResult<()> {
        self.set_metadata_as_of(times.change, move |metadata| {
            metadata.creation = times.creation.unwrap_or(metadata.creation);
            metadata.access = times.access.unwrap_or(metadata.access);
            metadata.write = times.write.unwrap_or(metadata.write);
            Ok(())
        })
        .await
    }

    async fn set_attributes(&self, attributes: FileAttributes) -> VfsResult<()> {
        self.set_metadata(move |metadata| {
            metadata::set_attributes(metadata, attributes);
            Ok(())
        })
        .await
    }

    async fn security_descriptor(&self) -> VfsResult<Option<Bytes>> {
        let read = |state: &mut StorageState, id, _| Ok(state.metadata_of(id)?.security.clone());
        self.submit(StorageOperation::Lookup, read).await
    }

    async fn set_security_descriptor(&self, descriptor: Bytes) -> VfsResult<()> {
        self.set_metadata(move |metadata| metadata::set_security_descriptor(metadata, descriptor))
            .await
    }

    async fn reparse_point(&self) -> VfsResult<Option<ReparsePoint>> {
        let read =
            |state: &mut StorageState, id, _| Ok(state.metadata_of(id)?.reparse_point.clone());
        self.submit(StorageOperation::Lookup, read).await
    }

    async fn set_reparse_point(&self, point: Option<ReparsePoint>) -> VfsResult<()> {
        self.set_metadata(move |metadata| {
            metadata::set_reparse_point(metadata, point);
            Ok(())
        })
        .await
    }

    async fn extended_attributes(&self) -> VfsResult<Vec<(String, Bytes)>> {
        self.submit(StorageOperation::Lookup, |state, id, _| {
            let all = state.metadata_of(id)?.extended_attributes.iter();
            Ok(all.map(|(name, value)| (name.clone(), value.clone())).collect())
        })
        .await
    }

    async fn extended_attribute(&self, name: &str) -> VfsResult<Bytes> {
        let name = name.to_owned();
        let read = move |state: &mut StorageState, id, _| {
            metadata::extended_attribute(state.metadata_of(id)?, &name)
        };
        self.submit(StorageOperation::Lookup, read).await
    }

    async fn set_extended_attribute(&self, name: &str, value: Bytes) -> VfsResult<()> {
        let name = name.to_owned();
        self.set_metadata(move |metadata| metadata::set_extended_attribute(metadata, &name, &value))
            .await
    }

    async fn streams(&self) -> VfsResult<Vec<StreamInfo>> {
        self.submit(StorageOperation::Lookup, |state, id, _| {
            let file = state.file_of(id);
            let own = (state.inode(file)?.kind() == FileKind::File).then_some((":", file));
            let named = state.trees.current.streams(file).map(|(name, id)| (name.as_str(), id));
            let info = |(name, id): (&str, InodeId)| {
                let FileStat { len, allocated, .. } = state.stat(id)?;
                Ok(StreamInfo { name: name.to_owned(), len, allocated })
            };
            own.into_iter().chain(named).map(info).collect()
        })
        .await
    }

    async fn list(&self, after: Option<&str>, limit: usize) -> VfsResult<DirListing> {
        self.require_kind(FileKind::Directory)?;
        let after = after.map(|name| (FoldedName::new(name), name.to_owned()));
        self.submit(StorageOperation::Lookup, move |state, id, _| {
            let ordered =
                state.visible_entries(id).map(|(name, id)| ((FoldedName::new(name), name), id));
            let mut names: Vec<_> = ordered
                .filter(|((folded, name), _)| {
                    after.as_ref().is_none_or(|after| (folded, *name) > (&after.0, &after.1))
                })
                .collect();
            names.sort_unstable();
            let is_at_end = names.len() <= limit;
            let mut entries = Vec::new();
            for ((_, name), id) in names.into_iter().take(limit) {
                entries.push(state.entry(name.clone(), id)?);
            }
            Ok(DirListing { entries, is_at_end })
        })
        .await
    }

    async fn find(&self, name: &str) -> VfsResult<Option<DirEntry>> {
        self.require_kind(FileKind::Directory)?;
        check_name(name)?;
        let name = name.to_owned();
        self.submit(StorageOperation::Lookup, move |state, id, _| state.find(id, &name)).await
    }

    async fn entry_security_descriptors(
        &self,
        names: Vec<String>,
    ) -> VfsResult<Vec<VfsResult<Option<Bytes>>>> {
        self.require_kind(FileKind::Directory)?;
        let read = move |state: &mut StorageState, id, _| {
            let of = |name: &String| match state.trees.current.find_ignoring_case(id, name) {
                Some((_, child)) => Ok(state.metadata_of(child)?.security.clone()),
                None => Ok(None),
            };
            Ok(names.iter().map(of).collect())
        };
        self.submit(StorageOperation::Lookup, read).await
    }

    async fn is_empty(&self) -> VfsResult<bool> {
        self.require_kind(FileKind::Directory)?;
        let read =
            |state: &mut StorageState, id, _| Ok(state.trees.current.entries(id).next().is_none());
        self.submit(StorageOperation::Lookup, read).await
    }
}
