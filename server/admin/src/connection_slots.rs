//! Bounds the connections of an HTTP listener, so that silent ones cannot keep the others out.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// The time that a client has for its request in any case. Without it, a burst of proper clients would displace each other.
const SILENCE_GRACE: Duration = Duration::from_millis(200);

/// Tells the slots that a connection has delivered its request, and is to keep its place.
#[derive(Clone, Default)]
pub struct RequestMark(Arc<AtomicBool>);

impl RequestMark {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

struct Slot {
    task: AbortHandle,
    accepted_at: Instant,
    request: RequestMark,
}

/// The tasks of the connections. They end when this is dropped.
pub struct ConnectionSlots {
    capacity: usize,
    tasks: JoinSet<()>,
    /// Oldest first.
    slots: VecDeque<Slot>,
}

impl ConnectionSlots {
    pub fn new(capacity: usize) -> ConnectionSlots {
        ConnectionSlots { capacity, tasks: JoinSet::new(), slots: VecDeque::new() }
    }

    /// Starts a connection's task. If all slots are taken, the oldest connection without a request is closed first. If there is
    /// none, this waits until one ends.
    pub async fn spawn<F>(&mut self, serve: impl FnOnce(RequestMark) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        loop {
            while self.tasks.try_join_next().is_some() {}
            self.slots.retain(|slot| !slot.task.is_finished());
            if self.tasks.len() < self.capacity {
                break;
            }
            self.free_slot().await;
        }
        let request = RequestMark::default();
        let task = self.tasks.spawn(serve(request.clone()));
        self.slots.push_back(Slot { task, accepted_at: Instant::now(), request });
    }

    /// Returns when a task has ended, or when the oldest silent connection has sent its request after all.
    async fn free_slot(&mut self) {
        if let Some(silent) = self.slots.iter().find(|slot| !slot.request.is_set()) {
            tokio::select! {
                biased;
                _ = self.tasks.join_next() => return,
                () = sleep_until(silent.accepted_at + SILENCE_GRACE) => {}
            }
            if silent.request.is_set() {
                return;
            }
            silent.task.abort();
        }
        self.tasks.join_next().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot::{self, Sender};

    use super::*;

    /// The connection lasts until the result is dropped, which in turn shows whether it was closed.
    async fn connect(slots: &mut ConnectionSlots, has_request: bool) -> Sender<()> {
        let (client, end) = oneshot::channel();
        let serve = |request: RequestMark| {
            if has_request {
                request.set();
            }
            end.map(drop)
        };
        slots.spawn(serve).await;
        client
    }

    #[tokio::test]
    async fn only_the_oldest_silent_connection_gives_way() {
        let mut slots = ConnectionSlots::new(3);
        let mut clients = Vec::new();
        for has_request in [true, false, false, true] {
            clients.push(connect(&mut slots, has_request).await);
        }
        let closed: Vec<bool> = clients.iter().map(Sender::is_closed).collect();
        assert_eq!(closed, [false, true, false, false]);
    }

    #[tokio::test]
    async fn a_new_connection_waits_for_those_that_are_served() {
        let mut slots = ConnectionSlots::new(1);
        let served = connect(&mut slots, true).await;
        let waiting = tokio::time::timeout(2 * SILENCE_GRACE, connect(&mut slots, true)).await;
        assert!(waiting.is_err() && !served.is_closed());
        drop(served);
        connect(&mut slots, true).await;
    }
}
