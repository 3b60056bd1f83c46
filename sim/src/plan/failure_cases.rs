//! Plans that play one of the enumerated failure cases.

use holdfast_overlay::PlantedBug;

use super::options::DelegatedTrees;
use super::rules::DELEGATION_BACKOFF;
use super::{Plan, PlanOptions};
use crate::enumerated::{FailureCase, PairSetup};

/// A prime above the number of cases, by which consecutive seeds are spread over all of them.
const STRIDE: u64 = 1_009;
/// Each restart applies the entries since the last snapshot.
const SNAPSHOT_INTERVAL: u64 = 200;

/// Planted bugs, each with a case that shows it.
const PLANTED_CASES: &[(PlantedBug, &str)] = &[
    (PlantedBug::HolderLossSparesLeases, "grow|delegation|volatile|lease-holder"),
    (PlantedBug::NamesOutliveHolder, "create|delegation|volatile|colleague"),
];

impl Plan {
    /// Any as many seeds in a row as there are cases play each once.
    pub(super) fn for_failures(self) -> Plan {
        let cases = FailureCase::all();
        let count = cases.len() as u64;
        let case = cases[(self.seed % count * STRIDE % count) as usize];
        self.for_failure_case(case)
    }

    /// The case that shows the planted bug, if there is one. Otherwise this plan.
    pub(super) fn with_failure_case_of_planted_bug(self) -> Plan {
        let name = PLANTED_CASES.iter().find(|(bug, _)| Some(*bug) == self.planted);
        match name.and_then(|(_, name)| find_case(name)) {
            Some(case) => self.for_failure_case(case),
            None => self,
        }
    }

    /// The world of the pairs, in which the case brings its own failures.
    fn for_failure_case(self, case: FailureCase) -> Plan {
        let options = PlanOptions {
            delegation: (case.setup != PairSetup::WithoutDelegation).then_some(DELEGATION_BACKOFF),
            trees: Some(DelegatedTrees::Default),
            failure_case: Some(case.to_string()),
            ..PlanOptions::default()
        };
        Plan { pairs: false, snapshot_every: SNAPSHOT_INTERVAL, options, ..self.for_pairs() }
    }

    pub fn failure_case(&self) -> Option<FailureCase> {
        find_case(self.options.failure_case.as_ref()?)
    }

    /// True if the plan names a failure case that it cannot play.
    pub(super) fn has_invalid_failure_case(&self) -> bool {
        let is_playable =
            self.histories && !self.pairs && !self.races && self.clients == 1 && self.nodes == 3;
        self.options.failure_case.is_some() && !(is_playable && self.failure_case().is_some())
    }
}

fn find_case(name: &str) -> Option<FailureCase> {
    FailureCase::all().into_iter().find(|case| case.to_string() == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::file::PlanFile;
    use super::*;

    #[test]
    fn consecutive_seeds_play_each_case_and_are_read_back() {
        let read = |text: &str, seed| {
            PlanFile::new("plan.toml", text.to_owned()).plan(Some(seed), None).unwrap()
        };
        let count = FailureCase::all().len();
        let mut played = BTreeSet::new();
        for seed in 1..=count as u64 {
            let plan = read("failures = true", seed);
            assert_eq!(read(&plan.to_toml(), seed), plan);
            played.insert(plan.failure_case().unwrap().to_string());
        }
        assert_eq!((played.len(), count), (210, 210), "the manual and the help name this number");
    }

    #[test]
    fn each_planted_bug_names_a_case() {
        assert!(PLANTED_CASES.iter().all(|(_, name)| find_case(name).is_some()));
    }
}
