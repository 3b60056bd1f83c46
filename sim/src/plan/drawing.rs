//! Helpers for drawing faults: their times, their targets and their durations.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;

use super::{Fault, Plan, TargetNode};

impl Plan {
    pub(super) fn draw_target(&self, random: &mut SimRandom) -> TargetNode {
        match random.percent(40) {
            true => TargetNode::Leader,
            false => TargetNode::Node(1 + random.below(self.nodes)),
        }
    }

    /// Makes `count` faults at random times of the fault phase.
    pub(super) fn scatter_faults(
        &self,
        random: &mut SimRandom,
        count: u64,
        make: impl Fn(&mut SimRandom) -> Fault,
    ) -> Vec<(Duration, Fault)> {
        let from = Duration::from_millis(2_500);
        let span =
            self.fault_phase.saturating_sub(from + Duration::from_secs(2)).as_millis() as u64;
        let one = |_| (from + Duration::from_millis(random.below(span)), make(random));
        (0..count).map(one).collect()
    }
}

pub(super) fn draw_millis(random: &mut SimRandom, min: u64, max: u64) -> Duration {
    Duration::from_millis(min + random.below(max - min))
}
