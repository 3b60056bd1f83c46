//! Changes that programs make on the host beside the server: by FTP, by cron, in a shell.
//!
//! The storage reports every change in a directory that a client watches or has leased. Changes that were made through
//! the server are dropped ([`echo_filter`]). The others are reported to watching clients, and break the leases on the
//! directory ([`directory_leases`]).

pub mod directory_leases;
mod echo_filter;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::change::Change;
use holdfast_cluster::command::Place;
use holdfast_cluster::state::LeaseId;
use holdfast_proto::types::{AccessMask, CompletionFilter, FileKey, VolumeId};
use holdfast_vfs::{
    DirRef, FileKind, HostChange, HostChanged, OpenAccess, Vfs, VfsResult, VolumePath, WatchScope,
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::echo_filter::{EchoFilter, LogAction};
use crate::session::LocalOpen;
use crate::{Node, places};

/// How often the storage is asked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of directories that a node watches for each [`Purpose`]. In others, clients are notified only of
/// changes made through the server, and get no lease.
const DIRS_MAX: usize = 4096;
/// Maximum number of files that are examined to find the directories below a watched one. In
/// directories that are not found, clients are notified only of changes made through the server.
const LOOKED_AT_MAX: usize = 10_000;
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
pub(super) struct Outside {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    dirs: BTreeMap<FileKey, WatchedDir>,
    /// Volumes that a task polls.
    volumes: BTreeMap<VolumeId, EchoFilter>,
    /// Counts the registrations of directories.
    registrations: u64,
}

/// Why a directory is watched. Each purpose has its own limit, so that one cannot crowd out the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    Notification,
    Lease,
}

#[derive(Debug)]
struct WatchedDir {
    dir: DirRef,
    /// The purpose against whose limit the directory counts.
    purpose: Purpose,
    /// The directories below are watched, too.
    tree: bool,
    /// The storage has begun to report changes.
    is_active: bool,
    /// Leases on the directory that this node has given to clients.
    leases: BTreeSet<LeaseId>,
    /// The leases have to be broken.
    is_stale: bool,
    /// Number of the last registration. A directory that is registered again is not removed for an earlier finding.
    registration: u64,
}

impl State {
    fn dirs_of(&self, volume: VolumeId) -> impl Iterator<Item = &WatchedDir> {
        self.dirs.values().filter(move |watched| watched.dir.key.volume == volume)
    }

    fn has_room(&self, dir: FileKey, purpose: Purpose) -> bool {
        self.dirs.len() < DIRS_MAX
            || self.dirs.contains_key(&dir)
            || self.dirs.values().filter(|watched| watched.purpose == purpose).count() < DIRS_MAX
    }

