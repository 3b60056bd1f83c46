//! Nothing counts as committed before a quorum has it, in whatever order the voters acknowledge.
//!
//! openraft leaves that to `quorum-set`, which this test compares with the definition. Versions up to 0.9.24 had a bug.
//! A voter that was already ahead of the committed index, and advanced further, kept its place in a list that was
//! expected to be sorted. A model of this bug shows that the test would find it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::disk::sim::SimRandom;
use quorum_set::{IdVal, QuorumSet, VecProgress};

/// The sets of voters, of which each needs a majority: two sets while members change.
type VoterSets = Vec<BTreeSet<u64>>;

const RUNS: u64 = 400;
const ACKNOWLEDGEMENTS: u64 = 400;

fn voters(sets: &[&[u64]]) -> VoterSets {
    sets.iter().map(|set| set.iter().copied().collect()).collect()
}

/// An implementation that decides how much is committed.
trait CommitTracker {
    fn new(voters: VoterSets) -> Self;
    /// Records that a voter has everything up to `index`. Returns what is committed then.
    fn acknowledged(&mut self, voter: u64, index: u64) -> u64;
}

impl CommitTracker for VecProgress<IdVal<u64, u64>, VoterSets> {
    fn new(voters: VoterSets) -> Self {
        VecProgress::new(voters, [], IdVal::new_default)
    }

    fn acknowledged(&mut self, voter: u64, index: u64) -> u64 {
        *self.update_progress(&voter, index).expect("a voter")
    }
}

/// The algorithm up to version 0.9.24.
struct UnsortedTracker {
    voters: VoterSets,
    /// How much each voter has. Expected to be sorted in descending order, down to what is committed.
    acknowledged: Vec<(u64, u64)>,
    committed: u64,
}

impl CommitTracker for UnsortedTracker {
    fn new(voters: VoterSets) -> Self {
        let acknowledged = voters.ids().map(|voter| (voter, 0)).collect();
        UnsortedTracker { voters, acknowledged, committed: 0 }
    }

    fn acknowledged(&mut self, voter: u64, index: u64) -> u64 {
        let list = &mut self.acknowledged;
        let mut at = list.iter().position(|(id, _)| *id == voter).expect("a voter");
        let before = std::mem::replace(&mut list[at].1, index);
        // The bug: a voter that was already ahead is not sorted in again.
        if before > self.committed || index <= self.committed {
            return self.committed;
        }
        while at > 0 && list[at - 1].1 < index {
            list.swap(at - 1, at);
            at -= 1;
        }
        let further = (at..list.len()).take_while(|at| list[*at].1 > self.committed);
        let mut further = further.map(|at| (list[at].1, &list[..=at]));
        let found = further.find(|(_, have)| self.voters.is_quorum(have.iter().map(|(id, _)| id)));
        self.committed = found.map_or(self.committed, |(index, _)| index);
        self.committed
    }
}

/// The furthest index that a majority of each set of voters has.
fn by_definition(voters: &VoterSets, acknowledged: &BTreeMap<u64, u64>) -> u64 {
    let has =
        |index: u64| acknowledged.iter().filter(move |(_, at)| **at >= index).map(|(id, _)| id);
    let reached = acknowledged.values().copied().filter(|index| voters.is_quorum(has(*index)));
    reached.max().unwrap_or(0)
}

/// In how many runs something was committed that no quorum had.
fn wrong_runs<P: CommitTracker>(voters: &VoterSets) -> u64 {
    let is_wrong = |seed: &u64| {
        let mut random = SimRandom::new(*seed);
        let mut progress = P::new(voters.clone());
        let mut acknowledged: BTreeMap<u64, u64> = voters.ids().map(|id| (id, 0)).collect();
        let ids: Vec<u64> = voters.ids().collect();
        (0..ACKNOWLEDGEMENTS).any(|_| {
            let voter = ids[random.below(ids.len() as u64) as usize];
            let index = acknowledged[&voter] + 1 + random.below(5);
            acknowledged.insert(voter, index);
            progress.acknowledged(voter, index) != by_definition(voters, &acknowledged)
        })
    };
    (1..=RUNS).filter(is_wrong).count() as u64
}

#[test]
fn nothing_is_committed_without_a_quorum() {
    for sets in [
        &[&[1][..]][..],
        &[&[1, 2, 3]],
        &[&[1, 2, 3, 4]],
        &[&[1, 2, 3, 4, 5]],
        &[&[1, 2, 3], &[1, 2, 3, 4]],
        &[&[1, 2, 3], &[2, 3, 4]],
    ] {
        let wrong = wrong_runs::<VecProgress<IdVal<u64, u64>, VoterSets>>(&voters(sets));
        assert_eq!(wrong, 0, "with voters {sets:?}");
    }
}

#[test]
fn an_unsorted_list_is_detected() {
    for sets in [&[&[1, 2, 3, 4][..]][..], &[&[1, 2, 3, 4, 5]], &[&[1, 2, 3], &[2, 3, 4]]] {
        let wrong = wrong_runs::<UnsortedTracker>(&voters(sets));
        assert!(wrong > RUNS / 2, "only {wrong} of {RUNS} with voters {sets:?}");
    }
}
