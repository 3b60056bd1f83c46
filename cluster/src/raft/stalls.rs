//! Detects that this process hardly runs.
//!
//! A node may stand still again and again, each time too briefly to be suspected. It then replies late to every
//! request. As a follower it does no harm, but as the leader it delays all nodes. The node can notice that itself,
//! because its timers are late.

use std::time::Duration;

/// Lateness that must add up before the process counts as stalled. A node that was late once does not reach it.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);
/// The most lateness that one round adds, because a single long stop says nothing about what follows.
const LATENESS_PER_TICK_MAX: Duration = Duration::from_millis(100);
/// The most lateness that adds up. Limits how long a node must run well until it does not count as stalled any more.
const LATENESS_MAX: Duration = Duration::from_secs(1);

/// How late a periodic timer has been.
#[derive(Default)]
pub struct StallDetector {
    lateness: Duration,
    stalled: bool,
}

impl StallDetector {
    /// Counts a round that was to last for `interval` and lasted for `elapsed`. True while the process
    /// stands still for more than half of the time.
    pub fn record_tick(&mut self, interval: Duration, elapsed: Duration) -> bool {
        let late = elapsed.saturating_sub(interval).min(LATENESS_PER_TICK_MAX);
        self.lateness = (self.lateness + late).saturating_sub(interval).min(LATENESS_MAX);
        self.stalled = match self.stalled {
            true => !self.lateness.is_zero(),
            false => self.lateness >= STALL_THRESHOLD,
        };
        self.stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(25);

    fn counted(detector: &mut StallDetector, millis: &[u64], times: usize) -> Vec<bool> {
        let rounds = millis.iter().cycle().take(millis.len() * times);
        rounds.map(|took| detector.record_tick(INTERVAL, Duration::from_millis(*took))).collect()
    }

    #[test]
    fn a_process_counts_as_stalled_until_it_has_run_well_for_a_while() {
        let mut detector = StallDetector::default();
        assert_eq!(counted(&mut detector, &[100], 6), [false, false, false, false, true, true]);
        assert!(counted(&mut detector, &[26], 11).iter().all(|stalled| *stalled));
        assert_eq!(counted(&mut detector, &[25], 3).last(), Some(&false));
    }

    #[test]
    fn one_long_stop_or_slightly_late_timers_are_no_stall() {
        let mut detector = StallDetector::default();
        let busy =
            [counted(&mut detector, &[9000], 1), counted(&mut detector, &[45], 100)].concat();
        assert!(!busy.contains(&true));
    }
}
