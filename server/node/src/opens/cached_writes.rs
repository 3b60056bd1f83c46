//! Syncs the files of opens that have outlived another process of this host. Their clients cannot reclaim them until the log has
//! the result.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_cluster::command::{Command, OpenRef};
use holdfast_cluster::state::limits::SYNCED_OPENS;
use holdfast_cluster::task;
use holdfast_vfs::{OpenAccess, VfsError};
use tokio::time::sleep;
use tracing::warn;

use crate::opens::file_access::{FileAccessError, is_being_moved};
use crate::opens::teardown::CONCURRENT_SYNCS_MAX;
use crate::request::submit::submit_until_decided;
use crate::{Node, locations};

/// Pause before syncs without a result are repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncResult {
    Stable,
    Lost,
    /// Nothing is lost yet, and a later attempt may succeed.
    Undecided,
}

/// Begins the syncs that the log expects from this node, unless they are under way.
pub fn start_due_syncs(node: &Arc<Node>) {
    if due_opens(node).is_empty() {
        return;
    }
    let node = Arc::clone(node);
    task::spawn(async move {
        if let Ok(_turn) = node.cached_write_syncs.try_lock() {
            sync_due_opens(&node).await;
        }
    });
}

fn due_opens(node: &Node) -> Vec<OpenRef> {
    let state = node.cluster.state();
    state.opens_to_sync(node.cluster.incarnation()).map(|open| open.open_ref()).collect()
}

/// Returns when no sync is due, or the incarnation has ended.
async fn sync_due_opens(node: &Node) {
    loop {
        let opens = due_opens(node);
        if opens.is_empty() || node.gate.enter_for_lookup().await.is_err() {
            return;
        }
        for chunk in opens.chunks(SYNCED_OPENS) {
            sync_and_record(node, chunk).await;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn sync_and_record(node: &Node, opens: &[OpenRef]) {
    let syncs = stream::iter(opens.to_vec()).map(|open| sync(node, open));
    let results: Vec<SyncResult> = syncs.buffered(CONCURRENT_SYNCS_MAX).collect().await;
    let opens_with = |wanted: SyncResult| -> Vec<OpenRef> {
        let pairs = opens.iter().zip(&results);
        pairs.filter(|(_, result)| **result == wanted).map(|(open, _)| *open).collect()
    };
    let stable = opens_with(SyncResult::Stable);
    let lost = opens_with(SyncResult::Lost);
    if !stable.is_empty() || !lost.is_empty() {
        let command = Command::RecordSyncs { stable, lost };
        submit_until_decided(node, command, "the syncs for an ended process").await;
    }
}

async fn sync(node: &Node, open: OpenRef) -> SyncResult {
    match sync_file(node, open).await {
        Ok(result) => result,
        Err(
            FileAccessError::Gate(_)
            | FileAccessError::Cluster(_)
            | FileAccessError::Storage(
                VfsError::Unavailable | VfsError::Fenced | VfsError::TooManyOpenFiles,
            ),
        ) => SyncResult::Undecided,
        Err(FileAccessError::Storage(error)) => {
            warn!(
                open = %open.open, %error,
                "cannot sync a file that an ended process had open: its last writes may be lost, and its open is closed"
            );
            SyncResult::Lost
        }
    }
}

/// Syncs the file through a new descriptor, which covers all that the kernel has cached of it.
async fn sync_file(node: &Node, open: OpenRef) -> Result<SyncResult, FileAccessError> {
    let state = node.cluster.state();
    let Some((key, file, record)) = state.open_with_file(open.open) else {
        return Ok(SyncResult::Undecided);
    };
    let location = record.location.clone();
    let access = if file.is_directory() { OpenAccess::METADATA } else { OpenAccess::READ };
    drop(state);
    let Some(volume) = node.volume(key.volume) else {
        // A moving volume is mounted a moment after its grant.
        let is_configured = node.storage_health.volumes().contains(&key.volume);
        return Ok(if is_configured { SyncResult::Undecided } else { SyncResult::Lost });
    };
    let namespace = volume.enter(&node.gate).await?;
    let file_ref = locations::file_ref(&location, key)?;
    let error = match namespace.open(node.issuer(), &file_ref, access).await {
        Ok(file) => return Ok(file.sync().await.map(|()| SyncResult::Stable)?),
        Err(error) => FileAccessError::Storage(error),
    };
    drop(namespace);
    // The process may have ended in the middle of a rename.
    node.cluster.read_index().await.map_err(|error| FileAccessError::Cluster(error.into()))?;
    let state = node.cluster.state();
    let has_moved = state.open_by_ref(open).is_none_or(|record| record.location != location);
    if has_moved || is_being_moved(&state, key, open) {
        return Ok(SyncResult::Undecided);
    }
    Err(error)
}
