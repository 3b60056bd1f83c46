//! When a periodic job is due. Times are on the wall clock, which may have been wrong when the job last ran.

use std::time::Duration;

/// How far the clock of another host may be ahead without counting as wrong.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// The time since `event`. None if the event lies in the future, because then one of the two clocks was wrong.
pub fn age(event: Duration, now: Duration) -> Option<Duration> {
    (event <= now.saturating_add(CLOCK_SKEW_MAX)).then(|| now.saturating_sub(event))
}

/// A last run in the future makes the job due: otherwise one wrong clock would suspend it until that time.
pub fn is_due(last_run: Duration, interval: Duration, now: Duration) -> bool {
    age(last_run, now).is_none_or(|age| age >= interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_due_after_its_interval_and_after_a_run_in_the_future() {
        let is_due_at = |seconds| {
            is_due(
                Duration::from_secs(1000),
                Duration::from_secs(100),
                Duration::from_secs(seconds),
            )
        };
        assert_eq!([939, 940, 1099, 1100].map(is_due_at), [true, false, false, true]);
    }
}
