//! The changes that this node has yet to forward to the leader, in the order in which it has made them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_proto::types::FileKey;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::change::{ChangeReport, ForwardedChange};
use crate::command::NodeIncarnation;

/// How long changes for which nobody waits are held back, so that they share a report with the next ones.
const GATHERING_DELAY: Duration = Duration::from_millis(20);
const CHANGES_PER_REPORT_MAX: usize = 16;
/// With so many changes queued, the node decides nothing until they are forwarded.
const QUEUED_CHANGES_MAX: usize = 1_024;

#[derive(Default)]
pub struct ChangeOutbox {
    state: Mutex<OutboxState>,
    /// Notified when a task begins to wait for queued changes. The sending task waits for it.
    awaited: Notify,
    /// Notified when the leader has accepted a report, for all tasks that wait.
    accepted: Notify,
}

/// Changes are numbered from 1.
#[derive(Default)]
struct OutboxState {
    /// Each change with the trees around it that clients of this node watch.
    queue: VecDeque<(ForwardedChange, BTreeSet<FileKey>)>,
    last_queued: u64,
    last_awaited: u64,
    last_accepted: u64,
    has_sending_task: bool,
}

impl ChangeOutbox {
    pub fn push(&self, change: ForwardedChange, watched_here: BTreeSet<FileKey>) {
        let mut state = self.state.lock();
        state.queue.push_back((change, watched_here));
        state.last_queued += 1;
    }

    pub fn is_full(&self) -> bool {
        self.state.lock().queue.len() >= QUEUED_CHANGES_MAX
    }

    /// True if the leader has accepted every change.
    pub fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.last_accepted == state.last_queued
    }

    /// True if the caller has to start the task that sends the reports.
    pub fn claim_sending(&self) -> bool {
        let mut state = self.state.lock();
        !state.queue.is_empty() && !std::mem::replace(&mut state.has_sending_task, true)
    }

    /// Waits until a report is due. None if no change is left: the sending task then has to end.
    pub async fn next_report(&self, sender: NodeIncarnation) -> Option<ChangeReport> {
        let is_awaited = || {
            let state = self.state.lock();
            state.last_awaited > state.last_accepted
        };
        let awaited = async {
            while !is_awaited() {
                self.awaited.notified().await;
            }
        };
        // The changes are sent either way.
        let _ = timeout(GATHERING_DELAY, awaited).await;
        let mut state = self.state.lock();
        let count = state.queue.len().min(CHANGES_PER_REPORT_MAX);
        state.has_sending_task = count > 0;
        let (changes, watched): (_, Vec<_>) = state.queue.drain(..count).unzip();
        (count > 0).then(|| ChangeReport {
            sender,
            sequence: state.last_accepted + count as u64,
            changes,
            watched_by_sender: watched.into_iter().flatten().collect(),
        })
    }

    pub fn record_accepted(&self, report: &ChangeReport) {
        self.state.lock().last_accepted = report.sequence;
        self.accepted.notify_waiters();
    }

    /// Waits until the leader has accepted the changes that are queued now.
    pub async fn wait_until_accepted(&self) {
        let last_queued = {
            let mut state = self.state.lock();
            state.last_awaited = state.last_queued;
            state.last_queued
        };
        self.awaited.notify_one();
        loop {
            // Created before the check, so that an acceptance in between is not missed.
            let accepted = self.accepted.notified();
            if self.state.lock().last_accepted >= last_queued {
                return;
            }
            accepted.await;
        }
    }
}
