//! Examines the node's own clocks. Node leases are measured on the boot clock. If that stands
//! still, goes back or runs at another speed, a node may serve after others have taken over. The
//! wall clock is used for file times only.

use std::time::Duration;

use holdfast_node::ports::Clock;
use holdfast_system::duration::format_millis;
use tokio::time::{Instant, sleep};

use super::finding::DoctorFinding;

/// How long the clocks are watched.
const SAMPLE_DURATION: Duration = Duration::from_millis(100);
/// Number of successive readings, in which time must not go back.
const READINGS: u32 = 1_000;
/// How far the boot clock may be off while it is watched, besides a tenth of the time. A busy
/// machine may delay a reading this long.
const RATE_TOLERANCE: Duration = Duration::from_millis(25);
/// If the wall clock moves by more than this against the boot clock, something is setting it.
const STEP_MAX: Duration = Duration::from_millis(50);
/// 2024-01-01. A wall clock that was set shows a later time.
const WALL_TIME_MIN: Duration = Duration::from_secs(1_704_067_200);

/// Readings of both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockMeasurement {
    /// The boot clock at the end; zero if there is none.
    pub boot: Duration,
    /// Number of boot clock readings that were earlier than the one before.
    pub backward_steps: u32,
    /// By how much the boot clock advanced while it was watched.
    pub advanced: Duration,
    /// How long it was watched, by the timer.
    pub elapsed: Duration,
    pub wall: Duration,
    /// By how much the two clocks differ about the time between.
    pub wall_step: Duration,
}

/// Watches both clocks for a tenth of a second.
pub async fn probe(clock: &dyn Clock) -> ClockMeasurement {
    let started_at = Instant::now();
    let boot = clock.boot();
    let wall = clock.wall();
    let mut backward_steps = 0;
    let mut last = boot;
    for _ in 0..READINGS {
        let now = clock.boot();
        backward_steps += u32::from(now < last);
        last = now;
    }
    sleep(SAMPLE_DURATION).await;
    let boot_after = clock.boot();
    let wall_after = clock.wall();
    backward_steps += u32::from(boot_after < last);
    let advanced = boot_after.saturating_sub(boot);
    ClockMeasurement {
        boot: boot_after,
        backward_steps,
        advanced,
        elapsed: started_at.elapsed(),
        wall: wall_after,
        // A wall clock that went back differs by the whole step.
        wall_step: (wall + advanced).abs_diff(wall_after),
    }
}

/// Evaluates both clocks.
pub fn evaluate(measurement: &ClockMeasurement) -> Vec<DoctorFinding> {
    vec![evaluate_boot_clock(measurement), evaluate_wall_clock(measurement)]
}

fn evaluate_boot_clock(measurement: &ClockMeasurement) -> DoctorFinding {
    const REMEDY: &str = "node leases are measured with CLOCK_BOOTTIME: run no node on this host \
        until its kernel or hypervisor keeps that clock right";
    let ClockMeasurement { boot, backward_steps, advanced, elapsed, .. } = *measurement;
    let figure = format!(
        "up {} s; advanced {} in {}, {READINGS} readings in order",
        boot.as_secs(),
        format_millis(advanced),
        format_millis(elapsed)
    );
    let finding = DoctorFinding::ok("boot clock", figure);
    if boot.is_zero() {
        return finding.fail("the host has no clock that counts from its boot", REMEDY);
    }
    if backward_steps > 0 {
        return finding.fail(format!("the clock went back {backward_steps} times"), REMEDY);
    }
    if advanced.abs_diff(elapsed) > elapsed / 10 + RATE_TOLERANCE {
        return finding.fail("the clock does not run at the speed of the kernel's timers", REMEDY);
    }
    finding
}

fn evaluate_wall_clock(measurement: &ClockMeasurement) -> DoctorFinding {
    let finding =
        DoctorFinding::ok("wall clock", format!("{} s since 1970", measurement.wall.as_secs()));
    if measurement.wall < WALL_TIME_MIN {
        return finding.fail(
            "the clock is not set: files would get wrong times",
            "set it, and run a time service (chrony, systemd-timesyncd)",
        );
    }
    if measurement.wall_step > STEP_MAX {
        return finding.warn(
            format!(
                "the clock was changed by {} during the test",
                format_millis(measurement.wall_step)
            ),
            "use a time service that adjusts the clock gradually (chrony, systemd-timesyncd)",
        );
    }
    finding
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use holdfast_cluster::clock::HostClock;
    use holdfast_node::testing::ManualClock;

    use super::super::finding::{Severity, worst_severity};
    use super::*;

    fn good() -> ClockMeasurement {
        ClockMeasurement {
            boot: Duration::from_secs(77),
            backward_steps: 0,
            advanced: Duration::from_millis(101),
            elapsed: Duration::from_millis(102),
            wall: Duration::from_secs(1_780_000_000),
            wall_step: Duration::from_micros(3),
        }
    }

    fn levels(measurement: ClockMeasurement) -> [Severity; 2] {
        let found = evaluate(&measurement);
        [found[0].level, found[1].level]
    }

    #[test]
    fn figures_are_judged() {
        use Severity::{Fail, Ok, Warn};
        assert_eq!(levels(good()), [Ok, Ok]);
        assert_eq!(levels(ClockMeasurement { boot: Duration::ZERO, ..good() }), [Fail, Ok]);
        assert_eq!(levels(ClockMeasurement { backward_steps: 1, ..good() }), [Fail, Ok]);
        let slow = ClockMeasurement { advanced: Duration::from_millis(50), ..good() };
        assert_eq!(levels(slow), [Fail, Ok]);
        let fast = ClockMeasurement { advanced: Duration::from_millis(200), ..good() };
        assert_eq!(levels(fast), [Fail, Ok]);
        let unset = ClockMeasurement { wall: Duration::from_secs(60), ..good() };
        assert_eq!(levels(unset), [Ok, Fail]);
        let stepped = ClockMeasurement { wall_step: Duration::from_secs(2), ..good() };
        assert_eq!(levels(stepped), [Ok, Warn]);
    }

    #[tokio::test]
    async fn the_clock_of_this_host_is_right() {
        let found = evaluate(&probe(&HostClock).await);
        assert_eq!(worst_severity(&found), Severity::Ok, "{found:?}");
    }

    /// A clock that goes back by a millisecond at every hundredth reading, and whose wall time
    /// jumps.
    #[derive(Default)]
    struct JumpingClock(AtomicU64);

    impl Clock for JumpingClock {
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
        let still = probe(&ManualClock).await;
        assert_eq!(evaluate_boot_clock(&still).level, Severity::Fail, "{still:?}");
        let jumping = probe(&JumpingClock::default()).await;
        assert!(jumping.backward_steps > 0, "{jumping:?}");
        assert_eq!(levels(jumping), [Severity::Fail, Severity::Warn]);
    }
}
