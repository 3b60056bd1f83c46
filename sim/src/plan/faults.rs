//! The faults of a run and their times.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_overlay::PlantedBug;
use serde::{Deserialize, Serialize};

use super::{Plan, serde_formats};

/// The modulus with which a fault selects a single kind of step. It is large, so that two kinds hardly ever share a
/// remainder.
pub const SINGLE_KIND_MODULUS: u32 = 1 << 16;

/// The node that a fault strikes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TargetNode {
    /// The node with this number, from 1.
    Node(u64),
    /// The node that leads when the fault begins.
    Leader,
}

/// Freezes a node the next time that it passes a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GapFreeze {
    #[serde(with = "serde_formats::gap")]
    pub gap: Gap,
    /// How many passes of the gap to skip first.
    pub skip: u32,
    #[serde(with = "serde_formats::time")]
    pub lasts: Duration,
    /// Cuts the node's clients off meanwhile, so that they connect to other nodes at once.
    pub cut_clients: bool,
}

/// What a [`ReplyFault`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplyFaultEffect {
    /// Only the task that got the reply continues late.
    Delay,
    /// The whole node freezes.
    Freeze,
    /// The process ends.
    Crash,
    /// The node's host loses power.
    PowerLoss,
    /// The node and the others do not reach each other from now on. The task gets the reply after a fifth of the
    /// fault's duration.
    CutOff,
}

/// A fault at the moment at which a task of a node has got a reply from outside its process: from the log, another
/// node, the storage or a disk. Each kind of reply has a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplyFault {
    /// The fault comes with replies whose number, divided by `modulus`, leaves this remainder.
    pub remainder: u32,
    /// With 1, the fault comes with any reply.
    pub modulus: u32,
    /// How many such replies come before the fault.
    pub skip: u32,
    pub effect: ReplyFaultEffect,
    #[serde(with = "serde_formats::time")]
    pub lasts: Duration,
    /// While the node is frozen, its clients are cut off from it, so that they use another node at once.
    pub cut_clients: bool,
}

