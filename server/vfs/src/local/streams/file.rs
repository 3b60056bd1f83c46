//! An open stream.
//!
//! At first, the content is in an attribute of the file, which is always read and written as a
//! whole. After any node has moved it to a file of its own, it is accessed by a descriptor of its
//! own. Properties that a stream shares with its file are accessed by the file's descriptor.

use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::fsctl::{IntegritySetting, ReparsePoint};
use holdfast_proto::types::{FileAttributes, FileKey};

use super::attribute::{StreamContent, StreamPointer};
use super::{INLINE_LEN_MAX, StreamOwner};
use crate::local::file::{LocalFile, checked_end};
use crate::local::open_fd::FdAccess;
use crate::local::volume::VolumeState;
use crate::unix_rights::StrictPermissions;
use crate::{
    DirEntry, DirListing, FileKind, FileRef, FileStat, OpenAccess, OverwriteParams, SetTimes,
    StreamInfo, VfsError, VfsFile, VfsResult, zeros,
};

/// An open stream as the rest of the server uses it.
#[derive(Debug)]
struct LocalStream(Arc<OpenStream>);

#[derive(Debug)]
struct OpenStream {
    volume: Arc<VolumeState>,
    file: LocalFile,
    key: FileKey,
    /// Name of the stream when it was opened.
    name: String,
    access: FdAccess,
    /// Descriptor of the stream's own file, once there is one.
    external_file: OnceLock<LocalFile>,
}

/// Opens the stream at `location`.
pub(in crate::local) fn open(
    volume: &Arc<VolumeState>,
    location: &FileRef,
    access: OpenAccess,
) -> VfsResult<Arc<dyn VfsFile>> {
    let (owner, name) = volume.open_owner_at(location, FdAccess::ReadOnly)?;
    owner.expect_stream(name, location.key)?;
    let StreamOwner { fd, key, kind, .. } = owner;
    let file = LocalFile::adopt(volume, fd, key, kind, FdAccess::ReadOnly)?;
    Ok(Arc::new(LocalStream(Arc::new(OpenStream {
        volume: Arc::clone(volume),
        file,
        key: location.key,
        name: name.to_owned(),
        access: access.into(),
        external_file: OnceLock::new(),
    }))))
}

/// Where the content is now.
enum ContentLocation {
    Inline(Vec<u8>),
    External(LocalFile),
}

impl OpenStream {
    fn id(&self) -> u64 {
        self.key.file as u64
    }

    fn stream(&self, owner: &StreamOwner<'_>) -> VfsResult<super::NamedStream> {
        owner.find_by_id(&self.name, self.id())?.ok_or(VfsError::NotFound)
    }

    /// Opens the stream's own file.
    fn open_external(
        &self,
        owner: &StreamOwner<'_>,
        pointer: &StreamPointer,
    ) -> VfsResult<LocalFile> {
        if let Some(external_file) = self.external_file.get() {
            return Ok(external_file.clone());
        }
        // Content that came with a copy of the volume is replaced at the first write, through any
        // open. Its descriptor is therefore not kept.
        let is_own = owner.owns(pointer)?;
        let access = if is_own { self.access } else { FdAccess::ReadOnly };
        let fd = self.volume.open_external(owner.fd.as_fd(), pointer, access)?;
        let opened = LocalFile::adopt(&self.volume, fd, self.key, FileKind::File, access)?;
        Ok(if is_own { self.external_file.get_or_init(|| opened).clone() } else { opened })
    }

    fn content(&self) -> VfsResult<ContentLocation> {
        let owner = self.volume.reopen_owner(self.file.fd(), FdAccess::ReadOnly)?;
        match self.stream(&owner)?.content {
            StreamContent::Inline(content) => Ok(ContentLocation::Inline(content)),
            StreamContent::External(pointer) => {
                self.open_external(&owner, &pointer).map(ContentLocation::External)
            }
        }
    }

