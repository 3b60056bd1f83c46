//! Waits for operations that take long, and prints their progress.

use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_host::clock::HostClock;
use tokio::time::sleep;

/// How often the state of the operation is requested.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A wait with a time limit, which prints progress.
pub struct ProgressWait {
    begun: Duration,
    limit: Duration,
    told: Duration,
}

impl ProgressWait {
    /// Starts a wait of at most `seconds`.
    pub fn begin(seconds: u64) -> ProgressWait {
        ProgressWait {
            begun: HostClock.boot(),
            limit: Duration::from_secs(seconds),
            told: Duration::ZERO,
        }
    }

    /// Time since the wait began.
    pub fn passed(&self) -> Duration {
        HostClock.boot().saturating_sub(self.begun)
    }

    /// True once the time limit has passed.
    pub fn is_over(&self) -> bool {
        self.passed() >= self.limit
    }

    /// Pauses until the next request. Prints `so_far` now and then.
    pub async fn wait(&mut self, so_far: &str) {
        if self.passed() >= self.told + PROGRESS_INTERVAL {
            self.told = self.passed();
            println!("{:.0} s: {so_far}", self.passed().as_secs_f64());
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}