/// A fault. A plan file names its kind: `crash = { node = 2, … }`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// No packet passes between two nodes, or none from the first to the second.
    PartNodes {
        a: u64,
        b: u64,
        one_way: bool,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// No node reaches another one. Clients reach all nodes.
    NodesApart {
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// A node is cut off from the others, with or without its current clients.
    Isolate {
        node: TargetNode,
        with_clients: bool,
        one_way: bool,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// A client cannot reach a node.
    PartClient {
        client: u8,
        node: u64,
        one_way: bool,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    Freeze {
        node: TargetNode,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    FreezeAtGap(GapFreeze),
    AfterReply(ReplyFault),
    /// A node's machine is virtual and is paused by its host. The clocks of its kernel stop, too.
    Pause {
        node: TargetNode,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// A node freezes after it has reached a coverage point that is rare in this run, when its task next yields.
    /// `skip`: how many rare points to pass first.
    FreezeAtMark {
        skip: u32,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
        cut_clients: bool,
    },
    /// For a while, a node applies log entries with this delay.
    AppliesLate {
        node: TargetNode,
        #[serde(with = "serde_formats::time")]
        by: Duration,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, one in this many steps of a node's tasks takes up to this much longer.
    SlowTasks {
        node: TargetNode,
        one_in: u32,
        #[serde(with = "serde_formats::time")]
        by: Duration,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, each second step of some kinds takes up to this much longer, on all nodes. The kinds are chosen by
    /// their numbers, like those of a [`ReplyFault`].
    SlowKinds {
        remainder: u32,
        modulus: u32,
        #[serde(with = "serde_formats::time")]
        by: Duration,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, one in this many replies from one node to another is lost, although the request was carried out.
    LosesReplies {
        one_in: u32,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, a node or all nodes do not reach a volume. Their operations get an error that does not say
    /// whether the storage has carried them out.
    StorageLost {
        #[serde(with = "serde_formats::node_or_all")]
        node: Option<TargetNode>,
        /// Number of the volume, from 1. Without such a volume, nothing happens.
        volume: u64,
        /// Percentage of operations that the storage carries out nevertheless.
        carried_out_percent: u32,
        /// How long an operation waits for its error.
        #[serde(with = "serde_formats::time")]
        timeout: Duration,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, the storage calls of a node or of all nodes hang. Then they are carried out, even if their
    /// process has ended.
    StorageStalls {
        #[serde(with = "serde_formats::node_or_all")]
        node: Option<TargetNode>,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// A node's mount of a volume dies with its cache. The host mounts the volume again after this time.
    MountDies {
        node: TargetNode,
        /// Number of the volume, from 1. Without such a volume, nothing happens.
        volume: u64,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// An administrator moves a volume to a standby. Only with moving volumes.
    MoveVolume {
        volume: u64,
    },
    /// For a while, the two copies of replicated devices do not reach each other. The nodes do.
    ReplicationLost {
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, a host's disk of the moving volumes completes nothing.
    DataDiskHangs {
        node: u64,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// A host with a replicated device is turned off, and gets an empty disk. If the old one has the only current copy, it is
    /// put back after this time.
    DataDiskReplaced {
        node: u64,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// For a while, the mount helper of a host does not run.
    HelperStops {
        node: u64,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// The process is killed. With `power`, its host loses power, and the log disk loses unsynced data.
    Crash {
        node: TargetNode,
        power: bool,
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// The node's service is stopped: the node drains, leaves the cluster, and its process exits. It starts again
    /// after this time.
    Stop {
        node: TargetNode,
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// All nodes and the storage lose power.
    PowerCut {
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// All nodes and the storage lose power when a client learns that an open, lock or close is done.
    PowerCutAtAnswer {
        skip: u32,
        /// Only responses to the creation, rename or removal of a name count.
        #[serde(default)]
        names: bool,
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// A node's host loses power just after its log has reported that a vote is durable.
    PowerCutAtVote {
        skip: u32,
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// A node's host loses power shortly after the node has begun to remove a segment of its log.
    PowerCutAtRemoval {
        skip: u32,
        #[serde(with = "serde_formats::time")]
        after: Duration,
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// The disk of a node's log completes no sync for a while.
    DiskStalls {
        node: TargetNode,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// The disk of a node's log is full for a while.
    DiskFills {
        node: TargetNode,
        #[serde(with = "serde_formats::time")]
        lasts: Duration,
    },
    /// A sync of a node's log fails. A little later the host loses power.
    SyncFails {
        node: TargetNode,
    },
    /// A bit of an old log entry flips, and the process restarts.
    LogRots {
        node: u64,
    },
    /// A node's data directory is lost, and an administrator creates a new one with the same id.
    FolderLost {
        node: u64,
    },
    /// An administrator restores an older copy of a node's data directory. The copy is made when the fault begins,
    /// and restored after this time.
    FolderRestored {
        node: u64,
        #[serde(with = "serde_formats::time")]
        after: Duration,
    },
    /// A node's program is replaced by a newer one, and its process restarts. Before that, it has the first
    /// version.
    Update {
        node: u64,
        #[serde(with = "serde_formats::time")]
        down: Duration,
    },
    /// If the node leads, it hands leadership over to another one, as before an update. Commands that are in flight
    /// are then submitted again.
    HandsOver {
        node: TargetNode,
    },
    /// A node's wall clock is set.
    WallClockJumps {
        node: u64,
        seconds: i64,
    },
}

impl Fault {
    /// True if a node loses what its log held.
    pub fn loses_log(&self) -> bool {
        matches!(
            self,
            Fault::LogRots { .. } | Fault::FolderLost { .. } | Fault::FolderRestored { .. }
        )
    }

    /// Applies the fault to other nodes.
    pub(super) fn remap_nodes(&mut self, remap: impl Fn(u64) -> u64) {
        match self {
            Fault::PartNodes { a, b, .. } => (*a, *b) = (remap(*a), remap(*b)),
            Fault::PartClient { node, .. }
            | Fault::DataDiskHangs { node, .. }
            | Fault::DataDiskReplaced { node, .. }
            | Fault::HelperStops { node, .. }
            | Fault::LogRots { node }
            | Fault::FolderLost { node }
            | Fault::FolderRestored { node, .. }
            | Fault::WallClockJumps { node, .. }
            | Fault::Update { node, .. }
            | Fault::Isolate { node: TargetNode::Node(node), .. }
            | Fault::Freeze { node: TargetNode::Node(node), .. }
            | Fault::Pause { node: TargetNode::Node(node), .. }
            | Fault::AppliesLate { node: TargetNode::Node(node), .. }
            | Fault::SlowTasks { node: TargetNode::Node(node), .. }
            | Fault::StorageLost { node: Some(TargetNode::Node(node)), .. }
            | Fault::StorageStalls { node: Some(TargetNode::Node(node)), .. }
            | Fault::MountDies { node: TargetNode::Node(node), .. }
            | Fault::Crash { node: TargetNode::Node(node), .. }
            | Fault::Stop { node: TargetNode::Node(node), .. }
            | Fault::DiskStalls { node: TargetNode::Node(node), .. }
            | Fault::DiskFills { node: TargetNode::Node(node), .. }
            | Fault::HandsOver { node: TargetNode::Node(node) }
            | Fault::SyncFails { node: TargetNode::Node(node) } => *node = remap(*node),
            _ => {}
        }
    }
}

/// Gaps that every run passes often.
pub(super) const FREQUENT_GAPS: [Gap; 9] = [
    Gap::Queued,
    Gap::GateToStorage,
    Gap::StorageToGate,
    Gap::GateToReply,
    Gap::DecisionToStorage,
    Gap::StorageToDecision,
    Gap::GrantToBarrier,
    Gap::BreakToSocket,
    Gap::DrainToRelease,
];

/// Kinds of faults in a run and how often they occur, as weights.
pub(super) struct FaultProfile {
    part_nodes: u32,
    isolate: u32,
    part_client: u32,
    freeze: u32,
    freeze_at_gap: u32,
    enabled_gaps: Vec<Gap>,
    /// Every freeze at a gap cuts the node's clients off, so that they use other nodes when it ends.
    gaps_cut_clients: bool,
    crash: u32,
    restart_leader: u32,
    power_cut: u32,
    power_cut_at_answer: u32,
    /// Mean time between two faults.
    mean_interval: Duration,
    pub(super) slow_log_disks: bool,
    /// Fencing takes seconds.
    pub(super) slow_fencer: bool,
    /// Some storage operations take seconds, which is longer than a process needs to restart.
    pub(super) slow_storage: bool,
}

impl FaultProfile {
    pub(super) fn draw(random: &mut SimRandom, planted: Option<PlantedBug>) -> FaultProfile {
        let mut weight = |percent: u32| {
            if random.percent(percent) { 1 + random.below(4) as u32 } else { 0 }
        };
        let mut profile = FaultProfile {
            part_nodes: weight(50),
            isolate: weight(50),
            part_client: weight(50),
            freeze: weight(40),
            freeze_at_gap: weight(60) * 2,
            enabled_gaps: Vec::new(),
            gaps_cut_clients: false,
            crash: weight(60),
            restart_leader: weight(20),
            power_cut: weight(15),
            power_cut_at_answer: weight(20),
            mean_interval: Duration::ZERO,
            slow_log_disks: false,
            slow_fencer: false,
            slow_storage: false,
        };
        profile.enabled_gaps = FREQUENT_GAPS.into_iter().filter(|_| random.percent(45)).collect();
        if profile.enabled_gaps.is_empty() {
            profile
                .enabled_gaps
                .push(FREQUENT_GAPS[random.below(FREQUENT_GAPS.len() as u64) as usize]);
        }
        profile.mean_interval = Duration::from_millis(400 + random.below(2_500));
        profile.slow_log_disks = random.percent(30);
        profile.slow_storage = random.percent(8);
        // Half of the seeds for a planted bug get an ordinary run. The other half gets one in which the bug
        // shows more easily.
        if random.percent(50)
            && let Some(bug) = planted
        {
            profile.bias_towards(bug);
        }
        profile
    }

    /// Chooses the kind of run in which the bug shows. Every such run could also have been drawn without it.
    fn bias_towards(&mut self, bug: PlantedBug) {
        match bug {
            PlantedBug::AckBeforeSync => {
                self.power_cut_at_answer = 8;
                self.slow_log_disks = true;
            }
            // The bug shows between suspicion and proof, in operations that the suspected node has in flight.
            PlantedBug::ReclaimBeforeFence => {
                self.freeze_at_gap = 8;
                self.enabled_gaps = vec![Gap::GateToStorage];
                self.gaps_cut_clients = true;
                self.slow_fencer = true;
            }
            PlantedBug::LeaseCheckedAtEnqueue => {
                self.freeze_at_gap = 8;
                self.enabled_gaps = vec![Gap::Queued];
            }
            PlantedBug::ReplyAfterLeaseEnd => {
                self.freeze_at_gap = 8;
                self.enabled_gaps = vec![Gap::StorageToGate];
            }
            PlantedBug::NoGrantBarrier => {
                self.part_nodes = 8;
                self.freeze_at_gap = 4;
                self.enabled_gaps = vec![Gap::GateToStorage, Gap::GrantToBarrier];
            }
            PlantedBug::NoCreateGuidDedupe | PlantedBug::ScavengerWithoutGeneration => {
                self.part_client = 8;
                self.crash = 6;
            }
            PlantedBug::RejoinBeforeFence => {
                self.crash = 10;
                self.slow_storage = true;
            }
            PlantedBug::ProofBeforeLeaseEnd | PlantedBug::ProofForAnotherVolume => {
                self.isolate = 8;
            }
            // The bugs show in operations that were in flight when their node released the open.
            PlantedBug::NoDrainAtRelease | PlantedBug::ApplicationClosedUnasked => {
                self.freeze_at_gap = 8;
                self.enabled_gaps = vec![Gap::GateToStorage];
                self.gaps_cut_clients = true;
                self.slow_storage = true;
            }
            PlantedBug::BreakTimerRunsOn
            | PlantedBug::AbsentBreakEnds
            | PlantedBug::LocksLostAtReclaim
            | PlantedBug::LockSequencesLost
            | PlantedBug::EpochPerNode
            | PlantedBug::WatchMovesSilently
            | PlantedBug::AnybodyReclaims
            | PlantedBug::AbsentOpensShareAll => {
                self.part_client = 8;
                self.crash = 6;
            }
            PlantedBug::BegunStepsDie | PlantedBug::DeletionByPath => {
                self.crash = 8;
                self.slow_storage = true;
            }
            PlantedBug::HeardWhileCutOff => {
                self.isolate = 10;
                self.slow_fencer = true;
            }
            PlantedBug::VoteNotSynced => {
                self.restart_leader = 8;
                self.slow_log_disks = true;
            }
            // The others show in ordinary runs.
            _ => {}
        }
    }

    pub(super) fn schedule(&self, random: &mut SimRandom, plan: &Plan) -> Vec<(Duration, Fault)> {
        let mut faults = Vec::new();
        // The cluster and the clients start without faults.
        let mut at = Duration::from_millis(1_500 + random.below(1_500));
        let end = plan.fault_phase.saturating_sub(Duration::from_secs(1));
        while at < end && faults.len() < 120 {
            if let Some(fault) = self.draw_fault(random, plan) {
                faults.push((at, fault));
            }
            let every = self.mean_interval.as_millis() as u64;
            at += Duration::from_millis(every / 4 + random.below(every * 3 / 2));
        }
        faults
    }

    fn draw_fault(&self, random: &mut SimRandom, plan: &Plan) -> Option<Fault> {
        let weights = [
            self.part_nodes,
            self.isolate,
            self.part_client,
            self.freeze,
            self.freeze_at_gap,
            self.crash,
            self.restart_leader,
            self.power_cut,
            self.power_cut_at_answer,
        ];
        let total_weight: u32 = weights.iter().sum();
        if total_weight == 0 {
            return None;
        }
        let mut ticket = random.below(u64::from(total_weight)) as u32;
        let kind = weights.iter().position(|weight| {
            let hit = ticket < *weight;
            if !hit {
                ticket -= weight;
            }
            hit
        })?;
        let node = |random: &mut SimRandom| 1 + random.below(plan.nodes);
        let lasts = Duration::from_millis(match random.below(3) {
            0 => 100 + random.below(900),
            _ => 500 + random.below(4_500),
        });
        let down = Duration::from_millis(20 + random.below(2_000));
        Some(match kind {
            0 => {
                let a = node(random);
                let b = 1 + (a + random.below(plan.nodes.max(2) - 1)) % plan.nodes;
                if a == b {
                    return None;
                }
                Fault::PartNodes { a, b, one_way: random.percent(35), lasts }
            }
            1 => Fault::Isolate {
                node: plan.draw_target(random),
                with_clients: random.percent(50),
                one_way: random.percent(25),
                lasts,
            },
            2 => Fault::PartClient {
                client: random.below(u64::from(plan.clients)) as u8,
                node: node(random),
                one_way: random.percent(35),
                lasts,
            },
            3 => Fault::Freeze { node: plan.draw_target(random), lasts },
            4 => Fault::FreezeAtGap(GapFreeze {
                gap: self.enabled_gaps[random.below(self.enabled_gaps.len() as u64) as usize],
                skip: random.below(12) as u32,
                lasts: Duration::from_millis(1_200 + random.below(3_800)),
                cut_clients: random.percent(50) || self.gaps_cut_clients,
            }),
            5 => Fault::Crash { node: plan.draw_target(random), power: random.percent(50), down },
            6 => Fault::Crash {
                node: TargetNode::Leader,
                power: true,
                down: Duration::from_millis(1 + random.below(40)),
            },
            7 => Fault::PowerCut { down },
            _ => Fault::PowerCutAtAnswer { skip: random.below(6) as u32, names: false, down },
        })
    }
}