    /// Changes the content with `edit` if it is in an attribute that has room for `len` bytes. Otherwise
    /// moves it to a file of its own and returns that file. The caller then makes the change there.
    fn modify(
        &self,
        len: u64,
        edit: impl FnOnce(&mut Vec<u8>) -> VfsResult<()>,
    ) -> VfsResult<Option<LocalFile>> {
        let owner = self.volume.reopen_owner(self.file.fd(), FdAccess::ReadWrite)?;
        let stream = self.stream(&owner)?;
        if let StreamContent::Inline(content) = &stream.content
            && len <= INLINE_LEN_MAX
        {
            let mut changed = content.clone();
            edit(&mut changed)?;
            if !StreamContent::is_ambiguous(&changed) {
                match owner.store_stream(&stream.name, &StreamContent::Inline(changed)) {
                    Err(VfsError::NoSpace) => {}
                    result => {
                        result?;
                        owner.record_write()?;
                        return Ok(None);
                    }
                }
            }
        }
        let pointer = owner.move_to_external(&stream)?;
        owner.record_write()?;
        self.open_external(&owner, &pointer).map(Some)
    }
}

impl LocalStream {
    fn require_writable(&self) -> VfsResult<()> {
        self.0.access.require_writable()
    }

    async fn content(&self) -> VfsResult<ContentLocation> {
        if let Some(external_file) = self.0.external_file.get() {
            return Ok(ContentLocation::External(external_file.clone()));
        }
        let opened = Arc::clone(&self.0);
        self.0.volume.pool.run(move || opened.content()).await
    }

    /// Runs [`OpenStream::modify`] on the blocking pool.
    async fn modify<F>(&self, len: u64, edit: F) -> VfsResult<Option<LocalFile>>
    where
        F: Fn(&mut Vec<u8>) -> VfsResult<()> + Send + Sync + 'static,
    {
        self.require_writable()?;
        let opened = Arc::clone(&self.0);
        self.0.volume.pool.run_locking(move || opened.modify(len, &edit)).await
    }

    /// Syncs the file of which this is a stream. It has the time and the ARCHIVE attribute that a write sets, and the
    /// content if that is in an attribute.
    async fn sync_if(&self, stable: bool) -> VfsResult<()> {
        if stable { self.0.file.sync().await } else { Ok(()) }
    }
}

/// Puts `data` at `offset`. Missing bytes before it become zeros.
fn splice(content: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset..end].copy_from_slice(data);
}

#[async_trait]
impl VfsFile for LocalStream {
    fn key(&self) -> FileKey {
        self.0.key
    }

    fn kind(&self) -> FileKind {
        FileKind::File
    }

    async fn read_at(&self, offset: u64, len: u32) -> VfsResult<Bytes> {
        let end = checked_end(offset, len as usize)?;
        match self.content().await? {
            ContentLocation::External(external_file) => external_file.read_at(offset, len).await,
            ContentLocation::Inline(content) => {
                let within = |at: u64| at.min(content.len() as u64) as usize;
                Ok(Bytes::copy_from_slice(&content[within(offset)..within(end)]))
            }
        }
    }

    async fn write_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<()> {
        let end = checked_end(offset, data.len())?;
        if data.is_empty() {
            self.require_writable()?;
            return self.sync_if(stable).await;
        }
        let written = data.clone();
        let edit = move |content: &mut Vec<u8>| {
            splice(content, offset as usize, &written);
            Ok(())
        };
        if let Some(external_file) = self.modify(end, edit).await? {
            external_file.write_at(offset, data, stable).await?;
        }
        self.sync_if(stable).await
    }

    async fn append_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<u64> {
        let end = checked_end(offset, data.len())?;
        let written = data.clone();
        let edit = move |content: &mut Vec<u8>| {
            if content.len() as u64 != offset {
                return Err(VfsError::EndMoved);
            }
            content.extend_from_slice(&written);
            Ok(())
        };
        let written_at = match self.modify(end, edit).await? {
            Some(external_file) => external_file.append_at(offset, data, stable).await?,
            None => offset,
        };
        self.sync_if(stable).await.map(|()| written_at)
    }

    async fn sync(&self) -> VfsResult<()> {
        if let ContentLocation::External(external_file) = self.content().await? {
            external_file.sync().await?;
        }
        self.0.file.sync().await
    }

    async fn set_len(&self, len: u64) -> VfsResult<()> {
        checked_end(len, 0)?;
        let edit = move |content: &mut Vec<u8>| {
            content.resize(len as usize, 0);
            Ok(())
        };
        match self.modify(len, edit).await? {
            Some(external_file) => external_file.resize(&self.0.file, len).await,
            None => Ok(()),
        }
    }

