//! Distinguishes work that hangs from work that is slow, by a counter of its block device.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::host::{Host, Instant};

/// Reads a number that changes whenever the device makes progress.
type Counter = fn(&dyn Host, &Path) -> Option<u64>;

pub struct StallWatch {
    host: &'static dyn Host,
    pub device: PathBuf,
    counter: Counter,
    count: Option<u64>,
    /// Since when the counter is known to have the value `count`.
    unchanged_since: Instant,
}

impl StallWatch {
    pub fn start(host: &'static dyn Host, device: PathBuf, counter: Counter) -> StallWatch {
        StallWatch {
            host,
            count: counter(host, &device),
            device,
            counter,
            unchanged_since: host.now(),
        }
    }

    /// True if the device has made no progress for `limit`.
    pub fn is_stalled(&mut self, limit: Duration) -> bool {
        self.idle_time((self.counter)(self.host, &self.device), self.host.now()) >= limit
    }

    fn idle_time(&mut self, count: Option<u64>, now: Instant) -> Duration {
        if count != self.count {
            self.count = count;
            self.unchanged_since = now;
        }
        now - self.unchanged_since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_work_is_idle_only_while_the_device_completes_nothing() {
        let mut watch = StallWatch::start(&crate::host::LocalHost, PathBuf::new(), |_, _| Some(0));
        let start = watch.unchanged_since;
        let mut idle_seconds = |count, seconds| {
            watch.idle_time(Some(count), start + Duration::from_secs(seconds)).as_secs()
        };
        assert_eq!(idle_seconds(0, 2), 2);
        assert_eq!(idle_seconds(1, 4), 0);
        assert_eq!(idle_seconds(2, 60), 0);
        assert_eq!(idle_seconds(2, 63), 3);
        assert_eq!(idle_seconds(3, 64), 0);
    }
}
