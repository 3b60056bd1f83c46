//! The end of opens on this node: no storage operation begins any more, those under way end,
//! written data is synced, and descriptors are closed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::outcome::Duty;
use holdfast_cluster::sometimes;
use holdfast_proto::types::OpenId;
use holdfast_vfs::{VfsError, VfsResult};
use tracing::{debug, warn};

use crate::opens::file_access::FileAccessError;
use crate::opens::syncs;
use crate::session::LocalOpen;
use crate::{Node, change_notify, duties};

/// Files that are synced at the same time when a session or a process has ended.
pub(crate) const CONCURRENT_SYNCS_MAX: usize = 16;
/// How long a sync is repeated while the storage cannot be reached.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before a sync is repeated.
const SYNC_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Seals opens of this node and waits until their storage operations have ended; no new one begins.
/// Written data is stable then, except through the returned opens, which their clients must not use
/// again. A repeated call does no harm.
pub async fn seal_and_sync(node: &Node, opens: &[Arc<LocalOpen>]) -> Vec<OpenId> {
    for open in opens {
        node.gate.seal(open.open_ref);
    }
    for open in opens {
        node.gate.drain_open(open.open_ref).await;
    }
    let unsynced: Vec<_> = opens.iter().filter(|open| open.descriptor.is_unsynced()).collect();
    let mut failed = Vec::new();
    for chunk in unsynced.chunks(CONCURRENT_SYNCS_MAX) {
        let synced = join_all(chunk.iter().map(|open| final_sync(node, open))).await;
        failed.extend(
            chunk.iter().zip(synced).filter(|(_, ok)| !ok).map(|(open, _)| open.open_ref.open),
        );
    }
    change_notify::report_unclosed_changes(node, opens).await;
    gap::pass(Gap::DrainToRelease).await;
    failed
}

/// Seals and drains an open for its CLOSE, and syncs what was written since `first_sync`. Unlike [`seal_and_sync`] it
/// repeats no sync, because the client gets the error. Whoever else ends the open takes this result as the final one.
///
/// # Errors
/// The gate has refused the sync, or the open [outlives](outlives_error) its error. The sync then has no final result.
pub async fn seal_for_close(
    node: &Node,
    open: &LocalOpen,
    first_sync: VfsResult<()>,
) -> Result<VfsResult<()>, FileAccessError> {
    node.gate.seal_and_drain(open.open_ref).await;
    if !open.descriptor.needs_sync_at_close() {
        return Ok(first_sync);
    }
    let mut result = first_sync;
    let sync = async {
        if result.is_ok() {
            let _permit = node.gate.enter_sealed(open.open_ref).await?;
            result = syncs::make_stable(node, open).await;
        }
        match &result {
            Err(error) if outlives_error(open, error) => {
                Err(FileAccessError::Storage(error.clone()))
            }
            result => Ok(result.is_ok()),
        }
    };
    if !*open.final_sync.get_or_try_init(|| sync).await? && result.is_ok() {
        result = Err(VfsError::SyncFailed(
            "another task has ended the open, and its sync failed".to_owned(),
        ));
    }
    Ok(result)
}

/// True if a CLOSE that meets this error leaves the open to its client, which reclaims it and repeats the CLOSE. Nothing
/// that was acknowledged through the open can be lost with the storage.
pub fn outlives_error(open: &LocalOpen, error: &VfsError) -> bool {
    open.stable_writes && *error == VfsError::Unavailable
}

/// Releases opens whose end is in the log. Closes their descriptors, refuses requests that still
/// wait, and carries out the storage steps that the log has decided. `detached` are the opens that
/// stay in the cluster's state for their client.
pub async fn release(
    node: &Arc<Node>,
    opens: Vec<Arc<LocalOpen>>,
    detached: &[OpenId],
    duties: Vec<Duty>,
) {
    debug!(opens = opens.len(), detached = detached.len(), "opens of a session ended");
    node.watches.remove_for_opens(&opens).await;
    drop(opens);
    for duty in duties {
        // The result is recorded in the log, where waiting requests read it.
        let _ = duties::run(node, &duty).await;
    }
}

/// Syncs the data of a sealed open. False if some of it may be lost.
///
/// The session and another node may end the open at the same time. Both get the result of one sync,
/// because none may reach the storage after either of them has recorded the end.
async fn final_sync(node: &Node, open: &LocalOpen) -> bool {
    // Other nodes that wait for the open get the reply "not now" between two attempts, too.
    let _sync_guard = node.syncs.begin(open.session, node.clock.boot());
    *open.final_sync.get_or_init(|| sync_with_retries(node, open)).await
}

/// False if the sync fails. A node that no longer owns the open cannot determine that, and returns
/// true.
///
/// A storage that cannot be reached has lost nothing yet, so the sync is repeated for a while. The
/// open would otherwise end with its connection although its client was promised that it stays.
async fn sync_with_retries(node: &Node, open: &LocalOpen) -> bool {
    let started_at = node.clock.boot();
    loop {
        let Ok(permit) = node.gate.enter_sealed(open.open_ref).await else { return true };
        let synced = syncs::make_stable(node, open).await;
        drop(permit);
        let is_mount_dead = node.storage_health.is_missing(open.file.volume);
        match synced {
            Ok(()) => return true,
            // Every write that was acknowledged is stable. The sync was for one that failed, which
            // the client repeats.
            Err(_) if open.stable_writes && is_mount_dead => {
                sometimes!("open_outlives_its_mount");
                return true;
            }
            Err(VfsError::Unavailable) if !is_mount_dead && may_retry(node, started_at) => {
                sometimes!("sync_at_the_end_is_repeated");
                node.storage_health.request_probe();
                tokio::time::sleep(SYNC_RETRY_INTERVAL).await;
            }
            Err(error) => {
                warn!(
                    open = %open.open_ref.open, %error,
                    "cannot sync a file: its last writes may be lost, and its open is closed"
                );
                return false;
            }
        }
    }
}

/// True if a sync that has found the storage unavailable since `started_at` is tried again. There
/// is no limit while the whole volume is stalled.
fn may_retry(node: &Node, started_at: Duration) -> bool {
    let now = node.clock.boot();
    now.saturating_sub(started_at) < UNREACHABLE_TIMEOUT || node.storage_health.is_slow(now)
}
