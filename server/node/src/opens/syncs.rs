//! Makes data stable that was written through an open.
//!
//! A sync can comprise gigabytes, which take a slow disk minutes. Other nodes may wait for the end
//! of the open, or of its session. They get the reply "not now" meanwhile, because only a node that
//! does not reply at all is reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::SessionId;
use holdfast_vfs::VfsResult;
use parking_lot::Mutex;

use crate::Node;
use crate::gate::IoKind;
use crate::opens::file_access;
use crate::request::RequestFailure;
use crate::session::LocalOpen;

/// A sync that takes longer counts as hung. Even writing back all of a machine's cached data takes
/// less.
const HUNG_SYNC_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct SyncTable {
    last_id: u64,
    /// The session of each sync in progress, and its start on the boot clock.
    in_progress: BTreeMap<u64, (SessionId, Duration)>,
}

/// The syncs of one node.
#[derive(Default)]
pub struct SyncTracker(Mutex<SyncTable>);

/// A sync in progress, until this is dropped.
#[must_use = "dropping the guard ends the record of the sync"]
pub struct SyncGuard {
    tracker: Arc<SyncTracker>,
    id: u64,
}

impl SyncTracker {
    /// Records that an open of the session is being synced.
    pub fn begin(self: &Arc<Self>, session: SessionId, now: Duration) -> SyncGuard {
        let mut table = self.0.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.in_progress.insert(id, (session, now));
        SyncGuard { tracker: Arc::clone(self), id }
    }

    /// True if the end of the session may be waiting for a sync.
    pub fn is_syncing(&self, session: SessionId, now: Duration) -> bool {
        let table = self.0.lock();
        let mut in_progress = table.in_progress.values();
        in_progress.any(|(owner, started_at)| {
            *owner == session && now.saturating_sub(*started_at) < HUNG_SYNC_TIMEOUT
        })
    }
}

/// Syncs the data of an open. The caller must have passed the gate.
pub async fn make_stable(node: &Node, open: &LocalOpen) -> VfsResult<()> {
    let _sync_guard = node.syncs.begin(open.session, node.clock.boot());
    open.descriptor.sync().await
}

/// Passes the gate and syncs the data of an open, for a request of its client.
pub async fn flush(node: &Node, open: &LocalOpen) -> Result<(), RequestFailure> {
    let file = file_access::enter(node, open, &IoKind::Other).await?;
    let synced = make_stable(node, open).await;
    file.leave().await?;
    Ok(synced?)
}

impl Drop for SyncGuard {
    fn drop(&mut self) {
        self.tracker.0.lock().in_progress.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_delays_the_end_of_its_session_for_a_limited_time() {
        let tracker = Arc::<SyncTracker>::default();
        let session = SessionId(7);
        let started_at = Duration::from_secs(100);
        let guard = tracker.begin(session, started_at);
        let shorter = tracker.begin(session, started_at);
        drop(shorter);
        assert!(
            tracker.is_syncing(session, started_at + HUNG_SYNC_TIMEOUT - Duration::from_secs(1))
        );
        assert!(!tracker.is_syncing(SessionId(8), started_at));
        assert!(!tracker.is_syncing(session, started_at + HUNG_SYNC_TIMEOUT));
        drop(guard);
        assert!(!tracker.is_syncing(session, started_at));
    }
}
