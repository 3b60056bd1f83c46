//! File descriptors of a node's opens. Each is opened when it is needed. If there are as many as
//! the node may have, an idle one is closed.
//!
//! A descriptor is closed only if that loses nothing. It is not in use, data written through it is
//! stable, and its file still has a name.
//!
//! Invariant: an operation that waits for a descriptor is not in flight. An operation that uses one
//! waits only for the storage and the node lease. So every use ends, and with it every wait.

mod budget;
mod reach;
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

use crate::opens::gate::{Gate, Io};
use budget::{After, Budget, Share, Way};
pub use reach::{InUse, Unreached, enter, enter_after_break, enter_beside, keep, look};
use unsynced::UnsyncedWrites;

/// The descriptors of one node's opens.
pub struct Descriptors {
    budget: Mutex<Budget<Opened>>,
    /// Lets one task at a time make room, in the order in which they came.
    turn: Semaphore,
    /// Signalled when a descriptor was opened, or a use has ended.
    changed: Notify,
    /// The log contains the warning that there are too few descriptors.
    said: AtomicBool,
}

#[derive(Clone, Debug)]
struct Opened {
    open: OpenRef,
    file: Arc<dyn VfsFile>,
    unsynced: Arc<UnsyncedWrites>,
}

/// The descriptor of one open, whose file may be open or closed at the moment.
#[derive(Debug)]
pub struct Descriptor {
    all: Arc<Descriptors>,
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
    listed: AtomicBool,
    /// Changes made through the open, which its end reports to watches on the directory.
    changed: AtomicU32,
    /// Changes made since the last report while the open lasts.
    unreported: AtomicU32,
    /// The open is queued for a report of `unreported`.
    report_is_queued: AtomicBool,
}

/// A use of a descriptor, or of the room reserved for one.
struct Lent<'a> {
    all: &'a Descriptors,
    number: u64,
    opened: Option<Opened>,
    /// Permit of [`Descriptor::opening`], held until the file is open.
    _opening: Option<SemaphorePermit<'a>>,
    after: After,
}

impl Descriptors {
    /// Creates a table with at most `limit` open descriptors at a time.
    pub fn new(limit: usize) -> Descriptors {
        Descriptors {
            budget: Mutex::new(Budget::new(limit)),
            turn: Semaphore::new(1),
            changed: Notify::new(),
            said: AtomicBool::new(false),
        }
    }

    fn lent(&self, number: u64, opened: Option<Opened>) -> Lent<'_> {
        Lent { all: self, number, opened, _opening: None, after: After::Idle }
    }

    /// Begins a use of the descriptor, if that is possible at once.
    fn begin(&self, number: u64) -> Option<Lent<'_>> {
        match self.budget.lock().begin(number) {
            Share::Here(opened) => Some(self.lent(number, Some(opened))),
            Share::Room => Some(self.lent(number, None)),
            Share::Nothing => None,
        }
    }

    /// Begins a use of the descriptor, and waits for room if necessary.
    async fn lend(&self, number: u64, gate: &Gate) -> VfsResult<Lent<'_>> {
        if let Some(lent) = self.begin(number) {
            return Ok(lent);
        }
        let _turn = self.turn.acquire().await;
        let mut unreachable = BTreeSet::new();
        loop {
            if let Some(lent) = self.begin(number) {
                return Ok(lent);
            }
            let way = self.budget.lock().make_room(number);
            match way {
                Way::Close(other, opened) => {
                    let idle = self.lent(other, Some(opened));
                    if unreachable.contains(&other) {
                        // All others were tried since.
                        return Err(VfsError::Unavailable);
                    }
                    if idle.give_up(gate).await.is_err() {
                        unreachable.insert(other);
                    }
                }
                // A use that has ended since the check is not missed: `Notify` stores its wake-up.
                Way::Wait => self.changed.notified().await,
                Way::None => {
                    self.run_out();
                    return Err(VfsError::TooManyOpenFiles);
                }
            }
        }
    }

    /// Logs, once, that there are too few descriptors.
    fn run_out(&self) {
        if !self.said.swap(true, Ordering::Relaxed) {
            warn!(
                "out of file descriptors: requests on files fail until some are closed. Raise the \
                 limit (ulimit -n)"
            );
        }
    }
}

impl Descriptor {
    /// Creates the descriptor of an open that this node knows by `number`. The file is not opened
    /// yet. If the open was served before, unknown changes may have been made through it.
    pub fn new(all: &Arc<Descriptors>, number: u64, open: OpenRef) -> Descriptor {
        let listed = AtomicBool::new(open.generation > 1);
        let all = Arc::clone(all);
        let unsynced = Arc::default();
        let opening = Semaphore::new(1);
        Descriptor {
            all,
            open,
            number,
            opening,
            unsynced,
            listed,
            changed: AtomicU32::new(0),
            unreported: AtomicU32::new(0),
            report_is_queued: AtomicBool::new(false),
        }
    }

    /// Records that the storage has changed the file's data, and whether the change is stable. Must
    /// be called before the operation leaves the gate: a task that drains the open reads this next.
    pub fn note_change(&self, stable: bool) {
        self.note_changed(CompletionFilter::SIZE | CompletionFilter::LAST_WRITE);
        if !stable {
            self.unsynced.add();
        }
        self.note_listed();
    }

    /// Records that clients that cache the listing of the file's directory have to be notified, at
    /// the close at the latest.
    pub fn note_listed(&self) {
        self.listed.store(true, Ordering::Release);
    }

