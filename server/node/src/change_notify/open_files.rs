//! Reports changes of files that stay open ([MS-FSA] 2.1.5.15).
//!
//! A request only queues its open. One task of the node records the changes of all queued opens in
//! the log, a second later. So a write waits for no log entry, and the number of entries does not
//! grow with that of writes. A file that is closed before costs no entry at all.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::command::{ChangedOpen, OpenRef};
use holdfast_cluster::state::ClusterState;
use holdfast_cluster::task;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::submit_changes;
use crate::Node;
use crate::session::LocalOpen;

/// How long the changes of an open are collected before they are reported.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// The shortest time between two reports of a node.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The opens of a node whose changes are to be reported.
#[derive(Debug, Default)]
pub(super) struct ReportQueue(Mutex<QueueState>);

#[derive(Debug, Default)]
struct QueueState {
    /// Each open with the time at which its report is due, the earliest first.
    opens: VecDeque<(Instant, Weak<LocalOpen>)>,
    task_is_running: bool,
}

impl ReportQueue {
    /// Adds an open. True if the caller has to start the task.
    fn push(&self, open: &Arc<LocalOpen>) -> bool {
        let mut queue = self.0.lock();
        queue.opens.push_back((Instant::now() + REPORT_DELAY, Arc::downgrade(open)));
        !std::mem::replace(&mut queue.task_is_running, true)
    }

    /// When the next report is due. `None` if the queue is empty: the task then has to end.
    fn next_due(&self) -> Option<Instant> {
        let mut queue = self.0.lock();
        let due = queue.opens.front().map(|(due, _)| *due);
        queue.task_is_running = due.is_some();
        due
    }

    /// Removes the opens whose report is due, and returns those that still exist.
    fn take_due(&self) -> Vec<Arc<LocalOpen>> {
        let now = Instant::now();
        let mut queue = self.0.lock();
        let count = queue.opens.partition_point(|(due, _)| *due <= now);
        queue.opens.drain(..count).filter_map(|(_, open)| open.upgrade()).collect()
    }
}

/// Arranges that watches are notified of what was changed through an open, even if it stays open.
/// To be called at the end of every request that may change a file, also if it fails.
pub fn schedule_report(node: &Arc<Node>, open: &Arc<LocalOpen>) {
    if open.descriptor.claim_report() && node.watches.reports.push(open) {
        task::spawn(report_queued(Arc::downgrade(node)));
    }
}

async fn report_queued(node: Weak<Node>) {
    let mut earliest = Instant::now();
    while let Some(due) = node.upgrade().and_then(|node| node.watches.reports.next_due()) {
        tokio::time::sleep_until(due.max(earliest)).await;
        let Some(node) = node.upgrade() else { return };
        submit_changes(&node, take_changes(&node)).await;
        earliest = Instant::now() + REPORT_INTERVAL;
    }
}

/// Takes the changes that are due, and returns those that a client may be waiting for.
fn take_changes(node: &Node) -> Vec<ChangedOpen> {
    let state = node.cluster.state();
    let opens = node.watches.reports.take_due();
    opens
        .iter()
        .map(|open| ChangedOpen { open: open.open_ref, changed: open.descriptor.take_unreported() })
        .filter(|open| may_be_watched(&state, open.open))
        .collect()
}

/// True if a directory above the open's file is open on any node. The log does not record which of
/// these opens watch.
fn may_be_watched(state: &ClusterState, open: OpenRef) -> bool {
    let Some(open) = state.open_by_ref(open) else { return false };
    let mut directories =
        open.location.ancestors.iter().copied().chain([open.location.listing_directory()]);
    directories.any(|dir| state.file(dir).is_some_and(|dir| dir.opens().next().is_some()))
}
