//! Plans in which one host checks random cases of single rules.

use std::fmt;
use std::time::Duration;

use holdfast_cluster::command::ClusterTimers;
use holdfast_cluster::disk::sim::SimLatency;
use serde::{Deserialize, Serialize};

use super::{Plan, PlanOptions};

/// One in this many seeds has no delegation.
const WITHOUT_DELEGATION_ONE_IN: u64 = 4;
/// The default backoff after the recall of a delegation.
pub(super) const DELEGATION_BACKOFF: Duration = Duration::from_secs(2);

/// A group of rules. Its position selects its random numbers, so a new one belongs at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RuleTopic {
    LogBudget,
    Parameters,
    Rights,
    Links,
    Locks,
    Renames,
    Breaks,
    DirectoryLeases,
    Reclaims,
    StorageCalls,
    Crowds,
    Starvation,
    Logons,
    PowerCuts,
    ShadowCopies,
    Volumes,
    Repetitions,
    PlannedStops,
    Settings,
    LogEntries,
    Limits,
    Credits,
    MacReconnects,
    MacRequests,
    Handovers,
}

/// The name in plan files.
impl fmt::Display for RuleTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl Plan {
    /// The cluster of this plan with one client host and without faults. Rules also say when timeouts run out, so nothing is slow.
    pub(super) fn for_rules(self) -> Plan {
        let has_delegation = !self.seed.is_multiple_of(WITHOUT_DELEGATION_ONE_IN);
        let latency = (Duration::from_micros(50), Duration::from_micros(500));
        Plan {
            rules: true,
            clients: 1,
            faults: Vec::new(),
            fault_phase: Duration::from_secs(1),
            recovery_timeout: Duration::from_secs(600),
            timers: ClusterTimers {
                break_ack_millis: 1_000,
                break_ack_persistent_millis: 2_000,
                contender_wait_millis: 3_000,
                persistent_millis: 4_000,
                ..ClusterTimers::default()
            },
            network: latency,
            storage: latency,
            slow_storage: latency.1,
            log_disk: SimLatency { slow_percent: 0, ..self.log_disk },
            // Some cases have large entries, and each snapshot would repeat them.
            snapshot_every: self.snapshot_every.max(1_000),
            descriptors: usize::MAX,
            options: PlanOptions {
                delegation: has_delegation.then_some(DELEGATION_BACKOFF),
                ..PlanOptions::default()
            },
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::PlanFile;
    use super::*;

    #[test]
    fn a_plan_with_rules_is_read_back_as_it_was() {
        let read = |text: &str, seed| {
            PlanFile::new("plan.toml", text.to_owned()).plan(Some(seed), None).unwrap()
        };
        for seed in 0..30 {
            let plan = read("rules = true", seed);
            assert_eq!(plan, Plan::from_seed(seed, None).for_rules());
            assert_eq!(read(&plan.to_toml(), seed), plan);
        }
    }
}
