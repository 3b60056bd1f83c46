//! Replicated time never runs ahead of real time, whichever node leads, so no timeout expires early.

use std::time::Duration;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

/// How much faster than simulated time a node's clock may run, in thousandths.
const CLOCK_SKEW_PER_MILLE: u32 = 10;

/// The first comparison of replicated and simulated time is off if its entry waited for a disk. During this window,
/// the comparison with the smallest lag becomes the baseline.
const CALIBRATION_WINDOW: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct LogTimeChecker {
    started_at: Option<SimTime>,
    /// Replicated and simulated time at the baseline comparison.
    baseline: Option<(Duration, SimTime)>,
    last_log_time: Duration,
}

impl Checker for LogTimeChecker {
    fn name(&self) -> &'static str {
        "log time"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::LogTimeAdvanced { log } = event else { return Ok(()) };
        if *log < self.last_log_time {
            return Err(PropertyViolation(format!(
                "replicated time went back from {:?} to {log:?}",
                self.last_log_time
            )));
        }
        self.last_log_time = *log;
        let started_at = *self.started_at.get_or_insert(at);
        let (baseline_log, baseline_at) = *self.baseline.get_or_insert((*log, at));
        if at.saturating_sub(started_at) <= CALIBRATION_WINDOW
            && at + baseline_log < baseline_at + *log
        {
            self.baseline = Some((*log, at));
            return Ok(());
        }
        let elapsed = at.saturating_sub(baseline_at);
        // The entry of the first comparison may have been in flight for some time.
        let allowed = elapsed + elapsed * CLOCK_SKEW_PER_MILLE / 1000 + Duration::from_millis(500);
        match *log - baseline_log > allowed {
            true => Err(PropertyViolation(format!(
                "{:?} passed in the log and {elapsed:?} in real time",
                *log - baseline_log
            ))),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn replicated_time_that_is_fast_or_goes_back_is_detected() {
        let passed = |log| SimEvent::LogTimeAdvanced { log: ms(log) };
        let result_of =
            |events: &[(u64, SimEvent)]| check_events(&mut LogTimeChecker::default(), events);
        assert!(result_of(&[(1000, passed(10)), (9000, passed(7000))]).is_ok());
        assert!(result_of(&[(1000, passed(10)), (9000, passed(9000))]).is_err());
        assert!(result_of(&[(1000, passed(10)), (9000, passed(9))]).is_err());
        // The first comparison was late.
        assert!(
            result_of(&[(9000, passed(10)), (9002, passed(1200)), (19002, passed(11200))]).is_ok()
        );
        assert!(
            result_of(&[(9000, passed(10)), (9002, passed(1200)), (19002, passed(12200))]).is_err()
        );
    }
}
