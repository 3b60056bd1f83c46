//! File descriptors of a node's opens. Each is opened when it is needed. If there are as many as
//! the node may have, an idle one is closed.
//!
//! A descriptor is closed only if that loses nothing. It is not in use, data written through it is
//! stable, and its file still has a name.
//!
//! Invariant: an operation that waits for a descriptor is not in flight. An operation that uses one
//! waits only for the storage and the node lease. So every use ends, and with it every wait.

mod budget;
mod unsynced;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use holdfast_cluster::command::OpenRef;
use holdfast_proto::types::CompletionFilter;
use holdfast_vfs::{VfsError, VfsFile, VfsResult};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tracing::warn;

use crate::gate::{IoGate, IoKind};
use budget::{Acquisition, DescriptorBudget, Eviction, ReleaseAction};
use unsynced::UnsyncedWrites;

/// The descriptors of one node's opens.
pub struct DescriptorPool {
    budget: Mutex<DescriptorBudget<OpenedFile>>,
    /// Lets one task at a time evict descriptors, in FIFO order.
    eviction_lock: Semaphore,
    /// Signalled when a descriptor was opened, or a use has ended.
    changed: Notify,
    /// Set once the warning about too few descriptors was logged.
    exhaustion_logged: AtomicBool,
}

#[derive(Clone, Debug)]
struct OpenedFile {
    open: OpenRef,
    file: Arc<dyn VfsFile>,
    unsynced: Arc<UnsyncedWrites>,
}

/// The descriptor of one open, whose file may be open or closed at the moment.
#[derive(Debug)]
pub struct OpenDescriptor {
    pool: Arc<DescriptorPool>,
    open: OpenRef,
    /// The open's number on this node.
    number: u64,
    /// Held by the task that opens the file. Others that need this descriptor wait for that task
    /// alone, and not for other volumes.
    opening: Semaphore,
    /// Writes through the descriptor that no sync has made stable. There are none while the file is
    /// closed.
    unsynced: Arc<UnsyncedWrites>,
    /// Clients that cache the listing of the file's directory may have to be notified of changes.
    listing_is_stale: AtomicBool,
    /// Changes made through the open, which its end reports to watches on the directory.
    changes: AtomicU32,
    /// Changes made since the last report while the open lasts.
    unreported_changes: AtomicU32,
    /// The open is queued for a report of `unreported_changes`.
    report_is_queued: AtomicBool,
}

/// A use of a descriptor, or of the slot reserved for one.
pub(crate) struct DescriptorGuard<'a> {
    pool: &'a DescriptorPool,
    number: u64,
    opened: Option<OpenedFile>,
    /// Permit of [`OpenDescriptor::opening`], held until the file is open.
    _opening: Option<SemaphorePermit<'a>>,
    release_action: ReleaseAction,
}

impl DescriptorGuard<'_> {
    /// The file, unless it is closed at the moment.
    pub(crate) fn file(&self) -> Option<Arc<dyn VfsFile>> {
        self.opened.as_ref().map(|opened| Arc::clone(&opened.file))
    }
}

impl DescriptorPool {
    /// Creates a pool with at most `limit` open descriptors at a time.
    pub fn new(limit: usize) -> DescriptorPool {
        DescriptorPool {
            budget: Mutex::new(DescriptorBudget::new(limit)),
            eviction_lock: Semaphore::new(1),
            changed: Notify::new(),
            exhaustion_logged: AtomicBool::new(false),
        }
    }

    /// Limits the descriptors of opens and connections together. What the process may have beyond that stays for its log.
    pub fn set_shared_limit(&self, limit: usize) {
        self.budget.lock().shared_limit = limit;
    }

    pub(crate) fn set_connection_count(&self, connections: usize) {
        self.budget.lock().connections = connections;
    }

    pub(crate) fn has_room_for_connections(&self, count: usize) -> bool {
        self.budget.lock().has_room_for_connections(count)
    }

