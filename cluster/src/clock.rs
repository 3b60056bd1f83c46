//! The host's clocks.
//!
//! They are read through the C library. rustix would be as fast, but its first reading panics if the kernel's vDSO lacks
//! `getcpu`, as that of user-mode Linux does.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::ports::Clock;
use nix::time::{ClockId, clock_gettime};

/// Linux's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostClock;

impl Clock for HostClock {
    fn boot(&self) -> Duration {
        #[cfg(all(not(madsim), target_arch = "x86_64"))]
        if guest::clock_stops_during_pauses() {
            return guest::boot();
        }
        read(ClockId::CLOCK_BOOTTIME)
    }

    /// Times before 1970 become 1970. The C library provides the time, so that a node can run under
    /// another date with libfaketime.
    #[expect(clippy::disallowed_methods, reason = "this is the Clock port")]
    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).expect("every supported kernel has this clock").into()
}

/// Support for virtual machines whose clock stops while their host pauses them.
#[cfg(all(not(madsim), target_arch = "x86_64"))]
mod guest {
    use std::sync::OnceLock;
    use std::time::Duration;

    use crate::pauses::{CounterReading, PauseDetector};
    use nix::time::ClockId;
    use parking_lot::Mutex;
    use tick_counter::x86_64_tick_counter as counter;

    /// File with the source of the kernel's time.
    const CLOCKSOURCE_PATH: &str =
        "/sys/devices/system/clocksource/clocksource0/current_clocksource";

    /// Readings are made under the lock, so that they are in order.
    static PAUSES: Mutex<PauseDetector> = Mutex::new(PauseDetector::new());

    /// True if the hypervisor provides the clock. All other clocks run on the processor's counter
    /// or on the hardware clock, which do not stop during a pause.
    pub fn clock_stops_during_pauses() -> bool {
        static IS_PARAVIRTUAL: OnceLock<bool> = OnceLock::new();
        *IS_PARAVIRTUAL.get_or_init(|| {
            let source = std::fs::read_to_string(CLOCKSOURCE_PATH).unwrap_or_default();
            ["kvm-clock", "hyperv", "xen"].iter().any(|name| source.starts_with(name))
        })
    }

    pub fn boot() -> Duration {
        let mut pauses = PAUSES.lock();
        let before = counter();
        let boot = super::read(ClockId::CLOCK_BOOTTIME);
        pauses.corrected_time(CounterReading { boot, counter: (before, counter()) })
    }

    #[cfg(test)]
    mod tests {
        use std::time::Duration;

        #[tokio::test]
        async fn a_running_machine_is_not_taken_for_paused() {
            let both = || (super::boot(), super::super::read(super::ClockId::CLOCK_BOOTTIME));
            let start = both();
            for _ in 0..40 {
                tokio::time::sleep(Duration::from_millis(5)).await;
                super::boot();
            }
            let ended = both();
            assert!((ended.0 - start.0).abs_diff(ended.1 - start.1) < Duration::from_millis(500));
        }
    }
}
