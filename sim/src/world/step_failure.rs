//! The two failures of each history of a failure case: at the n-th step of its sequence, and after its continuation.
//!
//! Only calls to the cluster and to the storage count as steps: what a node does between them dies with it.

use std::cell::RefCell;
use std::time::Duration;

use tokio::sync::mpsc;

use super::step_stall::StallPoint;
use crate::enumerated::FailureMark;
use crate::event::SimTime;

/// The step waits for its failure, which another task brings about.
const STRIKE_TIME: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DueFailure {
    First,
    Second,
}

#[derive(Default)]
struct StepFailure {
    /// The number of the step that fails. If the sequence has fewer, the failure follows it.
    step: usize,
    due: Option<mpsc::UnboundedSender<DueFailure>>,
    marks_passed: usize,
    steps_passed: usize,
    last_step_at: Option<SimTime>,
}

thread_local! {
    // The player calls a plain function at each mark. One simulation runs on one thread.
    static FAILURE: RefCell<StepFailure> = RefCell::default();
}

impl StepFailure {
    fn strike(&self, failure: DueFailure) -> Duration {
        let is_sent = self.due.as_ref().is_some_and(|due| due.send(failure).is_ok());
        if is_sent { STRIKE_TIME } else { Duration::ZERO }
    }
}

/// Chooses the step that fails in the next history.
pub fn choose(step: usize) -> mpsc::UnboundedReceiver<DueFailure> {
    let (due, receiver) = mpsc::unbounded_channel();
    FAILURE.set(StepFailure { step, due: Some(due), ..StepFailure::default() });
    receiver
}

/// True if the last sequence has reached the chosen step.
pub fn has_reached_step() -> bool {
    FAILURE.with_borrow(|failure| failure.steps_passed > failure.step)
}

/// Counts a mark of the history, and returns how long the player must wait.
pub fn pass_mark() -> Duration {
    let has_failed = has_reached_step();
    FAILURE.with_borrow_mut(|failure| {
        failure.marks_passed += 1;
        match FailureMark::ALL.get(failure.marks_passed - 1) {
            Some(FailureMark::SequenceHasEnded) if !has_failed => failure.strike(DueFailure::First),
            Some(FailureMark::ContinuationHasEnded) => failure.strike(DueFailure::Second),
            _ => Duration::ZERO,
        }
    })
}

/// Counts a step of a node, and returns how long it stalls. Steps at one time are those of a task that has not waited.
pub fn count_step(now: SimTime, point: StallPoint) -> Duration {
    FAILURE.with_borrow_mut(|failure| {
        let is_step = !matches!(point, StallPoint::Gap(_)) && failure.marks_passed == 1;
        if !is_step || failure.last_step_at.replace(now) == Some(now) {
            return Duration::ZERO;
        }
        failure.steps_passed += 1;
        if failure.steps_passed == failure.step + 1 {
            failure.strike(DueFailure::First)
        } else {
            Duration::ZERO
        }
    })
}
