//! The only task that writes the log. It takes what has gathered in the queue, writes it as one group, syncs once, and
//! completes all requests of the group.
//!
//! Over a real disk the flusher runs on a thread of its own, because its calls block. In the simulator, and over a
//! simulated disk, it is a task.
//!
//! A failure is final: it is stored, returned to all present and later callers, and ends the flusher. A full disk is no
//! failure. The flusher gives up the reserve for the write. If that does not help, it repeats the write until there is
//! space, while the callers wait.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::index::LogIndex;
use super::operation::{WalCompletion, WalOperation, WalRequest};
use super::record::WalRecord;
use super::reserve::SpaceReserve;
use super::shared::WalShared;
use super::writer::{SegmentWriter, WriteGroup};
use super::{WalConfig, WalError, WalIdentity, recovery};
use crate::disk::Disk;
use crate::sometimes;
use crate::task;

/// How often a write that found no space is repeated, and a missing reserve is made again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Starts the flusher, which opens the log and answers through `opened`.
///
/// # Errors
/// `Io` if there is no thread to be had.
pub(super) fn start(
    disk: Arc<dyn Disk>,
    identity: WalIdentity,
    config: WalConfig,
    requests: mpsc::Receiver<WalRequest>,
    opened: oneshot::Sender<Result<Arc<WalShared>, WalError>>,
) -> Result<(), WalError> {
    let is_blocking = disk.is_blocking();
    let flusher = async move {
        let (index, writer) = match recovery::open(disk.clone(), identity, &config).await {
            Ok(found) => found,
            Err(error) => {
                let _ = opened.send(Err(error));
                return;
            }
        };
        log_opened(&index);
        let shared = Arc::new(WalShared::new(index, disk, identity));
        let reserve = SpaceReserve::new(config.reserve_bytes);
        let flusher = WalFlusher { writer, reserve, requests, group_bytes: config.group_bytes };
        // If the caller of `open` was dropped, the queue is closed too, and the loop ends at once.
        let _ = opened.send(Ok(shared.clone()));
        flusher.run(shared).await;
    };
    launch(is_blocking, flusher)
}

fn log_opened(index: &LogIndex) {
    let state = index.state();
    tracing::debug!(
        ?state.vote, ?state.purged, ?state.last, ?state.committed,
        "opened the Raft log"
    );
}

