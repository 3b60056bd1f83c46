//! What administrators do during a run: updates, graceful stops, leadership transfers and replacements of machines.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_overlay::PlantedBug;

use super::drawing::draw_millis;
use super::{Fault, GapFreeze, LONG_RUN, Plan, SimFencingMode, TargetNode};
use crate::random_stream::RandomStream;

impl Plan {
    /// In some runs all nodes are updated, in random order.
    pub(super) fn draw_updates(&self, planted: Option<PlantedBug>) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Updates);
        let is_enabled = match planted {
            Some(bug) => bug == PlantedBug::NewCommandsAtOnce,
            None => random.percent(12),
        };
        let nodes = 1..=if is_enabled { self.nodes } else { 0 };
        let update = |node| {
            let down = |random: &mut SimRandom| draw_millis(random, 50, 1_500);
            self.scatter_faults(random, 1, |random| Fault::Update { node, down: down(random) })
        };
        nodes.flat_map(update).collect()
    }

    /// True if the node starts with an older program and is updated later.
    pub fn is_updated(&self, number: u64) -> bool {
        let updates_this_node =
            |fault: &Fault| matches!(fault, Fault::Update { node, .. } if *node == number);
        self.faults.iter().any(|(_, fault)| updates_this_node(fault))
    }

    /// True if any node starts with an older program.
    pub fn has_updates(&self) -> bool {
        (1..=self.nodes).any(|node| self.is_updated(node))
    }

    /// In some runs, one node after the other is stopped gracefully and starts again. Often some storage operations
    /// take longer than a node waits for them before it exits.
    pub(super) fn add_graceful_stops(&mut self) {
        let random = &mut self.stream(RandomStream::GracefulStops);
        if self.fault_phase >= LONG_RUN || !random.percent(15) {
            return;
        }
        // Timed fencing is safe only with fast storage.
        if random.percent(70) && self.fencing != SimFencingMode::Time {
            self.slow_storage = draw_millis(random, 1_500, 5_000);
            self.slow_storage_one_in = 8 + random.below(40);
        }
        let mut at = Duration::from_millis(2_000 + random.below(1_500));
        while at + Duration::from_secs(2) < self.fault_phase {
            let node = self.draw_target(random);
            let down = draw_millis(random, 20, 1_500);
            self.faults.push((at, Fault::Stop { node, down }));
            at += draw_millis(random, 1_500, 5_000);
        }
    }

    /// In some runs, leadership moves from node to node while everything works.
    pub(super) fn draw_handovers(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Handovers);
        let count = if random.percent(30) { 4 + random.below(16) } else { 0 };
        self.scatter_faults(random, count, |_| Fault::HandsOver { node: TargetNode::Leader })
    }

    /// If one machine replaces another, the leader is usually frozen during joint consensus.
    pub(super) fn draw_joint_consensus_freezes(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::JointConsensusFreezes);
        let is_enabled = self.faults.iter().any(|(_, fault)| fault.loses_log())
            && self.fencing != SimFencingMode::Time
            && random.percent(70);
        self.scatter_faults(random, u64::from(is_enabled), |random| {
            let lasts = draw_millis(random, 1_500, 4_000);
            let gap = Gap::JointToUniform;
            Fault::FreezeAtGap(GapFreeze { gap, skip: 0, lasts, cut_clients: false })
        })
    }

    /// Number of machines: one more than nodes if a node will lose its log.
    pub fn machine_count(&self) -> u64 {
        self.nodes + u64::from(self.faults.iter().any(|(_, fault)| fault.loses_log()))
    }
}
