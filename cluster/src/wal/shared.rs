//! The state that the handles of a log share with its flusher.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::index::{DiskBody, LogIndex, SegmentOffset};
use super::record::{self, WalRecord};
use super::space::SpaceTracker;
use super::{LogPosition, SharedIndex, WalError, WalIdentity, segment};
use crate::blocking::blocking;
use crate::disk::Disk;
use crate::durations::DurationHistogram;
use crate::sometimes;

/// What the handles and the flusher share. Locks are taken in the order of declaration.
pub(super) struct WalShared {
    pub(super) index: SharedIndex,
    pub(super) space: SpaceTracker,
    /// The number of the last request that is durable, or never will be.
    pub(super) completed_requests: AtomicU64,
    sync_micros: AtomicU64,
    /// The durations of all groups, for monitoring.
    pub(super) sync_latencies: Arc<DurationHistogram>,
    failure: Mutex<Option<WalError>>,
    failed: Notify,
    disk: Arc<dyn Disk>,
    identity: WalIdentity,
}

impl WalShared {
    pub(super) fn new(index: LogIndex, disk: Arc<dyn Disk>, identity: WalIdentity) -> Self {
        Self {
            index: Mutex::new(index),
            space: SpaceTracker::default(),
            completed_requests: AtomicU64::new(0),
            sync_micros: AtomicU64::new(0),
            sync_latencies: Arc::default(),
            failure: Mutex::new(None),
            failed: Notify::new(),
            disk,
            identity,
        }
    }

    /// How many requests are settled: durable, or failed for good.
    pub(super) fn completed_requests(&self) -> u64 {
        self.completed_requests.load(Ordering::Acquire)
    }

    pub(super) fn sync_time(&self) -> Duration {
        Duration::from_micros(self.sync_micros.load(Ordering::Relaxed))
    }

    /// Includes the duration of one group in the average. Called only by the flusher.
    pub(super) fn record_sync(&self, took: Duration) {
        self.sync_latencies.record(took);
        let before = self.sync_micros.load(Ordering::Relaxed);
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX / 16);
        self.sync_micros.store((before * 15 + took) / 16, Ordering::Relaxed);
    }

    /// How many bytes the disk has left.
    pub(super) async fn free_bytes(&self) -> Result<u64, WalError> {
        let disk = self.disk.clone();
        run_on_disk(self.disk.clone(), async move { disk.free_bytes().await })
            .await?
            .map_err(WalError::io("asking for the log's free space"))
    }

    /// The failure that ended the log; none while it works.
    pub(super) fn failure(&self) -> Option<WalError> {
        self.failure.lock().clone()
    }

    pub(super) async fn failed(&self) -> WalError {
        loop {
            let failed = self.failed.notified();
            let mut failed = std::pin::pin!(failed);
            failed.as_mut().enable();
            if let Some(failure) = self.failure() {
                return failure;
            }
            failed.await;
        }
    }

    pub(super) fn fail(&self, failure: WalError) {
        self.failure.lock().get_or_insert(failure);
        self.failed.notify_waiters();
    }

    /// Reads an entry's body back from its segment.
    pub(super) async fn read_back(
        &self,
        position: LogPosition,
        location: SegmentOffset,
        from: DiskBody,
    ) -> Result<bytes::Bytes, WalError> {
        sometimes!("entry_is_read_back_from_the_disk");
        let name = segment::name(location.segment);
        let Some(file) = from.file else {
            return Err(WalError::corrupt(&name, location.offset, "the segment is not open"));
        };
        let size = record::entry_size(from.length);
        let reading = async move { file.read_at(location.offset, size).await };
        let bytes = run_on_disk(self.disk.clone(), reading)
            .await?
            .map_err(WalError::io(format!("reading {name}")))?;
        let salt = segment::salt(self.identity, location.segment);
        match record::decode(&bytes, location.offset, 0, salt).map(|found| found.record) {
            Ok(WalRecord::Entry(entry)) if entry.position == position => Ok(entry.body),
            _ => Err(WalError::corrupt(&name, location.offset, "an entry does not read back")),
        }
    }
}

/// Runs a piece of disk work for a caller that must not block.
pub(super) async fn run_on_disk<T: Send + 'static>(
    disk: Arc<dyn Disk>,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, WalError> {
    if !disk.is_blocking() {
        return Ok(work.await);
    }
    // Calls of a disk that blocks are complete when they return.
    blocking(move || work.now_or_never())
        .await
        .and_then(|done| done.ok_or_else(|| io::Error::other("a blocking disk did not block")))
        .map_err(WalError::io("running disk work"))
}
