//! The storage that all nodes share: submission of operations, fences, power cuts and observers.

use std::sync::Arc;

use holdfast_proto::types::{FileKey, FileTime, Incarnation, NodeId, VolumeId};
use parking_lot::Mutex;

use super::environment::{
    DropReason, StorageEnvironment, StorageObserver, StorageObservers, StorageOperation,
    SubmittedOperation,
};
use super::host_caches::HostCaches;
use super::state::{StorageCounters, StorageState};
use super::tree::{InodeBody, ROOT};
use crate::{FileStat, IoIssuer, LinkTarget, VfsError, VfsResult, VolumePath};

/// State that all descriptors and all nodes share.
#[derive(Debug)]
pub(super) struct SharedStorage {
    state: Mutex<StorageState>,
    observers: Mutex<StorageObservers>,
    environment: Arc<dyn StorageEnvironment>,
}

/// Number of power cuts when a descriptor was opened. A power cut makes all descriptors invalid.
pub(super) type BootCount = u64;

impl SharedStorage {
    pub(super) fn new(
        volume: VolumeId,
        capacity: u64,
        environment: Arc<dyn StorageEnvironment>,
    ) -> SharedStorage {
        let state = Mutex::new(StorageState::new(volume, capacity, environment.now()));
        SharedStorage { state, observers: Mutex::default(), environment }
    }

    pub(super) fn observe(&self, observer: Arc<dyn StorageObserver>) {
        self.observers.lock().0.push(observer);
    }

    /// Accesses the state without an operation.
    pub(super) fn with_state<T>(&self, access: impl FnOnce(&mut StorageState) -> T) -> T {
        access(&mut self.state.lock())
    }

    /// Submits an operation and waits for its result. The operation is applied in one step or
    /// never, whether or not its caller still waits.
    pub(super) async fn submit<T, F>(
        self: &Arc<Self>,
        issuer: IoIssuer,
        boot: Option<BootCount>,
        operation: StorageOperation,
        step: F,
    ) -> VfsResult<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut StorageState, FileTime) -> VfsResult<T> + Send + 'static,
    {
        let reply = Arc::new(Mutex::new(None));
        let (submitted, boot) = self.register(issuer, boot, operation);
        let replied = {
            let store = Arc::clone(self);
            let slot = Arc::clone(&reply);
            let applied = submitted.clone();
            let apply = Box::new(move || {
                *slot.lock() = Some(store.apply(&applied, boot, step));
            });
            self.environment.submit(&submitted, apply)
        };
        replied.await;
        let result = reply.lock().take().filter(|_| !self.environment.loses_reply(&submitted));
        result.unwrap_or(Err(VfsError::Unavailable))
    }

    fn register(
        &self,
        issuer: IoIssuer,
        boot: Option<BootCount>,
        operation: StorageOperation,
    ) -> (SubmittedOperation, BootCount) {
        let mut state = self.state.lock();
        state.submitted += 1;
        *state.in_flight.entry((issuer.node, issuer.incarnation)).or_default() += 1;
        let number = state.submitted;
        (SubmittedOperation { number, issuer, operation }, boot.unwrap_or(state.boot))
    }

    fn apply<T>(
        &self,
        submitted: &SubmittedOperation,
        boot: BootCount,
        step: impl FnOnce(&mut StorageState, FileTime) -> VfsResult<T>,
    ) -> VfsResult<T> {
        let now = self.environment.now();
        let fault = self.environment.fault(submitted);
        let mut state = self.state.lock();
        end_in_flight(&mut state, submitted.issuer);
        if let Some((reason, refusal)) = refusal(&mut state, submitted, boot, fault) {
            drop(state);
            for observer in &self.observers.lock().0 {
                observer.dropped(submitted, reason, now);
            }
            return Err(refusal);
        }
        let (result, recalled) = state.through_cache(submitted, |state| step(state, now));
        state.counters.applied += 1;
        drop(state);
        if !recalled.is_empty() {
            self.environment.recalled(submitted, recalled);
        }
        for observer in &self.observers.lock().0 {
            observer.applied(submitted, result.as_ref().map(|_| ()), now);
        }
        result
    }
}

/// Removes an operation from the count of those in flight.
fn end_in_flight(state: &mut StorageState, issuer: IoIssuer) {
    let sender = (issuer.node, issuer.incarnation);
    if let Some(count) = state.in_flight.get_mut(&sender) {
        *count -= 1;
        if *count == 0 {
            state.in_flight.remove(&sender);
        }
    }
}

