//! A volume in memory, for unit tests and for the simulator. All its holders share it.
//!
//! Each operation is one step on the state. The [`World`] decides when it is carried out, perhaps
//! after its issuer is gone. Only what a sync has covered survives a power cut. Nothing here
//! depends on the order of a hash map, on a clock of its own, or on chance.
//!
//! Names are stored as in POSIX. Two names that differ by case alone can both exist, so that tests
//! notice a missing reservation.

mod durable;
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
mod world;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_proto::types::{FileKey, FileTime, VolumeId};
use parking_lot::Mutex;

use super::{
    DirRef, Entry, FileRef, FileStat, IntentMark, Issuer, Marked, Named, NewNode, OpenAccess,
    ProbeDepth, Removed, RenameMode, Renamed, Resolved, Staged, StorageLock, Vfs, VfsError,
    VfsFile, VfsResult, VolumePath, VolumeStatistics,
};
use file::MemoryFile;
pub use queued::{Faults, Latency, Queued, StorageClock, StorageService};
pub use state::Counters;
use state::State;
pub use store::StorageControl;
use store::Store;
pub use world::{Apply, Dropped, Immediate, Observer, Operation, Submitted, World};

/// Default capacity of a volume: 1 TiB.
const CAPACITY: u64 = 1 << 40;

/// A volume in memory. All clones are the same volume.
#[derive(Clone, Debug)]
pub struct MemoryVolume {
    id: VolumeId,
    store: Arc<Store>,
    /// Objects that are locked.
    locked: Arc<Mutex<BTreeSet<FileKey>>>,
}

/// The lock of an object, which is released when this value is dropped.
struct HeldLock {
    object: FileKey,
    locked: Arc<Mutex<BTreeSet<FileKey>>>,
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        self.locked.lock().remove(&self.object);
    }
}

impl MemoryVolume {
    /// An empty volume in a world without latency.
    pub fn new(id: VolumeId) -> MemoryVolume {
        MemoryVolume::in_world(id, CAPACITY, Arc::new(Immediate::default()))
    }

    /// An empty volume with room for `capacity` bytes of data in `world`.
    pub fn in_world(id: VolumeId, capacity: u64, world: Arc<dyn World>) -> MemoryVolume {
        let store = Arc::new(Store::new(id, capacity, world));
        MemoryVolume { id, store, locked: Arc::default() }
    }

    /// Control over the storage from outside, for the simulator.
    pub fn control(&self) -> StorageControl {
        StorageControl(Arc::clone(&self.store))
    }

    async fn submit<T, F>(&self, by: Issuer, operation: Operation, step: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut State, FileTime) -> VfsResult<T> + Send + 'static,
    {
        self.store.submit(by, None, operation, step).await
    }
}

#[async_trait]
impl Vfs for MemoryVolume {
    fn volume(&self) -> VolumeId {
        self.id
    }

    async fn root(&self, by: Issuer, share_path: &VolumePath) -> VfsResult<DirRef> {
        let path = share_path.clone();
        self.submit(by, Operation::Look, move |state, _| state.share_root(&path)).await
    }

    async fn resolve(&self, by: Issuer, root: &DirRef, components: &[&str]) -> VfsResult<Resolved> {
        let root = root.clone();
        let components: Vec<String> = components.iter().map(|part| (*part).to_owned()).collect();
        let step = move |state: &mut State, _| state.resolve(&root, &components);
        self.submit(by, Operation::Look, step).await
    }

    async fn lookup(&self, by: Issuer, dir: &DirRef, name: &str) -> VfsResult<Option<Entry>> {
        match super::is_stream(name) {
            true => super::check_stream_name(name)?,
            false => super::check_name(name)?,
        }
        let dir = dir.clone();
        let name = name.to_owned();
        let step = move |state: &mut State, _| state.find(state.holder(&dir, &name)?, &name);
        self.submit(by, Operation::Look, step).await
    }

    async fn open(
        &self,
        by: Issuer,
        place: &FileRef,
        access: OpenAccess,
    ) -> VfsResult<Arc<dyn VfsFile>> {
        Ok(Arc::new(MemoryFile::open(&self.store, by, place, access).await?))
    }

    async fn stat(&self, by: Issuer, place: &FileRef) -> VfsResult<FileStat> {
        let place = place.clone();
        let step = move |state: &mut State, _| state.stat(state.at_place(&place)?);
        self.submit(by, Operation::Look, step).await
    }

