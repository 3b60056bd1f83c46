//! Faults of the nodes' disks and wall clocks.

use std::time::Duration;

use holdfast_cluster::disk::sim::{SYNCS_NAMES, SYNCS_NEW_FILE, SimRandom};
use holdfast_overlay::PlantedBug;

use super::drawing::draw_millis;
use super::timing_faults::fault_after_reply;
use super::{Fault, Plan, ReplyFaultEffect};
use crate::random_stream::RandomStream;

impl Plan {
    /// Faults of disks and clocks. At most one node loses its saved data.
    pub(super) fn draw_disk_and_clock_faults(
        &self,
        random: &mut SimRandom,
        planted: Option<PlantedBug>,
    ) -> Vec<(Duration, Fault)> {
        let nodes = self.nodes;
        let mut faults = Vec::new();
        let count = draw_fault_count(random, planted, 15, (PlantedBug::VoteNotSynced, 12));
        faults.extend(self.scatter_faults(random, count, |random| Fault::PowerCutAtVote {
            skip: random.below(3) as u32,
            down: draw_millis(random, 1, 300),
        }));
        let count = draw_fault_count(random, planted, 10, (PlantedBug::FailedSyncRetried, 6));
        faults.extend(self.scatter_faults(random, count, |random| Fault::SyncFails {
            node: self.draw_target(random),
        }));
        let rots = draw_fault_count(random, planted, 6, (PlantedBug::TornTailAnywhere, 1)).min(1);
        let lost =
            draw_fault_count(random, planted, 6, (PlantedBug::WipedNodeRejoins, 1)).min(1 - rots);
        if nodes > 1 {
            let one = |random: &mut SimRandom| 1 + random.below(nodes);
            faults.extend(
                self.scatter_faults(random, rots, |random| Fault::LogRots { node: one(random) }),
            );
            faults.extend(
                self.scatter_faults(random, lost, |random| Fault::FolderLost { node: one(random) }),
            );
        }
        if planted.is_some() {
            return faults;
        }
        let count = if random.percent(20) { 1 + random.below(3) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| Fault::DiskStalls {
            node: self.draw_target(random),
            lasts: draw_millis(random, 200, 3_000),
        }));
        let count = u64::from(random.percent(10));
        faults.extend(self.scatter_faults(random, count, |random| Fault::DiskFills {
            node: self.draw_target(random),
            lasts: draw_millis(random, 500, 4_000),
        }));
        let count = if random.percent(15) { 1 + random.below(3) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| Fault::WallClockJumps {
            node: 1 + random.below(nodes),
            seconds: random.below(600_000_000) as i64 - 300_000_000,
        }));
        faults
    }

    /// In some runs, hosts lose power while a disk makes a new file or a name durable, or while a log segment is
    /// removed. Syncs of existing files are so much more frequent that random power cuts would hardly ever hit these
    /// moments.
    pub(super) fn add_power_cuts_at_syncs(&mut self, percent: u32) {
        let random = &mut self.stream(RandomStream::PowerCutsAtSyncs);
        let count = if random.percent(percent) { 1 + random.below(4) } else { 0 };
        let mut faults = self.scatter_faults(random, count, |random| {
            let kind = [SYNCS_NEW_FILE, SYNCS_NAMES][random.below(2) as usize];
            let skip = random.below(8) as u32;
            let lasts = draw_millis(random, 20, 800);
            fault_after_reply(&format!("{kind:?}"), skip, ReplyFaultEffect::PowerLoss, lasts)
        });
        faults.extend(self.scatter_faults(random, count, |random| Fault::PowerCutAtRemoval {
            skip: random.below(4) as u32,
            after: Duration::from_micros(random.below(5_000)),
            down: draw_millis(random, 20, 800),
        }));
        self.options.short_segments |= !faults.is_empty();
        self.faults.extend(faults);
    }

    /// Runs with power cuts at syncs get two more that lose data. Batches keep the log idle at most random moments.
    pub(super) fn add_further_power_cuts(&mut self) {
        if !self.faults.iter().any(|(_, fault)| matches!(fault, Fault::PowerCutAtRemoval { .. })) {
            return;
        }
        let random = &mut self.stream(RandomStream::FurtherPowerCuts);
        self.faults.extend(self.scatter_faults(random, 2, |random| {
            fault_after_reply(
                &format!("{SYNCS_NEW_FILE:?}"),
                0,
                ReplyFaultEffect::PowerLoss,
                draw_millis(random, 20, 800),
            )
        }));
    }
}

/// How often a fault occurs: once or twice in `percent` of all runs, and as often as needed if the planted bug
/// needs it.
fn draw_fault_count(
    random: &mut SimRandom,
    planted: Option<PlantedBug>,
    percent: u32,
    (bug, needed): (PlantedBug, u64),
) -> u64 {
    match planted {
        Some(planted) if planted == bug => needed,
        Some(_) => 0,
        None if random.percent(percent) => 1 + random.below(2),
        None => 0,
    }
}
