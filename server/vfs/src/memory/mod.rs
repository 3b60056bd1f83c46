//! A volume in memory, for unit tests and for the simulator. All its holders share it.
//!
//! Each operation is one step on the state. The [`StorageEnvironment`] decides when it is carried out, perhaps after
//! its issuer is gone. Only what a sync has covered survives a power cut. Nothing here depends on the order of a hash
//! map, on a clock of its own, or on chance.
//!
//! Names are stored as in POSIX. Two names that differ only in case can both exist, so that tests notice a missing
//! reservation.

mod cached_names;
mod durable;
mod environment;
mod file;
mod host_caches;
mod metadata;
mod names;
mod pages;
mod queued;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod tree;
mod vacated_name;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_proto::types::{FileKey, FileTime, VolumeId};
use parking_lot::Mutex;

use super::{
    CreateParams, CreatedFile, DirEntry, DirRef, EntryRef, FileRef, FileStat, IntentMarker,
    IoIssuer, LinkTarget, MarkedObject, NameChange, OpenAccess, ProbeDepth, RemoveResult,
    RenameMode, RenameResult, ResolvedPath, SnapshotError, SnapshotProvider, StagedObject,
    StorageLock, Vfs, VfsError, VfsFile, VfsResult, VolumePath, VolumeStatistics,
};
use crate::name_cache::NameCache;
pub use environment::{
    ApplyFn, DropReason, ImmediateEnvironment, StorageEnvironment, StorageObserver,
    StorageOperation, SubmittedOperation,
};
use file::MemoryFile;
pub use queued::{FaultInjector, QueuedEnvironment, StorageClock, StorageLatency, StorageService};
pub use state::StorageCounters;
use state::StorageState;
use store::SharedStorage;
pub use store::StorageControl;
use vacated_name::VacatedName;

/// Default capacity of a volume: 1 TiB.
const CAPACITY: u64 = 1 << 40;
/// As for a directory with a million names. A short interval would hide what the cache has missed.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);

/// A volume in memory. All clones are the same volume.
#[derive(Clone, Debug)]
pub struct MemoryVolume {
    id: VolumeId,
    store: Arc<SharedStorage>,
    /// Objects that are locked.
    locked: Arc<Mutex<BTreeSet<FileKey>>>,
    snapshot_provider: Option<Arc<dyn SnapshotProvider>>,
    name_cache: Option<Arc<NameCache>>,
}

/// The lock of an object, which is released when this value is dropped.
struct MemoryLockGuard {
    object: FileKey,
    locked: Arc<Mutex<BTreeSet<FileKey>>>,
}

impl Drop for MemoryLockGuard {
    fn drop(&mut self) {
        self.locked.lock().remove(&self.object);
    }
}

impl MemoryVolume {
    /// An empty volume in an environment without latency.
    pub fn new(id: VolumeId) -> MemoryVolume {
        MemoryVolume::with_environment(id, CAPACITY, Arc::new(ImmediateEnvironment::default()))
    }

    /// An empty volume with room for `capacity` bytes of data in `environment`.
    pub fn with_environment(
        id: VolumeId,
        capacity: u64,
        environment: Arc<dyn StorageEnvironment>,
    ) -> MemoryVolume {
        let store = Arc::new(SharedStorage::new(id, capacity, environment));
        MemoryVolume {
            id,
            store,
            locked: Arc::default(),
            snapshot_provider: None,
            name_cache: None,
        }
    }

    /// The volume makes no snapshots itself: a simulation brings its own provider.
    pub fn with_snapshot_provider(self, provider: Arc<dyn SnapshotProvider>) -> MemoryVolume {
        MemoryVolume { snapshot_provider: Some(provider), ..self }
    }

    /// The volume as one process sees it: with a cache of names of its own.
    pub fn with_name_cache(&self) -> MemoryVolume {
        MemoryVolume {
            name_cache: Some(Arc::new(NameCache::with_reread_interval(REREAD_INTERVAL))),
            ..self.clone()
        }
    }

