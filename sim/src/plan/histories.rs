//! Plans in which the clients play histories that the reference model judges.

use std::time::Duration;

use holdfast_cluster::command::ClusterTimers;

use super::{Fault, Plan};
use crate::random_stream::RandomStream;

/// For how long clients begin new histories.
const PLAY_DURATION: Duration = Duration::from_secs(10);
/// Every timeout of the server. The model knows no time, so none may run out.
const TIMEOUT_MILLIS: u64 = 3_600_000;
pub(super) const ENDLESS_TIMERS: ClusterTimers = ClusterTimers {
    break_ack_millis: TIMEOUT_MILLIS,
    break_ack_persistent_millis: TIMEOUT_MILLIS,
    contender_wait_millis: TIMEOUT_MILLIS,
    persistent_millis: TIMEOUT_MILLIS,
    durable_millis: TIMEOUT_MILLIS,
    durable_max_millis: TIMEOUT_MILLIS,
    lost_opens_per_entry: 0,
};
/// Hosts that play histories. Each history has clients of its own. With few hosts, the start of the cluster and its
/// heartbeats cost more than the histories.
const CLIENT_HOSTS: u8 = 8;
/// The recorded seeds of planted bugs are those of runs with two hosts.
const CLIENT_HOSTS_WITH_PLANTED_BUG: u8 = 2;
/// One in this many seeds has no faults, so that each response is judged exactly.
const HEALTHY_ONE_IN: u64 = 3;
/// Coprime to each other and to [`HEALTHY_ONE_IN`], so that all combinations occur.
const RECYCLE_BIN_ONE_IN: u64 = 4;
const HOME_DIRECTORIES_ONE_IN: u64 = 5;
const BACKUPS_ONE_IN: u64 = 7;
const SCALE_OUT_ONE_IN: u64 = 11;
const MACHINE_PASSWORD_ONE_IN: u64 = 13;
/// Without jitter, a request is rarely overtaken by a whole other one.
const JITTER_PERCENT: u32 = 50;
/// The latency of network, storage and log in a plan with races. Several requests must fit into one stall.
const RACE_LATENCY: (Duration, Duration) = (Duration::from_micros(50), Duration::from_micros(500));

impl Plan {
    /// The world and the faults of this plan, with clients that play histories.
    pub(super) fn for_histories(mut self) -> Plan {
        self.histories = true;
        self.pairs = false;
        self.timers = ClusterTimers {
            // With few opens, a node would never end in steps.
            lost_opens_per_entry: u32::from(self.seed.is_multiple_of(2)),
            ..ENDLESS_TIMERS
        };
        self.fault_phase = self.fault_phase.min(PLAY_DURATION);
        // Leaves time to shrink a violation.
        self.recovery_timeout = Duration::from_secs(3_600);
        self.slow_storage = self.slow_storage.min(Duration::from_millis(100));
        self.options.roles.clear();
        self.options.recycle_bin = self.seed % RECYCLE_BIN_ONE_IN == 1;
        // The same divisor, because a nested share excludes a recycle bin.
        self.options.nested_share = self.seed % RECYCLE_BIN_ONE_IN == 2;
        self.options.floating_addresses = self.seed % RECYCLE_BIN_ONE_IN == 3;
        self.options.jitter = self.stream(RandomStream::Jitter).percent(JITTER_PERCENT);
        self.options.home_directories = self.seed % HOME_DIRECTORIES_ONE_IN == 1;
        self.options.backups = self.seed % BACKUPS_ONE_IN == 4;
        self.options.scale_out = self.seed % SCALE_OUT_ONE_IN == 2;
        self.options.machine_password = self.seed % MACHINE_PASSWORD_ONE_IN == 5;
        let is_healthy = self.seed.is_multiple_of(HEALTHY_ONE_IN);
        let end = self.fault_phase;
        // The first version of the state machine lacks hard links and the renames that histories use.
        self.faults.retain(|(at, fault)| {
            !is_healthy && *at < end && !matches!(fault, Fault::Update { .. })
        });
        let hosts = self.planted.map_or(CLIENT_HOSTS, |_| CLIENT_HOSTS_WITH_PLANTED_BUG);
        self.with_clients(hosts)
    }

    /// Histories of races in the world of this plan, in which nothing fails and only the stalled steps are slow.
    pub(super) fn for_races(self) -> Plan {
        let mut plan = self.for_histories();
        plan.races = true;
        plan.faults.clear();
        plan.options.jitter = false;
        plan.network = RACE_LATENCY;
        plan.storage = RACE_LATENCY;
        plan.slow_storage = Duration::ZERO;
        plan.log_disk.ordinary = RACE_LATENCY;
        plan.log_disk.slow_percent = 0;
        plan
    }

    /// True if the second share of histories is nested. It would otherwise have another recycle bin or other home
    /// directories than the first.
    pub fn has_nested_share(&self) -> bool {
        let options = &self.options;
        self.histories && options.nested_share && !options.recycle_bin && !options.home_directories
    }

    /// True if the storage may lose what was not made stable.
    pub fn cuts_storage_power(&self) -> bool {
        let is_power_cut = |fault: &Fault| matches!(fault, Fault::PowerCut { .. });
        (self.moving && !self.has_host_caches())
            || self.failure_case().is_some_and(|case| case.is_continuously_available())
            || self.faults.iter().any(|(_, fault)| is_power_cut(fault))
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::PlanFile;
    use super::*;

    fn plan(text: &str, seed: u64) -> Plan {
        PlanFile::new("plan.toml", text.to_owned()).plan(Some(seed), None).unwrap()
    }

    #[test]
    fn a_plan_with_histories_is_read_back_as_it_was() {
        for seed in 0..30 {
            let plan = plan("histories = true", seed);
            assert_eq!(plan, Plan::from_seed(seed, None).for_histories().with_drawn_handovers());
            assert_eq!(self::plan(&plan.to_toml(), seed), plan);
        }
    }

    #[test]
    fn a_plan_with_races_has_histories_but_no_faults() {
        for seed in 0..30 {
            let plan = plan("races = true", seed);
            assert!(plan.races && plan.histories && plan.faults.is_empty());
            assert_eq!(self::plan(&plan.to_toml(), seed), plan);
        }
    }

    #[test]
    fn races_without_histories_are_refused() {
        let file = PlanFile::new("plan.toml", "races = true\nhistories = false".to_owned());
        let error = file.plan(Some(1), None).unwrap_err().to_string();
        assert!(error.contains("races need histories"), "{error}");
    }

    #[test]
    fn a_file_can_switch_delegation_on_for_histories() {
        let plan = plan("histories = true\n[extras]\ndelegation = \"10ms\"", 1);
        assert_eq!(plan.options.delegation, Some(Duration::from_millis(10)));
    }
}
