//! Tracks whether data that was written through an open is stable.

use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_vfs::VfsResult;

/// Counts the writes of one open, and how many of them a finished sync has made stable.
///
/// Invariant: a write counts as unsynced until a sync that began after it has succeeded. A task
/// that ends the open must not take a sync that is still under way for a finished one.
#[derive(Debug, Default)]
pub(super) struct UnsyncedWrites {
    written: AtomicU64,
    synced: AtomicU64,
}

impl UnsyncedWrites {
    /// Records a write that the storage has carried out and not made stable.
    pub fn record_write(&self) {
        self.written.fetch_add(1, Ordering::AcqRel);
    }

    /// True if a write may not be stable.
    pub fn any(&self) -> bool {
        let synced = self.synced.load(Ordering::Acquire);
        synced < self.written.load(Ordering::Acquire)
    }

    /// Runs a sync of the file, and records which writes it has made stable.
    pub async fn track_sync(&self, sync: impl Future<Output = VfsResult<()>>) -> VfsResult<()> {
        let written_before = self.written.load(Ordering::Acquire);
        let result = sync.await;
        match result {
            Ok(()) => _ = self.synced.fetch_max(written_before, Ordering::AcqRel),
            // Linux reports a write error to only one of several syncs that run at the same time.
            Err(_) => self.record_write(),
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;
    use holdfast_vfs::VfsError;

    use super::*;

    fn one_write() -> UnsyncedWrites {
        let writes = UnsyncedWrites::default();
        assert!(!writes.any());
        writes.record_write();
        writes
    }

    #[test]
    fn a_write_is_unsynced_until_a_sync_has_succeeded() {
        let writes = one_write();
        let mut in_progress = Box::pin(writes.track_sync(pending()));
        assert_eq!((&mut in_progress).now_or_never(), None);
        assert!(writes.any());
        drop(in_progress);
        assert!(writes.any());
        let failed = Err(VfsError::Unavailable);
        assert_eq!(writes.track_sync(ready(failed.clone())).now_or_never(), Some(failed));
        assert!(writes.any());
        assert_eq!(writes.track_sync(ready(Ok(()))).now_or_never(), Some(Ok(())));
        assert!(!writes.any());
    }

    #[test]
    fn a_sync_does_not_cover_a_write_that_ends_meanwhile() {
        let writes = one_write();
        let sync = async {
            writes.record_write();
            Ok(())
        };
        assert_eq!(writes.track_sync(sync).now_or_never(), Some(Ok(())));
        assert!(writes.any());
    }
}
