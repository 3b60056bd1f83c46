//! Examines the node's own clocks. Node leases are measured on the boot clock. If that stands
//! still, goes back or runs at another speed, a node may serve after others have taken over. The
//! wall clock is used for file times only.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::finding::{Finding, millis};
use crate::ports::Clock;

/// How long the clocks are watched.
const WATCH: Duration = Duration::from_millis(100);
/// Number of successive readings, in which time must not go back.
const READINGS: u32 = 1_000;
/// How far the boot clock may be off while it is watched, besides a tenth of the time. A busy
/// machine may delay a reading this long.
const PACE_SLACK: Duration = Duration::from_millis(25);
/// If the wall clock moves by more than this against the boot clock, something is setting it.
const STEP_MAX: Duration = Duration::from_millis(50);
/// 2024-01-01. A wall clock that was set shows a later time.
const OLDEST: Duration = Duration::from_secs(1_704_067_200);

/// Readings of both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockFigures {
    /// The boot clock at the end; zero if there is none.
    pub boot: Duration,
    /// Number of boot clock readings that were earlier than the one before.
    pub backward: u32,
    /// By how much the boot clock advanced while it was watched.
    pub advanced: Duration,
    /// How long it was watched, by the timer.
    pub passed: Duration,
    pub wall: Duration,
    /// By how much the two clocks differ about the time between.
    pub wall_step: Duration,
}

/// Watches both clocks for a tenth of a second.
pub async fn probe(clock: &dyn Clock) -> ClockFigures {
    let begun = Instant::now();
    let boot = clock.boot();
    let wall = clock.wall();
    let mut backward = 0;
    let mut last = boot;
    for _ in 0..READINGS {
        let now = clock.boot();
        backward += u32::from(now < last);
        last = now;
    }
    sleep(WATCH).await;
    let boot_after = clock.boot();
    let wall_after = clock.wall();
    backward += u32::from(boot_after < last);
    let advanced = boot_after.saturating_sub(boot);
    ClockFigures {
        boot: boot_after,
        backward,
        advanced,
        passed: begun.elapsed(),
        wall: wall_after,
        // A wall clock that went back differs by the whole step.
        wall_step: (wall + advanced).abs_diff(wall_after),
    }
}

/// Judges both clocks.
pub fn judge(figures: &ClockFigures) -> Vec<Finding> {
    vec![judge_boot(figures), judge_wall(figures)]
}

fn judge_boot(figures: &ClockFigures) -> Finding {
    const REMEDY: &str = "node leases are measured with CLOCK_BOOTTIME: run no node on this host \
        until its kernel or hypervisor keeps that clock right";
    let ClockFigures { boot, backward, advanced, passed, .. } = *figures;
    let shown = format!(
        "up {} s; advanced {} in {}, {READINGS} readings in order",
        boot.as_secs(),
        millis(advanced),
        millis(passed)
    );
    let finding = Finding::ok("boot clock", shown);
    if boot.is_zero() {
        return finding.fail("the host has no clock that counts from its boot", REMEDY);
    }
    if backward > 0 {
        return finding.fail(format!("the clock went back {backward} times"), REMEDY);
    }
    if advanced.abs_diff(passed) > passed / 10 + PACE_SLACK {
        return finding.fail("the clock does not run at the speed of the kernel's timers", REMEDY);
    }
    finding
}

fn judge_wall(figures: &ClockFigures) -> Finding {
    let finding = Finding::ok("wall clock", format!("{} s since 1970", figures.wall.as_secs()));
    if figures.wall < OLDEST {
        return finding.fail(
            "the clock is not set: files would get wrong times",
            "set it, and run a time service (chrony, systemd-timesyncd)",
        );
    }
    if figures.wall_step > STEP_MAX {
        return finding.warn(
            format!("the clock was changed by {} during the test", millis(figures.wall_step)),
            "use a time service that adjusts the clock gradually (chrony, systemd-timesyncd)",
        );
    }
    finding
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use holdfast_host::clock::HostClock;

    use super::super::finding::{Level, verdict};
    use super::*;
    use crate::testing::StillClock;

    fn good() -> ClockFigures {
        ClockFigures {
            boot: Duration::from_secs(77),
            backward: 0,
            advanced: Duration::from_millis(101),
            passed: Duration::from_millis(102),
            wall: Duration::from_secs(1_780_000_000),
            wall_step: Duration::from_micros(3),
        }
    }

    fn levels(figures: ClockFigures) -> [Level; 2] {
        let found = judge(&figures);
        [found[0].level, found[1].level]
    }

    #[test]
    fn figures_are_judged() {
        use Level::{Fail, Ok, Warn};
        assert_eq!(levels(good()), [Ok, Ok]);
        assert_eq!(levels(ClockFigures { boot: Duration::ZERO, ..good() }), [Fail, Ok]);
        assert_eq!(levels(ClockFigures { backward: 1, ..good() }), [Fail, Ok]);
        let slow = ClockFigures { advanced: Duration::from_millis(50), ..good() };
        assert_eq!(levels(slow), [Fail, Ok]);
        let fast = ClockFigures { advanced: Duration::from_millis(200), ..good() };
        assert_eq!(levels(fast), [Fail, Ok]);
        let unset = ClockFigures { wall: Duration::from_secs(60), ..good() };
        assert_eq!(levels(unset), [Ok, Fail]);
        let stepped = ClockFigures { wall_step: Duration::from_secs(2), ..good() };
        assert_eq!(levels(stepped), [Ok, Warn]);
    }

    #[tokio::test]
    async fn the_clock_of_this_host_is_right() {
        let found = judge(&probe(&HostClock).await);
        assert_eq!(verdict(&found), Level::Ok, "{found:?}");
    }

    /// A clock that goes back by a millisecond at every hundredth reading, and whose wall time
    /// jumps.
    #[derive(Default)]
    struct Restless(AtomicU64);

    impl Clock for Restless {
        fn boot(&self) -> Duration {
            let count = self.0.fetch_add(1, Ordering::Relaxed);
            let back = if count % 100 == 99 { 1_000_000 } else { 0 };
            HostClock.boot() - Duration::from_nanos(back)
        }

        fn wall(&self) -> Duration {
            HostClock.wall() + Duration::from_secs(self.0.load(Ordering::Relaxed))
        }
    }

    #[tokio::test]
    async fn clocks_that_stand_still_or_go_back_are_found() {
        let still = probe(&StillClock).await;
        assert_eq!(judge_boot(&still).level, Level::Fail, "{still:?}");
        let restless = probe(&Restless::default()).await;
        assert!(restless.backward > 0, "{restless:?}");
        assert_eq!(levels(restless), [Level::Fail, Level::Warn]);
    }
}
