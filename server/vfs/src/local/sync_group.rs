//! Group commit for syncs: concurrent callers share one sync.
//!
//! Invariants:
//! - A caller gets a result only from a sync that began after its call.
//! - A failed sync is final. The data may be lost, and a later sync of the same descriptor would succeed without
//!   writing it. Every later call fails, too.

use std::future::Future;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

use crate::{VfsError, VfsResult};

/// The error of the first sync that failed. It is never cleared.
pub(super) type SyncFailure = OnceLock<VfsError>;

/// Keeps an error if it is the first failure of a sync.
pub(super) fn record_failure(first_failure: &SyncFailure, error: &VfsError) {
    if matches!(error, VfsError::SyncFailed(_)) {
        first_failure.get_or_init(|| error.clone());
    }
}

/// Syncs of one kind of one descriptor, or of one directory.
#[derive(Debug, Default)]
pub(super) struct SyncGroup {
    /// Number of calls so far.
    requested: AtomicU64,
    /// The last call that a successful sync has served.
    served: Mutex<u64>,
}

impl SyncGroup {
    /// Runs `sync` on this thread, unless another sync is running or has failed. True if it has succeeded. It serves no other
    /// caller, because the mount monitor confirms it only when the job ends.
    pub(super) fn try_sync_alone(
        &self,
        first_failure: &SyncFailure,
        sync: impl FnOnce() -> VfsResult<()>,
    ) -> bool {
        let Ok(_turn) = self.served.try_lock() else { return false };
        first_failure.get().is_none()
            && sync().inspect_err(|failure| record_failure(first_failure, failure)).is_ok()
    }

    /// Returns when a sync that began after this call has ended. Runs `sync` unless another caller's
    /// sync serves this call, too. The first failure is stored in `first_failure`, and all later calls return it.
    pub(super) async fn sync<F>(
        &self,
        first_failure: &SyncFailure,
        sync: impl FnOnce() -> F,
    ) -> VfsResult<()>
    where
        F: Future<Output = VfsResult<()>>,
    {
        let ticket = self.requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut served = self.served.lock().await;
        if let Some(failure) = first_failure.get() {
            return Err(failure.clone());
        }
        if *served >= ticket {
            return Ok(());
        }
        let last_covered = self.requested.load(Ordering::SeqCst);
        match sync().await {
            Ok(()) => {
                *served = last_covered;
                Ok(())
            }
            Err(failure) => {
                record_failure(first_failure, &failure);
                Err(failure)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn many_callers_share_few_syncs() {
        let group = Arc::new(SyncGroup::default());
        let first_failure = Arc::new(SyncFailure::new());
        let runs = Arc::new(AtomicUsize::new(0));
        let callers: Vec<_> = (0..64)
            .map(|_| {
                let group = group.clone();
                let first_failure = first_failure.clone();
                let runs = runs.clone();
                tokio::spawn(async move {
                    group
                        .sync(&first_failure, || async {
                            runs.fetch_add(1, Ordering::SeqCst);
                            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                            Ok(())
                        })
                        .await
                })
            })
            .collect();
        for caller in callers {
            caller.await.unwrap().unwrap();
        }
        assert!(runs.load(Ordering::SeqCst) < 32);
    }

    #[tokio::test]
    async fn a_sync_alone_yields_to_another_one_and_its_failure_is_final() {
        let group = SyncGroup::default();
        let first_failure = SyncFailure::new();
        let beside_another = || async {
            assert!(!group.try_sync_alone(&first_failure, || unreachable!()));
            Ok(())
        };
        group.sync(&first_failure, beside_another).await.unwrap();
        assert!(group.try_sync_alone(&first_failure, || Ok(())));
        let failure = VfsError::SyncFailed("broken".into());
        assert!(!group.try_sync_alone(&first_failure, || Err(failure.clone())));
        assert!(!group.try_sync_alone(&first_failure, || Ok(())));
        assert_eq!(group.sync(&first_failure, || std::future::ready(Ok(()))).await, Err(failure));
    }

    #[tokio::test]
    async fn a_failed_sync_is_final() {
        let group = SyncGroup::default();
        let first_failure = SyncFailure::new();
        let failure = VfsError::SyncFailed("broken".into());
        let first = group.sync(&first_failure, || std::future::ready(Err(failure.clone()))).await;
        assert_eq!(first, Err(failure.clone()));
        let second = group.sync(&first_failure, || std::future::ready(Ok(()))).await;
        assert_eq!(second, Err(failure));
    }
}
