//! Counts what this process asks of its volumes. Unlike times, these counts do not depend on the machine.

use std::sync::atomic::{AtomicU64, Ordering};

static JOBS: AtomicU64 = AtomicU64::new(0);
static SYNCS: AtomicU64 = AtomicU64::new(0);

/// The counts since the process has started.
#[derive(Clone, Copy, Debug)]
pub struct StorageWork {
    /// Trips to threads that may block.
    pub jobs: u64,
    /// Calls of `fsync` and its relatives.
    pub syncs: u64,
}

/// Reads the counts.
pub fn storage_work() -> StorageWork {
    StorageWork { jobs: JOBS.load(Ordering::Relaxed), syncs: SYNCS.load(Ordering::Relaxed) }
}

pub(super) fn count_job() {
    JOBS.fetch_add(1, Ordering::Relaxed);
}

pub(super) fn count_sync() {
    SYNCS.fetch_add(1, Ordering::Relaxed);
}
