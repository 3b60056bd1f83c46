//! Orders the requests on one descriptor that the kernel does not order.
//!
//! The kernel releases a file's lock once it has submitted asynchronous I/O. A buffered write during a direct one can
//! leave a dirty page in the cache that hides the direct write, even if they concern different bytes. Overlapping requests
//! can mix their blocks.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::local) enum LockMode {
    Shared,
    Exclusive,
}

/// A lock for ranges of one file. Conflicting requests get it in the order of their calls.
#[derive(Debug, Default)]
pub(in crate::local) struct RangeLock {
    queue: Mutex<LockQueue>,
    released: Notify,
}

#[derive(Debug, Default)]
struct LockQueue {
    last_ticket: u64,
    /// Granted and waiting requests, ordered by ticket.
    requests: VecDeque<LockRequest>,
}

#[derive(Debug)]
struct LockRequest {
    ticket: u64,
    range: Range<u64>,
    mode: LockMode,
}

/// Holds a range until it is dropped.
#[derive(Debug)]
pub(in crate::local) struct RangeGuard {
    lock: Arc<RangeLock>,
    ticket: u64,
}

impl LockRequest {
    fn conflicts_with(&self, other: &LockRequest) -> bool {
        (self.mode == LockMode::Exclusive || other.mode == LockMode::Exclusive)
            && self.range.start < other.range.end
            && other.range.start < self.range.end
    }
}

impl LockQueue {
    fn position(&self, ticket: u64) -> usize {
        self.requests.partition_point(|request| request.ticket < ticket)
    }

    fn is_granted(&self, ticket: u64) -> bool {
        let position = self.position(ticket);
        let request = &self.requests[position];
        !self.requests.range(..position).any(|earlier| earlier.conflicts_with(request))
    }
}

impl RangeLock {
    pub(in crate::local) async fn lock(
        self: &Arc<Self>,
        range: Range<u64>,
        mode: LockMode,
    ) -> RangeGuard {
        let guard = {
            let mut queue = self.queue.lock();
            queue.last_ticket += 1;
            let ticket = queue.last_ticket;
            queue.requests.push_back(LockRequest { ticket, range, mode });
            let guard = RangeGuard { lock: Arc::clone(self), ticket };
            if queue.is_granted(ticket) {
                return guard;
            }
            guard
        };
        loop {
            // Registered before the check, so that a release in between is not missed.
            let mut released = pin!(self.released.notified());
            released.as_mut().enable();
            if self.queue.lock().is_granted(guard.ticket) {
                return guard;
            }
            released.await;
        }
    }

    /// Excludes all direct writes, for a change that goes through the page cache.
    pub(in crate::local) async fn lock_for_buffered_change(self: &Arc<Self>) -> RangeGuard {
        self.lock(0..u64::MAX, LockMode::Shared).await
    }
}

impl Drop for RangeGuard {
    fn drop(&mut self) {
        let mut queue = self.lock.queue.lock();
        let position = queue.position(self.ticket);
        queue.requests.remove(position);
        drop(queue);
        self.lock.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::LockMode::{Exclusive, Shared};
    use super::*;

    #[test]
    fn only_overlapping_ranges_conflict_and_only_with_an_exclusive_one() {
        let cases = [
            (Shared, Shared, 5..15, true),
            (Shared, Exclusive, 5..15, false),
            (Exclusive, Shared, 19..30, false),
            (Exclusive, Exclusive, 0..30, false),
            (Exclusive, Exclusive, 0..10, true),
            (Exclusive, Exclusive, 20..30, true),
        ];
        for (held, requested, range, is_granted) in cases {
            let lock = Arc::<RangeLock>::default();
            let _held = lock.lock(10..20, held).now_or_never().unwrap();
            let granted = lock.lock(range.clone(), requested).now_or_never();
            assert_eq!(granted.is_some(), is_granted, "{held:?}, {requested:?} {range:?}");
        }
    }

    #[test]
    fn a_buffered_change_waits_for_earlier_direct_writes_and_is_not_overtaken() {
        let lock = Arc::<RangeLock>::default();
        let first = lock.lock(0..10, Exclusive).now_or_never().unwrap();
        let mut buffered = Box::pin(lock.lock_for_buffered_change());
        assert!((&mut buffered).now_or_never().is_none());
        let mut later = Box::pin(lock.lock(50..60, Exclusive));
        assert!((&mut later).now_or_never().is_none());
        drop(first);
        let buffered = buffered.now_or_never().unwrap();
        assert!((&mut later).now_or_never().is_none());
        drop(buffered);
        assert!(later.now_or_never().is_some());
        assert!(lock.queue.lock().requests.is_empty());
    }
}
