//! A volume that is seen through stale caches, or that breaks other promises.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileKey, VolumeId};
use holdfast_vfs::{
    CreateParams, CreatedFile, DirEntry, DirListing, DirRef, EntryRef, FileKind, FileRef, FileStat,
    IntentMarker, IoIssuer, MarkedObject, OpenAccess, OverwriteParams, RemoveResult, RenameMode,
    RenameResult, ResolvedPath, SetTimes, StagedObject, StorageLock, StreamInfo, Vfs, VfsError,
    VfsFile, VfsResult, VolumePath, VolumeStatistics,
};
use parking_lot::Mutex;

/// The promise that the volume breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoherenceDefect {
    None,
    /// A lookup always returns its first result.
    CachesNames,
    CachesListings,
    CachesData,
    CachesSizes,
    CachesAttributes,
    CachesMarks,
    /// A create succeeds although the name is taken.
    SharesCreates,
    /// An append ignores where the file ends, and locks exclude no node.
    IgnoresLocks,
    /// A rename always replaces an existing file.
    AlwaysReplaces,
    /// A rename that replaces a file removes that file first.
    ReplacesInTwoSteps,
    FoldsCase,
    RefusesAttributes,
    /// One open takes [`SLOW_OPEN`].
    OpensSlowly,
}

/// Longer than the tick of a CephFS metadata server.
const SLOW_OPEN: Duration = Duration::from_millis(5_500);

/// The first result of each request.
#[derive(Debug)]
struct StaleCache<K, V>(Mutex<BTreeMap<K, V>>);

impl<K: Ord, V: Clone> StaleCache<K, V> {
    fn new() -> StaleCache<K, V> {
        StaleCache(Mutex::default())
    }

    /// Returns the first result if `is_stale` is set, otherwise the current one.
    fn get(&self, is_stale: bool, key: K, current: V) -> V {
        if is_stale { self.0.lock().entry(key).or_insert(current).clone() } else { current }
    }
}

#[derive(Debug)]
pub struct DefectiveVolume {
    inner: Arc<dyn Vfs>,
    defect: CoherenceDefect,
    was_slow: AtomicBool,
    names: StaleCache<String, Option<DirEntry>>,
    markers: StaleCache<String, Option<MarkedObject>>,
    listings: Arc<StaleCache<FileKey, DirListing>>,
}

impl DefectiveVolume {
    pub fn new(inner: Arc<dyn Vfs>, defect: CoherenceDefect) -> DefectiveVolume {
        let listings = Arc::new(StaleCache::new());
        DefectiveVolume {
            inner,
            defect,
            was_slow: AtomicBool::new(false),
            names: StaleCache::new(),
            markers: StaleCache::new(),
            listings,
        }
    }
}

#[async_trait]
impl Vfs for DefectiveVolume {
    fn volume(&self) -> VolumeId {
        self.inner.volume()
    }

    async fn share_root(&self, issuer: IoIssuer, share_path: &VolumePath) -> VfsResult<DirRef> {
        self.inner.share_root(issuer, share_path).await
    }