    async fn allocate(&self, size: u64) -> VfsResult<()> {
        checked_end(size, 0)?;
        let edit = move |content: &mut Vec<u8>| {
            content.truncate(size as usize);
            Ok(())
        };
        match self.modify(size, edit).await? {
            Some(external_file) => external_file.allocate(size).await,
            None => Ok(()),
        }
    }

    async fn set_sparse(&self, sparse: bool) -> VfsResult<()> {
        self.0.file.set_sparse(sparse).await
    }

    async fn integrity(&self) -> VfsResult<IntegritySetting> {
        self.0.file.integrity().await
    }

    async fn set_integrity(&self, setting: IntegritySetting) -> VfsResult<()> {
        self.0.file.set_integrity(setting).await
    }

    async fn zero_range(&self, range: Range<u64>) -> VfsResult<()> {
        let requested = range.clone();
        let edit = move |content: &mut Vec<u8>| {
            let within = zeros::clamp_to_len(&requested, content.len() as u64);
            if !within.is_empty() {
                content[within.start as usize..within.end as usize].fill(0);
            }
            Ok(())
        };
        // Zeroing needs no room beyond the content.
        match self.modify(0, edit).await? {
            Some(external_file) => external_file.zero_range(range).await,
            None => Ok(()),
        }
    }

    async fn overwrite(&self, params: &OverwriteParams) -> VfsResult<()> {
        let edit = |content: &mut Vec<u8>| {
            content.clear();
            Ok(())
        };
        if let Some(external_file) = self.modify(params.allocation, edit).await? {
            external_file.set_len(0).await?;
            external_file.allocate(params.allocation).await?;
        }
        if params.stable { self.sync().await } else { Ok(()) }
    }

    async fn stat(&self) -> VfsResult<FileStat> {
        let opened = Arc::clone(&self.0);
        let read_stat = move || {
            let owner = opened.volume.reopen_owner(opened.file.fd(), FdAccess::ReadOnly)?;
            owner.stat(&opened.stream(&owner)?)
        };
        self.0.volume.pool.run(read_stat).await
    }

    async fn set_times(&self, times: SetTimes) -> VfsResult<()> {
        self.0.file.set_times(times).await
    }

    async fn touch_access_time(&self) -> VfsResult<()> {
        self.0.file.touch_access_time().await
    }

    async fn set_attributes(&self, attributes: FileAttributes) -> VfsResult<()> {
        self.0.file.set_attributes(attributes).await
    }

    async fn security_descriptor(&self) -> VfsResult<Option<Bytes>> {
        self.0.file.security_descriptor().await
    }

    async fn strict_security_descriptor(
        &self,
        strict: StrictPermissions,
    ) -> VfsResult<Option<Bytes>> {
        self.0.file.strict_security_descriptor(strict).await
    }

    async fn set_security_descriptor(&self, descriptor: Bytes) -> VfsResult<()> {
        self.0.file.set_security_descriptor(descriptor).await
    }

    async fn reparse_point(&self) -> VfsResult<Option<ReparsePoint>> {
        self.0.file.reparse_point().await
    }

    async fn set_reparse_point(&self, point: Option<ReparsePoint>) -> VfsResult<()> {
        self.0.file.set_reparse_point(point).await
    }

    async fn extended_attributes(&self) -> VfsResult<Vec<(String, Bytes)>> {
        self.0.file.extended_attributes().await
    }

    async fn extended_attribute(&self, name: &str) -> VfsResult<Bytes> {
        self.0.file.extended_attribute(name).await
    }

    async fn set_extended_attribute(&self, name: &str, value: Bytes) -> VfsResult<()> {
        self.0.file.set_extended_attribute(name, value).await
    }

    async fn streams(&self) -> VfsResult<Vec<StreamInfo>> {
        self.0.file.streams().await
    }

    async fn list(&self, _after: Option<&str>, _limit: usize) -> VfsResult<DirListing> {
        Err(VfsError::NotADirectory)
    }

    async fn find(&self, _name: &str) -> VfsResult<Option<DirEntry>> {
        Err(VfsError::NotADirectory)
    }

    async fn is_empty(&self) -> VfsResult<bool> {
        Err(VfsError::NotADirectory)
    }
}
