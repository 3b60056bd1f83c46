//! Plans that play a slice of the enumerated pairs of requests.

use std::time::Duration;

use super::{Plan, PlanOptions};

/// The slices into which the pairs are divided. With [`SETUPS`], the 500 seeds of a sweep then play all of them.
const SLICES: u64 = 166;
/// Whether nodes get delegations, and the share: 0 is continuously available.
const SETUPS: [(bool, u8); 3] = [(false, 0), (true, 0), (true, 1)];
/// The default of real nodes.
const DELEGATION_BACKOFF: Duration = Duration::from_secs(2);

impl Plan {
    /// Pairs in a plain world of three nodes, in which nothing fails and only the stalled step is slow.
    pub(super) fn for_pairs(self) -> Plan {
        let (has_delegation, _) = self.pair_setup();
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

    /// The pairs of this seed among all, and the share on which they are played.
    pub fn pair_slice<T>(&self, all: Vec<T>) -> (Vec<T>, u8) {
        let slice = self.seed / SETUPS.len() as u64 % SLICES;
        let pairs = all.into_iter().skip(slice as usize).step_by(SLICES as usize);
        (pairs.collect(), self.pair_setup().1)
    }

    fn pair_setup(&self) -> (bool, u8) {
        SETUPS[(self.seed % SETUPS.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::file::PlanFile;
    use super::*;

    #[test]
    fn any_498_seeds_in_a_row_play_each_pair_in_each_setup() {
        let file = PlanFile::new("plan.toml", "pairs = true".to_owned());
        let plans = (1_000..1_498).map(|seed| file.plan(Some(seed), None).unwrap());
        let mut played = BTreeSet::new();
        for plan in plans {
            let (pairs, share) = plan.pair_slice((0..200).collect());
            played.extend(pairs.into_iter().map(|pair| (pair, share, plan.options.delegation)));
        }
        assert_eq!(played.len(), 200 * SETUPS.len());
    }
}