    fn guard(&self, number: u64, opened: Option<OpenedFile>) -> DescriptorGuard<'_> {
        DescriptorGuard {
            pool: self,
            number,
            opened,
            _opening: None,
            release_action: ReleaseAction::MarkIdle,
        }
    }

    /// Begins a use of the descriptor, if that is possible at once.
    pub(crate) fn try_acquire(&self, number: u64) -> Option<DescriptorGuard<'_>> {
        match self.budget.lock().acquire(number) {
            Acquisition::Open(opened) => Some(self.guard(number, Some(opened))),
            Acquisition::Reserved => Some(self.guard(number, None)),
            Acquisition::Unavailable => None,
        }
    }

    /// Begins a use of the descriptor, and waits for a free slot if necessary.
    pub(crate) async fn acquire(
        &self,
        number: u64,
        gate: &IoGate,
    ) -> VfsResult<DescriptorGuard<'_>> {
        if let Some(guard) = self.try_acquire(number) {
            return Ok(guard);
        }
        let _eviction_lock = self.eviction_lock.acquire().await;
        let mut unreachable = BTreeSet::new();
        loop {
            if let Some(guard) = self.try_acquire(number) {
                return Ok(guard);
            }
            let eviction = self.budget.lock().choose_eviction(number);
            match eviction {
                Eviction::Close(other, opened) => {
                    let idle = self.guard(other, Some(opened));
                    if unreachable.contains(&other) {
                        // All others were tried since.
                        return Err(VfsError::Unavailable);
                    }
                    if idle.evict(gate).await.is_err() {
                        unreachable.insert(other);
                    }
                }
                // A use that has ended since the check is not missed: `Notify` stores its wake-up.
                Eviction::Wait => self.changed.notified().await,
                Eviction::Impossible => {
                    self.log_exhaustion();
                    return Err(VfsError::TooManyOpenFiles);
                }
            }
        }
    }

    /// Logs, once, that there are too few descriptors.
    pub(crate) fn log_exhaustion(&self) {
        if !self.exhaustion_logged.swap(true, Ordering::Relaxed) {
            warn!(
                "out of file descriptors: requests on files fail until some are closed. Raise the \
                 limit (ulimit -n)"
            );
        }
    }
}

impl OpenDescriptor {
    /// Creates the descriptor of an open with the node-local id `number`. The file is not opened
    /// yet. If the open was served before, unknown changes may have been made through it.
    pub fn new(pool: &Arc<DescriptorPool>, number: u64, open: OpenRef) -> OpenDescriptor {
        let listing_is_stale = AtomicBool::new(open.generation > 1);
        let pool = Arc::clone(pool);
        let unsynced = Arc::default();
        let opening = Semaphore::new(1);
        OpenDescriptor {
            pool,
            open,
            number,
            opening,
            unsynced,
            listing_is_stale,
            changes: AtomicU32::new(0),
            unreported_changes: AtomicU32::new(0),
            report_is_queued: AtomicBool::new(false),
        }
    }

    /// Takes over what another node has recorded about the open, and has reported once.
    pub(crate) fn restore_changes(&self, changes: CompletionFilter, is_listing_stale: bool) {
        self.changes.store(changes.0, Ordering::Release);
        self.listing_is_stale.store(is_listing_stale, Ordering::Release);
    }

    /// Records that the storage has changed the file's data, and whether the change is stable. Must
    /// be called before the operation leaves the gate: a task that drains the open reads this next.
    pub fn record_data_change(&self, stable: bool) {
        self.record_changes(CompletionFilter::SIZE | CompletionFilter::LAST_WRITE);
        if !stable {
            self.unsynced.record_write();
        }
        self.mark_listing_stale();
    }

    /// Records that clients that cache the listing of the file's directory have to be notified, at
    /// the close at the latest.
    pub fn mark_listing_stale(&self) {
        self.listing_is_stale.store(true, Ordering::Release);
    }

    /// Records that the clients concerned are about to be notified of all changes so far.
    pub fn clear_listing_stale(&self) {
        self.listing_is_stale.store(false, Ordering::Release);
    }

    /// True if clients may have to be notified of a changed directory listing.
    pub fn is_listing_stale(&self) -> bool {
        self.listing_is_stale.load(Ordering::Acquire)
    }

    /// Records what the storage has changed, for watches on the directory. Must be called before
    /// the operation leaves the gate, but after the change: a report may follow at any moment.
    pub fn record_changes(&self, changed: CompletionFilter) {
        self.changes.fetch_or(changed.0, Ordering::AcqRel);
        self.unreported_changes.fetch_or(changed.0, Ordering::SeqCst);
    }

    /// True if there are changes to report and the open is not queued for that. The caller then has
    /// to queue it.
    pub fn claim_report(&self) -> bool {
        self.unreported_changes.load(Ordering::SeqCst) != 0
            && !self.report_is_queued.swap(true, Ordering::SeqCst)
    }

    /// Takes the changes since the last report, as the open leaves the queue. The end of the open
    /// reports them once more ([MS-FSA] 2.1.5.5).
    pub fn take_unreported(&self) -> CompletionFilter {
        self.report_is_queued.store(false, Ordering::SeqCst);
        CompletionFilter(self.unreported_changes.swap(0, Ordering::SeqCst))
    }

    /// The changes that the end of the open has to report. Several tasks may end it at once, and the log takes the report
    /// only from the first. So each of them gets the changes, until the log has them.
    pub fn changes(&self) -> CompletionFilter {
        CompletionFilter(self.changes.load(Ordering::Acquire))
    }

    /// Forgets changes that the log has.
    pub fn clear_changes(&self, reported: CompletionFilter) {
        self.changes.fetch_and(!reported.0, Ordering::AcqRel);
    }

    /// True if data was written through the open that may not be stable.
    pub fn is_unsynced(&self) -> bool {
        self.unsynced.any()
    }

