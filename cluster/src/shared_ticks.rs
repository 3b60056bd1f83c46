//! Timers of periodic work, which fire together.
//!
//! A timer with a moment of its own wakes an idle node for little work. These timers fire at common moments instead,
//! the ticks. In the simulation each timer keeps its own time, so that seeds meet more orders of events.

use std::time::Duration;

use tokio::time::Instant;

/// Time between two ticks.
const TICK: Duration = Duration::from_millis(25);

/// Sleeps until the last tick before `duration` has passed. Work that repeats after this sleep keeps its interval, if
/// that is a multiple of the time between ticks. Sleeps that are shorter than that time are exact.
pub async fn sleep(duration: Duration) {
    let deadline = Instant::now() + duration;
    tokio::time::sleep_until(if duration < TICK { deadline } else { tick_at_or_before(deadline) })
        .await;
}

#[cfg(madsim)]
fn tick_at_or_before(deadline: Instant) -> Instant {
    deadline
}

#[cfg(not(madsim))]
fn tick_at_or_before(deadline: Instant) -> Instant {
    deadline - since_tick(deadline, first_tick())
}

/// The first tick at or after `deadline`.
#[cfg(not(madsim))]
pub fn tick_at_or_after(deadline: Instant) -> Instant {
    let since = since_tick(deadline, first_tick());
    if since.is_zero() { deadline } else { deadline + (TICK - since) }
}

/// Time from the last tick to `moment`, if there is a tick at `first`.
#[cfg(not(madsim))]
fn since_tick(moment: Instant, first: Instant) -> Duration {
    let nanos = |duration: Duration| duration.as_nanos() % TICK.as_nanos();
    let rest = match moment.checked_duration_since(first) {
        Some(later) => nanos(later),
        // Tests have clocks of their own, which may show an earlier time.
        None => (TICK.as_nanos() - nanos(first - moment)) % TICK.as_nanos(),
    };
    Duration::from_nanos(rest as u64)
}

#[cfg(not(madsim))]
fn first_tick() -> Instant {
    static FIRST: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    *FIRST.get_or_init(Instant::now)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn the_time_since_the_last_tick_is_told_before_and_after_the_first_one() {
        let first = Instant::now() + Duration::from_secs(1);
        let millis = Duration::from_millis;
        for (moment, since) in [
            (first, 0),
            (first + millis(24), 24),
            (first + millis(25), 0),
            (first + millis(60), 10),
            (first - millis(5), 20),
            (first - millis(50), 0),
        ] {
            assert_eq!(since_tick(moment, first), millis(since));
        }
    }

    #[test]
    fn repeated_work_keeps_its_interval() {
        let worked = Duration::from_millis(3);
        let mut now = first_tick();
        for round in 1..5 {
            now = tick_at_or_before(now + worked + 2 * TICK);
            assert_eq!(now, first_tick() + round * 2 * TICK);
        }
    }
}