#[cfg(not(madsim))]
fn launch(
    is_blocking: bool,
    flusher: impl Future<Output = ()> + Send + 'static,
) -> Result<(), WalError> {
    // Boxed, so that the flusher is compiled once for both ways to run it.
    let flusher = futures::FutureExt::boxed(flusher);
    if !is_blocking {
        task::spawn(flusher);
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .map_err(WalError::io("starting the flusher"))?;
    std::thread::Builder::new()
        .name("wal-flusher".to_owned())
        .spawn(move || runtime.block_on(flusher))
        .map_err(WalError::io("starting the flusher"))?;
    Ok(())
}

#[cfg(madsim)]
fn launch(
    _is_blocking: bool,
    flusher: impl Future<Output = ()> + Send + 'static,
) -> Result<(), WalError> {
    task::spawn(flusher);
    Ok(())
}

/// Reports a failure if the flusher ends in any way but the intended ones.
struct FlusherGuard {
    shared: Arc<WalShared>,
    exited_cleanly: bool,
}

impl Drop for FlusherGuard {
    fn drop(&mut self) {
        if !self.exited_cleanly {
            let source = Arc::new(io::Error::other("it ended unexpectedly"));
            self.shared.fail(WalError::Io { operation: "running the flusher".to_owned(), source });
        }
    }
}

/// Requests that go to the disk together.
#[derive(Default)]
struct RequestBatch {
    operations: Vec<WalOperation>,
    completions: Vec<WalCompletion>,
    bytes: usize,
    /// Number of the last request.
    last_request: u64,
    closes: bool,
}

impl RequestBatch {
    fn push(&mut self, request: WalRequest) {
        self.bytes += request.operation.estimated_bytes();
        self.last_request = request.number;
        self.closes |= matches!(request.operation, WalOperation::Close);
        self.operations.push(request.operation);
        self.completions.push(request.done);
    }

    fn complete(self, outcome: &Result<(), WalError>) {
        for done in self.completions {
            done(outcome.clone());
        }
    }
}

struct WalFlusher {
    writer: SegmentWriter,
    reserve: SpaceReserve,
    requests: mpsc::Receiver<WalRequest>,
    group_bytes: usize,
}

impl WalFlusher {
    async fn run(mut self, shared: Arc<WalShared>) {
        let mut guard = FlusherGuard { shared: shared.clone(), exited_cleanly: false };
        let mut end = WalError::Closed;
        if let Err(failure) = self.write_until_closed(&shared).await {
            tracing::error!(%failure, "the Raft log has failed: this process must exit");
            shared.fail(failure.clone());
            end = failure;
        }
        self.requests.close();
        while let Some(request) = self.requests.recv().await {
            (request.done)(Err(end.clone()));
        }
        guard.exited_cleanly = true;
    }

    /// Writes until the log is closed or all of its handles are dropped.
    async fn write_until_closed(&mut self, shared: &WalShared) -> Result<(), WalError> {
        self.create_reserve(shared).await?;
        while let Some(mut batch) = self.next_batch(shared).await? {
            let closes = batch.closes;
            let outcome = self.flush(shared, &mut batch).await;
            if let Err(failure) = &outcome {
                // Stored before the callers are notified, so that their next calls find the failure.
                shared.fail(failure.clone());
            }
            shared.completed_requests.store(batch.last_request, Ordering::Release);
            batch.complete(&outcome);
            outcome?;
            if closes {
                break;
            }
            self.writer.remove_purged(shared).await?;
        }
        Ok(())
    }

    /// Waits for the next batch. While the reserve is missing, tries to make it in between, however busy the log is.
    async fn next_batch(&mut self, shared: &WalShared) -> Result<Option<RequestBatch>, WalError> {
        while !self.reserve.is_allocated() {
            let remaining = RETRY_INTERVAL.saturating_sub(self.reserve.missing_for());
            if !remaining.is_zero()
                && let Ok(batch) = timeout(remaining, self.receive_batch()).await
            {
                return Ok(batch);
            }
            self.create_reserve(shared).await?;
        }
        Ok(self.receive_batch().await)
    }

    async fn create_reserve(&mut self, shared: &WalShared) -> Result<(), WalError> {
        let missing = self.reserve.allocate(self.writer.disk()).await?;
        let reason = |reason| format!("no room for the reserve of the log: {reason}");
        shared.space.set_reserve_missing(missing.map(reason));
        Ok(())
    }

    /// Waits for a request, and takes others that are queued already.
    async fn receive_batch(&mut self) -> Option<RequestBatch> {
        let mut batch = RequestBatch::default();
        batch.push(self.requests.recv().await?);
        while batch.bytes < self.group_bytes && !batch.closes {
            let Ok(request) = self.requests.try_recv() else { break };
            batch.push(request);
        }
        Some(batch)
    }

    async fn flush(
        &mut self,
        shared: &WalShared,
        batch: &mut RequestBatch,
    ) -> Result<(), WalError> {
        let group = loop {
            match self.writer.start_group(shared).await {
                Err(full @ WalError::Full { .. }) => self.make_space(shared, full).await?,
                started_at => break started_at?,
            }
        };
        let group = fill(group, shared, batch);
        if group.is_empty() {
            return Ok(());
        }
        let started_at = Instant::now();
        loop {
            match self.writer.write(&group).await {
                Err(full @ WalError::Full { .. }) => self.make_space(shared, full).await?,
                written => break written?,
            }
        }
        shared.space.set_write_blocked(None);
        let locations = self.writer.sync(shared, group).await?;
        shared.record_sync(started_at.elapsed());
        shared.index.lock().set_locations(&locations);
        Ok(())
    }

    /// Makes space for a write that found none: gives up the reserve, or waits.
    ///
    /// # Errors `Full` if all handles of the log are dropped, because nothing can be purged then.
    async fn make_space(&mut self, shared: &WalShared, full: WalError) -> Result<(), WalError> {
        if self.reserve.release(self.writer.disk()).await? {
            sometimes!("log_uses_its_reserve");
            shared.space.set_reserve_missing(Some(format!("the log's reserve is in use: {full}")));
            return Ok(());
        }
        sometimes!("log_waits_for_room");
        shared.space.set_write_blocked(Some(format!("the log's disk is full: {full}")));
        if self.requests.is_closed() {
            return Err(full);
        }
        sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// Puts a batch into a group: its operations in their order, then the commit mark. The entries that the mark covers are
/// in this group or an earlier one.
fn fill(mut group: WriteGroup, shared: &WalShared, batch: &RequestBatch) -> WriteGroup {
    for operation in &batch.operations {
        match operation {
            WalOperation::Entries(entries) => {
                for entry in entries {
                    group.push(&WalRecord::Entry(entry.clone()));
                }
            }
            WalOperation::Vote(vote) => group.push(&WalRecord::Vote(*vote)),
            WalOperation::Truncate { first } => group.push(&WalRecord::Truncate { first: *first }),
            WalOperation::Purge(upto) => group.push(&WalRecord::Purge(*upto)),
            WalOperation::Close => {}
        }
    }
    let commit = shared.index.lock().commit_position_to_write(batch.last_request);
    if let Some(commit) = commit
        && (!group.is_empty() || batch.closes)
        && group.metadata().committed != Some(commit)
    {
        group.push(&WalRecord::Commit(commit));
    }
    group
}
