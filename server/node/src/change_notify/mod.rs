//! Directory watches of this node's clients, and the changes that no request has fetched yet
//! ([MS-SMB2] 3.3.1.3).
//!
//! Changes come from the log. Entries that change names report that themselves. Everything else is
//! reported by the entry that ends the open through which it was changed, and before that by
//! `open_files`. Changes without an entry of their own are forwarded to the leader if a tree
//! around them is watched. So a watch reports changes made through any node, in one order.
//!
//! Changes can be unknown: more than is kept, a snapshot in place of entries, changes of a lost
//! node. The client then has to list the directory anew.
//!
//! Changes that programs make on the host are not in the log: see `host_changes`.

mod earlier_steps;
mod events;
mod host_changes;
mod open_files;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::change::{ChangeListener, DirectoryChange};
use holdfast_cluster::command::{ChangedOpen, Command, OpenRef};
use holdfast_cluster::sometimes;
use holdfast_proto::info::notify::FileNotifyInformation;
use holdfast_proto::types::{CompletionFilter, FileKey, OpenId, SessionId};
use holdfast_vfs::name_translation;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::Node;
use crate::connection::PendingRequest;
use crate::limits;
use crate::request::submit::submit_until_decided;
use crate::session::LocalOpen;
pub use earlier_steps::EarlierSteps;
pub use host_changes::{directory_leases, watch_host_changes};
pub use open_files::schedule_report;
use watch::DirectoryWatch;
pub use watch::NotifyResult;

/// How long the end of an open waits until its waiting CHANGE_NOTIFY requests are answered.
const CLEANUP_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// The directory watches of one node.
#[derive(Debug, Default)]
pub struct DirectoryWatches {
    table: Mutex<WatchTable>,
    host_changes: host_changes::HostChangeMonitor,
    reports: open_files::ReportQueue,
}

#[derive(Debug, Default)]
struct WatchTable {
    watches: BTreeMap<(FileKey, OpenRef), DirectoryWatch>,
    /// Number of watches of each session.
    watch_counts: BTreeMap<SessionId, usize>,
    /// Bytes of changes that all watches keep.
    buffered_bytes: usize,
    next_waiter_id: u64,
}

/// Parameters of a CHANGE_NOTIFY request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotifyParameters {
    pub filter: CompletionFilter,
    /// SMB2_WATCH_TREE.
    pub recursive: bool,
    /// OutputBufferLength.
    pub output_length: usize,
    /// The client may count on changes that were made before the request has reached its watch.
    pub is_late: bool,
}

/// A CHANGE_NOTIFY request that waits for changes.
#[derive(Debug)]
struct NotifyWaiter {
    waiter_id: u64,
    output_length: usize,
    result_sender: oneshot::Sender<NotifyResult>,
    pending: Arc<PendingRequest>,
}

/// Held by a waiting CHANGE_NOTIFY request, to receive its result or to withdraw.
#[derive(Debug)]
pub struct PendingNotify {
    key: (FileKey, OpenRef),
    waiter_id: u64,
    pub result: oneshot::Receiver<NotifyResult>,
}

/// Result of [`DirectoryWatches::request_changes`].
#[derive(Debug)]
pub enum WatchOutcome {
    Ready(NotifyResult),
    Pending(PendingNotify),
    /// The session has as many watches as it may have.
    TooManyWatches,
}

/// The waiting requests of watches that were removed.
#[must_use = "the requests are answered once their opens are closed"]
pub struct DetachedWatches {
    waiters: Vec<NotifyWaiter>,
}

impl DetachedWatches {
    /// Answers the requests. [MS-SMB2] 3.3.4.17 does so after the close of the file, and before the response to a CLOSE.
    pub async fn complete(self) {
        let mut notified = Vec::new();
        for waiter in self.waiters {
            // A request that has dropped its receiver has given up.
            if waiter.result_sender.send(NotifyResult::Closed).is_ok() {
                notified.push(waiter.pending);
            }
        }
        let all = join_all(notified.iter().map(|pending| pending.response_queued()));
        // The responses only have to be queued here. A request that is not answered in time ends
        // otherwise.
        let _ = timeout(CLEANUP_RESPONSE_TIMEOUT, all).await;
    }
}

impl DirectoryWatches {
    /// True if a client of this node watches the directory.
    pub fn is_watched(&self, dir: FileKey) -> bool {
        self.table.lock().watches_on(dir).next().is_some()
    }

