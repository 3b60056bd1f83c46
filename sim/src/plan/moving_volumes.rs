//! Plans in which one host mounts each volume at a time.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_overlay::PlantedBug;
use serde::{Deserialize, Serialize};

use super::drawing::draw_millis;
use super::timing_faults::fault_after_reply;
use super::{ClientRole, Fault, Plan, ReplyFaultEffect, SimFencingMode, TargetNode};
use crate::random_stream::RandomStream;

/// Bugs that need a moving volume.
pub(super) const MOVING_VOLUME_BUGS: [PlantedBug; 6] = [
    PlantedBug::GenerationNotCompared,
    PlantedBug::GenerationOnlyAtMounts,
    PlantedBug::OutdatedCopyGranted,
    PlantedBug::FormerOwnerConfirmed,
    PlantedBug::LateSyncReportCounts,
    PlantedBug::StepGivenToStandby,
];

const NODES: u64 = 3;
/// Of so many seeds in a row, one has each of the [`FAULT_PATTERNS`] instead of random faults.
const PATTERN_CYCLE: u64 = 10;
const FAULT_PATTERNS: [FaultPattern; 5] = [
    FaultPattern::LostCurrentCopy,
    FaultPattern::LateGrantee,
    FaultPattern::LateSyncReport,
    FaultPattern::LossBeforeSync,
    FaultPattern::RefilledDisk,
];
/// When a pattern begins with node 1, and when with node 2.
const PATTERN_STARTS_MILLIS: [u64; 2] = [3_000, 10_000];
const PATTERN_DURATION: Duration = Duration::from_secs(16);
const FAULT_PHASE_MAX: Duration = Duration::from_secs(20);

/// The device of the moving volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SimDeviceKind {
    /// One disk with persistent reservations, which all nodes reach.
    Reservation,
    /// Nodes 1 and 2 have a copy each, as with DRBD. The other nodes are arbiters.
    Replicated,
}

/// The moments of a device call at which faults can strike.
#[derive(Clone, Copy, Debug)]
pub enum DeviceStep {
    BeforeAttach,
    Attached,
    BeforeDetach,
    /// An inspection has found both copies up to date.
    FoundInSync,
    Queried,
    BeforeAnswer,
    BeforeStamp,
    /// A new generation is on the volume, and not in the log yet.
    Stamped,
}

/// A sequence of faults that a random mix would rarely produce.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FaultPattern {
    /// A host writes on alone, and is then lost.
    LostCurrentCopy,
    /// A node freezes between its grant and its attach.
    LateGrantee,
    /// The link breaks again between an inspection that finds the copies in sync and its report.
    LateSyncReport,
    /// A host loses power after its node has restarted, and before that has synced the mount.
    LossBeforeSync,
    /// A host writes on alone, and then gets an empty disk, which is filled from the stale copy.
    RefilledDisk,
}

impl FaultPattern {
    /// The faults, with their offsets in milliseconds.
    fn faults(self, number: u64) -> Vec<(u64, Fault)> {
        let node = TargetNode::Node(number);
        let millis = Duration::from_millis;
        let link_loss = |lasts| Fault::ReplicationLost { lasts: millis(lasts) };
        let at_step = |step: DeviceStep, effect, lasts| {
            fault_after_reply(&format!("{step:?}"), 0, effect, millis(lasts))
        };
        match self {
            FaultPattern::LostCurrentCopy => vec![
                (0, link_loss(4_000)),
                (1_000, Fault::Crash { node, power: true, down: millis(3_000) }),
            ],
            FaultPattern::LateGrantee => vec![
                (0, at_step(DeviceStep::BeforeAttach, ReplyFaultEffect::Freeze, 5_000)),
                (0, Fault::MoveVolume { volume: 1 }),
            ],
            FaultPattern::LateSyncReport => {
                // Both hosts inspect their devices.
                let delay = (500, at_step(DeviceStep::FoundInSync, ReplyFaultEffect::Delay, 2_000));
                vec![(0, link_loss(1_000)), delay, delay, (2_500, link_loss(3_000))]
            }
            FaultPattern::LossBeforeSync => vec![
                (0, at_step(DeviceStep::BeforeAttach, ReplyFaultEffect::PowerLoss, 2_000)),
                (0, Fault::Crash { node, power: false, down: millis(20) }),
            ],
            FaultPattern::RefilledDisk => vec![
                (0, link_loss(1_200)),
                (1_000, Fault::DataDiskReplaced { node: number, lasts: millis(4_800) }),
            ],
        }
    }
}

