//! Counts operations in flight, by open and by file, and waits for their end.
//!
//! Invariant: an operation is counted from `begin` until its ticket is dropped, whatever happens to
//! the task that holds the ticket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::OpenRef;
use holdfast_cluster::invariant;
use holdfast_proto::types::{FileKey, OpenId};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
struct InflightTables {
    /// Number of the newest ticket. Numbers grow in the order in which operations begin.
    last_ticket: u64,
    /// Tickets in flight for each file, oldest first.
    tickets_by_file: BTreeMap<FileKey, BTreeSet<u64>>,
    /// Number of operations in flight for each open.
    count_by_open: BTreeMap<OpenId, usize>,
    /// When each ticket in flight began, on the boot clock.
    started_at: BTreeMap<u64, Duration>,
    /// For each barrier of another node that waits, by file and log index: the last ticket before it.
    barriers: BTreeMap<(FileKey, u64), u64>,
    /// Opens for which no operation may enter any more.
    sealed: BTreeSet<OpenRef>,
    /// Number of tasks that wait for a drain. If there are none, the end of an operation wakes
    /// nothing.
    waiters: usize,
}

impl InflightTables {
    /// True if no operation on the file is in flight whose ticket is `last_ticket` or older.
    fn is_drained(&self, file: FileKey, last_ticket: u64) -> bool {
        self.tickets_by_file
            .get(&file)
            .and_then(|tickets| tickets.first())
            .is_none_or(|first| *first > last_ticket)
    }
}

/// Operations in flight on one node.
#[derive(Default)]
pub(super) struct InflightOperations {
    tables: Mutex<InflightTables>,
    /// Signalled when an operation ends while a task waits for a drain.
    ended: Notify,
}

/// One operation in flight.
pub(super) struct InflightTicket {
    inflight: Arc<InflightOperations>,
    open: Option<OpenId>,
    file: Option<FileKey>,
    number: u64,
}

impl InflightOperations {
    /// Counts an operation in flight. `file` is given if reads and writes of the file by others
    /// matter to the operation. A step of the node itself has no open.
    pub(super) fn begin(
        self: &Arc<Self>,
        open: Option<OpenId>,
        file: Option<FileKey>,
        now: Duration,
    ) -> InflightTicket {
        let mut tables = self.tables.lock();
        tables.last_ticket += 1;
        let number = tables.last_ticket;
        if let Some(file) = file {
            tables.tickets_by_file.entry(file).or_default().insert(number);
        }
        if let Some(open) = open {
            *tables.count_by_open.entry(open).or_default() += 1;
        }
        tables.started_at.insert(number, now);
        InflightTicket { inflight: Arc::clone(self), open, file, number }
    }

    pub(super) fn seal(&self, open: OpenRef) {
        self.tables.lock().sealed.insert(open);
    }

    pub(super) fn retain_seals(&self, keep: impl Fn(OpenRef) -> bool) {
        self.tables.lock().sealed.retain(|open| keep(*open));
    }

    pub(super) fn is_sealed(&self, open: OpenRef) -> bool {
        self.tables.lock().sealed.contains(&open)
    }

    pub(super) async fn drain_open(&self, open: OpenId) {
        self.wait_until(|tables| !tables.count_by_open.contains_key(&open)).await;
    }

    /// Waits for the operations on the file that are in flight now.
    pub(super) async fn drain_file(&self, file: FileKey) {
        let last_ticket = self.tables.lock().last_ticket;
        self.wait_until(|tables| tables.is_drained(file, last_ticket)).await;
    }

    /// Waits for the operations on the file that began before the first call for the grant at
    /// `index`. On slow storage a busy file always has newer ones.
    pub(super) async fn drain_file_for_peer(&self, file: FileKey, index: u64) {
        let last_ticket = {
            let mut tables = self.tables.lock();
            let mut barriers = std::mem::take(&mut tables.barriers);
            let last_ticket = *barriers.entry((file, index)).or_insert(tables.last_ticket);
            barriers.retain(|(file, _), last_ticket| !tables.is_drained(*file, *last_ticket));
            tables.barriers = barriers;
            last_ticket
        };
        self.wait_until(|tables| tables.is_drained(file, last_ticket)).await;
    }

