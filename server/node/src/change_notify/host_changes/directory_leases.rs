//! Directory leases on storage that programs on the host change, too.
//!
//! A client with a lease does not list the directory again. By default a lease is therefore granted
//! only while its node watches the directory and sees every change to it.

use std::mem::take;
use std::sync::Arc;

use futures::future::join_all;
use holdfast_cluster::command::{Command, DirectoryLeases};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, LeaseId};
use holdfast_proto::types::{FileKey, LeaseState, VolumeId};
use holdfast_vfs::{DirRef, Vfs, WatchScope};

use super::{WatchPurpose, directory_of, start_polling, start_watch};
use crate::Node;
use crate::session::{DiskTree, LocalOpen};

/// Number of leased directories whose paths are checked in one poll.
const PATH_CHECKS_PER_POLL: usize = 64;
/// Number of breaks that are submitted at a time.
const CONCURRENT_BREAKS: usize = 64;

/// Whether the lease that a CREATE returns is new to its client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseOrigin {
    /// The response grants it.
    New,
    /// The client reconnects or replays, and may have cached the listing.
    Resumed,
}

/// True if a CREATE may request a lease on a directory of this share.
pub fn may_request(tree: &DiskTree) -> bool {
    match tree.settings.directory_leases {
        DirectoryLeases::Always => true,
        DirectoryLeases::Never => false,
        DirectoryLeases::Auto if !tree.volume.supports_host_notifications() => true,
        DirectoryLeases::Auto => tree.volume.watch_scope() == WatchScope::AllHosts,
    }
}

/// Watches a leased directory. Must be called after this node has applied the grant, and before the
/// response. Returns false if changes could go unnoticed: the caller then has to withdraw the
/// lease. A resumed lease is broken instead, because its client may have cached the listing.
pub async fn watch(
    node: &Arc<Node>,
    tree: &DiskTree,
    open: &LocalOpen,
    lease: LeaseId,
    origin: LeaseOrigin,
) -> bool {
    let volume = &tree.volume;
    if tree.settings.directory_leases == DirectoryLeases::Always
        || !volume.supports_host_notifications()
    {
        return true;
    }
    let Some(dir) = directory_of(open) else { return false };
    let monitor = &node.watches.host_changes;
    let was_watched = {
        let mut state = monitor.state.lock();
        if origin == LeaseOrigin::New && !state.has_room(dir.key, WatchPurpose::Lease) {
            tracing::debug!(path = %dir.path, "too many directories are leased: granting no lease");
            return false;
        }
        !state.register(&dir, WatchPurpose::Lease).leases.insert(lease)
    };
    start_polling(node, volume);
    let scope = match volume.enter(&node.gate).await {
        Ok(namespace) => start_watch(node, &*namespace, &dir).await,
        Err(_) => None,
    };
    let is_complete = scope == Some(WatchScope::AllHosts);
    match origin {
        LeaseOrigin::New => is_complete,
        LeaseOrigin::Resumed => {
            // The directory may have changed while no node watched it for this lease.
            if !(was_watched && is_complete) {
                monitor.mark_stale(dir.key);
            }
            true
        }
    }
}

/// True if the lease lets its client cache the listing of `dir`, and no break is ending that.
pub(super) fn caches_listing(state: &ClusterState, dir: FileKey, lease: LeaseId) -> bool {
    state.lease(lease).is_some_and(|(file, lease)| {
        let remaining = lease.breaking.map_or(lease.state, |breaking| breaking.target());
        file == dir && remaining.contains(LeaseState::READ)
    })
}

/// Marks leased directories as stale that were removed or moved, alone or with a directory above
/// them. Their own watches do not report that. Checks the directories after `cursor`, and returns
/// the cursor for the next poll.
pub(super) async fn check_paths(
    node: &Node,
    volume: &dyn Vfs,
    cursor: Option<FileKey>,
) -> Option<FileKey> {
    let monitor = &node.watches.host_changes;
    let dirs: Vec<DirRef> = {
        let state = monitor.state.lock();
        let leased = state.dirs_of(volume.volume()).filter(|watched| !watched.leases.is_empty());
        let unchecked = leased.filter(|watched| Some(watched.dir.key) > cursor);
        unchecked.take(PATH_CHECKS_PER_POLL).map(|watched| watched.dir.clone()).collect()
    };
    for dir in &dirs {
        if volume.stat(node.issuer(), &dir.file_ref()).await.is_err() {
            monitor.mark_stale(dir.key);
        }
    }
    dirs.get(PATH_CHECKS_PER_POLL - 1).map(|last| last.key)
}

/// Breaks the leases on stale directories. If that is not possible now, they stay stale for the
/// next poll.
pub(super) async fn break_stale(node: &Node, volume: VolumeId) {
    let monitor = &node.watches.host_changes;
    let stale: Vec<FileKey> = {
        let mut state = monitor.state.lock();
        let of_volume = state.dirs.iter_mut().filter(|(key, _)| key.volume == volume);
        of_volume.filter_map(|(key, watched)| take(&mut watched.is_stale).then_some(*key)).collect()
    };
    let break_leases = |dir: FileKey| async move {
        let outcome = node.cluster.submit(Command::BreakDirectoryLeases { dir }).await;
        if !matches!(outcome, Ok(Outcome::Done)) {
            tracing::debug!(%dir, ?outcome, "cannot break the leases on a changed directory yet");
            monitor.mark_stale(dir);
        }
    };
    for dirs in stale.chunks(CONCURRENT_BREAKS) {
        join_all(dirs.iter().copied().map(break_leases)).await;
    }
}
