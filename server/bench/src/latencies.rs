//! Latencies of any number of operations, in fixed space.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Precision of the histogram: a percentile is at most 0.1 % too high.
const SIGNIFICANT_DIGITS: u8 = 3;

/// A histogram of latencies, in nanoseconds.
pub struct LatencyHistogram(Histogram<u64>);

impl Default for LatencyHistogram {
    fn default() -> LatencyHistogram {
        let histogram = Histogram::new_with_max(u64::MAX, SIGNIFICANT_DIGITS);
        LatencyHistogram(histogram.expect("the bounds are valid"))
    }
}

impl LatencyHistogram {
    pub fn record(&mut self, latency: Duration) {
        self.0.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Number of operations.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// The latency that `percent` of the operations did not exceed. Zero if there was none.
    pub fn percentile(&self, percent: u64) -> Duration {
        Duration::from_nanos(self.0.value_at_percentile(percent as f64))
    }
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
        for bits in 0..64 {
            for nanos in [1u64 << bits, (1 << bits) + (1 << bits) / 3, (1 << bits) - 1] {
                let mut latencies = LatencyHistogram::default();
                latencies.record(Duration::from_nanos(nanos));
                let off = latencies.percentile(50).as_nanos().abs_diff(nanos.into()) as f64;
                assert!(off <= nanos as f64 * 0.008, "{nanos} is {off} off");
            }
        }
    }
}
