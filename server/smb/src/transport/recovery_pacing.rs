//! Lets connections that log on or reconnect their opens take turns, so that they do not delay clients at work.
//!
//! A thread serves its ready connections one after the other. When thousands of clients arrive from a lost node, each request
//! of any other client would wait for one request of each of them. So only a few of them get a turn in each round of the
//! thread. While no other connection is ready, rounds follow each other without a pause.

use std::cell::OnceCell;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// With fewer connections on a node, rounds are short anyway, and turns would only cost a takeover CPU time.
pub(super) const PACED_CONNECTIONS_MIN: usize = 512;
/// Turns in each round of a thread that has little else to do.
const TURNS_MIN: usize = 4;
/// A round earns one more turn for this much of its duration, so that many busy clients do not starve logons. It is far
/// longer than a turn, even on a busy CPU: otherwise each round would earn more turns than it had.
const TIME_PER_EXTRA_TURN: Duration = Duration::from_millis(10);

/// Has at most one entry for each connection of its thread.
type TurnQueue = mpsc::UnboundedSender<oneshot::Sender<()>>;

thread_local! {
    static QUEUE: OnceCell<TurnQueue> = const { OnceCell::new() };
}

/// Paces the connections of the calling thread, whose runtime must have no other thread. Never returns.
pub(super) async fn pace_this_thread() {
    pace(TIME_PER_EXTRA_TURN).await;
}

async fn pace(time_per_extra_turn: Duration) {
    let (queue, mut waiting) = mpsc::unbounded_channel();
    QUEUE.with(|cell| cell.set(queue)).expect("a thread is paced once");
    let mut turns = Vec::new();
    while waiting.recv_many(&mut turns, 1).await > 0 {
        let round_started_at = Instant::now();
        // Continues after all tasks that are ready, and after the sockets have been polled.
        tokio::task::yield_now().await;
        let extra = round_started_at.elapsed().div_duration_f32(time_per_extra_turn) as usize;
        turns.extend(std::iter::from_fn(|| waiting.try_recv().ok()).take(TURNS_MIN - 1 + extra));
        for turn in turns.drain(..) {
            // The connection may have been closed.
            let _ = turn.send(());
        }
    }
}

/// Waits for the turn of the calling connection. Returns at once on a thread that is not paced.
pub(super) async fn wait_for_turn() {
    let (sender, turn) = oneshot::channel();
    if QUEUE.with(|queue| queue.get().is_some_and(|queue| queue.send(sender).is_ok())) {
        // An error means that the thread is no longer paced.
        let _ = turn.await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_turns_of_many_connections() {
        const CONNECTIONS: usize = 1_000;
        tokio::spawn(pace(Duration::MAX));
        yield_now().await;
        let served = Arc::new(AtomicUsize::new(0));
        for _ in 0..CONNECTIONS {
            let served = Arc::clone(&served);
            tokio::spawn(async move {
                wait_for_turn().await;
                served.fetch_add(1, Ordering::Relaxed);
            });
        }
        let bystander = tokio::spawn(async move {
            let mut longest_wait = 0;
            while let before @ ..CONNECTIONS = served.load(Ordering::Relaxed) {
                yield_now().await;
                longest_wait = longest_wait.max(served.load(Ordering::Relaxed) - before);
            }
            longest_wait
        });
        assert!((1..=2 * TURNS_MIN).contains(&bystander.await.unwrap()));
    }
}