    /// Control over the storage from outside, for the simulator.
    pub fn control(&self) -> StorageControl {
        StorageControl(Arc::clone(&self.store))
    }

    async fn submit<T, F>(
        &self,
        issuer: IoIssuer,
        operation: StorageOperation,
        step: F,
    ) -> VfsResult<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut StorageState, FileTime) -> VfsResult<T> + Send + 'static,
    {
        self.store.submit(issuer, None, operation, step).await
    }
}

#[async_trait]
impl Vfs for MemoryVolume {
    fn volume(&self) -> VolumeId {
        self.id
    }

    fn snapshot_provider(&self) -> Result<Arc<dyn SnapshotProvider>, SnapshotError> {
        self.snapshot_provider.clone().ok_or(SnapshotError::Unsupported)
    }

    async fn share_root(&self, issuer: IoIssuer, share_path: &VolumePath) -> VfsResult<DirRef> {
        let path = share_path.clone();
        self.submit(issuer, StorageOperation::Lookup, move |state, _| state.share_root(&path)).await
    }

    async fn resolve(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath> {
        let root = root.clone();
        let components: Vec<String> = components.iter().map(|part| (*part).to_owned()).collect();
        let step = move |state: &mut StorageState, _| state.resolve(&root, &components);
        self.submit(issuer, StorageOperation::Lookup, step).await
    }

    async fn resolve_for_create(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath> {
        let (root, cache) = (root.clone(), self.name_cache.clone());
        let components: Vec<String> = components.iter().map(|part| (*part).to_owned()).collect();
        let step = move |state: &mut StorageState, _| {
            state.as_cached(cache.as_deref(), state.resolve(&root, &components)?)
        };
        self.submit(issuer, StorageOperation::Lookup, step).await
    }

    fn notify_name_change(&self, change: &NameChange) {
        self.name_cache.iter().for_each(|cache| cache.apply_change(change));
    }

    fn invalidate_names(&self, dirs: Option<&[FileKey]>) {
        self.name_cache.iter().for_each(|cache| cache.invalidate(dirs));
    }

    async fn lookup(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        match super::is_stream(name) {
            true => super::check_stream_name(name)?,
            false => super::check_name(name)?,
        }
        let dir = dir.clone();
        let name = name.to_owned();
        let cache = self.name_cache.clone();
        let step = move |state: &mut StorageState, _| {
            state.find_reserved(cache.as_deref(), state.container_of(&dir, &name)?, &name)
        };
        self.submit(issuer, StorageOperation::Lookup, step).await
    }

    async fn open(
        &self,
        issuer: IoIssuer,
        location: &FileRef,
        access: OpenAccess,
    ) -> VfsResult<Arc<dyn VfsFile>> {
        Ok(Arc::new(MemoryFile::open(&self.store, issuer, location, access).await?))
    }

    async fn stat(&self, issuer: IoIssuer, location: &FileRef) -> VfsResult<FileStat> {
        let location = location.clone();
        let step = move |state: &mut StorageState, _| state.stat(state.at_location(&location)?);
        self.submit(issuer, StorageOperation::Lookup, step).await
    }

    async fn read_link(&self, issuer: IoIssuer, location: &FileRef) -> VfsResult<LinkTarget> {
        let location = location.clone();
        let step = move |state: &mut StorageState, _| {
            let target = state.metadata_of(state.at_location(&location)?)?.link_target.clone();
            Ok(target.unwrap_or(LinkTarget::OutsideVolume))
        };
        self.submit(issuer, StorageOperation::Lookup, step).await
    }

    async fn create_exclusive(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<FileKey> {
        let operation = StorageOperation::Create { dir: dir.key, name: name.to_owned() };
        let dir = dir.clone();
        let name = name.to_owned();
        let params = params.clone();
        self.submit(issuer, operation, move |state, now| state.create(&dir, &name, &params, now))
            .await
    }

    async fn create_stream(
        &self,
        issuer: IoIssuer,
        file: &DirRef,
        name: &str,
        marker: Option<IntentMarker>,
    ) -> VfsResult<FileKey> {
        let operation = StorageOperation::Create { dir: file.key, name: name.to_owned() };
        let file = file.clone();
        let name = name.to_owned();
        self.submit(issuer, operation, move |state, now| {
            state.create_stream(&file, &name, marker, now)
        })
        .await
    }

    async fn stage(
        &self,
        issuer: IoIssuer,
        marker: IntentMarker,
        _dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject> {
        let params = params.clone();
        let step = move |state: &mut StorageState, now| state.stage(marker, &params, now);
        self.submit(issuer, StorageOperation::Stage { marker }, step).await
    }

    async fn stage_unmarked(
        &self,
        issuer: IoIssuer,
        name: IntentMarker,
        _dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject> {
        let params = params.clone();
        let step = move |state: &mut StorageState, now| state.stage_unmarked(name, &params, now);
        self.submit(issuer, StorageOperation::Stage { marker: name }, step).await
    }

    async fn sync_staged(&self, issuer: IoIssuer, staged: &StagedObject) -> VfsResult<()> {
        if !staged.stable {
            return Ok(());
        }
        let marker = staged.marker;
        let step = move |state: &mut StorageState, _| state.sync_staged(marker);
        self.submit(issuer, StorageOperation::Stage { marker }, step).await
    }

    async fn publish_staged(
        &self,
        issuer: IoIssuer,
        staged: &StagedObject,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<CreatedFile> {
        let operation = StorageOperation::PublishStaged {
            marker: staged.marker,
            key: staged.key,
            dir: dir.key,
            name: name.to_owned(),
        };
        let staged = staged.clone();
        let dir = dir.clone();
        let name = name.to_owned();
        let step =
            move |state: &mut StorageState, now| state.publish_staged(&staged, &dir, &name, now);
        self.submit(issuer, operation, step).await.map(CreatedFile::closed)
    }

    async fn find_marker(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<Option<MarkedObject>> {
        let dir = dir.clone();
        let name = name.to_owned();
        self.submit(issuer, StorageOperation::Lookup, move |state, _| {
            state.find_marker(&dir, &name)
        })
        .await
    }

    async fn find_marker_by_key(
        &self,
        issuer: IoIssuer,
        location: &FileRef,
    ) -> VfsResult<Option<IntentMarker>> {
        let location = location.clone();
        self.submit(issuer, StorageOperation::Lookup, move |state, _| state.marker_at(&location))
            .await
    }

    async fn clear_marker(
        &self,
        issuer: IoIssuer,
        location: &FileRef,
        marker: IntentMarker,
    ) -> VfsResult<()> {
        let operation = StorageOperation::ClearMarker { key: location.key, marker };
        let location = location.clone();
        self.submit(issuer, operation, move |state, _| state.clear_marker(&location, marker)).await
    }

    async fn discard_staged(&self, issuer: IoIssuer, marker: IntentMarker) -> VfsResult<()> {
        let step = move |state: &mut StorageState, _| {
            state.discard(marker);
            Ok(())
        };
        self.submit(issuer, StorageOperation::Discard { marker }, step).await
    }

    async fn staged_markers(&self, issuer: IoIssuer, limit: usize) -> VfsResult<Vec<IntentMarker>> {
        self.submit(issuer, StorageOperation::Lookup, move |state, _| {
            Ok(state.staged_markers(limit))
        })
        .await
    }

    async fn rename(
        &self,
        issuer: IoIssuer,
        from: EntryRef<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<RenameResult> {
        let key = from.key;
        let vacated_name = VacatedName::for_rename(&self.store, key, dir.key, mode);
        if vacated_name.is_some() {
            // Stands for the first call, so that others can come between the two.
            self.submit(issuer, StorageOperation::Lookup, |_, _| Ok(())).await?;
        }
        let operation = StorageOperation::Rename {
            key,
            from: (from.dir.key, from.name.to_owned()),
            to: (dir.key, name.to_owned()),
        };
        let old_dir = from.dir.clone();
        let old_name = from.name.to_owned();
        let dir = dir.clone();
        let name = name.to_owned();
        self.submit(issuer, operation, move |state, now| {
            state.rename((&old_dir, &old_name, key), &dir, &name, mode, now)
        })
        .await
    }

    async fn link(
        &self,
        issuer: IoIssuer,
        entry: EntryRef<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<()> {
        let key = entry.key;
        let operation = StorageOperation::Link { key, dir: dir.key, name: name.to_owned() };
        let old_dir = entry.dir.clone();
        let old_name = entry.name.to_owned();
        let dir = dir.clone();
        let name = name.to_owned();
        self.submit(issuer, operation, move |state, now| {
            state.link((&old_dir, &old_name, key), &dir, &name, mode, now)
        })
        .await
    }

    async fn orphan_directory(&self, _issuer: IoIssuer, _dir: &DirRef) -> VfsResult<DirRef> {
        Ok(self.store.with_state(|state| state.orphan_directory()))
    }

    async fn remove(&self, issuer: IoIssuer, entry: EntryRef<'_>) -> VfsResult<RemoveResult> {
        let key = entry.key;
        let operation =
            StorageOperation::Remove { key, dir: entry.dir.key, name: entry.name.to_owned() };
        let dir = entry.dir.clone();
        let name = entry.name.to_owned();
        self.submit(issuer, operation, move |state, now| state.remove_name(&dir, &name, key, now))
            .await
    }

    async fn sync_dir(&self, issuer: IoIssuer, dir: &DirRef) -> VfsResult<()> {
        let operation = StorageOperation::SyncDir { dir: dir.key };
        let dir = dir.clone();
        self.submit(issuer, operation, move |state, _| {
            let id = state.at_location(&dir.file_ref())?;
            state.trees.sync_names(id);
            Ok(())
        })
        .await
    }

    async fn sync_all_names(&self, issuer: IoIssuer) -> VfsResult<()> {
        let operation = StorageOperation::SyncDir { dir: state::key_in(self.volume(), tree::ROOT) };
        self.submit(issuer, operation, |state, _| {
            state.trees.sync_all_names();
            Ok(())
        })
        .await
    }

    async fn lock(&self, issuer: IoIssuer, object: &DirRef) -> VfsResult<StorageLock> {
        self.stat(issuer, &object.file_ref()).await?;
        match self.locked.lock().insert(object.key) {
            true => {
                Ok(Box::new(MemoryLockGuard { object: object.key, locked: self.locked.clone() }))
            }
            false => Err(VfsError::Locked),
        }
    }

    async fn doctor_directory(&self, issuer: IoIssuer) -> VfsResult<DirRef> {
        let name = super::name_rules::DOCTOR_DIRECTORY.to_owned();
        let operation = StorageOperation::Create { dir: state::key_in(self.id, tree::ROOT), name };
        self.submit(issuer, operation, |state, now| state.doctor_directory(now)).await
    }

    async fn probe(&self, issuer: IoIssuer, _depth: ProbeDepth) -> VfsResult<()> {
        self.submit(issuer, StorageOperation::Probe, |_, _| Ok(())).await
    }

    async fn statistics(&self, issuer: IoIssuer) -> VfsResult<VolumeStatistics> {
        self.submit(issuer, StorageOperation::Lookup, |state, _| {
            let free = state.capacity.saturating_sub(state.used);
            Ok(VolumeStatistics {
                total: state.capacity,
                free,
                available: free,
                block_size: pages::PAGE_SIZE as u32,
                name_max: super::name_rules::MAX_NAME_BYTES as u32,
            })
        })
        .await
    }
}
