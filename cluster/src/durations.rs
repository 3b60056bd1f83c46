//! Counts durations in buckets, for monitoring. Counting takes no lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets in microseconds. Another bucket has everything that took longer.
pub const BOUNDS_MICROS: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];
/// Number of buckets.
pub const BUCKETS: usize = BOUNDS_MICROS.len() + 1;

/// How often something took how long.
#[derive(Debug, Default)]
pub struct DurationHistogram {
    buckets: [AtomicU64; BUCKETS],
    nanos: AtomicU64,
}

/// The counts at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DurationCounts {
    /// The number of durations in each bucket alone.
    pub buckets: [u64; BUCKETS],
    pub total: Duration,
}

impl DurationHistogram {
    /// Counts one duration.
    pub fn record(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(duration.as_nanos()).unwrap_or(0), Ordering::Relaxed);
    }

    /// Reads the counts. Durations that are noted meanwhile may be in them only in part.
    pub fn snapshot(&self) -> DurationCounts {
        DurationCounts {
            buckets: std::array::from_fn(|at| self.buckets[at].load(Ordering::Relaxed)),
            total: Duration::from_nanos(self.nanos.load(Ordering::Relaxed)),
        }
    }
}

impl DurationCounts {
    /// Adds other counts to these.
    pub fn merge(&mut self, other: &DurationCounts) {
        self.total += other.total;
        for (bucket, other_count) in self.buckets.iter_mut().zip(other.buckets) {
            *bucket += other_count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_up_to_their_bound() {
        let durations = DurationHistogram::default();
        for micros in [0, 50, 51, 10_000_000, 10_000_001] {
            durations.record(Duration::from_micros(micros));
        }
        let mut counts = durations.snapshot();
        assert_eq!((counts.buckets[0], counts.buckets[1]), (2, 1));
        assert_eq!(counts.buckets[BUCKETS - 2..], [1, 1]);
        counts.merge(&durations.snapshot());
        assert_eq!((counts.buckets[0], counts.total), (4, Duration::from_micros(40_000_204)));
    }
}
