//! The clock of a machine. It runs slightly faster or slower than the world's.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::coverage;
use holdfast_cluster::pauses::{CounterReading, PauseDetector};
use holdfast_cluster::ports::Clock;
use parking_lot::Mutex;

/// A clock that begins at an arbitrary time and runs slightly too fast or too slow. Clones are the same clock.
#[derive(Clone, Debug)]
pub struct SimClock {
    /// Time that the clock showed when the world began.
    initial_time: Duration,
    /// How much faster than the world's time it runs, in millionths.
    skew_ppm: i64,
    /// How long the clock has been stopped in total, in nanoseconds.
    stopped_nanos: Arc<AtomicU64>,
    /// How long the clock has been stopped while the CPU's counter continued.
    paused: Arc<Mutex<PauseState>>,
    /// Pauses that the machine has noticed.
    detected_pauses: Arc<Mutex<PauseDetector>>,
    /// By how many seconds the wall clock was set forward.
    wall_offset_seconds: Arc<AtomicI64>,
}

#[derive(Clone, Copy, Default, Debug)]
struct PauseState {
    completed: Duration,
    /// When the current pause began, in the world's time.
    started_at: Option<Duration>,
}

/// Steps of the CPU's counter per nanosecond.
const COUNTER_TICKS_PER_NANO: u64 = 3;

/// Wall clock time when the world begins: a day in 2026.
const INITIAL_WALL_TIME: Duration = Duration::from_secs(1_790_000_000);

impl SimClock {
    pub fn new(initial_time: Duration, skew_ppm: i64) -> SimClock {
        SimClock {
            initial_time,
            skew_ppm,
            stopped_nanos: Arc::default(),
            paused: Arc::default(),
            detected_pauses: Arc::default(),
            wall_offset_seconds: Arc::default(),
        }
    }

    /// Stops the clock of a virtual machine for the given time. The machine does not notice it.
    pub fn add_stopped_time(&self, duration: Duration) {
        self.stopped_nanos.fetch_add(duration.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Pauses the machine with its clock.
    pub fn pause(&self) {
        self.paused.lock().started_at = Some(world_time());
    }

    /// Ends the pause, if there is one.
    pub fn resume(&self) {
        let mut paused = self.paused.lock();
        if let Some(since) = paused.started_at.take() {
            paused.completed += world_time() - since;
        }
    }

    /// The time that the machine would read now.
    pub fn peek(&self) -> Duration {
        let mut pauses = *self.detected_pauses.lock();
        coverage::without_recording(|| pauses.corrected_time(self.sample()))
    }

    /// Sets the wall clock forward or back.
    pub fn shift_wall_clock(&self, seconds: i64) {
        self.wall_offset_seconds.fetch_add(seconds, Ordering::Relaxed);
    }

    /// Reads the clock and the CPU's counter. The counter continues while the machine is paused.
    fn sample(&self) -> CounterReading {
        let stopped = Duration::from_nanos(self.stopped_nanos.load(Ordering::Relaxed));
        let ticks = self.skewed(world_time().saturating_sub(stopped)).as_nanos() as u64
            * COUNTER_TICKS_PER_NANO;
        CounterReading { boot: self.initial_time + self.elapsed(), counter: (ticks, ticks) }
    }

    fn elapsed(&self) -> Duration {
        let PauseState { completed, started_at } = *self.paused.lock();
        let stopped = Duration::from_nanos(self.stopped_nanos.load(Ordering::Relaxed)) + completed;
        self.skewed(started_at.unwrap_or_else(world_time).saturating_sub(stopped))
    }

    fn skewed(&self, time: Duration) -> Duration {
        let nanos = time.as_nanos() as i128;
        Duration::from_nanos((nanos + nanos * i128::from(self.skew_ppm) / 1_000_000) as u64)
    }
}

fn world_time() -> Duration {
    madsim::time::TimeHandle::current().elapsed()
}

impl Clock for SimClock {
    fn boot(&self) -> Duration {
        self.detected_pauses.lock().corrected_time(self.sample())
    }

    fn wall(&self) -> Duration {
        let offset = self.wall_offset_seconds.load(Ordering::Relaxed);
        let shift = Duration::from_secs(offset.unsigned_abs());
        let unshifted = INITIAL_WALL_TIME + self.elapsed();
        if offset < 0 { unshifted.saturating_sub(shift) } else { unshifted + shift }
    }
}
