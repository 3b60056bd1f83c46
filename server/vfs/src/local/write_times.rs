//! Tracks whether the time of a file's last stable write is stable too.
//!
//! `fdatasync` leaves the time out. After a power cut, the file would have its new content and its old time, and a backup
//! would skip it. `fsync` for each write would cost a commit of the journal. So only the first write through a descriptor
//! is synced with its time, which covers small files without a second sync. The others wait for the next `fsync`.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the stable writes through one descriptor.
#[derive(Debug, Default)]
pub(super) struct WriteTimes {
    recorded: AtomicU64,
    synced: AtomicU64,
}

impl WriteTimes {
    /// Records a stable write after its system call. Returns true for the first one.
    pub(super) fn record_write(&self) -> bool {
        self.recorded.fetch_add(1, Ordering::AcqRel) == 0
    }

    pub(super) fn has_unsynced(&self) -> bool {
        self.synced.load(Ordering::Acquire) < self.recorded.load(Ordering::Acquire)
    }

    /// Runs an `fsync`. If it succeeds, it covers the writes that were recorded before it began.
    pub(super) fn track_sync<E>(&self, fsync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let covered = self.recorded.load(Ordering::Acquire);
        fsync()?;
        self.synced.fetch_max(covered, Ordering::AcqRel);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successful_sync_that_begins_after_a_write_covers_it() {
        let times = WriteTimes::default();
        assert!(!times.has_unsynced());
        assert!(times.record_write());
        assert_eq!(times.track_sync(|| Err("failed")), Err("failed"));
        assert!(times.has_unsynced());
        let write_during_sync = || {
            assert!(!times.record_write());
            Ok::<(), &str>(())
        };
        assert_eq!(times.track_sync(write_during_sync), Ok(()));
        assert!(times.has_unsynced());
        assert_eq!(times.track_sync(|| Ok::<(), &str>(())), Ok(()));
        assert!(!times.has_unsynced());
    }
}
