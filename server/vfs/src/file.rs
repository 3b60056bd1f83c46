//! The port for one open file or directory of the storage.

use std::any::Any;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::fsctl::{IntegritySetting, ReparsePoint};
use holdfast_proto::types::{FileAttributes, FileKey};

use super::unix_rights::{StrictPermissions, UnixRights};
use super::{
    DirEntry, DirListing, FileKind, FileStat, NameFilter, OverwriteParams, SetTimes, StreamInfo,
    VfsError, VfsResult, zeros,
};

/// An open file or directory. It is closed when the last reference is dropped.
///
/// Operations may run at the same time. If they concern the same bytes, the caller has to order them
/// by waiting. Every change of a file's data or size sets its ARCHIVE attribute ([MS-FSA] 2.1.4.17).
#[async_trait]
pub trait VfsFile: Send + Sync + fmt::Debug {
    /// Identity of the open object.
    fn key(&self) -> FileKey;

    /// Kind of the open object.
    fn kind(&self) -> FileKind;

    /// Reads up to `len` bytes; fewer at the end of the file, none beyond it.
    async fn read_at(&self, offset: u64, len: u32) -> VfsResult<Bytes>;

    /// Writes all of `data`. With `stable`, the data is stable when the call returns.
    async fn write_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<()>;

    /// Like [`VfsFile::read_at`], for data that need not be cached.
    async fn read_unbuffered(&self, offset: u64, len: u32) -> VfsResult<Bytes> {
        self.read_at(offset, len).await
    }

    /// Like a stable [`VfsFile::write_at`], for data that need not be cached. The caller must ensure that no other
    /// descriptor, of any node, changes the file meanwhile.
    async fn write_unbuffered(&self, offset: u64, data: Bytes) -> VfsResult<()> {
        self.write_at(offset, data, true).await
    }

    /// Appends `data` if the file ends at `offset`; otherwise fails with
    /// [`VfsError::EndMoved`](super::VfsError::EndMoved). If several nodes or descriptors append at
    /// the same offset, only one of them succeeds. Returns the offset at which the data begins.
    /// The returned offset is larger than `offset` if a plain write extended the file at the same moment.
    async fn append_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<u64>;

    /// Lets the storage copy `len` bytes of `source` without sending them through the server. The whole
    /// range must exist in `source`. Returns false if the storage cannot copy it, or has copied only a part.
    async fn copy_from(
        &self,
        _source: &dyn VfsFile,
        _from: u64,
        _to: u64,
        _len: u64,
    ) -> VfsResult<bool> {
        Ok(false)
    }

    /// Like [`VfsFile::copy_from`], but undoes a copy that fails halfway. The range must exist in both files.
    async fn copy_from_or_undo(
        &self,
        _source: &dyn VfsFile,
        _from: u64,
        _to: u64,
        _len: u64,
    ) -> VfsResult<bool> {
        Ok(false)
    }

    /// The integrity setting that a client has stored with the file, whichever of its streams is open.
    async fn integrity(&self) -> VfsResult<IntegritySetting> {
        Ok(IntegritySetting::OFF)
    }

    /// Stores the integrity setting. Whether the storage has checksums does not depend on it. The file has the
    /// attribute INTEGRITY_STREAM if the setting asks for checksums, and the storage has them.
    async fn set_integrity(&self, _setting: IntegritySetting) -> VfsResult<()> {
        Err(VfsError::NotSupported)
    }

    /// The back end's own representation of the open file, for [`VfsFile::copy_from`].
    fn backend_handle(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }

    /// Makes data and metadata stable. One sync serves all callers that wait.
    async fn sync(&self) -> VfsResult<()>;

    /// True if a stable write has left its time to the next [`VfsFile::sync`].
    fn has_unsynced_write_time(&self) -> bool {
        false
    }

    /// Sets EndOfFile. Bytes that are added read as zeros. A volume that can allocate space in
    /// advance does so for them, unless the file is sparse.
    async fn set_len(&self, len: u64) -> VfsResult<()>;

    /// Sets AllocationSize. Allocates space if `size` exceeds the allocated space, and truncates the
    /// file if it is longer than `size`. A volume that cannot allocate space in advance only truncates.
    async fn allocate(&self, size: u64) -> VfsResult<()>;

    /// Sets the SPARSE_FILE attribute of the file, whichever of its streams is open. From then on, space that contains
    /// only zeros may be released. With `sparse` false, clears the attribute and allocates space for the whole file.
    async fn set_sparse(&self, sparse: bool) -> VfsResult<()>;

    /// Makes `range` read as zeros, up to the end of the file. The size of the file does not change.
    ///
    /// [`VfsError::NotSupported`] if the storage could only write zeros: that would extend a file that is truncated meanwhile.
    async fn zero_range(&self, _range: Range<u64>) -> VfsResult<()> {
        Err(VfsError::NotSupported)
    }

