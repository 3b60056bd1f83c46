//! The one stall of each history in a plan with `pairs`: the server's n-th step after the first request of the pair.
//!
//! A step is a gap, a call to the cluster or a call to the storage. Only one host plays, so the simulator need not know to which
//! request a step belongs.

use std::cell::Cell;
use std::time::Duration;

use holdfast_model::history::RACE_HEAD_START;

use crate::event::SimTime;

/// When the stalled step continues, from the sending of its request. All other requests of the pair are sent before.
const RESUME_AFTER: Duration = Duration::from_millis(200);

/// The stall of the history that is being played.
#[derive(Clone, Copy, Default)]
struct StepStall {
    /// The number of the step that stalls.
    step: u32,
    /// When the first request was sent.
    sent_at: Option<SimTime>,
    /// The steps since then.
    steps_seen: u32,
}

thread_local! {
    // The player calls a plain function when a race begins. One simulation runs on one thread.
    static STALL: Cell<StepStall> = Cell::default();
}

/// Chooses the step that stalls in the histories from now on, also in those that shrink a violation.
pub fn choose(step: u32) {
    STALL.set(StepStall { step, ..StepStall::default() });
}

/// Begins to count steps, because the first request of a pair is about to be sent.
pub fn begin_race(now: SimTime) {
    STALL.set(StepStall { sent_at: Some(now), steps_seen: 0, ..STALL.get() });
}

/// True if the last first request had the chosen step.
pub fn has_stalled() -> bool {
    let stall = STALL.get();
    stall.steps_seen > stall.step
}

/// Counts a step of a node, and returns how long it stalls.
pub fn count_step(now: SimTime) -> Duration {
    let stall = STALL.get();
    // Later steps may belong to the second request.
    let Some(sent_at) = stall.sent_at.filter(|sent_at| now < *sent_at + RACE_HEAD_START) else {
        return Duration::ZERO;
    };
    STALL.set(StepStall { steps_seen: stall.steps_seen + 1, ..stall });
    if stall.steps_seen == stall.step { sent_at + RESUME_AFTER - now } else { Duration::ZERO }
}