    async fn resolve(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath> {
        self.inner.resolve(issuer, root, components).await
    }

    async fn lookup(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        let current = self.inner.lookup(issuer, dir, name).await?;
        Ok(self.names.get(self.defect == CoherenceDefect::CachesNames, name.to_owned(), current))
    }

    async fn open(
        &self,
        issuer: IoIssuer,
        file_ref: &FileRef,
        access: OpenAccess,
    ) -> VfsResult<Arc<dyn VfsFile>> {
        if self.defect == CoherenceDefect::OpensSlowly
            && file_ref.path.as_str().ends_with("data-1a")
            && !self.was_slow.swap(true, Ordering::Relaxed)
        {
            tokio::time::sleep(SLOW_OPEN).await;
        }
        let inner = self.inner.open(issuer, file_ref, access).await?;
        Ok(Arc::new(DefectiveFile {
            inner,
            defect: self.defect,
            data: StaleCache::new(),
            sizes: StaleCache::new(),
            attributes: StaleCache::new(),
            listings: Arc::clone(&self.listings),
        }))
    }

    async fn stat(&self, issuer: IoIssuer, file_ref: &FileRef) -> VfsResult<FileStat> {
        self.inner.stat(issuer, file_ref).await
    }

    async fn create_exclusive(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
        new: &CreateParams,
    ) -> VfsResult<FileKey> {
        let existing = self.inner.lookup(issuer, dir, name).await?;
        match (self.defect, existing) {
            (CoherenceDefect::FoldsCase, Some(_)) => Err(VfsError::AlreadyExists),
            (CoherenceDefect::SharesCreates, Some(existing)) if existing.name == name => {
                Ok(existing.stat.key)
            }
            _ => self.inner.create_exclusive(issuer, dir, name, new).await,
        }
    }

    async fn create_stream(
        &self,
        issuer: IoIssuer,
        file: &DirRef,
        name: &str,
        marker: Option<IntentMarker>,
    ) -> VfsResult<FileKey> {
        self.inner.create_stream(issuer, file, name, marker).await
    }

    async fn stage(
        &self,
        issuer: IoIssuer,
        marker: IntentMarker,
        dir: &DirRef,
        new: &CreateParams,
    ) -> VfsResult<StagedObject> {
        self.inner.stage(issuer, marker, dir, new).await
    }

    async fn stage_unmarked(
        &self,
        issuer: IoIssuer,
        name: IntentMarker,
        dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject> {
        self.inner.stage_unmarked(issuer, name, dir, params).await
    }

    async fn sync_staged(&self, issuer: IoIssuer, staged: &StagedObject) -> VfsResult<()> {
        self.inner.sync_staged(issuer, staged).await
    }

    async fn publish_staged(
        &self,
        issuer: IoIssuer,
        staged: &StagedObject,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<CreatedFile> {
        self.inner.publish_staged(issuer, staged, dir, name).await
    }

    async fn find_marker(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<Option<MarkedObject>> {
        let current = self.inner.find_marker(issuer, dir, name).await?;
        Ok(self.markers.get(self.defect == CoherenceDefect::CachesMarks, name.to_owned(), current))
    }

    async fn find_marker_by_key(
        &self,
        issuer: IoIssuer,
        file_ref: &FileRef,
    ) -> VfsResult<Option<IntentMarker>> {
        self.inner.find_marker_by_key(issuer, file_ref).await
    }

    async fn clear_marker(
        &self,
        issuer: IoIssuer,
        file_ref: &FileRef,
        marker: IntentMarker,
    ) -> VfsResult<()> {
        self.inner.clear_marker(issuer, file_ref, marker).await
    }

    async fn discard_staged(&self, issuer: IoIssuer, marker: IntentMarker) -> VfsResult<()> {
        self.inner.discard_staged(issuer, marker).await
    }

    async fn staged_markers(&self, issuer: IoIssuer, limit: usize) -> VfsResult<Vec<IntentMarker>> {
        self.inner.staged_markers(issuer, limit).await
    }

    async fn rename(
        &self,
        issuer: IoIssuer,
        from: EntryRef<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<RenameResult> {
        match (self.defect, mode) {
            (CoherenceDefect::ReplacesInTwoSteps, RenameMode::Replace(key)) => {
                self.inner.remove(issuer, EntryRef { dir, name, key }).await?;
                // Gives the other side time for a lookup.
                for _ in 0..4 {
                    tokio::task::yield_now().await;
                }
                self.inner.rename(issuer, from, dir, name, RenameMode::NeverReplace).await
            }
            (CoherenceDefect::AlwaysReplaces, RenameMode::NeverReplace) => {
                let existing = self.inner.lookup(issuer, dir, name).await?;
                let mode = existing.map_or(mode, |existing| RenameMode::Replace(existing.stat.key));
                self.inner.rename(issuer, from, dir, name, mode).await
            }
            _ => self.inner.rename(issuer, from, dir, name, mode).await,
        }
    }

    async fn link(
        &self,
        issuer: IoIssuer,
        target: EntryRef<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<()> {
        self.inner.link(issuer, target, dir, name, mode).await
    }

    async fn orphan_directory(&self, issuer: IoIssuer, dir: &DirRef) -> VfsResult<DirRef> {
        self.inner.orphan_directory(issuer, dir).await
    }

    async fn remove(&self, issuer: IoIssuer, target: EntryRef<'_>) -> VfsResult<RemoveResult> {
        self.inner.remove(issuer, target).await
    }

    async fn sync_dir(&self, issuer: IoIssuer, dir: &DirRef) -> VfsResult<()> {
        self.inner.sync_dir(issuer, dir).await
    }

    async fn sync_all_names(&self, issuer: IoIssuer) -> VfsResult<()> {
        self.inner.sync_all_names(issuer).await
    }

    async fn lock(&self, issuer: IoIssuer, object: &DirRef) -> VfsResult<StorageLock> {
        match self.defect {
            CoherenceDefect::IgnoresLocks => Ok(Box::new(())),
            _ => self.inner.lock(issuer, object).await,
        }
    }

    async fn doctor_directory(&self, issuer: IoIssuer) -> VfsResult<DirRef> {
        self.inner.doctor_directory(issuer).await
    }

    async fn statistics(&self, issuer: IoIssuer) -> VfsResult<VolumeStatistics> {
        self.inner.statistics(issuer).await
    }
}

#[derive(Debug)]
struct DefectiveFile {
    inner: Arc<dyn VfsFile>,
    defect: CoherenceDefect,
    data: StaleCache<(u64, u32), Bytes>,
    sizes: StaleCache<(), FileStat>,
    attributes: StaleCache<String, VfsResult<Bytes>>,
    listings: Arc<StaleCache<FileKey, DirListing>>,
}

#[async_trait]
impl VfsFile for DefectiveFile {
    fn key(&self) -> FileKey {
        self.inner.key()
    }

    fn kind(&self) -> FileKind {
        self.inner.kind()
    }

    async fn read_at(&self, offset: u64, len: u32) -> VfsResult<Bytes> {
        let current = self.inner.read_at(offset, len).await?;
        Ok(self.data.get(self.defect == CoherenceDefect::CachesData, (offset, len), current))
    }

    async fn write_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<()> {
        self.inner.write_at(offset, data, stable).await
    }

    async fn append_at(&self, offset: u64, data: Bytes, stable: bool) -> VfsResult<u64> {
        match self.defect {
            CoherenceDefect::IgnoresLocks => {
                self.inner.write_at(offset, data, stable).await.map(|()| offset)
            }
            _ => self.inner.append_at(offset, data, stable).await,
        }
    }

    async fn sync(&self) -> VfsResult<()> {
        self.inner.sync().await
    }

    async fn set_len(&self, len: u64) -> VfsResult<()> {
        self.inner.set_len(len).await
    }

    async fn allocate(&self, size: u64) -> VfsResult<()> {
        self.inner.allocate(size).await
    }

    async fn set_sparse(&self, sparse: bool) -> VfsResult<()> {
        self.inner.set_sparse(sparse).await
    }

    async fn overwrite(&self, target: &OverwriteParams) -> VfsResult<()> {
        self.inner.overwrite(target).await
    }

    async fn stat(&self) -> VfsResult<FileStat> {
        let current = self.inner.stat().await?;
        Ok(self.sizes.get(self.defect == CoherenceDefect::CachesSizes, (), current))
    }

    async fn set_times(&self, times: SetTimes) -> VfsResult<()> {
        self.inner.set_times(times).await
    }

    async fn set_attributes(&self, attributes: FileAttributes) -> VfsResult<()> {
        self.inner.set_attributes(attributes).await
    }

    async fn security_descriptor(&self) -> VfsResult<Option<Bytes>> {
        self.inner.security_descriptor().await
    }

    async fn set_security_descriptor(&self, descriptor: Bytes) -> VfsResult<()> {
        self.inner.set_security_descriptor(descriptor).await
    }

    async fn reparse_point(&self) -> VfsResult<Option<ReparsePoint>> {
        self.inner.reparse_point().await
    }

    async fn set_reparse_point(&self, point: Option<ReparsePoint>) -> VfsResult<()> {
        self.inner.set_reparse_point(point).await
    }

    async fn extended_attributes(&self) -> VfsResult<Vec<(String, Bytes)>> {
        self.inner.extended_attributes().await
    }

    async fn extended_attribute(&self, name: &str) -> VfsResult<Bytes> {
        let current = self.inner.extended_attribute(name).await;
        self.attributes.get(
            self.defect == CoherenceDefect::CachesAttributes,
            name.to_owned(),
            current,
        )
    }

    async fn set_extended_attribute(&self, name: &str, value: Bytes) -> VfsResult<()> {
        match self.defect {
            CoherenceDefect::RefusesAttributes => Err(VfsError::NotSupported),
            _ => self.inner.set_extended_attribute(name, value).await,
        }
    }

    async fn streams(&self) -> VfsResult<Vec<StreamInfo>> {
        self.inner.streams().await
    }

    async fn list(&self, after: Option<&str>, limit: usize) -> VfsResult<DirListing> {
        let current = self.inner.list(after, limit).await?;
        Ok(self.listings.get(self.defect == CoherenceDefect::CachesListings, self.key(), current))
    }

    async fn find(&self, name: &str) -> VfsResult<Option<DirEntry>> {
        self.inner.find(name).await
    }

    async fn is_empty(&self) -> VfsResult<bool> {
        self.inner.is_empty().await
    }
}
