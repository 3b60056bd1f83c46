//! Directory watches of this node's clients, and the changes that no request has fetched yet
//! ([MS-SMB2] 3.3.1.3).
//!
//! Changes come from the log. Entries that change names report that themselves. Everything else is
//! reported by the entry that ends the open through which it was changed, and before that by
//! [`open_files`]. So a watch reports changes made through any node, in one order.
//!
//! Changes can be unknown: more than is kept, a snapshot in place of entries, changes of a lost
//! node. The client then has to list the directory anew.
//!
//! Changes that programs make on the host are not in the log: see [`outside`].

mod open_files;
mod outside;
mod seen;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::change::{Change, ChangeListener};
use holdfast_cluster::command::{ChangedOpen, Command, OpenRef};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::sometimes;
use holdfast_proto::info::notify::FileNotifyInformation;
use holdfast_proto::types::{CompletionFilter, FileKey, OpenId, SessionId};
use holdfast_vfs::foreign_names;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::Node;
use crate::limits;
use crate::request::Pending;
use crate::request::submit::submit_until_decided;
use crate::session::LocalOpen;
pub use open_files::schedule_report;
pub use outside::{directory_leases, hear};
pub use watch::Told;
use watch::Watch;

/// How long the end of an open waits until its waiting CHANGE_NOTIFY requests are answered.
const ANSWERS_WAIT: Duration = Duration::from_millis(200);

/// The directory watches of one node.
#[derive(Debug, Default)]
pub struct Watches {
    book: Mutex<Book>,
    outside: outside::Outside,
    reports: open_files::ReportQueue,
}

#[derive(Debug, Default)]
struct Book {
    watches: BTreeMap<(FileKey, OpenRef), Watch>,
    /// Number of watches of each session.
    sessions: BTreeMap<SessionId, usize>,
    /// Bytes of changes that all watches keep.
    kept: usize,
    next_ticket: u64,
}

/// Parameters of a CHANGE_NOTIFY request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub filter: CompletionFilter,
    /// SMB2_WATCH_TREE.
    pub tree: bool,
    /// OutputBufferLength.
    pub limit: usize,
}

/// A CHANGE_NOTIFY request that waits for changes.
#[derive(Debug)]
struct Waiter {
    ticket: u64,
    limit: usize,
    answer: oneshot::Sender<Told>,
    pending: Arc<Pending>,
}

/// Held by a waiting CHANGE_NOTIFY request, to receive its result or to withdraw.
#[derive(Debug)]
pub struct Waiting {
    key: (FileKey, OpenRef),
    ticket: u64,
    pub told: oneshot::Receiver<Told>,
}

/// Result of [`Watches::ask`].
#[derive(Debug)]
pub enum Asked {
    Now(Told),
    Later(Waiting),
    /// The session has as many watches as it may have.
    Crowded,
}

impl Watches {
    /// Handles a request about the directory that `open` has open: returns changes that are already
    /// recorded, or waits for the next ones.
    pub fn ask(&self, open: &LocalOpen, wanted: Wanted, pending: &Arc<Pending>) -> Asked {
        let key = (open.file, open.open);
        self.change(key, |book| {
            if !book.watches.contains_key(&key) {
                let held = book.sessions.entry(open.session).or_default();
                if *held >= limits::WATCHES_PER_SESSION_MAX {
                    return Asked::Crowded;
                }
                *held += 1;
            }
            book.next_ticket += 1;
            let ticket = book.next_ticket;
            let watch = book.watches.entry(key).or_insert_with(|| {
                let kept = wanted.limit.min(limits::CHANGES_PER_OPEN_MAX);
                let mut watch = Watch::new(wanted.filter, wanted.tree, kept);
                if open.open.generation > 1 && !planted::is(PlantedBug::WatchMovesSilently) {
                    // The open comes from another node, which may have watched the directory.
                    // Changes since then are unknown.
                    sometimes!("watched_directory_was_given_back");
                    watch.miss();
                }
                watch
            });
            if !watch.is_awaited()
                && let Some(told) = watch.take(wanted.limit)
            {
                return Asked::Now(told);
            }
            let (answer, told) = oneshot::channel();
            let pending = Arc::clone(pending);
            watch.wait(Waiter { ticket, limit: wanted.limit, answer, pending });
            Asked::Later(Waiting { key, ticket, told })
        })
    }

    /// Withdraws a waiting request. Returns its result if there is one already.
    pub fn withdraw(&self, mut waiting: Waiting) -> Option<Told> {
        let watch = |book: &mut Book| {
            book.watches.get_mut(&waiting.key).is_some_and(|watch| watch.withdraw(waiting.ticket))
        };
        match self.change(waiting.key, watch) {
            true => None,
            false => waiting.told.try_recv().ok(),
        }
    }

