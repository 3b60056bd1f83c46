//! The watch of one open on its directory: changes that no request has fetched yet, and requests
//! that wait for changes.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_proto::info::notify::{ChangeList, FileNotifyInformation};
use holdfast_proto::types::CompletionFilter;
use tokio::sync::oneshot;

use super::NotifyWaiter;

/// Result of a CHANGE_NOTIFY request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NotifyResult {
    /// FILE_NOTIFY_INFORMATION entries; never empty.
    Changes(Bytes),
    /// More has changed than can be reported: the client has to list the directory anew.
    Enumerate,
    /// The directory is to be deleted.
    DeletePending,
    /// The open is closed.
    Closed,
}

/// A watch. Its first request sets filter, depth and buffer size ([MS-SMB2] 3.3.1.3).
#[derive(Debug)]
pub(super) struct DirectoryWatch {
    pub filter: CompletionFilter,
    /// SMB2_WATCH_TREE.
    pub recursive: bool,
    /// Maximum number of bytes of changes that are kept until a request fetches them.
    limit: usize,
    buffered: ChangeList,
    last: Option<FileNotifyInformation>,
    /// Something has changed that `buffered` does not contain.
    overflowed: bool,
    waiters: VecDeque<NotifyWaiter>,
}

impl DirectoryWatch {
    pub fn new(filter: CompletionFilter, recursive: bool, limit: usize) -> DirectoryWatch {
        DirectoryWatch {
            filter,
            recursive,
            limit,
            buffered: ChangeList::default(),
            last: None,
            overflowed: false,
            waiters: VecDeque::new(),
        }
    }

    /// Number of bytes of the kept changes.
    pub fn len(&self) -> usize {
        self.buffered.len()
    }

    /// True if the client has to list the directory anew: what changes next need not be recorded.
    pub fn has_overflowed(&self) -> bool {
        self.overflowed
    }

    /// Records changes that belong together. `node_capacity` is the number of further bytes that
    /// the node may keep.
    pub fn record(&mut self, changes: Vec<FileNotifyInformation>, node_capacity: usize) {
        let limit = self.limit.min(self.buffered.len().saturating_add(node_capacity));
        for change in changes {
            if self.overflowed {
                break;
            }
            // A notification equal to the last one adds nothing.
            if self.last.as_ref() == Some(&change) {
                continue;
            }
            if self.buffered.push(limit, &change) {
                self.last = Some(change);
            } else {
                self.take_buffer();
                self.overflowed = true;
            }
        }
        self.complete_waiters();
    }

    /// Records that something unknown has changed.
    pub fn mark_overflowed(&mut self) {
        if self.filter.intersects(CompletionFilter::ALL) {
            self.take_buffer();
            self.overflowed = true;
            self.complete_waiters();
        }
    }

    /// Answers all waiting requests because the directory is to be deleted. Later requests read
    /// that from the state, since a deletion can be taken back.
    pub fn notify_delete_pending(&mut self) {
        self.take_buffer();
        for waiter in self.waiters.drain(..) {
            // A request that has dropped its receiver needs no result.
            let _ = waiter.result_sender.send(NotifyResult::DeletePending);
        }
    }

    /// Takes the recorded changes for the next request, whose buffer has `limit` bytes.
    pub fn take_result(&mut self, limit: usize) -> Option<NotifyResult> {
        if self.buffered.is_empty() && !self.overflowed {
            return None;
        }
        let fits = !std::mem::take(&mut self.overflowed) && self.buffered.len() <= limit;
        let buffered = self.take_buffer();
        Some(if fits { NotifyResult::Changes(buffered.finish()) } else { NotifyResult::Enumerate })
    }

    /// True if earlier requests wait.
    pub fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Adds a request behind those that wait already.
    pub fn add_waiter(&mut self, waiter: NotifyWaiter) {
        self.waiters.push_back(waiter);
    }

    /// Removes a waiting request. False if it does not wait any more.
    pub fn remove_waiter(&mut self, waiter_id: u64) -> bool {
        let before = self.waiters.len();
        self.waiters.retain(|waiter| waiter.waiter_id != waiter_id);
        self.waiters.len() < before
    }

    /// Ends the watch and returns the requests that still wait.
    pub fn into_waiters(self) -> VecDeque<NotifyWaiter> {
        self.waiters
    }

    fn take_buffer(&mut self) -> ChangeList {
        self.last = None;
        std::mem::take(&mut self.buffered)
    }

    /// Answers the request that has waited longest. What changes afterwards is for the next
    /// request.
    fn complete_waiters(&mut self) {
        while let Some(waiter) = self.waiters.front() {
            let Some(result) = self.take_result(waiter.output_length) else { return };
            let result_sender = self.waiters.pop_front().map(|waiter| waiter.result_sender);
            let sent = result_sender
                .map(|result_sender: oneshot::Sender<NotifyResult>| result_sender.send(result));
            if let Some(Err(NotifyResult::Changes(_) | NotifyResult::Enumerate)) = sent {
                self.overflowed = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_proto::info::notify::{FileAction, decode_changes};

    use super::*;
    use crate::connection::PendingRequest;

    fn added(name: &str) -> FileNotifyInformation {
        FileNotifyInformation { action: FileAction::ADDED, name: name.to_owned() }
    }

    fn names(result: Option<NotifyResult>) -> Vec<String> {
        let Some(NotifyResult::Changes(list)) = result else { panic!("{result:?}") };
        decode_changes(&list).unwrap().into_iter().map(|change| change.name).collect()
    }

    #[test]
    fn changes_that_do_not_fit_ask_for_a_new_listing() {
        let mut watch = DirectoryWatch::new(CompletionFilter::FILE_NAME, false, 40);
        assert_eq!(watch.take_result(usize::MAX), None);
        watch.record(vec![added("a"), added("a"), added("b")], 100);
        assert_eq!(
            names(watch.take_result(usize::MAX)),
            ["a", "b"],
            "a repeated change is dropped"
        );
        watch.record(vec![added("a"), added("b")], 100);
        assert_eq!(watch.take_result(29), Some(NotifyResult::Enumerate), "the request has no room");
        watch.record(vec![added("a"), added("b"), added("c")], 100);
        assert_eq!(
            (watch.len(), watch.take_result(usize::MAX)),
            (0, Some(NotifyResult::Enumerate))
        );
        watch.record(vec![added("a")], 13);
        assert_eq!(
            watch.take_result(usize::MAX),
            Some(NotifyResult::Enumerate),
            "the node has no room"
        );
        assert_eq!(watch.take_result(usize::MAX), None);
    }

    #[test]
    fn a_watch_without_known_filters_misses_nothing() {
        let mut watch = DirectoryWatch::new(CompletionFilter(0x1000), true, 40);
        watch.mark_overflowed();
        assert_eq!(watch.take_result(usize::MAX), None);
    }

    #[test]
    fn a_pending_deletion_ends_the_wait_and_can_be_withdrawn() {
        let mut watch = DirectoryWatch::new(CompletionFilter::FILE_NAME, false, 40);
        let (result_sender, mut result) = oneshot::channel();
        let pending = Arc::new(PendingRequest::new(1));
        watch.add_waiter(NotifyWaiter { waiter_id: 1, output_length: 100, result_sender, pending });
        watch.notify_delete_pending();
        assert_eq!(result.try_recv(), Ok(NotifyResult::DeletePending));
        assert_eq!(watch.take_result(usize::MAX), None);
        watch.record(vec![added("a")], 100);
        assert_eq!(names(watch.take_result(usize::MAX)), ["a"]);
    }
}
