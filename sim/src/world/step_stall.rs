//! The one stall of each history in a plan with `pairs`: the server's n-th step after the first request of the pair.
//!
//! Only one host plays, so the simulator need not know to which request a step belongs.

use std::cell::RefCell;
use std::time::Duration;

use holdfast_cluster::gap::Gap;
use holdfast_model::history::RACE_HEAD_START;

use crate::event::SimTime;

/// A point at which a task of a node can stall.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StallPoint {
    Gap(Gap),
    /// Before or after a call to the cluster.
    ClusterCall,
    StorageReply,
}

/// The stall of the history that is being played.
#[derive(Default)]
struct StepStall {
    /// The number of the step that stalls.
    step: Option<usize>,
    /// When the stalled step continues, from the sending of its request.
    resume_after: Duration,
    /// When the first request was sent.
    sent_at: Option<SimTime>,
    /// The steps since then, with their times.
    steps: Vec<(SimTime, StallPoint)>,
}

thread_local! {
    // The player calls a plain function when a race begins. One simulation runs on one thread.
    static STALL: RefCell<StepStall> = RefCell::default();
}

/// Chooses the step that stalls in the next history.
pub fn choose(step: Option<usize>, resume_after: Duration) {
    STALL.set(StepStall { step, resume_after, ..StepStall::default() });
}

/// Begins to count steps, because the first request of a pair is about to be sent.
pub fn begin_race(now: SimTime) {
    STALL.with_borrow_mut(|stall| {
        stall.sent_at.get_or_insert(now);
    });
}

/// The numbers of the steps of the last first request, without those that repeat another one.
///
/// The clock advances between two polls of tasks. So steps at the same time are those of one task that has not waited in between,
/// such as a storage reply and the gap after it. Every gap of those counts, and a call only if it is alone.
pub fn distinct_steps() -> Vec<usize> {
    STALL.with_borrow(|stall| {
        let numbered: Vec<_> = stall.steps.iter().enumerate().collect();
        let mut distinct = Vec::new();
        for group in numbered.chunk_by(|(_, earlier), (_, later)| earlier.0 == later.0) {
            let is_gap = |point| matches!(point, StallPoint::Gap(_));
            let has_gap = group.iter().any(|(_, (_, point))| is_gap(*point));
            // The last call has the most outdated view.
            let candidates = if has_gap { group } else { &group[group.len() - 1..] };
            let kept = candidates.iter().filter(|(_, (_, point))| is_gap(*point) == has_gap);
            distinct.extend(kept.map(|(number, _)| *number));
        }
        distinct
    })
}

/// Names a step of the last first request.
pub fn describe(step: usize) -> String {
    STALL.with_borrow(|stall| match stall.steps.get(step) {
        Some((_, point)) => format!("step {step}, {point:?}"),
        None => format!("step {step}, which it has not reached"),
    })
}

/// Counts a step of a node, and returns how long it stalls.
pub fn count_step(now: SimTime, point: StallPoint) -> Duration {
    STALL.with_borrow_mut(|stall| {
        // Later steps may belong to the second request.
        let Some(sent_at) = stall.sent_at.filter(|sent_at| now < *sent_at + RACE_HEAD_START) else {
            return Duration::ZERO;
        };
        let is_chosen = stall.step == Some(stall.steps.len());
        stall.steps.push((now, point));
        if is_chosen { sent_at + stall.resume_after - now } else { Duration::ZERO }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_counts_only_if_no_gap_is_next_to_it() {
        let ms = Duration::from_millis;
        choose(None, ms(100));
        begin_race(ms(0));
        for (at, point) in [
            (1, StallPoint::Gap(Gap::Queued)),
            (1, StallPoint::Gap(Gap::GateToStorage)),
            (2, StallPoint::StorageReply),
            (2, StallPoint::ClusterCall),
            (3, StallPoint::StorageReply),
            (3, StallPoint::Gap(Gap::StorageToDecision)),
            (3, StallPoint::ClusterCall),
            (4, StallPoint::ClusterCall),
            (90, StallPoint::ClusterCall),
        ] {
            assert_eq!(count_step(ms(at), point), Duration::ZERO);
        }
        assert_eq!(distinct_steps(), [0, 1, 3, 5, 7]);
    }
}
