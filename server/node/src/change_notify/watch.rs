//! The watch of one open on its directory: changes that no request has fetched yet, and requests
//! that wait for changes.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_proto::info::notify::{ChangeList, FileNotifyInformation};
use holdfast_proto::types::CompletionFilter;
use tokio::sync::oneshot;

use super::Waiter;

/// Result of a CHANGE_NOTIFY request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Told {
    /// FILE_NOTIFY_INFORMATION entries; never empty.
    Changes(Bytes),
    /// More has changed than can be reported: the client has to list the directory anew.
    Enumerate,
    /// The directory is to be deleted.
    Doomed,
    /// The open is closed.
    Closed,
}

/// A watch. Its first request sets filter, depth and buffer size ([MS-SMB2] 3.3.1.3).
#[derive(Debug)]
pub(super) struct Watch {
    pub filter: CompletionFilter,
    /// SMB2_WATCH_TREE.
    pub tree: bool,
    /// Maximum number of bytes of changes that are kept until a request fetches them.
    limit: usize,
    kept: ChangeList,
    last: Option<FileNotifyInformation>,
    /// Something has changed that `kept` does not contain.
    missed: bool,
    waiting: VecDeque<Waiter>,
}

impl Watch {
    pub fn new(filter: CompletionFilter, tree: bool, limit: usize) -> Watch {
        Watch {
            filter,
            tree,
            limit,
            kept: ChangeList::default(),
            last: None,
            missed: false,
            waiting: VecDeque::new(),
        }
    }

    /// Number of bytes of the kept changes.
    pub fn len(&self) -> usize {
        self.kept.len()
    }

    /// True if the client has to list the directory anew: what changes next need not be recorded.
    pub fn has_missed(&self) -> bool {
        self.missed
    }

    /// Records changes that belong together. `room` is the number of further bytes that the node
    /// may keep.
    pub fn see(&mut self, changes: Vec<FileNotifyInformation>, room: usize) {
        let limit = self.limit.min(self.kept.len().saturating_add(room));
        for change in changes {
            if self.missed {
                break;
            }
            // A notification equal to the last one adds nothing.
            if self.last.as_ref() == Some(&change) {
                continue;
            }
            if self.kept.push(limit, &change) {
                self.last = Some(change);
            } else {
                self.forget();
                self.missed = true;
            }
        }
        self.tell();
    }

    /// Records that something unknown has changed.
    pub fn miss(&mut self) {
        if self.filter.intersects(CompletionFilter::ALL) {
            self.forget();
            self.missed = true;
            self.tell();
        }
    }

    /// Answers all waiting requests because the directory is to be deleted. Later requests read
    /// that from the state, since a deletion can be taken back.
    pub fn doom(&mut self) {
        self.forget();
        for waiter in self.waiting.drain(..) {
            // A request that no longer receives needs no answer.
            let _ = waiter.answer.send(Told::Doomed);
        }
    }

    /// Takes the recorded changes for the next request, whose buffer has `limit` bytes.
    pub fn take(&mut self, limit: usize) -> Option<Told> {
        if self.kept.is_empty() && !self.missed {
            return None;
        }
        let fits = !std::mem::take(&mut self.missed) && self.kept.len() <= limit;
        let kept = self.forget();
        Some(if fits { Told::Changes(kept.finish()) } else { Told::Enumerate })
    }

    /// True if earlier requests wait.
    pub fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Adds a request behind those that wait already.
    pub fn wait(&mut self, waiter: Waiter) {
        self.waiting.push_back(waiter);
    }

    /// Removes a waiting request. False if it does not wait any more.
    pub fn withdraw(&mut self, ticket: u64) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|waiter| waiter.ticket != ticket);
        self.waiting.len() < before
    }

    /// Ends the watch and returns the requests that still wait.
    pub fn end(self) -> VecDeque<Waiter> {
        self.waiting
    }

    fn forget(&mut self) -> ChangeList {
        self.last = None;
        std::mem::take(&mut self.kept)
    }

    /// Answers the request that has waited longest. What changes afterwards is for the next
    /// request.
    fn tell(&mut self) {
        while let Some(waiter) = self.waiting.front() {
            let Some(told) = self.take(waiter.limit) else { return };
            let answer = self.waiting.pop_front().map(|waiter| waiter.answer);
            let heard = answer.map(|answer: oneshot::Sender<Told>| answer.send(told));
            if let Some(Err(Told::Changes(_) | Told::Enumerate)) = heard {
                self.missed = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_proto::info::notify::{FileAction, decode_changes};

    use super::*;
    use crate::request::Pending;

    fn added(name: &str) -> FileNotifyInformation {
        FileNotifyInformation { action: FileAction::ADDED, name: name.to_owned() }
    }

    fn names(told: Option<Told>) -> Vec<String> {
        let Some(Told::Changes(list)) = told else { panic!("{told:?}") };
        decode_changes(&list).unwrap().into_iter().map(|change| change.name).collect()
    }

    #[test]
    fn changes_that_do_not_fit_ask_for_a_new_listing() {
        let mut watch = Watch::new(CompletionFilter::FILE_NAME, false, 40);
        assert_eq!(watch.take(usize::MAX), None);
        watch.see(vec![added("a"), added("a"), added("b")], 100);
        assert_eq!(names(watch.take(usize::MAX)), ["a", "b"], "what is said twice is no news");
        watch.see(vec![added("a"), added("b")], 100);
        assert_eq!(watch.take(29), Some(Told::Enumerate), "the request has no room");
        watch.see(vec![added("a"), added("b"), added("c")], 100);
        assert_eq!((watch.len(), watch.take(usize::MAX)), (0, Some(Told::Enumerate)));
        watch.see(vec![added("a")], 13);
        assert_eq!(watch.take(usize::MAX), Some(Told::Enumerate), "the node has no room");
        assert_eq!(watch.take(usize::MAX), None);
    }

    #[test]
    fn a_watch_without_known_filters_misses_nothing() {
        let mut watch = Watch::new(CompletionFilter(0x1000), true, 40);
        watch.miss();
        assert_eq!(watch.take(usize::MAX), None);
    }

    #[test]
    fn a_pending_deletion_ends_the_wait_and_can_be_withdrawn() {
        let mut watch = Watch::new(CompletionFilter::FILE_NAME, false, 40);
        let (answer, mut told) = oneshot::channel();
        let pending = Arc::new(Pending::new(1));
        watch.wait(Waiter { ticket: 1, limit: 100, answer, pending });
        watch.doom();
        assert_eq!(told.try_recv(), Ok(Told::Doomed));
        assert_eq!(watch.take(usize::MAX), None);
        watch.see(vec![added("a")], 100);
        assert_eq!(names(watch.take(usize::MAX)), ["a"]);
    }
}
