//! Faults of shared storage that behaves like a cluster file system: it has a cache on each host, it stalls, its mounts
//! die, and nodes lose their paths to it.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;

use super::drawing::draw_millis;
use super::{ClientRole, Fault, LONG_RUN, Plan, SimFencingMode};
use crate::random_stream::RandomStream;

/// When a stall begins at the earliest. Clients have their opens by then.
const FIRST_STALL: Duration = Duration::from_millis(2_500);

impl Plan {
    /// Chooses the kind of storage and its faults.
    pub(super) fn add_storage_faults(&mut self) {
        let random = &mut self.stream(RandomStream::StorageFaults);
        // Timed fencing is safe only with fast storage.
        if self.nodes == 1 || self.fencing == SimFencingMode::Time {
            return;
        }
        self.options.host_caches = random.percent(60) && self.fencing == SimFencingMode::Storage;
        if self.options.host_caches && random.percent(70) {
            self.options.remount_delay = Some(draw_millis(random, 50, 3_000));
        }
        let must_keep_faults =
            self.has_updates() || self.faults.iter().any(|(_, fault)| fault.loses_log());
        if self.fault_phase >= LONG_RUN || must_keep_faults {
            return;
        }
        match random.below(100) {
            0..8 => self.stall_whole_storage(random),
            8..25 => {
                let count = 1 + random.below(3);
                let stalls = self.scatter_faults(random, count, |random| Fault::StorageStalls {
                    node: random.percent(70).then(|| self.draw_target(random)),
                    lasts: draw_millis(random, 300, 9_000),
                });
                self.faults.extend(stalls);
            }
            25..30 => self.stall_one_host(random),
            30..70 if self.options.host_caches => {
                let count = 1 + random.below(4);
                let volumes = self.volumes().count() as u64;
                let deaths = self.scatter_faults(random, count, |random| Fault::MountDies {
                    node: self.draw_target(random),
                    volume: 1 + random.below(volumes),
                    lasts: draw_millis(random, 50, 5_000),
                });
                self.faults.extend(deaths);
            }
            _ => {}
        }
    }

    /// In some runs, a node or all nodes do not reach a volume for a while. Often clients change names meanwhile:
    /// such a step must be repeated until the storage reports its outcome.
    pub(super) fn add_storage_path_losses(&mut self) {
        let random = &mut self.stream(RandomStream::StoragePathLosses);
        if self.fault_phase >= LONG_RUN || !random.percent(15) {
            return;
        }
        if random.percent(70) {
            self.ensure_roles(&[ClientRole::NameChanger; 3]);
        }
        let volumes = self.volumes().count() as u64;
        let count = 2 + random.below(6);
        let losses = self.scatter_faults(random, count, |random| {
            let timeout_max = [10, 100, 1_000][random.below(3) as usize];
            Fault::StorageLost {
                node: (!random.percent(30)).then(|| self.draw_target(random)),
                volume: 1 + random.below(volumes),
                carried_out_percent: 20 + random.below(80) as u32,
                timeout: draw_millis(random, 1, timeout_max),
                lasts: draw_millis(random, 100, 3_000),
            }
        });
        self.faults.extend(losses);
    }

    /// The storage stalls for all nodes while clients write and lock one file. Nothing else fails.
    fn stall_whole_storage(&mut self, random: &mut SimRandom) {
        let longest = [12_000, 12_000, 35_000, 70_000][random.below(4) as usize];
        let lasts = draw_millis(random, 6_000, longest);
        let at = FIRST_STALL + draw_millis(random, 0, 2_000);
        self.faults = vec![(at, Fault::StorageStalls { node: None, lasts })];
        self.fault_phase = at + lasts + Duration::from_secs(3);
        self.log_disk.slow_percent = 0;
        self.workload.files = 1;
        self.workload.lock = self.workload.lock.max(10);
        self.slow_storage = self.slow_storage.min(Duration::from_millis(400));
    }

    /// The storage calls of one host hang for so long that the others replace it.
    fn stall_one_host(&mut self, random: &mut SimRandom) {
        let at = FIRST_STALL + draw_millis(random, 0, 2_000);
        let lasts = draw_millis(random, 12_000, 30_000);
        self.faults
            .push((at, Fault::StorageStalls { node: Some(self.draw_target(random)), lasts }));
        self.fault_phase = self.fault_phase.max(at + lasts);
    }

    /// True if each host has a cache of its own. Nodes that fence each other by a signal share one host.
    pub fn has_host_caches(&self) -> bool {
        self.options.host_caches && self.fencing == SimFencingMode::Storage
    }

    /// True if a fence ends one mount, and its host returns by itself, as with the built-in fence for CephFS.
    pub fn evicts_mounts(&self) -> bool {
        self.options.remount_delay.is_some() && self.fencing == SimFencingMode::Storage
    }

    /// True if the only faults are stalls of the whole storage, against which no fence helps.
    pub fn only_stalls_storage(&self) -> bool {
        let is_stall = |fault: &Fault| matches!(fault, Fault::StorageStalls { node: None, .. });
        !self.faults.is_empty() && self.faults.iter().all(|(_, fault)| is_stall(fault))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_plans_have_caches_and_some_only_stall_the_storage() {
        let plans: Vec<Plan> = (0..400).map(|seed| Plan::from_seed(seed, None)).collect();
        let caches = plans.iter().filter(|plan| plan.has_host_caches()).count();
        let stalls = plans.iter().filter(|plan| plan.only_stalls_storage()).count();
        assert!((60..=140).contains(&caches) && stalls >= 10, "{caches} and {stalls}");
    }
}
