//! Changes that programs make directly on the host, bypassing the server: by FTP, by cron, in a
//! shell.
//!
//! The storage reports every change in a directory that a client watches or has leased. Changes
//! that were made through the server are dropped ([`echo_filter`]). The others are reported to
//! watching clients, and break the leases on the directory ([`directory_leases`]).

pub mod directory_leases;
mod echo_filter;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::FileLocation;
use holdfast_cluster::state::LeaseId;
use holdfast_cluster::task;
use holdfast_proto::types::{AccessMask, CompletionFilter, FileKey, VolumeId};
use holdfast_vfs::{
    DirRef, FileKind, HostChange, HostChangeKind, OpenAccess, Vfs, VfsResult, VolumePath,
    WatchScope,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::echo_filter::{EchoFilter, LoggedAction};
use crate::session::LocalOpen;
use crate::volume::Volume;
use crate::{Node, locations};

/// How often the storage is polled for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of directories that a node watches for each [`WatchPurpose`]. In others, clients
/// are notified only of changes made through the server, and get no lease.
const DIRS_MAX: usize = 4096;
/// Maximum number of files that are examined to find the directories below a watched one. In
/// directories that are not found, clients are notified only of changes made through the server.
const SCANNED_ENTRIES_MAX: usize = 10_000;
/// Rights by which a client changes a file's data or metadata.
const MODIFYING_ACCESS: AccessMask = AccessMask(
    AccessMask::WRITE_DATA.0
        | AccessMask::APPEND_DATA.0
        | AccessMask::WRITE_ATTRIBUTES.0
        | AccessMask::WRITE_EA.0
        | AccessMask::WRITE_DAC.0
        | AccessMask::WRITE_OWNER.0,
);

/// State of one node's search for changes that were not made through the server.
#[derive(Debug, Default)]
pub(super) struct HostChangeMonitor {
    state: Mutex<MonitorState>,
}

#[derive(Debug, Default)]
struct MonitorState {
    dirs: BTreeMap<FileKey, WatchedDir>,
    /// Volumes that a task polls.
    echo_filters: BTreeMap<VolumeId, EchoFilter>,
    /// Counts the registrations of directories.
    registrations: u64,
}

/// Why a directory is watched. Each purpose has its own limit, so that one cannot crowd out the
/// other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WatchPurpose {
    Notification,
    Lease,
}

/// Whether a watch includes subdirectories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WatchDepth {
    Directory,
    Tree,
}

#[derive(Debug)]
struct WatchedDir {
    dir: DirRef,
    /// The purpose against whose limit the directory counts.
    purpose: WatchPurpose,
    /// The directories below are watched, too.
    recursive: bool,
    /// The storage has begun to report changes.
    is_active: bool,
    /// Leases on the directory that this node has given to clients.
    leases: BTreeSet<LeaseId>,
    /// The leases have to be broken.
    is_stale: bool,
    /// Number of the last registration. A directory that is registered again is not removed for an
    /// earlier finding.
    registration: u64,
}

impl MonitorState {
    fn dirs_of(&self, volume: VolumeId) -> impl Iterator<Item = &WatchedDir> {
        self.dirs.values().filter(move |watched| watched.dir.key.volume == volume)
    }

    fn has_room(&self, dir: FileKey, purpose: WatchPurpose) -> bool {
        self.dirs.len() < DIRS_MAX
            || self.dirs.contains_key(&dir)
            || self.dirs.values().filter(|watched| watched.purpose == purpose).count() < DIRS_MAX
    }

    /// Adds a directory, or updates its path.
    fn register(&mut self, dir: &DirRef, purpose: WatchPurpose) -> &mut WatchedDir {
        let watched = self.dirs.entry(dir.key).or_insert_with(|| WatchedDir {
            dir: dir.clone(),
            purpose,
            recursive: false,
            is_active: false,
            leases: BTreeSet::new(),
            is_stale: false,
            registration: 0,
        });
        self.registrations += 1;
        watched.registration = self.registrations;
        watched.dir.clone_from(dir);
        watched
    }

    fn record(&mut self, location: &FileLocation, action: LoggedAction, now: Instant) {
        if location.is_stream() {
            return self.record(&location.parent_location(), LoggedAction::Modified, now);
        }
        if self.dirs.contains_key(&location.parent)
            && let Some(filter) = self.echo_filters.get_mut(&location.parent.volume)
        {
            filter.record(location.parent, location.name(), action, now);
        }
    }
}

