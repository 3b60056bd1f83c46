//! The outcomes of an incarnation's submits, so that a repeated submit gets the same outcome and is not executed again.
//!
//! Only the latest outcomes are kept, and fewer of the large ones. Submits may arrive in any order: one may be lost
//! with a leader and sent again after thousands of later ones were decided. Therefore the history also keeps the
//! numbers that never arrived below the highest forgotten one. A submit that is in neither set is refused, because it
//! may have been carried out before.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use super::limits;
use crate::outcome::Outcome;

/// One incarnation's outcomes, by sequence.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SubmitHistory {
    outcomes: OrdMap<u64, Arc<Outcome>>,
    /// The sequences of the outcomes, in the order in which they were recorded.
    recorded: Vector<u64>,
    /// No outcome from this sequence on is forgotten.
    floor: u64,
    /// Sequences below the floor that never arrived.
    missing: OrdSet<u64>,
    /// Size of each large outcome in bytes. `large_bytes` is the sum.
    large_sizes: OrdMap<u64, usize>,
    large_bytes: usize,
}

/// The result of looking a submit up in a [`SubmitHistory`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubmitLookup {
    /// The submit was never carried out.
    New,
    /// The submit was carried out, with this outcome.
    Repeat(Arc<Outcome>),
    /// The submit may have been carried out. Its outcome is forgotten, or too many later ones never arrived.
    Forgotten,
}

/// What a snapshot stores of a history.
pub(crate) struct SubmitHistoryParts<'a> {
    pub floor: u64,
    /// In ascending order.
    pub missing: Vec<u64>,
    /// In the order in which they were recorded.
    pub outcomes: Vec<(u64, &'a Outcome)>,
}

impl SubmitHistory {
    /// Whether the submit `sequence` was executed before.
    pub fn look_up(&self, sequence: u64) -> SubmitLookup {
        match self.outcomes.get(&sequence) {
            Some(outcome) => SubmitLookup::Repeat(outcome.clone()),
            None if sequence >= self.floor || self.missing.contains(&sequence) => SubmitLookup::New,
            None => SubmitLookup::Forgotten,
        }
    }

    /// The outcome of `sequence`, if it is remembered.
    pub fn outcome(&self, sequence: u64) -> Option<&Outcome> {
        self.outcomes.get(&sequence).map(|outcome| outcome.as_ref())
    }

    /// Remembers the outcome of a submit that is [`SubmitLookup::New`].
    pub(crate) fn record(&mut self, sequence: u64, outcome: Outcome) {
        self.missing.remove(&sequence);
        if !self.outcomes.contains_key(&sequence) {
            self.recorded.push_back(sequence);
        }
        self.insert(sequence, outcome);
        while self.recorded.len() > limits::RETAINED_OUTCOMES {
            let Some(oldest) = self.recorded.pop_front() else { return };
            self.forget(oldest);
        }
        self.forget_large(sequence);
    }

    fn insert(&mut self, sequence: u64, outcome: Outcome) {
        let bytes = outcome.approximate_size();
        if bytes > limits::SMALL_OUTCOME_BYTES {
            self.large_sizes.insert(sequence, bytes);
            self.large_bytes += bytes;
        }
        self.outcomes.insert(sequence, Arc::new(outcome));
    }

    /// Forgets large outcomes until they are within their limit, the lowest sequence first. The latest one stays,
    /// because its submitter may be about to read it.
    fn forget_large(&mut self, latest: u64) {
        while self.large_bytes > limits::LARGE_OUTCOME_BYTES {
            let mut others =
                self.large_sizes.keys().copied().filter(|sequence| *sequence != latest);
            let Some(first) = others.next() else { return };
            self.recorded.retain(|sequence| *sequence != first);
            self.forget(first);
        }
    }

    fn forget(&mut self, sequence: u64) {
        self.outcomes.remove(&sequence);
        self.large_bytes -= self.large_sizes.remove(&sequence).unwrap_or_default();
        if sequence < self.floor {
            return;
        }
        // Earlier sequences need not be examined: no more than these are kept.
        let first = self.floor.max(sequence.saturating_sub(limits::MISSING_SUBMITS as u64));
        for earlier in first..sequence {
            if !self.outcomes.contains_key(&earlier) {
                self.missing.insert(earlier);
            }
        }
        self.floor = sequence + 1;
        while self.missing.len() > limits::MISSING_SUBMITS {
            let Some(lowest) = self.missing.get_min().copied() else { return };
            self.missing.remove(&lowest);
        }
    }

    /// Replaces the outcome of a request that waited, if it is still remembered.
    pub(crate) fn replace_outcome(&mut self, sequence: u64, outcome: Outcome) {
        if self.outcomes.contains_key(&sequence) {
            self.insert(sequence, outcome);
            self.forget_large(sequence);
        }
    }