    async fn create_exclusive(
        &self,
        by: Issuer,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<FileKey> {
        let operation = Operation::Create { dir: dir.key, name: name.to_owned() };
        let dir = dir.clone();
        let name = name.to_owned();
        let new = new.clone();
        self.submit(by, operation, move |state, at| state.create(&dir, &name, &new, at)).await
    }

    async fn create_stream(
        &self,
        by: Issuer,
        file: &DirRef,
        name: &str,
        mark: Option<IntentMark>,
    ) -> VfsResult<FileKey> {
        let operation = Operation::Create { dir: file.key, name: name.to_owned() };
        let file = file.clone();
        let name = name.to_owned();
        self.submit(by, operation, move |state, at| state.create_stream(&file, &name, mark, at))
            .await
    }

    async fn stage(&self, by: Issuer, mark: IntentMark, new: &NewNode) -> VfsResult<Staged> {
        let new = new.clone();
        let step = move |state: &mut State, at| state.stage(mark, &new, at);
        self.submit(by, Operation::Stage { mark }, step).await
    }

    async fn put_in_place(
        &self,
        by: Issuer,
        staged: &Staged,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<FileKey> {
        let operation = Operation::PutInPlace {
            mark: staged.mark,
            key: staged.key,
            dir: dir.key,
            name: name.to_owned(),
        };
        let staged = staged.clone();
        let dir = dir.clone();
        let name = name.to_owned();
        let step = move |state: &mut State, at| state.put_in_place(&staged, &dir, &name, at);
        self.submit(by, operation, step).await
    }

    async fn find_mark(&self, by: Issuer, dir: &DirRef, name: &str) -> VfsResult<Option<Marked>> {
        let dir = dir.clone();
        let name = name.to_owned();
        self.submit(by, Operation::Look, move |state, _| state.find_mark(&dir, &name)).await
    }

    async fn find_mark_by_key(&self, by: Issuer, place: &FileRef) -> VfsResult<Option<IntentMark>> {
        let place = place.clone();
        self.submit(by, Operation::Look, move |state, _| state.mark_at(&place)).await
    }

    async fn clear_mark(&self, by: Issuer, place: &FileRef, mark: IntentMark) -> VfsResult<()> {
        let operation = Operation::ClearMark { key: place.key, mark };
        let place = place.clone();
        self.submit(by, operation, move |state, _| state.clear_mark(&place, mark)).await
    }

    async fn discard_staged(&self, by: Issuer, mark: IntentMark) -> VfsResult<()> {
        let step = move |state: &mut State, _| {
            state.discard(mark);
            Ok(())
        };
        self.submit(by, Operation::Discard { mark }, step).await
    }

    async fn staged_marks(&self, by: Issuer, limit: usize) -> VfsResult<Vec<IntentMark>> {
        self.submit(by, Operation::Look, move |state, _| Ok(state.staged_marks(limit))).await
    }

    async fn rename(
        &self,
        by: Issuer,
        from: Named<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<Renamed> {
        let key = from.key;
        let operation = Operation::Rename {
            key,
            from: (from.dir.key, from.name.to_owned()),
            to: (dir.key, name.to_owned()),
        };
        let old_dir = from.dir.clone();
        let old_name = from.name.to_owned();
        let dir = dir.clone();
        let name = name.to_owned();
        self.submit(by, operation, move |state, at| {
            state.rename((&old_dir, &old_name, key), &dir, &name, mode, at)
        })
        .await
    }

    async fn link(
        &self,
        by: Issuer,
        what: Named<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<()> {
        let key = what.key;
        let operation = Operation::Link { key, dir: dir.key, name: name.to_owned() };
        let old_dir = what.dir.clone();
        let old_name = what.name.to_owned();
        let dir = dir.clone();
        let name = name.to_owned();
        self.submit(by, operation, move |state, at| {
            state.give_name((&old_dir, &old_name, key), &dir, &name, mode, at)
        })
        .await
    }

    async fn folder_aside(&self, _by: Issuer) -> VfsResult<DirRef> {
        Ok(self.store.peek(|state| state.folder_aside()))
    }

    async fn remove(&self, by: Issuer, what: Named<'_>) -> VfsResult<Removed> {
        let key = what.key;
        let operation = Operation::Remove { key, dir: what.dir.key, name: what.name.to_owned() };
        let dir = what.dir.clone();
        let name = what.name.to_owned();
        self.submit(by, operation, move |state, at| state.remove_name(&dir, &name, key, at)).await
    }

    async fn sync_dir(&self, by: Issuer, dir: &DirRef) -> VfsResult<()> {
        let operation = Operation::SyncDir { dir: dir.key };
        let dir = dir.clone();
        self.submit(by, operation, move |state, _| {
            let id = state.at_place(&dir.place())?;
            state.trees.sync_names(id);
            Ok(())
        })
        .await
    }

    async fn lock(&self, by: Issuer, object: &DirRef) -> VfsResult<StorageLock> {
        self.stat(by, &object.place()).await?;
        match self.locked.lock().insert(object.key) {
            true => Ok(Box::new(HeldLock { object: object.key, locked: self.locked.clone() })),
            false => Err(VfsError::Locked),
        }
    }

    async fn trial_folder(&self, by: Issuer) -> VfsResult<DirRef> {
        let name = super::name_rules::TRIAL_FOLDER.to_owned();
        let operation = Operation::Create { dir: state::key_in(self.id, tree::ROOT), name };
        self.submit(by, operation, |state, at| state.trial_folder(at)).await
    }

    async fn probe(&self, by: Issuer, _depth: ProbeDepth) -> VfsResult<()> {
        self.submit(by, Operation::Probe, |_, _| Ok(())).await
    }

    async fn statistics(&self, by: Issuer) -> VfsResult<VolumeStatistics> {
        self.submit(by, Operation::Look, |state, _| {
            let free = state.capacity.saturating_sub(state.used);
            Ok(VolumeStatistics {
                total: state.capacity,
                free,
                available: free,
                block_size: pages::PAGE as u32,
                name_max: super::name_rules::MAX_NAME_BYTES as u32,
            })
        })
        .await
    }
}