impl HostChangeMonitor {
    /// Records the names that the log reports as changed.
    pub(super) fn record_log_changes(&self, changes: &[DirectoryChange], now: Instant) {
        let mut state = self.state.lock();
        if state.dirs.is_empty() {
            return;
        }
        for change in changes {
            match change {
                DirectoryChange::Added { location, .. } => {
                    state.record(location, LoggedAction::Added, now)
                }
                DirectoryChange::Removed { location, .. } => {
                    state.record(location, LoggedAction::Removed, now)
                }
                DirectoryChange::Modified { location, .. } => {
                    state.record(location, LoggedAction::Modified, now)
                }
                DirectoryChange::Renamed { from, to, replaced, .. } => {
                    state.record(from, LoggedAction::Removed, now);
                    if *replaced {
                        state.record(to, LoggedAction::Removed, now);
                    }
                    state.record(to, LoggedAction::Added, now);
                }
                DirectoryChange::Unknown { .. }
                | DirectoryChange::DeletePending { .. }
                | DirectoryChange::TreeRestored { .. }
                | DirectoryChange::DelegationReturned { .. } => {}
            }
        }
    }

    /// Holds new changes back. Returns earlier ones that the log has not reported.
    fn filter_echoes(
        &self,
        volume: VolumeId,
        new: Vec<HostChange>,
        read_at: Instant,
    ) -> Vec<HostChange> {
        let mut state = self.state.lock();
        let Some(filter) = state.echo_filters.get_mut(&volume) else { return new };
        let now = Instant::now();
        filter.delay_changes(new, read_at, now);
        filter.take_due(now)
    }

    fn mark_stale(&self, dir: FileKey) {
        if let Some(watched) = self.state.lock().dirs.get_mut(&dir) {
            watched.is_stale = !watched.leases.is_empty();
        }
    }

    /// Registers a directory for notifications. False if it is watched that way already, or if
    /// there are too many.
    fn add(&self, dir: &DirRef, depth: WatchDepth) -> bool {
        let recursive = depth == WatchDepth::Tree;
        let mut state = self.state.lock();
        if !state.has_room(dir.key, WatchPurpose::Notification) {
            return false;
        }
        let watched = state.register(dir, WatchPurpose::Notification);
        let is_new = !watched.is_active || recursive && !watched.recursive;
        watched.recursive |= recursive;
        is_new
    }
}

impl super::DirectoryWatches {
    /// Called when a volume is unmounted. The storage's watches end with the mount.
    pub(crate) fn forget_volume(&self, volume: VolumeId) {
        self.host_changes.state.lock().dirs.retain(|dir, _| dir.volume != volume);
    }
}

/// Lets the watches on a directory also report changes made directly on the host, if the volume
/// supports that.
pub fn watch_host_changes(node: &Arc<Node>, volume: &Volume, open: &LocalOpen, recursive: bool) {
    if !volume.supports_host_notifications() {
        return;
    }
    let Some(dir) = directory_of(open) else { return };
    let depth = if recursive { WatchDepth::Tree } else { WatchDepth::Directory };
    if !node.watches.host_changes.add(&dir, depth) {
        return;
    }
    start_polling(node, volume);
    let node = Arc::clone(node);
    let volume = volume.clone();
    task::spawn(async move {
        // The gate is closed once this incarnation ends, and its watches end with it.
        if let Ok(namespace) = volume.enter(&node.gate).await {
            start_watches(&node, &*namespace, dir, depth).await;
        }
    });
}

fn directory_of(open: &LocalOpen) -> Option<DirRef> {
    let location = open.state.lock().location.clone();
    let path = VolumePath::parse(&location.path).ok()?;
    let mut ancestors = location.ancestors.to_vec();
    if path != VolumePath::root() {
        ancestors.push(location.parent);
    }
    Some(DirRef { key: open.file, path, ancestors })
}

/// Starts the task that polls a volume, unless it runs. Called after a directory was registered.
fn start_polling(node: &Arc<Node>, volume: &Volume) {
    if let Entry::Vacant(entry) =
        node.watches.host_changes.state.lock().echo_filters.entry(volume.id())
    {
        entry.insert(EchoFilter::new(Instant::now()));
        task::spawn(poll_volume(Arc::downgrade(node), volume.id()));
    }
}

/// Starts to watch a registered directory in the storage. `None` if it is not watched.
async fn start_watch(node: &Node, volume: &dyn Vfs, dir: &DirRef) -> Option<WatchScope> {
    let scope = volume.watch_host(node.issuer(), dir).await.inspect_err(|error| {
        let path = &dir.path;
        tracing::debug!(%path, %error, "cannot watch a directory for changes made on the host");
    });
    let scope = scope.ok()?;
    if let Some(watched) = node.watches.host_changes.state.lock().dirs.get_mut(&dir.key) {
        watched.is_active = true;
        return Some(scope);
    }
    stop_watch(node, volume, dir.key).await;
    None
}