/// Reason why an operation must not be applied, if there is one.
fn refusal(
    state: &mut StorageState,
    submitted: &SubmittedOperation,
    boot: BootCount,
    fault: Option<VfsError>,
) -> Option<(DropReason, VfsError)> {
    if boot != state.boot {
        state.counters.lost_in_flight += 1;
        return Some((DropReason::PowerCut, VfsError::Unavailable));
    }
    let issuer = submitted.issuer;
    if state.fenced.get(&issuer.node).is_some_and(|last| issuer.incarnation <= *last) {
        state.counters.refused_zombies += 1;
        state.counters.refused_zombie_changes += u64::from(submitted.operation.is_change());
        return Some((DropReason::Fenced, VfsError::Fenced));
    }
    fault.map(|fault| (DropReason::Fault, fault))
}

/// Control over the storage for the simulator. Nothing here is an operation, and nothing takes time.
#[derive(Clone, Debug)]
pub struct StorageControl(pub(super) Arc<SharedStorage>);

impl StorageControl {
    /// Refuses all further operations of this incarnation of the node and of earlier ones.
    pub fn fence(&self, node: NodeId, incarnation: Incarnation) {
        self.0.with_state(|state| {
            let last = state.fenced.entry(node).or_default();
            *last = (*last).max(incarnation);
        });
    }

    /// True if the incarnation is fenced.
    pub fn is_fenced(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.0.with_state(|state| state.fenced.get(&node).is_some_and(|last| incarnation <= *last))
    }

    /// Number of operations of an incarnation that are in flight. On a single host, the end of a
    /// process proves that it has none.
    pub fn in_flight(&self, node: NodeId, incarnation: Incarnation) -> usize {
        self.0.with_state(|state| state.in_flight.get(&(node, incarnation)).copied().unwrap_or(0))
    }

    /// Simulates a power cut of all hosts. Operations in flight are lost, and descriptors become invalid.
    /// Of all changes that no sync has made stable, only those remain for which `survives` returns true.
    pub fn power_cut(&self, mut survives: impl FnMut() -> bool) {
        self.0.with_state(|state| state.power_cut(&mut survives));
    }

    /// Gives each node's host a cache of its own.
    pub fn enable_host_caches(&self) {
        self.0.with_state(|state| state.caches = Some(HostCaches::default()));
    }

    /// Simulates a power cut of one host: the writes in its cache are lost, except in files for which `survives` returns true.
    /// Returns the number of files that have lost writes.
    pub fn lose_cache(&self, host: NodeId, mut survives: impl FnMut() -> bool) -> usize {
        self.0.with_state(|state| state.lose_dirty_data(host, &mut survives))
    }

    /// Like [`Self::lose_cache`], and nothing is recalled from the host any more.
    pub fn evict(&self, host: NodeId, survives: impl FnMut() -> bool) -> usize {
        self.0.with_state(|state| state.forget_cache(host));
        self.lose_cache(host, survives)
    }

    /// Counts of operations and power cuts so far.
    pub fn counters(&self) -> StorageCounters {
        self.0.with_state(|state| state.counters)
    }

    /// Adds an observer.
    pub fn observe(&self, observer: Arc<dyn StorageObserver>) {
        self.0.observe(observer);
    }

    /// All objects with a name, in order of path, the staging directory included.
    pub fn tree(&self) -> Vec<(VolumePath, FileStat)> {
        self.0.with_state(|state| {
            let mut found = Vec::new();
            let mut todo = vec![(VolumePath::root(), ROOT)];
            while let Some((path, dir)) = todo.pop() {
                for (name, id) in state.trees.current.entries(dir) {
                    let path = path.join(name);
                    if let Ok(stat) = state.stat(id) {
                        found.push((path.clone(), stat));
                    }
                    todo.push((path, id));
                }
            }
            found.sort_by(|a, b| a.0.cmp(&b.0));
            found
        })
    }

    /// Creates a symbolic link in the directory `dir`, as a program on the host does.
    ///
    /// # Errors
    /// There is no such directory, or the name is taken.
    pub fn create_symlink(
        &self,
        dir: &VolumePath,
        name: &str,
        target: LinkTarget,
    ) -> VfsResult<()> {
        self.0.with_state(|state| state.create_symlink(dir, name, target))
    }

    /// Moves the entry `name` of the directory `from` to the directory `to`, as a program on the host does.
    ///
    /// # Errors
    /// The entry or a directory is missing, or the name is taken.
    pub fn move_entry(&self, from: &VolumePath, name: &str, to: &VolumePath) -> VfsResult<()> {
        self.0.with_state(|state| state.move_entry(from, name, to))
    }

    /// The whole content of a file: the current one, or the one that a power cut would leave.
    pub fn content(&self, key: FileKey, stable: bool) -> Option<Vec<u8>> {
        self.0.with_state(|state| {
            let tree = if stable { &state.trees.stable } else { &state.trees.current };
            match &tree.inodes.get(&StorageState::id(key))?.body {
                InodeBody::File(pages) => Some(pages.read(0, pages.len() as usize)),
                InodeBody::Directory(_) => None,
            }
        })
    }
}
