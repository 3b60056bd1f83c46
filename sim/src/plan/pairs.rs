//! Plans that play a slice of the enumerated pairs of requests, or the pairs that a filter names.

use std::time::Duration;

use holdfast_overlay::PlantedBug;

use super::{Plan, PlanOptions};
use crate::enumerated::{PairSetup, RequestPair};

/// Any so many seeds in a row play every pair in every setup once. It is the size of a sweep by default.
const SEEDS_OF_ENUMERATION: u64 = 500;
/// The setups of consecutive seeds, as positions in [`PairSetup::ALL`]. The last setup has the fewest pairs.
const SETUP_CYCLE: [usize; 20] = [0, 0, 1, 2, 0, 1, 0, 1, 0, 1, 1, 0, 1, 2, 0, 1, 0, 1, 0, 1];
/// The default of real nodes.
const DELEGATION_BACKOFF: Duration = Duration::from_secs(2);

/// Planted bugs, each with a filter for pairs that show it. Unlike a seed, a filter stays valid when the code changes.
const PLANTED_PAIRS: &[(PlantedBug, &str)] = &[
    (PlantedBug::CloseOvertakesRequests, "rename|close|same-open"),
    (PlantedBug::CloseAnsweredByTimeout, "rename|close-temporary|other-node"),
    (PlantedBug::ExemptionOutlastsStreams, "close-stream|stat|other-node|deleter"),
    (PlantedBug::OutdatedLookupAccepted, "overwrite|rename|same-node"),
    (PlantedBug::NameGuardIgnored, "rename|create|other-node"),
    (PlantedBug::FileGuardIgnored, "rename|delete|other-node"),
    (PlantedBug::EntriesGuardIgnored, "rename|open-directory|other-node"),
    (PlantedBug::TreeGuardIgnored, "create-stream|rename-directory|other-node"),
    (PlantedBug::CloseIgnoresGuards, "rename|close-temporary|other-node"),
    (PlantedBug::FullDirectoryMarked, "logoff-full-directory|stat|other-node"),
    (PlantedBug::RefusalBeforeBarrier, "write|lock|other-node|refused-read"),
    (PlantedBug::ReplacedNameMissing, "replace-by-directory|stat|other-node"),
    (PlantedBug::LeaseBreaksBeforeGrant, "open-leased|overwrite|other-node"),
    (PlantedBug::TimeSetDuringWrite, "set-times|write|same-open"),
];

impl Plan {
    /// Pairs in a plain world of three nodes, in which nothing fails and only the stalled step is slow.
    pub(super) fn for_pairs(self) -> Plan {
        let has_delegation = self.pair_setup() != PairSetup::WithoutDelegation;
        let delegation = has_delegation.then_some(DELEGATION_BACKOFF);
        let mut plan = Plan {
            races: false,
            pairs: true,
            nodes: 3,
            descriptors: usize::MAX,
            // A snapshot after every few entries would take most of the time.
            snapshot_every: 20_000,
            options: PlanOptions { delegation, ..PlanOptions::default() },
            ..self.for_races().with_clients(1)
        };
        plan.resize_clock_skews();
        plan
    }

    /// The pairs that show the planted bug, if there are any. Otherwise this plan.
    pub(super) fn with_pairs_of_planted_bug(self) -> Plan {
        let Some((_, filter)) = PLANTED_PAIRS.iter().find(|(bug, _)| Some(*bug) == self.planted)
        else {
            return self;
        };
        let mut plan = self.for_pairs();
        plan.options.pair = Some((*filter).to_owned());
        plan
    }

    pub fn pair_setup(&self) -> PairSetup {
        setup_of(self.seed)
    }

    /// The pairs that the filter names, or else the slice of this seed.
    pub fn selected_pairs(&self) -> Vec<RequestPair> {
        if let Some(filter) = &self.options.pair {
            // Also those that the enumeration leaves out in this setup: a run without a history fails.
            let all = RequestPair::all(PairSetup::WithoutDelegation).into_iter();
            return all.filter(|pair| pair.matches(filter)).collect();
        }
        let setup = self.pair_setup();
        let all = RequestPair::all(setup).into_iter();
        let seeds_before = |end| (0..end).filter(|seed| setup_of(*seed) == setup).count();
        let slice = seeds_before(self.seed % SEEDS_OF_ENUMERATION);
        all.skip(slice).step_by(seeds_before(SEEDS_OF_ENUMERATION)).collect()
    }

    /// True if the plan has a filter that names no pair.
    pub(super) fn has_unknown_pair(&self) -> bool {
        self.options.pair.as_ref().is_some_and(|filter| {
            !RequestPair::all(PairSetup::WithoutDelegation).iter().any(|pair| pair.matches(filter))
        })
    }
}

/// The number of cases in the whole enumeration.
pub fn pair_count() -> usize {
    PairSetup::ALL.into_iter().map(|setup| RequestPair::all(setup).len()).sum()
}

fn setup_of(seed: u64) -> PairSetup {
    PairSetup::ALL[SETUP_CYCLE[(seed % SETUP_CYCLE.len() as u64) as usize]]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::file::PlanFile;
    use super::*;

    #[test]
    fn the_seeds_of_a_sweep_play_each_pair_once_in_each_setup() {
        let file = PlanFile::new("plan.toml", "pairs = true".to_owned());
        let mut played = BTreeSet::new();
        for seed in 1_234..1_234 + SEEDS_OF_ENUMERATION {
            let plan = file.plan(Some(seed), None).unwrap();
            for pair in plan.selected_pairs() {
                assert!(played.insert((plan.pair_setup(), pair.to_string())), "{pair}");
            }
        }
        assert_eq!(played.len(), pair_count());
    }

    #[test]
    fn the_filter_of_each_planted_bug_names_pairs() {
        for (bug, filter) in PLANTED_PAIRS {
            assert!(!Plan::from_seed(1, Some(*bug)).selected_pairs().is_empty(), "{filter}");
        }
    }

    #[test]
    fn a_filter_that_names_no_pair_is_refused() {
        let text = "pairs = true\n[extras]\npair = \"rename|shut\"";
        let error = PlanFile::new("plan.toml", text.to_owned()).plan(Some(1), None).unwrap_err();
        assert!(error.to_string().contains("no pair has this name"), "{error}");
    }
}