    /// Handles a request about the directory that `open` has open: returns changes that are already
    /// recorded, or waits for the next ones.
    pub fn request_changes(
        &self,
        open: &LocalOpen,
        parameters: NotifyParameters,
        pending: &Arc<PendingRequest>,
    ) -> WatchOutcome {
        let key = (open.file, open.open_ref);
        self.update_table(key, |table| {
            if !table.watches.contains_key(&key) {
                let count = table.watch_counts.entry(open.session).or_default();
                if *count >= limits::WATCHES_PER_SESSION_MAX {
                    return WatchOutcome::TooManyWatches;
                }
                *count += 1;
            }
            table.next_waiter_id += 1;
            let waiter_id = table.next_waiter_id;
            let watch = table.watches.entry(key).or_insert_with(|| {
                let buffer_size = parameters.output_length.min(limits::CHANGES_PER_OPEN_MAX);
                let mut watch =
                    DirectoryWatch::new(parameters.filter, parameters.recursive, buffer_size);
                if open.open_ref.generation > 1 {
                    // The open comes from another node, which may have watched the directory.
                    // Changes since then are unknown.
                    sometimes!("watched_directory_was_given_back");
                    watch.mark_overflowed();
                }
                watch
            });
            if parameters.is_late {
                watch.mark_overflowed();
            }
            if !watch.has_waiters()
                && let Some(result) = watch.take_result(parameters.output_length)
            {
                return WatchOutcome::Ready(result);
            }
            let (result_sender, result) = oneshot::channel();
            let pending = Arc::clone(pending);
            watch.add_waiter(NotifyWaiter {
                waiter_id,
                output_length: parameters.output_length,
                result_sender,
                pending,
            });
            WatchOutcome::Pending(PendingNotify { key, waiter_id, result })
        })
    }

    /// True if a request through the open has begun a watch on this node.
    pub fn is_watching(&self, open: &LocalOpen) -> bool {
        self.table.lock().watches.contains_key(&(open.file, open.open_ref))
    }

    /// Withdraws a waiting request. Returns its result if there is one already.
    pub fn cancel(&self, mut pending_notify: PendingNotify) -> Option<NotifyResult> {
        let watch = |table: &mut WatchTable| {
            table
                .watches
                .get_mut(&pending_notify.key)
                .is_some_and(|watch| watch.remove_waiter(pending_notify.waiter_id))
        };
        match self.update_table(pending_notify.key, watch) {
            true => None,
            false => pending_notify.result.try_recv().ok(),
        }
    }

    /// Removes the watches of opens that are closed or have moved to another node, and answers their requests.
    pub async fn remove_for_opens(&self, opens: &[Arc<LocalOpen>]) {
        self.detach(opens).complete().await;
    }

    /// Removes the watches of opens that are about to be closed, so that they do not report what their own close changes.
    pub fn detach(&self, opens: &[Arc<LocalOpen>]) -> DetachedWatches {
        let watches = opens.iter().filter(|open| open.directory).filter_map(|open| {
            let key = (open.file, open.open_ref);
            self.update_table(key, |table| table.remove(key, open.session))
        });
        DetachedWatches { waiters: watches.flat_map(DirectoryWatch::into_waiters).collect() }
    }

    /// Runs a change of the tables and updates the count of kept bytes for the watch of `key`.
    fn update_table<T>(
        &self,
        key: (FileKey, OpenRef),
        change: impl FnOnce(&mut WatchTable) -> T,
    ) -> T {
        let mut table = self.table.lock();
        let size = |table: &WatchTable| table.watches.get(&key).map_or(0, DirectoryWatch::len);
        let before = size(&table);
        let result = change(&mut table);
        table.buffered_bytes = table.buffered_bytes - before + size(&table);
        result
    }
}

impl WatchTable {
    fn remove(&mut self, key: (FileKey, OpenRef), session: SessionId) -> Option<DirectoryWatch> {
        let watch = self.watches.remove(&key)?;
        if let Some(count) = self.watch_counts.get_mut(&session) {
            *count -= 1;
            if *count == 0 {
                self.watch_counts.remove(&session);
            }
        }
        Some(watch)
    }