    /// True if the data that was written through the open, or the time of its last write, may not be stable.
    pub fn needs_sync_at_close(&self) -> bool {
        self.is_unsynced()
            || self.pool.budget.lock().peek(self.number).is_some_and(OpenedFile::needs_sync)
    }

    /// Makes data stable that was written through the open. The caller must have passed the gate.
    pub async fn sync(&self) -> VfsResult<()> {
        let guard = self.pool.try_acquire(self.number);
        match guard.as_ref().and_then(|guard| guard.opened.as_ref()) {
            Some(opened) => opened.sync().await,
            None => Ok(()),
        }
    }

    /// Closes the file until its next use, unless it is in use or that would lose something. Fails
    /// if the storage cannot be reached.
    pub async fn close_if_idle(&self, gate: &IoGate) -> VfsResult<()> {
        match self.acquire_if_open() {
            Some(guard) => guard.evict(gate).await,
            None => Ok(()),
        }
    }

    /// True if the file is open at the moment.
    pub fn is_open(&self) -> bool {
        self.pool.budget.lock().peek(self.number).is_some()
    }

    pub(crate) async fn acquire(&self, gate: &IoGate) -> VfsResult<DescriptorGuard<'_>> {
        if let Some(guard) = self.acquire_if_open() {
            return Ok(guard);
        }
        // The semaphore is never closed.
        let opening = self.opening.acquire().await.ok();
        let mut guard = self.pool.acquire(self.number, gate).await?;
        if guard.opened.is_none() {
            guard._opening = opening;
        }
        Ok(guard)
    }

    /// Begins a use, if the file is open or a slot is free.
    pub(crate) fn try_acquire(&self) -> Option<DescriptorGuard<'_>> {
        self.pool.try_acquire(self.number)
    }

    /// Begins a use if the file is open already.
    pub(crate) fn acquire_if_open(&self) -> Option<DescriptorGuard<'_>> {
        self.try_acquire().filter(|guard| guard.opened.is_some())
    }

    /// Puts the opened file into the slot that was reserved.
    pub(crate) fn fill(&self, guard: &mut DescriptorGuard<'_>, file: Arc<dyn VfsFile>) {
        let opened = OpenedFile { open: self.open, file, unsynced: Arc::clone(&self.unsynced) };
        self.pool.budget.lock().fill(self.number, opened.clone());
        guard.opened = Some(opened);
        guard._opening = None;
        self.pool.changed.notify_one();
    }
}

impl Drop for OpenDescriptor {
    fn drop(&mut self) {
        let closed = self.pool.budget.lock().remove(self.number);
        drop(closed);
        self.pool.changed.notify_one();
    }
}

impl DescriptorGuard<'_> {
    /// Closes the descriptor to free its slot, if its file can be opened again. Fails if the
    /// storage cannot be reached. The descriptor then stays, and may be closed later.
    async fn evict(mut self, gate: &IoGate) -> VfsResult<()> {
        let Some(opened) = &self.opened else { return Ok(()) };
        let can_close = match gate.enter(opened.open, opened.file.key(), &IoKind::Other).await {
            Ok(_permit) => opened.can_be_reopened().await?,
            // The open is ending, and its last sync may need this descriptor.
            Err(_) => !opened.unsynced.any(),
        };
        self.release_action = if can_close { ReleaseAction::Close } else { ReleaseAction::Pin };
        Ok(())
    }
}

impl Drop for DescriptorGuard<'_> {
    fn drop(&mut self) {
        let opened = self.opened.take();
        let mut budget = self.pool.budget.lock();
        // Data was written during the sync. The end of the open has to find the descriptor, to sync
        // again.
        let unsynced = opened.as_ref().is_some_and(|it| it.unsynced.any());
        if self.release_action == ReleaseAction::Close && unsynced {
            self.release_action = ReleaseAction::MarkIdle;
        }
        let closed = budget.release(self.number, self.release_action);
        drop(budget);
        drop((opened, closed));
        self.pool.changed.notify_one();
    }
}

impl OpenedFile {
    fn needs_sync(&self) -> bool {
        self.unsynced.any() || self.file.has_unsynced_write_time()
    }

    async fn sync(&self) -> VfsResult<()> {
        self.unsynced.track_sync(self.file.sync()).await
    }

    /// True if closing the descriptor loses nothing. A write error that only this descriptor can
    /// report must not get lost. A file whose name was removed on the host exists only as long as
    /// it is open. Fails if the storage cannot be reached.
    async fn can_be_reopened(&self) -> VfsResult<bool> {
        let has_name = async {
            if self.needs_sync() {
                self.sync().await?;
            }
            Ok::<bool, VfsError>(self.file.stat().await?.links > 0)
        };
        match has_name.await {
            Err(VfsError::Unavailable) => Err(VfsError::Unavailable),
            has_name => Ok(has_name.unwrap_or(false)),
        }
    }
}

impl fmt::Debug for DescriptorPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DescriptorPool").finish_non_exhaustive()
    }
}
