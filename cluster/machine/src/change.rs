//! Changes that log entries make in directories, for clients that watch these ([MS-FSA] 2.1.4.1).
//!
//! Each replica reports a change once, when it applies the entry, and does not store it. All nodes therefore report the
//! same changes in the same order. A watch that may have missed changes is notified of that.
//!
//! Changes beneath the watch of a tree that have no entry of their own travel in a [`ChangeReport`].

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use holdfast_proto::types::{CompletionFilter, FileKey};

use crate::command::{FileLocation, IntentId, NodeIncarnation};
use crate::state::DelegationScope;

/// A change, with the names that it concerns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DirectoryChange {
    /// A name was added.
    Added { location: FileLocation, directory: bool },
    /// A name was removed.
    Removed { location: FileLocation, directory: bool },
    /// A file or directory was renamed. `replaced`: another file had the new name before.
    Renamed { from: FileLocation, to: FileLocation, directory: bool, replaced: bool },
    /// The file at `location` was modified. `filter` lists the kinds of change.
    Modified { location: FileLocation, filter: CompletionFilter },
    /// The directory is delete pending. Watches on it report that, and nothing after it.
    DeletePending { dir: FileKey },
    /// The delegation of `dir` has ended. Other nodes have learnt only those of its holder's changes that were watched.
    DelegationReturned { dir: FileKey, scope: DelegationScope },
    /// A restore has changed the names in `dir`, and in any directories beneath it. Other changes report that to watches.
    TreeRestored { dir: FileKey },
    /// Changes that no node can report exactly, for example because their node has failed. Anything in `parents` may
    /// have had the kinds of change in `filter`. `ancestors` are the directories above `parents`.
    Unknown { parents: BTreeSet<FileKey>, ancestors: BTreeSet<FileKey>, filter: CompletionFilter },
}

impl DirectoryChange {
    /// Anything may have changed in the directory `dir`, which is at `location`.
    pub fn unknown_in(dir: FileKey, location: &FileLocation) -> DirectoryChange {
        DirectoryChange::Unknown {
            parents: BTreeSet::from([dir]),
            ancestors: location.enclosing_directories().chain([dir]).collect(),
            filter: CompletionFilter::ALL,
        }
    }

    /// The directories whose recursive watches may report the change.
    pub fn enclosing_directories(&self) -> Vec<FileKey> {
        match self {
            DirectoryChange::Added { location, .. }
            | DirectoryChange::Removed { location, .. }
            | DirectoryChange::Modified { location, .. } => {
                location.enclosing_directories().collect()
            }
            DirectoryChange::Renamed { from, to, .. } => {
                from.enclosing_directories().chain(to.enclosing_directories()).collect()
            }
            DirectoryChange::Unknown { parents, ancestors, .. } => {
                parents.union(ancestors).copied().collect()
            }
            DirectoryChange::DeletePending { .. }
            | DirectoryChange::DelegationReturned { .. }
            | DirectoryChange::TreeRestored { .. } => Vec::new(),
        }
    }
}

/// A change whose client gets its response without a log entry that reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedChange {
    pub change: DirectoryChange,
    /// The staged create that has made the change, and whose end must not report it again. None for a delegated decision.
    pub staged_intent: Option<IntentId>,
}

/// Changes that a node forwards to the leader, which attaches them to its next log entry. They do not affect the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeReport {
    pub sender: NodeIncarnation,
    /// Grows with each report of the sender, which has one under way at a time. Replicas recognise a repetition by it.
    pub sequence: u64,
    pub changes: Vec<ForwardedChange>,
    /// The trees around the changes that the sender's own clients watch. The sender notifies these clients itself, and needs
    /// all earlier changes of the trees before that.
    pub watched_by_sender: BTreeSet<FileKey>,
}

/// Receives changes in the order of the log.
pub trait ChangeListener: Send + Sync {
    /// Called after entries were applied: reads of the replica show them, but their outcomes are not delivered yet.
    /// Must not wait.
    fn on_changes(&self, changes: &[DirectoryChange]);
    /// Called after a snapshot has replaced entries: anything may have changed.
    fn on_changes_missed(&self);
}

/// Passes changes from a replica to its listener.
#[derive(Default)]
pub struct ChangeFeed {
    listener: OnceLock<Arc<dyn ChangeListener>>,
}

impl ChangeFeed {
    /// Sets the listener. A replica has only one.
    pub fn set_listener(&self, listener: Arc<dyn ChangeListener>) {
        assert!(self.listener.set(listener).is_ok(), "a replica has one listener");
    }

    /// Notifies the listener of the changes of entries that were applied and published.
    pub fn notify(&self, changes: &[DirectoryChange]) {
        if !changes.is_empty()
            && let Some(listener) = self.listener.get()
        {
            listener.on_changes(changes);
        }
    }

    /// Reports that changes were missed.
    pub fn notify_missed(&self) {
        if let Some(listener) = self.listener.get() {
            listener.on_changes_missed();
        }
    }
}

impl fmt::Debug for ChangeFeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChangeFeed").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use holdfast_proto::types::CompletionFilter;

    #[derive(Default)]
    struct CountingListener {
        changes: AtomicUsize,
        gaps: AtomicUsize,
    }

    impl ChangeListener for CountingListener {
        fn on_changes(&self, changes: &[DirectoryChange]) {
            assert!(!changes.is_empty(), "notified without changes");
            self.changes.fetch_add(changes.len(), Ordering::Relaxed);
        }

        fn on_changes_missed(&self) {
            self.gaps.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn listeners_receive_changes_and_gaps() {
        let feed = ChangeFeed::default();
        let listener = Arc::new(CountingListener::default());
        let location = FileLocation::default();
        let change = DirectoryChange::Modified { location, filter: CompletionFilter::SIZE };
        // There is no listener yet.
        feed.notify(std::slice::from_ref(&change));
        feed.set_listener(listener.clone());
        feed.notify(&[change.clone(), change]);
        feed.notify(&[]);
        feed.notify_missed();
        assert_eq!(listener.changes.load(Ordering::Relaxed), 2);
        assert_eq!(listener.gaps.load(Ordering::Relaxed), 1);
    }
}