    /// Records that the clients concerned are about to be notified of all changes so far.
    pub fn begin_telling(&self) {
        self.listed.store(false, Ordering::Release);
    }

    /// True if clients may have to be notified of a changed directory listing.
    pub fn is_listed(&self) -> bool {
        self.listed.load(Ordering::Acquire)
    }

    /// Records what the storage has changed, for watches on the directory. Must be called before the
    /// operation leaves the gate, but after the change: a report may follow at any moment.
    pub fn note_changed(&self, changed: CompletionFilter) {
        self.changed.fetch_or(changed.0, Ordering::AcqRel);
        self.unreported.fetch_or(changed.0, Ordering::SeqCst);
    }

    /// True if there are changes to report and the open is not queued for that. The caller then has
    /// to queue it.
    pub fn claim_report(&self) -> bool {
        self.unreported.load(Ordering::SeqCst) != 0
            && !self.report_is_queued.swap(true, Ordering::SeqCst)
    }

    /// Takes the changes since the last report, as the open leaves the queue. The end of the open
    /// reports them once more ([MS-FSA] 2.1.5.5).
    pub fn take_unreported(&self) -> CompletionFilter {
        self.report_is_queued.store(false, Ordering::SeqCst);
        CompletionFilter(self.unreported.swap(0, Ordering::SeqCst))
    }

    /// Takes the recorded changes. The caller has to notify the watches.
    pub fn take_changed(&self) -> CompletionFilter {
        CompletionFilter(self.changed.swap(0, Ordering::AcqRel))
    }

    /// True if data was written through the open that may not be stable.
    pub fn is_unsynced(&self) -> bool {
        self.unsynced.any()
    }

    /// Makes data stable that was written through the open. The caller must have passed the gate.
    pub async fn sync(&self) -> VfsResult<()> {
        let lent = self.all.begin(self.number);
        match lent.as_ref().and_then(|lent| lent.opened.as_ref()) {
            Some(opened) => opened.sync().await,
            None => Ok(()),
        }
    }

    /// Closes the file until its next use, unless it is in use or that would lose something. Fails if the storage cannot be
    /// reached.
    pub async fn close_if_idle(&self, gate: &Gate) -> VfsResult<()> {
        match self.lend_open() {
            Some(lent) => lent.give_up(gate).await,
            None => Ok(()),
        }
    }

    /// True if the file is open at the moment.
    pub fn is_open(&self) -> bool {
        self.all.budget.lock().has(self.number)
    }

    async fn lend(&self, gate: &Gate) -> VfsResult<Lent<'_>> {
        if let Some(lent) = self.lend_open() {
            return Ok(lent);
        }
        // The semaphore is never closed.
        let opening = self.opening.acquire().await.ok();
        let mut lent = self.all.lend(self.number, gate).await?;
        if lent.opened.is_none() {
            lent._opening = opening;
        }
        Ok(lent)
    }

    /// Begins a use, if there is room.
    fn begin(&self) -> Option<Lent<'_>> {
        self.all.begin(self.number)
    }

    /// Begins a use if the file is open already.
    fn lend_open(&self) -> Option<Lent<'_>> {
        self.begin().filter(|lent| lent.opened.is_some())
    }

    /// Puts the opened file into the room that was reserved.
    fn fill(&self, lent: &mut Lent<'_>, file: Arc<dyn VfsFile>) {
        let opened = Opened { open: self.open, file, unsynced: Arc::clone(&self.unsynced) };
        self.all.budget.lock().opened(self.number, opened.clone());
        lent.opened = Some(opened);
        lent._opening = None;
        self.all.changed.notify_one();
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        let closed = self.all.budget.lock().forget(self.number);
        drop(closed);
        self.all.changed.notify_one();
    }
}

impl Lent<'_> {
    /// Closes the descriptor to make room for another one, if its file can be opened again. Fails if
    /// the storage cannot be reached. The descriptor then stays, and may be closed later.
    async fn give_up(mut self, gate: &Gate) -> VfsResult<()> {
        let Some(opened) = &self.opened else { return Ok(()) };
        let can_go = match gate.enter(opened.open, opened.file.key(), &Io::Other).await {
            Ok(_permit) => opened.can_be_opened_again().await?,
            // The open is ending, and its last sync may need this descriptor.
            Err(_) => !opened.unsynced.any(),
        };
        self.after = if can_go { After::Closed } else { After::Kept };
        Ok(())
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        let opened = self.opened.take();
        let mut budget = self.all.budget.lock();
        // Data was written during the sync. The end of the open has to find the descriptor, to sync
        // again.
        let unsynced = opened.as_ref().is_some_and(|it| it.unsynced.any());
        if self.after == After::Closed && unsynced {
            self.after = After::Idle;
        }
        let closed = budget.end(self.number, self.after);
        drop(budget);
        drop((opened, closed));
        self.all.changed.notify_one();
    }
}

impl Opened {
    async fn sync(&self) -> VfsResult<()> {
        self.unsynced.cover(self.file.sync()).await
    }

    /// True if closing the descriptor loses nothing. A write error that only this descriptor can
    /// report must not get lost. A file whose name was removed on the host exists only as long as
    /// it is open. Fails if the storage cannot be reached.
    async fn can_be_opened_again(&self) -> VfsResult<bool> {
        let has_name = async {
            if self.unsynced.any() {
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

impl fmt::Debug for Descriptors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Descriptors").finish_non_exhaustive()
    }
}
