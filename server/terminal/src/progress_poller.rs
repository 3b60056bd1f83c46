//! Waits for operations that take long, and prints their progress.

use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::size::format_bytes;
use tokio::time::sleep;

/// How often the state of the operation is requested.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How often progress is printed for work that can take hours.
const SLOW_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A wait with a time limit, which prints progress.
pub struct ProgressPoller {
    started_at: Duration,
    timeout: Duration,
    interval: Duration,
    last_printed: Duration,
}

impl ProgressPoller {
    /// Starts a wait of at most `seconds`.
    pub fn start(seconds: u64) -> ProgressPoller {
        ProgressPoller {
            started_at: HostClock.boot(),
            timeout: Duration::from_secs(seconds),
            interval: PROGRESS_INTERVAL,
            last_printed: Duration::ZERO,
        }
    }

    /// Starts a wait for work whose duration depends on the amount of data, or on people.
    pub fn without_limit() -> ProgressPoller {
        ProgressPoller { interval: SLOW_PROGRESS_INTERVAL, ..ProgressPoller::start(u64::MAX) }
    }

    /// Time since the wait began.
    pub fn elapsed(&self) -> Duration {
        HostClock.boot().saturating_sub(self.started_at)
    }

    /// True once the time limit has passed.
    pub fn has_timed_out(&self) -> bool {
        self.elapsed() >= self.timeout
    }

    /// Pauses until the next request. Prints `state_text` now and then.
    pub async fn pause(&mut self, state_text: &str) {
        self.report(state_text);
        sleep(STATUS_POLL_INTERVAL).await;
    }

    /// Like [`ProgressPoller::pause`], for a thread that may block.
    pub fn block(&mut self, state_text: &str) {
        self.report(state_text);
        #[expect(clippy::disallowed_methods, reason = "commands are not simulated")]
        std::thread::sleep(STATUS_POLL_INTERVAL);
    }

    /// Like [`ProgressPoller::report`], for a transfer.
    pub fn report_bytes(&mut self, activity: &str, bytes: u64) {
        self.report(&format!("{activity}: {} so far", format_bytes(bytes)));
    }

    /// Prints `state_text`, unless progress was printed a moment ago.
    pub fn report(&mut self, state_text: &str) {
        if self.elapsed() >= self.last_printed + self.interval {
            self.last_printed = self.elapsed();
            println!("{:.0} s: {state_text}", self.elapsed().as_secs_f64());
        }
    }
}