/// Ends the storage's watch of a directory that is no longer registered.
async fn stop_watch(node: &Node, volume: &dyn Vfs, key: FileKey) {
    volume.unwatch_host(key).await;
    // If the directory was registered again meanwhile, this may have ended the new watch.
    let monitor = &node.watches.host_changes;
    let Some(dir) = monitor.state.lock().dirs.get(&key).map(|it| it.dir.clone()) else { return };
    let is_active = volume.watch_host(node.issuer(), &dir).await.is_ok();
    if let Some(watched) = monitor.state.lock().dirs.get_mut(&key) {
        watched.is_active = is_active;
    }
    monitor.mark_stale(key);
}

/// Starts to watch a directory in the storage, and the directories below it for
/// [`WatchDepth::Tree`].
async fn start_watches(node: &Node, volume: &dyn Vfs, dir: DirRef, depth: WatchDepth) {
    let mut dirs = VecDeque::from([dir]);
    let mut scan_budget = if depth == WatchDepth::Tree { SCANNED_ENTRIES_MAX } else { 0 };
    while let Some(dir) = dirs.pop_front() {
        if start_watch(node, volume, &dir).await.is_none() || scan_budget == 0 {
            continue;
        }
        match subdirectories(node, volume, &dir, &mut scan_budget).await {
            Ok(subdirs) => {
                let add = |dir: &DirRef| node.watches.host_changes.add(dir, WatchDepth::Tree);
                dirs.extend(subdirs.into_iter().filter(add));
            }
            Err(error) => {
                tracing::debug!(path = %dir.path, %error, "cannot find the directories to watch");
            }
        }
    }
}

/// The directories in `dir`, as far as `scan_budget` entries may be examined.
async fn subdirectories(
    node: &Node,
    volume: &dyn Vfs,
    dir: &DirRef,
    scan_budget: &mut usize,
) -> VfsResult<Vec<DirRef>> {
    let mut subdirs = Vec::new();
    let opened = volume.open(node.issuer(), &dir.file_ref(), OpenAccess::METADATA).await?;
    let mut after: Option<String> = None;
    loop {
        let listing = opened.list(after.as_deref(), 256.min(*scan_budget)).await?;
        *scan_budget -= listing.entries.len().min(*scan_budget);
        let is_dir = |kind| kind == FileKind::Directory;
        let dirs = listing.entries.iter().filter(|entry| is_dir(entry.stat.kind));
        subdirs.extend(dirs.map(|entry| dir.child_dir(&entry.name, entry.stat.key)));
        after = listing.entries.last().map(|entry| entry.name.clone());
        if listing.is_at_end || after.is_none() || *scan_budget == 0 {
            return Ok(subdirs);
        }
    }
}

/// Passes on changes of a volume, as long as one of its directories is watched.
async fn poll_volume(node: Weak<Node>, id: VolumeId) {
    let mut cursor = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let monitor = &node.watches.host_changes;
        let Some(volume) = node.volume(id) else { continue };
        // Without its lease the node must not use the storage, nor send anything to clients.
        let Ok(namespace) = volume.enter(&node.gate).await else { continue };
        let read_at = Instant::now();
        let changes = namespace.host_changes().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the changes made on the host");
            let missed =
                |it: &WatchedDir| HostChange { dir: it.dir.key, kind: HostChangeKind::Overflow };
            monitor.state.lock().dirs_of(id).map(missed).collect()
        });
        for added in changes.iter().filter_map(|change| added_subdirectory(monitor, change)) {
            watch_added_subdirectory(&node, &*namespace, added).await;
        }
        for change in monitor.filter_echoes(id, changes, read_at) {
            report_change(&node, &*namespace, change).await;
        }
        let has_dirs = remove_unneeded_watches(&node, &*namespace).await;
        if !has_dirs {
            return;
        }
        cursor = directory_leases::check_paths(&node, &*namespace, cursor).await;
        drop(namespace);
        directory_leases::break_stale(&node, id).await;
    }
}

/// The parent and the name of a directory that is new in a watched tree.
fn added_subdirectory(
    monitor: &HostChangeMonitor,
    change: &HostChange,
) -> Option<(DirRef, String)> {
    let HostChangeKind::Added { name, is_directory: true } = &change.kind else { return None };
    let state = monitor.state.lock();
    let watched = state.dirs.get(&change.dir).filter(|watched| watched.recursive)?;
    Some((watched.dir.clone(), name.clone()))
}

