//! Plans that dwell on one of the server's shortcuts.

use std::fmt;
use std::time::Duration;

use holdfast_cluster::disk::sim::SimLatency;
use serde::{Deserialize, Serialize};

use super::rules::DELEGATION_BACKOFF;
use super::{Plan, PlanOptions, SimFencingMode};

/// Messages, storage calls and syncs are fast, so that another request can come while an end is deferred.
const LATENCY: (Duration, Duration) = (Duration::from_micros(20), Duration::from_micros(100));

/// A way in which the server saves a commit, a message or a timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortcut {
    Claims,
    StagedCreates,
    DeferredEnds,
    Takeovers,
    EarlyElections,
    NodeLeases,
    Trees,
}

impl Shortcut {
    pub const ALL: [Shortcut; 7] = [
        Shortcut::Claims,
        Shortcut::StagedCreates,
        Shortcut::DeferredEnds,
        Shortcut::Takeovers,
        Shortcut::EarlyElections,
        Shortcut::NodeLeases,
        Shortcut::Trees,
    ];

    /// Seeds take the shortcuts in turn.
    pub fn of_seed(seed: u64) -> Shortcut {
        Shortcut::ALL[(seed % Shortcut::ALL.len() as u64) as usize]
    }
}

/// The name in plan files.
impl fmt::Display for Shortcut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Plan {
    /// Three fast nodes with delegation. The cases cause their own faults.
    pub(super) fn for_shortcuts(self) -> Plan {
        // A planted bug must be found by the very plan that a sweep runs without it.
        let drawn = Plan { planted: self.planted, ..Plan::from_seed(self.seed, None) }.for_rules();
        let mut plan = Plan {
            shortcuts: true,
            nodes: 3,
            network: LATENCY,
            storage: LATENCY,
            slow_storage: LATENCY.1,
            log_disk: SimLatency { ordinary: LATENCY, ..drawn.log_disk },
            fencing: match drawn.fencing {
                SimFencingMode::Kill => SimFencingMode::Kill,
                SimFencingMode::Storage | SimFencingMode::Time => SimFencingMode::Storage,
            },
            fence_duration: Duration::ZERO,
            second_fence_duration: None,
            elections: Default::default(),
            options: PlanOptions { delegation: Some(DELEGATION_BACKOFF), ..PlanOptions::default() },
            ..drawn
        };
        plan.resize_clock_skews();
        plan
    }

    /// The shortcut on which this plan dwells.
    pub fn shortcut(&self) -> Option<Shortcut> {
        self.shortcuts.then(|| self.options.shortcut.unwrap_or(Shortcut::of_seed(self.seed)))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_overlay::PlantedBug;

    use super::super::file::PlanFile;
    use super::*;

    fn read(text: &str, seed: u64, planted: Option<PlantedBug>) -> Plan {
        PlanFile::new("plan.toml", text.to_owned()).plan(Some(seed), planted).unwrap()
    }

    #[test]
    fn seven_seeds_in_a_row_have_all_shortcuts_unless_the_file_names_one() {
        for (seed, shortcut) in (70..).zip(Shortcut::ALL) {
            let plan = read("shortcuts = true", seed, None);
            assert_eq!(plan.shortcut(), Some(shortcut));
            assert_eq!(read(&plan.to_toml(), seed, None), plan);
            let named = read("shortcuts = true\n[extras]\nshortcut = 'claims'", seed, None);
            assert_eq!(named.shortcut(), Some(Shortcut::Claims));
        }
    }

    #[test]
    fn a_planted_bug_changes_nothing_else_in_the_plan() {
        for seed in 0..30 {
            let planted = read("shortcuts = true", seed, Some(PlantedBug::ClaimsCross));
            assert_eq!(Plan { planted: None, ..planted }, read("shortcuts = true", seed, None));
        }
    }
}
