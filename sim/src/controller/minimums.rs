//! The minimum activity that a sweep must reach to be meaningful. A simulation in which little happens finds
//! nothing.

use crate::report::RunCounters;

/// Counter, the minimum, and the number of seeds for which the minimum is required.
const MINIMUMS: [(&str, u64, u64); 13] = [
    ("reclaims_elsewhere", 1, 1),
    ("unsynced_losses", 1, 2),
    ("refused_zombies", 1, 20),
    ("breaks_across_nodes", 1, 1),
    ("writes_acknowledged", 20, 1),
    ("reads_cached", 1, 2),
    ("locks", 1, 2),
    ("creates_replayed", 1, 10),
    ("frozen_at_gaps", 1, 2),
    ("crashes", 1, 2),
    ("partitions", 1, 2),
    ("lives_ended", 1, 1),
    ("descriptors_opened_again", 1, 1),
];

/// With fewer seeds than this, the minimums are not checked.
const SEEDS_MIN: u64 = 40;

/// The counters that are below their minimum.
pub fn unmet_minimums(counters: &RunCounters, seeds: u64) -> Vec<String> {
    if seeds < SEEDS_MIN {
        return Vec::new();
    }
    let required = |minimum: u64, per_seeds: u64| minimum * seeds / per_seeds;
    MINIMUMS
        .iter()
        .filter(|(name, minimum, per_seeds)| counters.get(name) < required(*minimum, *per_seeds))
        .map(|(name, minimum, per_seeds)| {
            format!("{name}: {} of at least {}", counters.get(name), required(*minimum, *per_seeds))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_sweep_is_refused() {
        assert_eq!(unmet_minimums(&RunCounters::default(), 500).len(), MINIMUMS.len());
        assert!(unmet_minimums(&RunCounters::default(), 10).is_empty());
        let mut busy = RunCounters::default();
        for (name, minimum, _) in MINIMUMS {
            busy.add(name, minimum * 500);
        }
        assert!(unmet_minimums(&busy, 500).is_empty());
    }
}