    pub(super) fn last_ticket(&self) -> u64 {
        self.tables.lock().last_ticket
    }

    /// When the oldest operation in flight began.
    pub(super) fn oldest_start(&self) -> Option<Duration> {
        self.tables.lock().started_at.first_key_value().map(|(_, started)| *started)
    }

    async fn wait_until(&self, is_done: impl Fn(&InflightTables) -> bool) {
        loop {
            // Registered before the check, so that an end in between is not missed.
            let ended = self.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            {
                let mut tables = self.tables.lock();
                if is_done(&tables) {
                    return;
                }
                tables.waiters += 1;
            }
            let _waiter = DrainWaiter { inflight: self };
            ended.await;
        }
    }

    fn end(&self, open: Option<OpenId>, file: Option<FileKey>, number: u64) {
        let wake = {
            let mut tables = self.tables.lock();
            if let Some(file) = file
                && let Some(tickets) = tables.tickets_by_file.get_mut(&file)
            {
                tickets.remove(&number);
                if tickets.is_empty() {
                    tables.tickets_by_file.remove(&file);
                }
            }
            let started_at = tables.started_at.remove(&number);
            invariant!(started_at.is_some(), "an operation ends once");
            if let Some(open) = open
                && let Some(count) = tables.count_by_open.get_mut(&open)
            {
                *count -= 1;
                if *count == 0 {
                    tables.count_by_open.remove(&open);
                }
            }
            invariant!(
                tables.count_by_open.len().max(tables.tickets_by_file.len())
                    <= tables.started_at.len(),
                "only operations in flight hold up a drain"
            );
            tables.waiters > 0
        };
        if wake {
            self.ended.notify_waiters();
        }
    }
}

impl Drop for InflightTicket {
    fn drop(&mut self) {
        self.inflight.end(self.open, self.file, self.number);
    }
}

/// Decrements the number of waiters when dropped, even if the wait is cancelled.
struct DrainWaiter<'a> {
    inflight: &'a InflightOperations,
}

impl Drop for DrainWaiter<'_> {
    fn drop(&mut self) {
        self.inflight.tables.lock().waiters -= 1;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn begin(inflight: &Arc<InflightOperations>, open: u64, of_file: u128) -> InflightTicket {
        inflight.begin(Some(OpenId(open)), Some(file(of_file)), Duration::ZERO)
    }

    fn file(n: u128) -> FileKey {
        FileKey { file: n, ..FileKey::default() }
    }

    #[tokio::test]
    async fn a_file_drain_waits_for_older_operations_only() {
        let inflight = Arc::<InflightOperations>::default();
        let older = begin(&inflight, 1, 1);
        let drain = tokio::spawn({
            let inflight = Arc::clone(&inflight);
            async move { inflight.drain_file(file(1)).await }
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        let _newer = begin(&inflight, 2, 1);
        assert!(!drain.is_finished());
        drop(older);
        tokio::time::timeout(Duration::from_secs(5), drain).await.unwrap().unwrap();
    }

    #[test]
    fn a_repeated_barrier_does_not_wait_for_operations_that_began_since() {
        let inflight = Arc::<InflightOperations>::default();
        let older = begin(&inflight, 1, 1);
        assert_eq!(inflight.drain_file_for_peer(file(1), 7).now_or_never(), None);
        let _newer = begin(&inflight, 2, 1);
        drop(older);
        assert_eq!(inflight.drain_file_for_peer(file(1), 7).now_or_never(), Some(()));
        assert_eq!(inflight.drain_file_for_peer(file(1), 8).now_or_never(), None);
    }

    #[tokio::test]
    async fn an_open_drains_when_its_last_operation_ends() {
        let inflight = Arc::<InflightOperations>::default();
        let first = begin(&inflight, 1, 1);
        let second = begin(&inflight, 1, 2);
        let drain = tokio::spawn({
            let inflight = Arc::clone(&inflight);
            async move { inflight.drain_open(OpenId(1)).await }
        });
        drop(first);
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!drain.is_finished());
        drop(second);
        tokio::time::timeout(Duration::from_secs(5), drain).await.unwrap().unwrap();
    }
}