    /// Adds a directory, or updates its path.
    fn register(&mut self, dir: &DirRef, purpose: Purpose) -> &mut WatchedDir {
        let watched = self.dirs.entry(dir.key).or_insert_with(|| WatchedDir {
            dir: dir.clone(),
            purpose,
            tree: false,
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

    fn record(&mut self, place: &Place, action: LogAction, now: Instant) {
        if place.is_stream() {
            return self.record(&place.of_parent(), LogAction::Modified, now);
        }
        if self.dirs.contains_key(&place.parent)
            && let Some(filter) = self.volumes.get_mut(&place.parent.volume)
        {
            filter.record(place.parent, place.name(), action, now);
        }
    }
}

impl Outside {
    /// Records the names that the log reports as changed.
    pub(super) fn note(&self, changes: &[Change], now: Instant) {
        let mut state = self.state.lock();
        if state.dirs.is_empty() {
            return;
        }
        for change in changes {
            match change {
                Change::Added { place, .. } => state.record(place, LogAction::Added, now),
                Change::Removed { place, .. } => state.record(place, LogAction::Removed, now),
                Change::Modified { place, .. } => state.record(place, LogAction::Modified, now),
                Change::Renamed { from, to, replaced, .. } => {
                    state.record(from, LogAction::Removed, now);
                    if *replaced {
                        state.record(to, LogAction::Removed, now);
                    }
                    state.record(to, LogAction::Added, now);
                }
                Change::Unknown { .. } | Change::Doomed { .. } | Change::Returned { .. } => {}
            }
        }
    }

    /// Holds new changes back. Returns earlier ones that the log has not reported.
    fn filter(&self, volume: VolumeId, new: Vec<HostChange>, read_at: Instant) -> Vec<HostChange> {
        let mut state = self.state.lock();
        let Some(filter) = state.volumes.get_mut(&volume) else { return new };
        let now = Instant::now();
        filter.hold(new, read_at, now);
        filter.release(now)
    }

    fn mark_stale(&self, dir: FileKey) {
        if let Some(watched) = self.state.lock().dirs.get_mut(&dir) {
            watched.is_stale = !watched.leases.is_empty();
        }
    }

    /// Registers a directory for notifications. False if it is watched that way already, or if there are too many.
    fn add(&self, dir: &DirRef, tree: bool) -> bool {
        let mut state = self.state.lock();
        if !state.has_room(dir.key, Purpose::Notification) {
            return false;
        }
        let watched = state.register(dir, Purpose::Notification);
        let is_new = !watched.is_active || tree && !watched.tree;
        watched.tree |= tree;
        is_new
    }
}

/// Lets the watches on a directory also report changes made beside the server, if the volume
/// supports that.
pub fn hear(node: &Arc<Node>, volume: &Arc<dyn Vfs>, open: &LocalOpen, tree: bool) {
    if !volume.hears_of_the_host() {
        return;
    }
    let Some(dir) = directory_of(open) else { return };
    if !node.watches.outside.add(&dir, tree) {
        return;
    }
    start_polling(node, volume);
    let node = Arc::clone(node);
    let volume = Arc::clone(volume);
    tokio::spawn(async move { begin(&node, &*volume, dir, tree).await });
}

fn directory_of(open: &LocalOpen) -> Option<DirRef> {
    let place = open.state.lock().place.clone();
    let path = VolumePath::parse(&place.path).ok()?;
    let mut ancestors = place.ancestors;
    if path != VolumePath::root() {
        ancestors.push(place.parent);
    }
    Some(DirRef { key: open.file, path, ancestors })
}

/// Starts the task that polls a volume, unless it runs. Called after a directory was registered.
fn start_polling(node: &Arc<Node>, volume: &Arc<dyn Vfs>) {
    if let Entry::Vacant(entry) = node.watches.outside.state.lock().volumes.entry(volume.volume()) {
        entry.insert(EchoFilter::new(Instant::now()));
        tokio::spawn(poll(Arc::downgrade(node), Arc::clone(volume)));
    }
}

/// Starts to watch a registered directory in the storage. `None` if it is not watched.
async fn start_watch(node: &Node, volume: &dyn Vfs, dir: &DirRef) -> Option<WatchScope> {
    let scope = volume.watch_host(node.issuer(), dir).await.inspect_err(|error| {
        let path = &dir.path;
        tracing::debug!(%path, %error, "cannot watch a directory for changes made on the host");
    });
    let scope = scope.ok()?;
    if let Some(watched) = node.watches.outside.state.lock().dirs.get_mut(&dir.key) {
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
    let outside = &node.watches.outside;
    let Some(dir) = outside.state.lock().dirs.get(&key).map(|it| it.dir.clone()) else { return };
    let is_active = volume.watch_host(node.issuer(), &dir).await.is_ok();
    if let Some(watched) = outside.state.lock().dirs.get_mut(&key) {
        watched.is_active = is_active;
    }
    outside.mark_stale(key);
}

/// Starts to watch a directory in the storage, and the directories below it if `tree` is set.
async fn begin(node: &Node, volume: &dyn Vfs, dir: DirRef, tree: bool) {
    let mut dirs = VecDeque::from([dir]);
    let mut looks = if tree { LOOKED_AT_MAX } else { 0 };
    while let Some(dir) = dirs.pop_front() {
        if start_watch(node, volume, &dir).await.is_none() || looks == 0 {
            continue;
        }
        match subdirectories(node, volume, &dir, &mut looks).await {
            Ok(below) => {
                let add = |dir: &DirRef| node.watches.outside.add(dir, true);
                dirs.extend(below.into_iter().filter(add));
            }
            Err(error) => {
                tracing::debug!(path = %dir.path, %error, "cannot find the directories to watch");
            }
        }
    }
}

/// The directories in `dir`, as far as `looks` entries may be examined.
async fn subdirectories(
    node: &Node,
    volume: &dyn Vfs,
    dir: &DirRef,
    looks: &mut usize,
) -> VfsResult<Vec<DirRef>> {
    let mut below = Vec::new();
    let opened = volume.open(node.issuer(), &dir.place(), OpenAccess::METADATA).await?;
    let mut after: Option<String> = None;
    loop {
        let listing = opened.list(after.as_deref(), 256.min(*looks)).await?;
        *looks -= listing.entries.len().min(*looks);
        let is_dir = |kind| kind == FileKind::Directory;
        let dirs = listing.entries.iter().filter(|entry| is_dir(entry.stat.kind));
        below.extend(dirs.map(|entry| dir.child_dir(&entry.name, entry.stat.key)));
        after = listing.entries.last().map(|entry| entry.name.clone());
        if listing.end || after.is_none() || *looks == 0 {
            return Ok(below);
        }
    }
}

/// Passes on changes of a volume, as long as one of its directories is watched.
async fn poll(node: Weak<Node>, volume: Arc<dyn Vfs>) {
    let id = volume.volume();
    let mut cursor = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let outside = &node.watches.outside;
        // Without its lease the node must not use the storage, nor send anything to clients.
        let Ok(permit) = node.gate.enter_to_look().await else { continue };
        let read_at = Instant::now();
        let changes = volume.host_changes().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the changes made on the host");
            let missed =
                |it: &WatchedDir| HostChange { dir: it.dir.key, what: HostChanged::Missed };
            outside.state.lock().dirs_of(id).map(missed).collect()
        });
        for added in changes.iter().filter_map(|change| new_dir(outside, change)) {
            follow(&node, &*volume, added).await;
        }
        for change in outside.filter(id, changes, read_at) {
            pass_on(&node, &*volume, change).await;
        }
        let has_dirs = end_unwatched(&node, &*volume).await;
        if !has_dirs {
            return;
        }
        cursor = directory_leases::check_paths(&node, &*volume, cursor).await;
        drop(permit);
        directory_leases::break_stale(&node, id).await;
    }
}

/// The parent and the name of a directory that is new in a watched tree.
fn new_dir(outside: &Outside, change: &HostChange) -> Option<(DirRef, String)> {
    let HostChanged::Added { name, directory: true } = &change.what else { return None };
    let state = outside.state.lock();
    let watched = state.dirs.get(&change.dir).filter(|watched| watched.tree)?;
    Some((watched.dir.clone(), name.clone()))
}

async fn follow(node: &Node, volume: &dyn Vfs, (parent, name): (DirRef, String)) {
    // A directory that is gone again needs no watch.
    let Ok(Some(found)) = volume.lookup(node.issuer(), &parent, &name).await else { return };
    let dir = parent.child_dir(&found.name, found.stat.key);
    if found.stat.kind == FileKind::Directory && node.watches.outside.add(&dir, true) {
        begin(node, volume, dir, true).await;
    }
}

/// Reports a change to the watches, and marks the leases on its directory as stale.
async fn pass_on(node: &Node, volume: &dyn Vfs, change: HostChange) {
    let outside = &node.watches.outside;
    let (dir, is_cached) = match outside.state.lock().dirs.get(&change.dir) {
        Some(watched) => (watched.dir.clone(), !watched.leases.is_empty() && !watched.is_stale),
        None => return,
    };
    let change = match change.what {
        HostChanged::Added { name, directory } => {
            Change::Added { place: places::child(&dir, &name), directory }
        }
        HostChanged::Removed { name, directory } => {
            Change::Removed { place: places::child(&dir, &name), directory }
        }
        HostChanged::Written { name } => {
            if is_reported_otherwise(node, volume, &dir, &name).await {
                return;
            }
            let filter = CompletionFilter::SIZE | CompletionFilter::LAST_WRITE;
            Change::Modified { place: places::child(&dir, &name), filter }
        }
        HostChanged::Metadata { name } => {
            // Watches get no notification, because it is unknown which of their filters would apply.
            if is_cached && !is_reported_otherwise(node, volume, &dir, &name).await {
                outside.mark_stale(dir.key);
            }
            return;
        }
        HostChanged::Missed => Change::Unknown {
            parents: BTreeSet::from([dir.key]),
            above: dir.ancestors.into_iter().collect(),
            filter: CompletionFilter::ALL,
        },
    };
    outside.mark_stale(dir.key);
    node.watches.book.lock().take_in(&change);
}

/// True if the name is gone, which is a change of its own, or if a client has the file or one of its streams open for
/// changes. The change is then taken for that client's, which the log reports.
async fn is_reported_otherwise(node: &Node, volume: &dyn Vfs, dir: &DirRef, name: &str) -> bool {
    let key = match volume.lookup(node.issuer(), dir, name).await {
        Ok(Some(found)) => found.stat.key,
        Ok(None) => return true,
        Err(_) => return false,
    };
    let state = node.cluster.state();
    let files = state.open_streams(key).into_iter().chain([key]).filter_map(|key| state.file(key));
    files.flat_map(|file| file.opens()).any(|open| open.access.intersects(MODIFYING_ACCESS))
}

/// Forgets leases that have ended, and stops watching directories that no client watches or has leased. False if the
/// volume has no other watched directory.
async fn end_unwatched(node: &Node, volume: &dyn Vfs) -> bool {
    let id = volume.volume();
    let outside = &node.watches.outside;
    // The cluster's state has the leases of all registrations up to this one.
    let last_registration = outside.state.lock().registrations;
    let cluster = node.cluster.state();
    let mut unwatched = Vec::new();
    {
        let mut state = outside.state.lock();
        let book = node.watches.book.lock();
        let has_tree_watch = |dir: &FileKey| book.on(*dir).any(|(_, watch)| watch.tree);
        state.dirs.retain(|key, watched| {
            if key.volume != id || watched.registration > last_registration {
                return true;
            }
            watched.leases.retain(|lease| directory_leases::caches_listing(&cluster, *key, *lease));
            watched.is_stale &= !watched.leases.is_empty();
            let is_needed = !watched.leases.is_empty()
                || book.on(*key).next().is_some()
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
    let mut state = outside.state.lock();
    let has_dirs = state.dirs_of(id).next().is_some();
    if !has_dirs {
        state.volumes.remove(&id);
    }
    has_dirs
}
