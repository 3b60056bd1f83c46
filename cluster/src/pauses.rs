//! Detects pauses of a virtual machine that its clocks leave out.
//!
//! While a host pauses a virtual machine, the clocks of its kernel mostly stand still. After the pause, the machine
//! would rely on a node lease that has expired for all other nodes. The CPU's counter, however, goes on during a
//! pause. If the counter has advanced by far more than the clock, the difference is added to the clock from then on. A
//! pause then counts like any other time in which the process did not run.
//!
//! Invariant: no more is added than has passed. A counter that goes back is not used any more. A counter that runs
//! faster than before, as after a move to another host, does not count as a pause.

use std::time::Duration;

use crate::sometimes;

/// The shortest pause that is detected. Shorter ones do no harm, because node leases have a margin.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// How long the first measurements of the counter's speed take, and how long later ones.
const FIRST_CALIBRATION_TIME: Duration = Duration::from_millis(20);
const CALIBRATION_TIME: Duration = Duration::from_secs(1);
/// A reading that took more than this part of a measurement was interrupted, and is not used.
const INTERRUPTED_READING_DIVISOR: u64 = 64;

/// One reading of the clock and the counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CounterReading {
    /// The kernel's clock since the machine booted.
    pub boot: Duration,
    /// The CPU's counter, just before and just after the clock was read.
    pub counter: (u64, u64),
}

/// The pauses of a machine so far.
#[derive(Clone, Copy, Default, Debug)]
pub struct PauseDetector {
    last: Option<CounterReading>,
    /// When the present measurement of the counter's speed began.
    calibration_start: Option<CounterReading>,
    /// Steps of the counter in a second, from the last measurements; 0: none yet.
    counter_frequencies: [u64; 3],
    paused_total: Duration,
    counter_went_back: bool,
}

impl PauseDetector {
    /// No pauses and no reading yet.
    pub const fn new() -> PauseDetector {
        PauseDetector {
            last: None,
            calibration_start: None,
            counter_frequencies: [0; 3],
            paused_total: Duration::ZERO,
            counter_went_back: false,
        }
    }

    /// The time of the clock, with all pauses added. Readings must be passed in their order.
    pub fn corrected_time(&mut self, reading: CounterReading) -> Duration {
        if let Some(last) = self.last.replace(reading) {
            self.counter_went_back |= reading.counter.1 < last.counter.0;
            let paused = self.pause_between(&last, &reading);
            if !paused.is_zero() {
                sometimes!("machine_was_paused");
                self.paused_total += paused;
                self.calibration_start = None;
            }
        }
        self.calibrate(reading);
        reading.boot + self.paused_total
    }

    /// How long the clock stood still between two readings.
    fn pause_between(&self, last: &CounterReading, reading: &CounterReading) -> Duration {
        let mut frequencies = self.counter_frequencies;
        frequencies.sort_unstable();
        // The middle one: a speed that was measured across a pause, or while the machine slept, is an outlier.
        let frequency = frequencies[1];
        if frequencies[0] == 0 || self.counter_went_back {
            return Duration::ZERO;
        }
        let clock_elapsed = reading.boot.saturating_sub(last.boot);
        let cycles = u128::from(reading.counter.0.saturating_sub(last.counter.1));
        let counter_elapsed = cycles * 1_000_000_000 / u128::from(frequency);
        let counter_elapsed = Duration::from_nanos(u64::try_from(counter_elapsed).unwrap_or(0));
        let unaccounted = counter_elapsed.saturating_sub(clock_elapsed);
        if unaccounted > clock_elapsed + PAUSE_MIN { unaccounted } else { Duration::ZERO }
    }

    fn calibrate(&mut self, reading: CounterReading) {
        let Some(start) = self.calibration_start else {
            self.calibration_start = Some(reading);
            return;
        };
        let clock_elapsed = reading.boot.saturating_sub(start.boot);
        let calibration_time = if self.counter_frequencies.contains(&0) {
            FIRST_CALIBRATION_TIME
        } else {
            CALIBRATION_TIME
        };
        let cycles = reading.counter.0.saturating_sub(start.counter.1);
        let interrupted = |reading: &CounterReading| {
            reading.counter.1.saturating_sub(reading.counter.0)
                > cycles / INTERRUPTED_READING_DIVISOR
        };
        if clock_elapsed < calibration_time || interrupted(&reading) {
            return;
        }
        let frequency = u128::from(cycles) * 1_000_000_000 / clock_elapsed.as_nanos();
        if !interrupted(&start) {
            self.counter_frequencies.rotate_left(1);
            self.counter_frequencies[2] = u64::try_from(frequency).unwrap_or(0);
        }
        self.calibration_start = Some(reading);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with a counter of 2 GHz, which is read every 10 ms of its own clock.
    struct TestMachine {
        boot: u64,
        counter: u64,
        speed: u64,
        pauses: PauseDetector,
    }

    impl TestMachine {
        fn new() -> TestMachine {
            TestMachine { boot: 5_000, counter: 77, speed: 2_000_000, pauses: PauseDetector::new() }
        }

        /// Runs for that many milliseconds, and returns the time at the end.
        fn run(&mut self, millis: u64) -> u64 {
            let mut time = 0;
            for _ in 0..millis / 10 {
                self.boot += 10;
                self.counter += 10 * self.speed;
                time = self.read_clock();
            }
            time
        }

        fn read_clock(&mut self) -> u64 {
            let counter = (self.counter, self.counter + 100);
            let boot = Duration::from_millis(self.boot);
            self.pauses.corrected_time(CounterReading { boot, counter }).as_millis() as u64
        }

        fn pause(&mut self, millis: u64) {
            self.counter += millis * self.speed;
        }
    }

    #[test]
    fn a_pause_is_counted_at_the_next_reading() {
        let mut machine = TestMachine::new();
        assert_eq!(machine.run(500), 5_500);
        machine.pause(3_000);
        assert!((8_499..=8_500).contains(&machine.read_clock()));
        assert!((9_499..=9_500).contains(&machine.run(1_000)));
        machine.pause(60_000);
        assert!((69_498..=69_500).contains(&machine.read_clock()));
    }

    #[test]
    fn a_pause_during_a_measurement_does_not_hide_a_later_one() {
        let mut machine = TestMachine::new();
        machine.run(30);
        machine.pause(9_000);
        machine.run(3_000);
        let before = machine.read_clock();
        machine.pause(2_000);
        assert!(machine.read_clock() >= before + 1_999);
    }

    #[test]
    fn a_changed_speed_or_a_slow_reading_is_not_a_pause() {
        let mut machine = TestMachine::new();
        machine.run(3_000);
        machine.speed = 3_900_000;
        assert_eq!(machine.run(10_000), 18_000);
        machine.speed = 1_000_000;
        assert_eq!(machine.run(10_000), 28_000);
        // The process was interrupted between the counter and the clock.
        machine.boot += 400;
        let counter = (machine.counter, machine.counter + 400 * machine.speed);
        machine.counter = counter.1;
        let look = CounterReading { boot: Duration::from_millis(machine.boot), counter };
        assert_eq!(machine.pauses.corrected_time(look), Duration::from_millis(28_400));
        assert_eq!(machine.run(10_000), 38_400);
    }

    #[test]
    fn a_counter_that_goes_back_is_ignored() {
        let mut machine = TestMachine::new();
        machine.run(500);
        machine.counter /= 2;
        machine.run(100);
        machine.pause(5_000);
        assert_eq!(machine.read_clock(), 5_600);
    }
}