async fn watch_added_subdirectory(node: &Node, volume: &dyn Vfs, (parent, name): (DirRef, String)) {
    // A directory that is gone again needs no watch.
    let Ok(Some(found)) = volume.lookup(node.issuer(), &parent, &name).await else { return };
    let dir = parent.child_dir(&found.name, found.stat.key);
    if found.stat.kind == FileKind::Directory
        && node.watches.host_changes.add(&dir, WatchDepth::Tree)
    {
        start_watches(node, volume, dir, WatchDepth::Tree).await;
    }
}

/// Reports a change to the watches, and marks the leases on its directory as stale.
async fn report_change(node: &Node, volume: &dyn Vfs, change: HostChange) {
    let monitor = &node.watches.host_changes;
    let (dir, is_cached) = match monitor.state.lock().dirs.get(&change.dir) {
        Some(watched) => (watched.dir.clone(), !watched.leases.is_empty() && !watched.is_stale),
        None => return,
    };
    let change = match change.kind {
        HostChangeKind::Added { name, is_directory } => DirectoryChange::Added {
            location: locations::child(&dir, &name),
            directory: is_directory,
        },
        HostChangeKind::Removed { name, is_directory } => DirectoryChange::Removed {
            location: locations::child(&dir, &name),
            directory: is_directory,
        },
        HostChangeKind::Written { name } => {
            if is_reported_elsewhere(node, volume, &dir, &name).await {
                return;
            }
            let filter = CompletionFilter::SIZE | CompletionFilter::LAST_WRITE;
            DirectoryChange::Modified { location: locations::child(&dir, &name), filter }
        }
        HostChangeKind::Metadata { name } => {
            // Watches get no notification, because it is unknown which of their filters would
            // apply.
            if is_cached && !is_reported_elsewhere(node, volume, &dir, &name).await {
                monitor.mark_stale(dir.key);
            }
            return;
        }
        HostChangeKind::Overflow => DirectoryChange::Unknown {
            parents: BTreeSet::from([dir.key]),
            ancestors: dir.ancestors.into_iter().collect(),
            filter: CompletionFilter::ALL,
        },
    };
    monitor.mark_stale(dir.key);
    node.watches.table.lock().record_change(&change);
}

/// True if the name is gone, which is a change of its own, or if a client has the file or one of
/// its streams open for changes. The change is then taken for that client's, which the log reports.
async fn is_reported_elsewhere(node: &Node, volume: &dyn Vfs, dir: &DirRef, name: &str) -> bool {
    let key = match volume.lookup(node.issuer(), dir, name).await {
        Ok(Some(found)) => found.stat.key,
        Ok(None) => return true,
        Err(_) => return false,
    };
    let state = node.cluster.state();
    let files = state.open_streams(key).into_iter().chain([key]).filter_map(|key| state.file(key));
    files.flat_map(|file| file.opens()).any(|open| open.access.intersects(MODIFYING_ACCESS))
}

/// Forgets leases that have ended, and stops watching directories that no client watches or has
/// leased. False if the volume has no other watched directory.
async fn remove_unneeded_watches(node: &Node, volume: &dyn Vfs) -> bool {
    let id = volume.volume();
    let monitor = &node.watches.host_changes;
    // The cluster's state has the leases of all registrations up to this one.
    let last_registration = monitor.state.lock().registrations;
    let cluster = node.cluster.state();
    let mut unwatched = Vec::new();
    {
        let mut state = monitor.state.lock();
        let table = node.watches.table.lock();
        let has_tree_watch =
            |dir: &FileKey| table.watches_on(*dir).any(|(_, watch)| watch.recursive);
        state.dirs.retain(|key, watched| {
            if key.volume != id || watched.registration > last_registration {
                return true;
            }
            watched.leases.retain(|lease| directory_leases::caches_listing(&cluster, *key, *lease));
            watched.is_stale &= !watched.leases.is_empty();
            let is_needed = !watched.leases.is_empty()
                || table.watches_on(*key).next().is_some()
                || watched.dir.ancestors.iter().any(has_tree_watch);
            if !is_needed {
                unwatched.push(*key);
            }
            is_needed
        });
    }
    drop(cluster);
    for dir in unwatched {
        stop_watch(node, volume, dir).await;
    }
    let mut state = monitor.state.lock();
    let has_dirs = state.dirs_of(id).next().is_some();
    if !has_dirs {
        state.echo_filters.remove(&id);
    }
    has_dirs
}