impl Plan {
    /// The world and the faults of the seed, with moving volumes. `histories` overrides the seed's choice of the workload.
    pub(super) fn for_moving_volumes(self, histories: Option<bool>) -> Plan {
        let random = &mut self.stream(RandomStream::MovingVolumes);
        // A planted bug must be found by the very plan that a sweep runs without it.
        let mut plan = Plan::from_seed(self.seed, None);
        let pattern = FAULT_PATTERNS.get((self.seed % PATTERN_CYCLE) as usize).copied();
        // Only histories have opens whose writes are not synced.
        let drawn_histories = random.percent(50) || pattern == Some(FaultPattern::LossBeforeSync);
        if histories.unwrap_or(drawn_histories) {
            plan = plan.for_histories().with_clients(4);
        }
        plan.planted = self.planted;
        plan.moving = true;
        plan.fencing = SimFencingMode::Storage;
        plan.fault_phase = plan.fault_phase.min(FAULT_PHASE_MAX);
        plan.shrink_to_three_nodes();
        let options = &mut plan.options;
        let is_replicated = random.percent(60);
        options.device = Some(if is_replicated {
            SimDeviceKind::Replicated
        } else {
            SimDeviceKind::Reservation
        });
        options.host_caches = random.percent(50);
        options.roles.retain(|role| *role != ClientRole::Prober);
        options.remount_delay = None;
        options.fences_fail_percent = 0;
        options.virtual_machines = false;
        options.floating_addresses = false;
        options.scale_out = false;
        options.backups = false;
        let end = plan.fault_phase;
        plan.faults.retain(|(at, fault)| {
            *at < end && !fault.loses_log() && !matches!(fault, Fault::Update { .. })
        });
        plan.add_device_faults(random, is_replicated);
        if let Some(pattern) = pattern {
            plan.focus_on(pattern);
        }
        plan.faults.sort_by_key(|(at, _)| *at);
        plan
    }

    fn focus_on(&mut self, pattern: FaultPattern) {
        self.options.device = Some(SimDeviceKind::Replicated);
        if pattern == FaultPattern::LossBeforeSync {
            self.options.host_caches = true;
            self.clients = 8;
        }
        self.faults.clear();
        for (start, node) in PATTERN_STARTS_MILLIS.into_iter().zip(1..) {
            let faults = pattern.faults(node).into_iter();
            self.faults.extend(
                faults.map(|(offset, fault)| (Duration::from_millis(start + offset), fault)),
            );
        }
        self.fault_phase = PATTERN_DURATION;
    }

    fn shrink_to_three_nodes(&mut self) {
        self.nodes = NODES;
        self.resize_clock_skews();
        for (_, fault) in &mut self.faults {
            fault.remap_nodes(|node| 1 + (node - 1) % NODES);
        }
        self.faults.retain(|(_, fault)| !matches!(fault, Fault::PartNodes { a, b, .. } if a == b));
    }

    fn add_device_faults(&mut self, random: &mut SimRandom, is_replicated: bool) {
        let volumes = self.volumes().count() as u64;
        let count = 1 + random.below(3);
        let moves = self.scatter_faults(random, count, |random| Fault::MoveVolume {
            volume: 1 + random.below(volumes),
        });
        let count = if is_replicated { random.below(6) } else { 0 };
        let link_losses = self.scatter_faults(random, count, |random| Fault::ReplicationLost {
            lasts: draw_millis(random, 50, 3_000),
        });
        let count = random.below(3);
        let restarts = self.scatter_faults(random, count, |random| Fault::Crash {
            node: TargetNode::Node(1 + random.below(2)),
            power: random.percent(30),
            down: draw_millis(random, 20, 500),
        });
        let count = random.below(5);
        let steps = self.scatter_faults(random, count, draw_fault_at_device_step);
        self.faults.extend([moves, link_losses, restarts, steps].concat());
    }

    /// The kind of device, if the volumes move.
    pub fn device(&self) -> Option<SimDeviceKind> {
        self.moving.then(|| self.options.device.unwrap_or(SimDeviceKind::Reservation))
    }

    pub fn is_arbiter(&self, node: u64) -> bool {
        self.device() == Some(SimDeviceKind::Replicated) && node > 2
    }

    /// True if the plan has something that needs storage which all nodes mount.
    pub(super) fn conflicts_with_moving_volumes(&self) -> bool {
        let options = &self.options;
        self.fencing != SimFencingMode::Storage
            || self.nodes < NODES
            || self.rules
            || self.races
            || self.pairs
            || options.floating_addresses
            || options.handovers
            || options.backups
            || options.remount_delay.is_some()
            || options.roles.contains(&ClientRole::Prober)
            || self.has_updates()
            || self.faults.iter().any(|(_, fault)| fault.loses_log())
    }
}

/// Makes late grantees, late reports, and owners that are lost half way.
fn draw_fault_at_device_step(random: &mut SimRandom) -> Fault {
    use {DeviceStep as Step, ReplyFaultEffect as Effect};
    const CHOICES: [(Step, Effect); 16] = [
        (Step::BeforeAttach, Effect::Freeze),
        (Step::BeforeAttach, Effect::PowerLoss),
        (Step::BeforeAttach, Effect::CutOff),
        (Step::Attached, Effect::Freeze),
        (Step::Attached, Effect::Crash),
        (Step::BeforeDetach, Effect::Freeze),
        (Step::BeforeDetach, Effect::Crash),
        (Step::FoundInSync, Effect::Delay),
        (Step::Queried, Effect::Freeze),
        (Step::Queried, Effect::Delay),
        (Step::BeforeAnswer, Effect::Freeze),
        (Step::BeforeAnswer, Effect::PowerLoss),
        (Step::BeforeStamp, Effect::Freeze),
        (Step::BeforeStamp, Effect::PowerLoss),
        (Step::Stamped, Effect::Delay),
        (Step::Stamped, Effect::PowerLoss),
    ];
    let (step, effect) = CHOICES[random.below(CHOICES.len() as u64) as usize];
    fault_after_reply(&format!("{step:?}"), 0, effect, draw_millis(random, 1_000, 6_000))
}
