//! Replicated time never runs ahead of real time, whichever node leads, so no timeout expires early.

use std::time::Duration;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

/// How much faster than simulated time a node's clock may run, in thousandths.
const CLOCK_SKEW_PER_MILLE: u32 = 10;

#[derive(Default)]
pub struct LogTimeChecker {
    /// Replicated and simulated time when the first tick was stamped.
    baseline: Option<(Duration, SimTime)>,
    last_log_time: Duration,
}

impl Checker for LogTimeChecker {
    fn name(&self) -> &'static str {
        "log time"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::LogTimeAdvanced { log, stamped_at } = event else { return Ok(()) };
        if *log < self.last_log_time {
            return Err(PropertyViolation(format!(
                "replicated time went back from {:?} to {log:?}",
                self.last_log_time
            )));
        }
        self.last_log_time = *log;
        let (baseline_log, baseline_at) = *self.baseline.get_or_insert((*log, *stamped_at));
        let elapsed = at.saturating_sub(baseline_at);
        let allowed = elapsed + elapsed * CLOCK_SKEW_PER_MILLE / 1000;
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
        let tick = |log, at| SimEvent::LogTimeAdvanced { log: ms(log), stamped_at: ms(at) };
        // The first tick waits five seconds for its commit.
        let result_of = |log| {
            let events = [(6000, tick(10, 1000)), (9000, tick(log, 8990))];
            check_events(&mut LogTimeChecker::default(), &events)
        };
        assert!(result_of(8000).is_ok());
        assert!(result_of(8200).is_err());
        assert!(result_of(9).is_err());
    }
}
