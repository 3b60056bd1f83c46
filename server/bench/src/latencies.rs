//! Latencies of any number of operations, in fixed space.

use std::time::Duration;

/// Buckets for each power of two, so that a value is at most 0.8 % off.
const PARTS: usize = 64;
/// log2 of [`PARTS`].
const PART_BITS: u32 = PARTS.trailing_zeros();
const BUCKETS: usize = (u64::BITS as usize - PART_BITS as usize + 1) * PARTS;

/// A histogram of latencies. Its buckets grow with the latency.
pub struct LatencyHistogram {
    buckets: Vec<u64>,
    count: u64,
}

impl Default for LatencyHistogram {
    fn default() -> LatencyHistogram {
        LatencyHistogram { buckets: vec![0; BUCKETS], count: 0 }
    }
}

impl LatencyHistogram {
    pub fn record(&mut self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.buckets[bucket(nanos)] += 1;
        self.count += 1;
    }

    /// Number of operations.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The latency that `percent` of the operations did not exceed. Zero if there was none.
    pub fn percentile(&self, percent: u64) -> Duration {
        let rank = (self.count * percent).div_ceil(100).max(1);
        let mut passed = 0;
        for (index, count) in self.buckets.iter().enumerate() {
            passed += count;
            if passed >= rank {
                return Duration::from_nanos(middle(index));
            }
        }
        Duration::ZERO
    }
}

/// The bucket of a value. Values below [`PARTS`] have buckets of their own.
fn bucket(nanos: u64) -> usize {
    let shift = nanos.checked_ilog2().unwrap_or(0).saturating_sub(PART_BITS);
    // From the second power of two on, the highest bit is always set and is not part of the index.
    shift as usize * PARTS + (nanos >> shift) as usize
}

/// The value in the middle of a bucket.
fn middle(index: usize) -> u64 {
    let shift = (index / PARTS).saturating_sub(1) as u32;
    let begin = ((index - shift as usize * PARTS) as u64) << shift;
    begin + (1 << shift) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_near_the_exact_ones() {
        let mut latencies = LatencyHistogram::default();
        assert_eq!(latencies.percentile(50), Duration::ZERO);
        for micros in (1..=1000).rev() {
            latencies.record(Duration::from_micros(micros));
        }
        assert_eq!(latencies.count(), 1000);
        for (percent, exact) in [(1, 10.0), (50, 500.0), (99, 990.0), (100, 1000.0)] {
            let found = latencies.percentile(percent).as_secs_f64() * 1e6;
            assert!((found / exact - 1.0).abs() < 0.009, "{percent} %: {found}, not {exact}");
        }
    }

    #[test]
    fn every_value_has_a_bucket_near_it() {
        let mut last = 0;
        for bits in 0..64 {
            for nanos in [1u64 << bits, (1 << bits) + (1 << bits) / 3, (1 << bits) - 1] {
                let index = bucket(nanos);
                let off = middle(index).abs_diff(nanos) as f64;
                assert!(off <= nanos as f64 * 0.008, "{nanos} is {off} off");
                last = last.max(index);
            }
        }
        assert!(bucket(u64::MAX) < BUCKETS && bucket(u64::MAX) >= last);
    }
}
