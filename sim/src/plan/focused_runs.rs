//! Runs that replace most of their faults by one pattern, which a random mix of faults would rarely produce.

use std::time::Duration;

use holdfast_cluster::gap::Gap;

use super::drawing::draw_millis;
use super::timing_faults::fault_after_reply;
use super::{Fault, GapFreeze, LONG_RUN, Plan, ReplyFaultEffect, SimFencingMode};
use crate::random_stream::RandomStream;

impl Plan {
    /// In some runs, nodes are delayed but never lost, and clients open and close a few files all the time. That
    /// finds races between two steps: between crashes, clients do little else than reconnect. Returns whether this
    /// is such a run.
    pub(super) fn try_delay_only_run(&mut self) -> bool {
        let random = &mut self.stream(RandomStream::DelayOnlyRun);
        if !random.percent(35) {
            return false;
        }
        self.faults.retain(|(_, fault)| match fault {
            Fault::AfterReply(fault) => fault.effect == ReplyFaultEffect::Delay,
            Fault::AppliesLate { .. }
            | Fault::SlowTasks { .. }
            | Fault::PartClient { .. }
            | Fault::HandsOver { .. } => true,
            _ => false,
        });
        let count = 2 + random.below(6);
        let late = self.scatter_faults(random, count, |random| {
            let max = [20, 100, 600][random.below(3) as usize];
            let node = self.draw_target(random);
            let by = draw_millis(random, 1, max);
            Fault::AppliesLate { node, by, lasts: draw_millis(random, 1_000, 10_000) }
        });
        self.faults.extend(late);
        let workload = &mut self.workload;
        workload.open = 15 + random.below(25) as u32;
        workload.close = 5 + random.below(25) as u32;
        workload.files = 1 + random.below(2) as u32;
        workload.blocks = 1 + random.below(2) as u32;
        self.options.hot_files |= random.percent(40);
        let random = &mut self.stream(RandomStream::DelayOnlyWorkload);
        let workload = &mut self.workload;
        if self.fault_phase < LONG_RUN && random.percent(60) {
            workload.lease_percent = workload.lease_percent.max(80);
            workload.think_time = draw_millis(random, 1, 9);
            workload.in_a_row = 1 + random.below(3) as u32;
        }
        true
    }

    /// In some runs, one node after the other is cut off for so long that it is fenced, while its clients keep using
    /// it. That finds bugs around the expiry of its node lease. Returns whether this is such a run.
    pub(super) fn try_frequent_fencing_run(&mut self) -> bool {
        let random = &mut self.stream(RandomStream::FrequentFencingRun);
        let percent = if self.fencing == SimFencingMode::Time { 60 } else { 25 };
        if self.fault_phase >= LONG_RUN || !random.percent(percent) {
            return false;
        }
        let is_loss = |fault: &Fault| matches!(fault, Fault::Isolate { .. } | Fault::Crash { .. });
        self.faults.retain(|(_, fault)| !is_loss(fault) && !fault.loses_log());
        let grants = &mut self.stream(RandomStream::CutOffAtRenewal);
        let mut at = Duration::from_millis(2_000 + random.below(500));
        while at + Duration::from_secs(2) < self.fault_phase {
            let lasts = draw_millis(random, 1_800, 3_500);
            let node = self.draw_target(random);
            let with_clients = random.percent(75);
            let one_way = random.percent(20);
            self.faults.push((
                at,
                match grants.percent(40) {
                    // The node learns late that its lease was renewed for the last time.
                    true => fault_after_reply("Renewed", 0, ReplyFaultEffect::CutOff, lasts),
                    false => Fault::Isolate { node, with_clients, one_way, lasts },
                },
            ));
            at += lasts + draw_millis(random, 300, 1_200);
        }
        self.fence_duration = self.fence_duration.min(Duration::from_millis(random.below(50)));
        self.slow_storage_one_in = self.slow_storage_one_in.min(8);
        // A client of such a node blocks as soon as it needs the log. The workload therefore mostly reads and writes
        // files that no other client caches.
        let workload = &mut self.workload;
        workload.lock = 0;
        workload.create = 0;
        workload.close = 0;
        workload.switch_node = 0;
        workload.lease_percent = 5;
        workload.think_time = draw_millis(random, 1, 12);
        self.vary_frequent_fencing_run();
        true
    }

    /// In some runs, one node after the other freezes between its gate and the storage until it has been fenced, so
    /// that the storage refuses what it sends afterwards. Nodes have no other trouble there: a node that crashes
    /// sends nothing. Returns whether this is such a run.
    pub(super) fn try_zombie_write_run(&mut self) -> bool {
        let random = &mut self.stream(RandomStream::ZombieWriteRun);
        if self.fencing != SimFencingMode::Storage
            || self.fault_phase >= LONG_RUN
            || !random.percent(30)
        {
            return false;
        }
        self.faults.retain(|(_, fault)| matches!(fault, Fault::PartClient { .. }));
        let mut at = Duration::from_millis(2_000 + random.below(500));
        while at + Duration::from_secs(2) < self.fault_phase {
            let skip = random.below(4) as u32;
            let lasts = draw_millis(random, 3_000, 5_000);
            let cut_clients = random.percent(50);
            let freeze = GapFreeze { gap: Gap::GateToStorage, skip, lasts, cut_clients };
            self.faults.push((at, Fault::FreezeAtGap(freeze)));
            at += lasts + draw_millis(random, 300, 1_200);
        }
        self.fence_duration = self.fence_duration.min(Duration::from_millis(random.below(50)));
        true
    }

    /// In some runs, an administrator restores an older copy of a node's data directory. No other fault hits nodes
    /// there: the other nodes must know what that node had acknowledged, and a lost leader may have been the only
    /// one that did.
    pub(super) fn try_directory_restore_run(&mut self) {
        let random = &mut self.stream(RandomStream::DirectoryRestoreRun);
        if !random.percent(2) || self.has_updates() {
            return;
        }
        let node = 1 + random.below(self.nodes);
        let after = draw_millis(random, 1_500, 4_000);
        let first = Duration::from_millis(2_500);
        let span =
            self.fault_phase.saturating_sub(first + after + Duration::from_secs(1)).as_millis();
        let at = first + Duration::from_millis(random.below(1 + span as u64));
        self.faults.retain(|(_, fault)| matches!(fault, Fault::PartClient { .. }));
        self.faults.push((at, Fault::FolderRestored { node, after }));
    }
}