    pub(crate) fn parts(&self) -> SubmitHistoryParts<'_> {
        let remembered = |sequence: &u64| Some((*sequence, self.outcome(*sequence)?));
        SubmitHistoryParts {
            floor: self.floor,
            missing: self.missing.iter().copied().collect(),
            outcomes: self.recorded.iter().filter_map(remembered).collect(),
        }
    }

    pub(crate) fn from_parts(
        floor: u64,
        missing: Vec<u64>,
        outcomes: Vec<(u64, Outcome)>,
    ) -> SubmitHistory {
        let missing = missing.into_iter().collect();
        let mut history = SubmitHistory { floor, missing, ..SubmitHistory::default() };
        for (sequence, outcome) in outcomes {
            history.recorded.push_back(sequence);
            history.insert(sequence, outcome);
        }
        history
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{FileKey, Incarnation, NodeId, ShareId};

    use super::*;
    use crate::command::{DutyId, FileLocation, SubmitId};
    use crate::outcome::{Duty, DutyKind};

    const RETAINED: u64 = limits::RETAINED_OUTCOMES as u64;
    const MISSING: u64 = limits::MISSING_SUBMITS as u64;

    /// A history after these submits in turn.
    fn history_after(sequences: impl Iterator<Item = u64>) -> SubmitHistory {
        let mut history = SubmitHistory::default();
        for sequence in sequences {
            assert_eq!(history.look_up(sequence), SubmitLookup::New, "{sequence}");
            history.record(sequence, Outcome::Done);
        }
        history
    }

    #[test]
    fn a_late_submit_is_applied_once() {
        let late = [1, 700, RETAINED * 2];
        let mut history =
            history_after((1..RETAINED * 4).filter(|sequence| !late.contains(sequence)));
        for sequence in late {
            assert_eq!(history.look_up(sequence), SubmitLookup::New, "{sequence}");
            history.record(sequence, Outcome::Done);
            assert_eq!(history.look_up(sequence), SubmitLookup::Repeat(Arc::new(Outcome::Done)));
        }
        // Each late submit is remembered as long as any other. After that, it is known to have arrived.
        for sequence in RETAINED * 4..RETAINED * 5 {
            history.record(sequence, Outcome::Done);
            assert_eq!(history.look_up(2), SubmitLookup::Forgotten, "after {sequence}");
        }
        for sequence in late {
            assert_eq!(history.look_up(sequence), SubmitLookup::Forgotten, "{sequence}");
        }
        assert_eq!(history.look_up(2), SubmitLookup::Forgotten);
        assert_eq!(history.look_up(RETAINED * 5), SubmitLookup::New);
    }

    #[test]
    fn a_history_is_restored_from_its_parts() {
        let history =
            history_after((1..RETAINED * 2).filter(|sequence| sequence % 7 != 0).chain([14, 7]));
        let SubmitHistoryParts { floor, missing, outcomes } = history.parts();
        let outcomes = outcomes.into_iter().map(|(at, outcome)| (at, outcome.clone())).collect();
        assert_eq!(SubmitHistory::from_parts(floor, missing, outcomes), history);
    }

    #[test]
    fn large_outcomes_are_forgotten_before_others() {
        const EACH: usize = limits::LARGE_OUTCOME_BYTES / 4;
        let large = |bytes| {
            let location = FileLocation { path: "x".repeat(bytes), ..FileLocation::default() };
            let kind = DutyKind::Delete { file: FileKey::default(), location, directory: false };
            Outcome::DutyStarted {
                duty: Duty { id: DutyId(1), share: ShareId(1), kind, recycle: None },
            }
        };
        let forgotten = |history: &SubmitHistory| -> Vec<u64> {
            (0..20).filter(|at| history.look_up(*at) == SubmitLookup::Forgotten).collect()
        };
        let mut history = history_after(0..10);
        let submit = SubmitId { node: NodeId(1), incarnation: Incarnation(1), sequence: 10 };
        history.record(10, Outcome::Waiting(submit));
        for sequence in [12, 13, 14] {
            history.record(sequence, large(EACH));
        }
        assert_eq!(forgotten(&history), []);
        // The outcome of a request that waited counts as well.
        history.replace_outcome(10, large(EACH));
        assert_eq!(forgotten(&history), [12]);
        history.record(15, large(limits::SMALL_OUTCOME_BYTES - 1_000));
        assert_eq!(forgotten(&history), [12]);
        history.record(16, large(EACH));
        assert_eq!(forgotten(&history), [10, 12]);
        assert_eq!((history.look_up(11), history.recorded.len()), (SubmitLookup::New, 14));
        // An outcome above the limit is still kept for its submitter.
        let mut full = history.clone();
        full.record(17, large(limits::LARGE_OUTCOME_BYTES));
        assert_eq!(forgotten(&full), [10, 12, 13, 14, 16]);
        let SubmitHistoryParts { floor, missing, outcomes } = history.parts();
        let outcomes = outcomes.into_iter().map(|(at, outcome)| (at, outcome.clone())).collect();
        assert_eq!(SubmitHistory::from_parts(floor, missing, outcomes), history);
        // Outcomes that leave the history do not count any more.
        let history = (17..17 + RETAINED).fold(history, |mut history, sequence| {
            history.record(sequence, Outcome::Done);
            history
        });
        assert_eq!((history.large_sizes.len(), history.large_bytes), (0, 0));
    }

    #[test]
    fn missing_submits_are_limited() {
        // The submitter gives up every other submit.
        let history = history_after((0..MISSING * 8).step_by(2));
        assert_eq!(history.outcomes.len(), limits::RETAINED_OUTCOMES);
        assert_eq!(history.recorded.len(), limits::RETAINED_OUTCOMES);
        assert_eq!(history.missing.len(), limits::MISSING_SUBMITS);
        assert_eq!(history.look_up(1), SubmitLookup::Forgotten);
        assert_eq!(history.look_up(history.floor - 2), SubmitLookup::New);
        // A sequence far ahead of the others does not cost more.
        let far = history_after([1, u64::MAX - 1].into_iter().chain(2..RETAINED + 2));
        assert!(far.missing.len() <= limits::MISSING_SUBMITS);
    }
}
