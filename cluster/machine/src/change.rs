//! Changes that log entries make in directories, for clients that watch these ([MS-FSA] 2.1.4.1).
//!
//! Each replica reports a change once, when it applies the entry, and does not store it. All nodes therefore report the
//! same changes in the same order. A watch that may have missed changes is notified of that.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use holdfast_proto::types::{CompletionFilter, FileKey};

use crate::command::Place;

/// A change, with the names that it concerns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// A name was added.
    Added { place: Place, directory: bool },
    /// A name was removed.
    Removed { place: Place, directory: bool },
    /// A file or directory was renamed. `replaced`: another file had the new name before.
    Renamed { from: Place, to: Place, directory: bool, replaced: bool },
    /// The file at that place was changed in the ways that `filter` lists.
    Modified { place: Place, filter: CompletionFilter },
    /// The directory is to be deleted. Watches on it report that, and nothing after it.
    Doomed { dir: FileKey },
    /// A node has returned a delegated directory. Other nodes have not heard of its changes there, and had no watches.
    Returned { dir: FileKey },
    /// Changes that no node can report exactly, for example because their node is lost. Anything in `parents` may have
    /// changed in the ways that `filter` lists; `above` are the directories above these.
    Unknown { parents: BTreeSet<FileKey>, above: BTreeSet<FileKey>, filter: CompletionFilter },
}

/// Receives changes in the order of the log.
pub trait ChangeListener: Send + Sync {
    /// Called after entries were applied: reads of the replica show them, but their outcomes are not delivered yet.
    /// Must not wait.
    fn changed(&self, changes: &[Change]);
    /// Called after a snapshot has replaced entries: anything may have changed.
    fn missed(&self);
}

/// Passes changes from a replica to its listener.
#[derive(Default)]
pub struct ChangeFeed {
    listener: OnceLock<Arc<dyn ChangeListener>>,
}

impl ChangeFeed {
    /// Sets the listener. A replica has only one.
    pub fn listen(&self, listener: Arc<dyn ChangeListener>) {
        assert!(self.listener.set(listener).is_ok(), "a replica has one listener");
    }

    /// Passes on what entries have changed that were applied and published.
    pub fn tell(&self, changes: &[Change]) {
        if let (Some(listener), false) = (self.listener.get(), changes.is_empty()) {
            listener.changed(changes);
        }
    }

    /// Reports that changes were missed.
    pub fn tell_missed(&self) {
        if let Some(listener) = self.listener.get() {
            listener.missed();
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
    struct Ear {
        changes: AtomicUsize,
        gaps: AtomicUsize,
    }

    impl ChangeListener for Ear {
        fn changed(&self, changes: &[Change]) {
            assert!(!changes.is_empty(), "told of nothing");
            self.changes.fetch_add(changes.len(), Ordering::Relaxed);
        }

        fn missed(&self) {
            self.gaps.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn listeners_receive_changes_and_gaps() {
        let feed = ChangeFeed::default();
        let ear = Arc::new(Ear::default());
        let place = Place::default();
        let change = Change::Modified { place, filter: CompletionFilter::SIZE };
        // There is no listener yet.
        feed.tell(std::slice::from_ref(&change));
        feed.listen(ear.clone());
        feed.tell(&[change.clone(), change]);
        feed.tell(&[]);
        feed.tell_missed();
        assert_eq!(ear.changes.load(Ordering::Relaxed), 2);
        assert_eq!(ear.gaps.load(Ordering::Relaxed), 1);
    }
}