    /// Removes the watches of opens that are closed or have moved to another node. Waits until
    /// their requests are answered ([MS-SMB2] 3.3.4.17), so that these responses come before what
    /// follows.
    pub async fn end(&self, opens: &[Arc<LocalOpen>]) {
        let mut answered = Vec::new();
        for open in opens.iter().filter(|open| open.directory) {
            let key = (open.file, open.open);
            let watch = self.change(key, |book| book.remove(key, open.session));
            for waiter in watch.into_iter().flat_map(Watch::end) {
                // A request that no longer receives has given up.
                if waiter.answer.send(Told::Closed).is_ok() {
                    answered.push(waiter.pending);
                }
            }
        }
        let all = join_all(answered.iter().map(|pending| pending.answered()));
        // The responses only have to be queued here. A request that is not answered in time ends
        // otherwise.
        let _ = timeout(ANSWERS_WAIT, all).await;
    }

    /// Runs a change of the tables and updates the count of kept bytes for the watch of `key`.
    fn change<T>(&self, key: (FileKey, OpenRef), change: impl FnOnce(&mut Book) -> T) -> T {
        let mut book = self.book.lock();
        let size = |book: &Book| book.watches.get(&key).map_or(0, Watch::len);
        let before = size(&book);
        let result = change(&mut book);
        book.kept = book.kept - before + size(&book);
        result
    }
}

impl Book {
    fn remove(&mut self, key: (FileKey, OpenRef), session: SessionId) -> Option<Watch> {
        let watch = self.watches.remove(&key)?;
        if let Some(held) = self.sessions.get_mut(&session) {
            *held -= 1;
            if *held == 0 {
                self.sessions.remove(&session);
            }
        }
        Some(watch)
    }

    fn on(&self, dir: FileKey) -> impl Iterator<Item = (&(FileKey, OpenRef), &Watch)> {
        let open = |number| OpenRef { open: OpenId(number), generation: number };
        self.watches.range((dir, open(0))..=(dir, open(u64::MAX)))
    }

    /// The notifications that each watch gets for a change.
    fn seen(&self, change: &Change) -> BTreeMap<(FileKey, OpenRef), Vec<FileNotifyInformation>> {
        let mut seen: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for event in seen::events(change) {
            let near = event.place.listed_in();
            for (dir, name) in seen::above(&event.place) {
                let sees = |watch: &Watch| {
                    let is_near = watch.tree || dir == near;
                    is_near && watch.filter.intersects(event.filter) && !watch.has_missed()
                };
                for (key, _) in self.on(dir).filter(|(_, watch)| sees(watch)) {
                    let name = foreign_names::client_path(name);
                    let told = FileNotifyInformation { action: event.action, name };
                    seen.entry(*key).or_default().push(told);
                }
            }
        }
        seen
    }

    fn update(&mut self, key: (FileKey, OpenRef), update: impl FnOnce(&mut Watch, usize)) {
        let Some(watch) = self.watches.get_mut(&key) else { return };
        let room = limits::CHANGES_PER_NODE_MAX.saturating_sub(self.kept);
        self.kept -= watch.len();
        update(watch, room);
        self.kept += watch.len();
    }

    fn take_in(&mut self, change: &Change) {
        match change {
            Change::Doomed { dir } => {
                let doomed: Vec<_> = self.on(*dir).map(|(key, _)| *key).collect();
                doomed.into_iter().for_each(|key| self.update(key, |watch, _| watch.doom()));
            }
            Change::Unknown { parents, above, filter } => {
                sometimes!("changes_of_a_lost_node_under_a_watch", !self.watches.is_empty());
                self.miss(|dir, watch| {
                    let beneath = watch.tree && above.contains(&dir);
                    watch.filter.intersects(*filter) && (parents.contains(&dir) || beneath)
                });
            }
            change => {
                for (key, changes) in self.seen(change) {
                    self.update(key, |watch, room| watch.see(changes, room));
                }
            }
        }
    }

    fn miss(&mut self, is_meant: impl Fn(FileKey, &Watch) -> bool) {
        let meant = self.watches.iter().filter(|((dir, _), watch)| is_meant(*dir, watch));
        let keys: Vec<_> = meant.map(|(key, _)| *key).collect();
        keys.into_iter().for_each(|key| self.update(key, |watch, _| watch.miss()));
    }
}

impl ChangeListener for Watches {
    fn changed(&self, changes: &[Change]) {
        self.outside.note(changes, Instant::now());
        let mut book = self.book.lock();
        if !book.watches.is_empty() {
            changes.iter().for_each(|change| book.take_in(change));
        }
    }

    fn missed(&self) {
        self.book.lock().miss(|_, _| true);
    }
}

/// Records in the log what was changed through opens that are about to end without a CLOSE. The
/// command of a CLOSE contains its changes itself.
pub async fn report(node: &Node, opens: &[Arc<LocalOpen>]) {
    let changed: Vec<ChangedOpen> = opens
        .iter()
        .map(|open| ChangedOpen { open: open.open, changed: open.descriptor.take_changed() })
        .collect();
    submit_changes(node, changed).await;
}

async fn submit_changes(node: &Node, mut changed: Vec<ChangedOpen>) {
    changed.retain(|open| !open.changed.is_empty());
    for some in changed.chunks(limits::CLOSES_PER_ENTRY_MAX) {
        let command = Command::NoteChanges { opens: some.to_vec() };
        submit_until_decided(node, command, "changes of files").await;
    }
}