    fn watches_on(
        &self,
        dir: FileKey,
    ) -> impl Iterator<Item = (&(FileKey, OpenRef), &DirectoryWatch)> {
        let open = |number| OpenRef { open: OpenId(number), generation: number };
        self.watches.range((dir, open(0))..=(dir, open(u64::MAX)))
    }

    /// The notifications that each watch gets for a change.
    fn notifications_by_watch(
        &self,
        change: &DirectoryChange,
    ) -> BTreeMap<(FileKey, OpenRef), Vec<FileNotifyInformation>> {
        let mut notifications: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for event in events::events(change) {
            // A watch of the whole share must not reveal the names in other users' recycle bins.
            if crate::recycle_bin::contains(&event.location.path) {
                continue;
            }
            let parent = event.location.listing_directory();
            for (dir, name) in events::ancestors_with_paths(&event.location) {
                let matches_event = |watch: &DirectoryWatch| {
                    let is_in_scope = watch.recursive || dir == parent;
                    is_in_scope && watch.filter.intersects(event.filter) && !watch.has_overflowed()
                };
                for (key, _) in self.watches_on(dir).filter(|(_, watch)| matches_event(watch)) {
                    let name = name_translation::to_client_path(name);
                    let notification = FileNotifyInformation { action: event.action, name };
                    notifications.entry(*key).or_default().push(notification);
                }
            }
        }
        notifications
    }

    fn update(&mut self, key: (FileKey, OpenRef), update: impl FnOnce(&mut DirectoryWatch, usize)) {
        let Some(watch) = self.watches.get_mut(&key) else { return };
        let room = limits::CHANGES_PER_NODE_MAX.saturating_sub(self.buffered_bytes);
        self.buffered_bytes -= watch.len();
        update(watch, room);
        self.buffered_bytes += watch.len();
    }

    fn record_change(&mut self, change: &DirectoryChange) {
        match change {
            DirectoryChange::DeletePending { dir } => {
                let keys: Vec<_> = self.watches_on(*dir).map(|(key, _)| *key).collect();
                keys.into_iter()
                    .for_each(|key| self.update(key, |watch, _| watch.notify_delete_pending()));
            }
            DirectoryChange::Unknown { parents, ancestors, filter } => {
                sometimes!("changes_of_a_lost_node_under_a_watch", !self.watches.is_empty());
                self.mark_overflowed(|dir, watch| {
                    let beneath = watch.recursive && ancestors.contains(&dir);
                    watch.filter.intersects(*filter) && (parents.contains(&dir) || beneath)
                });
            }
            change => {
                for (key, changes) in self.notifications_by_watch(change) {
                    self.update(key, |watch, room| watch.record(changes, room));
                }
            }
        }
    }

    fn mark_overflowed(&mut self, is_affected: impl Fn(FileKey, &DirectoryWatch) -> bool) {
        let affected = self.watches.iter().filter(|((dir, _), watch)| is_affected(*dir, watch));
        let keys: Vec<_> = affected.map(|(key, _)| *key).collect();
        keys.into_iter().for_each(|key| self.update(key, |watch, _| watch.mark_overflowed()));
    }
}

impl ChangeListener for DirectoryWatches {
    fn on_changes(&self, changes: &[DirectoryChange]) {
        self.host_changes.record_log_changes(changes, Instant::now());
        let mut table = self.table.lock();
        if !table.watches.is_empty() {
            changes.iter().for_each(|change| table.record_change(change));
        }
    }

    fn on_changes_missed(&self) {
        self.table.lock().mark_overflowed(|_, _| true);
    }
}

/// Records in the log what was changed through opens that are about to end without a CLOSE. The
/// command of a CLOSE contains its changes itself.
pub async fn report_unclosed_changes(node: &Node, opens: &[Arc<LocalOpen>]) {
    let changed: Vec<ChangedOpen> = opens
        .iter()
        .map(|open| ChangedOpen { open: open.open_ref, changed: open.descriptor.changes() })
        .collect();
    submit_changes(node, changed.clone()).await;
    for (open, reported) in opens.iter().zip(changed) {
        open.descriptor.clear_changes(reported.changed);
    }
}

async fn submit_changes(node: &Node, mut changed: Vec<ChangedOpen>) {
    changed.retain(|open| !open.changed.is_empty());
    for chunk in changed.chunks(limits::CLOSES_PER_ENTRY_MAX) {
        let command = Command::ReportChanges { opens: chunk.to_vec() };
        submit_until_decided(node, command, "changes of files").await;
    }
}