    /// The parts of `range` that have space allocated, in order, at most `limit`. For a file that
    /// is not sparse, this is one part that ends with the file.
    async fn allocated_ranges(
        &self,
        range: Range<u64>,
        _limit: usize,
    ) -> VfsResult<Vec<Range<u64>>> {
        let existing = zeros::clamp_to_len(&range, self.stat().await?.len);
        Ok(if existing.is_empty() { Vec::new() } else { vec![existing] })
    }

    /// Empties the file and gives it new attributes. Afterwards the file is neither sparse nor a reparse point.
    async fn overwrite(&self, params: &OverwriteParams) -> VfsResult<()>;

    /// Returns all metadata of the file.
    async fn stat(&self) -> VfsResult<FileStat>;

    /// Sets times.
    async fn set_times(&self, times: SetTimes) -> VfsResult<()>;

    /// Sets the access time to now, with a precision of a second. Does nothing on storage where that would be a request
    /// to another host, and for a file whose times this process may not set.
    async fn touch_access_time(&self) -> VfsResult<()> {
        Ok(())
    }

    /// Sets the attributes. DIRECTORY and NORMAL are ignored, because they follow from the kind of the object.
    async fn set_attributes(&self, attributes: FileAttributes) -> VfsResult<()>;

    /// Self-relative security descriptor that applies to the file.
    async fn security_descriptor(&self) -> VfsResult<Option<Bytes>>;

    /// Owner, mode and POSIX ACL if the security descriptor follows from them. `None` if one is stored, or if the storage
    /// has neither.
    async fn unix_rights(&self) -> VfsResult<Option<UnixRights>> {
        Ok(None)
    }

    /// Like [`VfsFile::security_descriptor`], on a share with strict permissions.
    async fn strict_security_descriptor(
        &self,
        _strict: StrictPermissions,
    ) -> VfsResult<Option<Bytes>> {
        self.security_descriptor().await
    }

    /// Replaces the security descriptor that is stored with the file.
    async fn set_security_descriptor(&self, descriptor: Bytes) -> VfsResult<()>;

    /// The reparse point that the file or directory is; `None` for ordinary ones.
    async fn reparse_point(&self) -> VfsResult<Option<ReparsePoint>>;

    /// Makes the file or directory a reparse point, or an ordinary one again if `point` is `None`.
    async fn set_reparse_point(&self, point: Option<ReparsePoint>) -> VfsResult<()>;

    /// The extended attributes that clients may see, in order of name.
    async fn extended_attributes(&self) -> VfsResult<Vec<(String, Bytes)>>;

    /// EaSize of [`VfsFile::extended_attributes`]. 0 if they are too many to list: clients ask for the size with every `stat`,
    /// and could not even delete the file.
    async fn ea_size(&self) -> VfsResult<u32> {
        match self.extended_attributes().await {
            Ok(all) => {
                Ok(crate::ea_size(all.iter().map(|(name, value)| (name.len(), value.len()))))
            }
            Err(VfsError::TooManyAttributes) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Value of one extended attribute. Its name is matched case-insensitively.
    async fn extended_attribute(&self, name: &str) -> VfsResult<Bytes>;

    /// Sets one extended attribute. An empty value removes it ([MS-FSCC] 2.4.16).
    async fn set_extended_attribute(&self, name: &str, value: Bytes) -> VfsResult<()>;

    /// All streams of the file, whichever of them is open. The default stream comes first; a directory has none. The
    /// named streams follow in order.
    async fn streams(&self) -> VfsResult<Vec<StreamInfo>>;

    /// Lists entries of a directory in a stable order: by folded name, then by exact name. Returns
    /// at most `limit` entries, and fewer only if [`DirListing::is_at_end`] is true.
    ///
    /// The list begins after the name `after`, which need not exist any more. `None` reads the
    /// directory again from its beginning.
    ///
    /// Names that clients cannot use and the server's own directories are left out. Entries that are added
    /// or removed during a listing may be missing or present. All others are returned exactly once, even if they are
    /// [unreadable](DirEntry::is_unreadable).
    async fn list(&self, after: Option<&str>, limit: usize) -> VfsResult<DirListing>;

    /// Lists like [`VfsFile::list`], but may leave out names that `filter` rejects, without reading their attributes.
    async fn list_filtered(
        &self,
        after: Option<&str>,
        limit: usize,
        _filter: &NameFilter,
    ) -> VfsResult<DirListing> {
        self.list(after, limit).await
    }

    /// Finds one entry of [`VfsFile::list`] by name, matched as in
    /// [`Vfs::resolve`](super::Vfs::resolve), without listing the directory.
    async fn find(&self, name: &str) -> VfsResult<Option<DirEntry>>;

    /// Security descriptors of the entries of a directory with these names, in the same order, as
    /// [`VfsFile::security_descriptor`] returns them.
    async fn entry_security_descriptors(
        &self,
        _names: Vec<String>,
    ) -> VfsResult<Vec<VfsResult<Option<Bytes>>>> {
        Err(VfsError::NotSupported)
    }

    /// True for a directory that can be removed: it has no entries, including hidden ones.
    async fn is_empty(&self) -> VfsResult<bool>;
}
