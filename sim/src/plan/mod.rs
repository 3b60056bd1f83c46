//! The plan of a seed: all random choices that are made before a run begins. Equal seeds give equal plans on
//! every machine. The plan is printed with a failure.
//!
//! Each seed first draws which kinds of faults it has, how often, and which timers (swarm testing). Some runs
//! therefore have only freezes, others only power cuts. A run has a phase with faults, and then a phase without
//! them, in which everything must continue.

mod disk_faults;
pub mod display;
mod drawing;
mod failure_cases;
mod faults;
pub mod file;
mod focused_runs;
mod handovers;
mod histories;
mod maintenance;
mod moving_volumes;
mod options;
pub mod pairs;
mod rules;
mod serde_formats;
mod shortcuts;
mod shrinking;
mod situations;
pub mod step_kinds;
mod storage_faults;
mod timing_faults;
mod validation;
mod volume_faults;

use std::time::Duration;

use holdfast_cluster::command::ClusterTimers;
use holdfast_cluster::disk::sim::{SimLatency, SimRandom};
use holdfast_host::config::NodeTimers as Elections;
use holdfast_overlay::PlantedBug;
use holdfast_proto::types::VolumeId;
use serde::{Deserialize, Serialize};

use crate::random_stream::RandomStream;

pub use faults::{Fault, GapFreeze, ReplyFault, ReplyFaultEffect, SINGLE_KIND_MODULUS, TargetNode};
pub use moving_volumes::{DeviceStep, SimDeviceKind};
pub use options::{ClientRole, PlanOptions};
pub use rules::RuleTopic;
pub use shortcuts::Shortcut;
pub use shrinking::SettingOverride;

/// In runs whose fault phase is at least this long, clients work slowly. Such a run would otherwise take as much CPU
/// time as ten ordinary ones.
const LONG_RUN: Duration = Duration::from_secs(60);

/// Planted bugs that show only under a delegation.
const DELEGATION_BUGS: [PlantedBug; 11] = [
    PlantedBug::RecordedDuringStep,
    PlantedBug::DelegatedWhileUsed,
    PlantedBug::RecordedWithoutLocks,
    PlantedBug::DecidedWhileRecorded,
    PlantedBug::TransientOpenIgnoresHolder,
    PlantedBug::PersistentDecidedAlone,
    PlantedBug::DelegationOutlivesFence,
    PlantedBug::SecondNameUnnoticed,
    PlantedBug::OpenedAloneBeneathRename,
    PlantedBug::WaitingRequestUnpinned,
    PlantedBug::ListingChangedAlone,
];

/// Planted bugs that show only to a client that probes two nodes.
const PROBED_BUGS: [PlantedBug; 11] = [
    PlantedBug::RecordedWithoutLocks,
    PlantedBug::DecidedWhileRecorded,
    PlantedBug::ReleasedUnsynced,
    PlantedBug::ReadIndexReused,
    PlantedBug::RecordedDuringStep,
    PlantedBug::TransientOpenOnOldState,
    PlantedBug::TransientOpenIgnoresHolder,
    PlantedBug::SecondNameUnnoticed,
    PlantedBug::OpenedAloneBeneathRename,
    PlantedBug::WaitingRequestUnpinned,
    PlantedBug::ListingChangedAlone,
];

/// Bugs that need a power cut while a segment of the log is made or removed, which few ordinary runs have.
const SEGMENT_BUGS: [PlantedBug; 2] =
    [PlantedBug::SegmentNamedBeforeSync, PlantedBug::SegmentRemovedBeforePurge];

/// Bugs that the cases of one topic of rules show.
const RULE_BUGS: [(PlantedBug, RuleTopic); 13] = [
    (PlantedBug::StopCutsRunningRequests, RuleTopic::PlannedStops),
    (PlantedBug::OldFileIdOfAnyClient, RuleTopic::Repetitions),
    (PlantedBug::NestedRootUnrecorded, RuleTopic::LogBudget),
    (PlantedBug::ReturnedDuringStep, RuleTopic::LogEntries),
    (PlantedBug::EpochBeforeAcknowledgement, RuleTopic::LogEntries),
    (PlantedBug::ListingBrokenAtBegin, RuleTopic::LogEntries),
    (PlantedBug::PreviousSessionOverlooked, RuleTopic::Logons),
    (PlantedBug::PathNeverReserved, RuleTopic::Starvation),
    (PlantedBug::TakenNameAccepted, RuleTopic::LogEntries),
    (PlantedBug::MacAdmittedWithoutQuorum, RuleTopic::MacReconnects),
    (PlantedBug::MacAdmittedBeforeFence, RuleTopic::MacReconnects),
    (PlantedBug::StopCutsMacReconnect, RuleTopic::MacReconnects),
    (PlantedBug::SkippedIdEndsCredits, RuleTopic::MacReconnects),
];

/// Bugs that the enumerated handovers show.
const HANDOVER_BUGS: [PlantedBug; 4] = [
    PlantedBug::NoncesBeginAgain,
    PlantedBug::HandoverRolledBack,
    PlantedBug::MovedOpenReattached,
    PlantedBug::MovedIdUsedAgain,
];

/// Bugs that random histories show without a fault.
const HEALTHY_HISTORY_BUGS: [PlantedBug; 6] = [
    PlantedBug::OutdatedEmptinessAccepted,
    PlantedBug::UngrantedLeaseCounts,
    PlantedBug::ReclaimLacksDurableResponse,
    PlantedBug::OldFileIdRefused,
    PlantedBug::MacRepetitionRefused,
    PlantedBug::BreakGrantsCredit,
];

/// Bugs that need storage which stalls, or whose mounts a fence evicts.
const STORAGE_BUGS: [PlantedBug; 2] = [PlantedBug::SilentDuringStall, PlantedBug::FenceIsPermanent];

/// How the simulated cluster fences nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SimFencingMode {
    /// The fencer kills the process and waits until none of its operations is in flight, as on one host.
    Kill,
    /// The storage refuses the incarnation from then on. Its process continues as a zombie.
    Storage,
    /// There is no fencer. The cluster relies on the expiry of the node lease.
    Time,
}

/// Work of the clients. The first numbers are weights of their operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientWorkload {
    pub open: u32,
    pub write: u32,
    pub read: u32,
    pub lock: u32,
    pub close: u32,
    pub create: u32,
    /// Leave the node and continue through another one.
    #[serde(rename = "wander")]
    pub switch_node: u32,
    /// Longest pause between two operations.
    #[serde(rename = "think", with = "serde_formats::time")]
    pub think_time: Duration,
    /// Files that all clients share.
    pub files: u32,
    /// Blocks per file.
    pub blocks: u32,
    /// Most blocks that a client reads or writes without a pause.
    pub in_a_row: u32,
    /// Factor for all pauses in runs of several minutes, which test long timeouts.
    #[serde(rename = "unhurried")]
    pub long_run_slowdown: u32,
    /// Percentage of opens that request a lease.
    pub lease_percent: u32,
    /// Percentage of requested leases that include WRITE.
    pub write_lease_percent: u32,
    /// How long a client waits for a response before it closes the connection.
    #[serde(rename = "patience", with = "serde_formats::time")]
    pub response_timeout: Duration,
}

/// The plan of a run. [`mod@file`] writes and reads it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub seed: u64,
    /// The planted bug.
    #[serde(with = "serde_formats::bug_or_none")]
    pub planted: Option<PlantedBug>,
    pub nodes: u64,
    pub clients: u8,
    /// Each client is a host that plays histories for the reference model, instead of the workload.
    #[serde(default)]
    pub histories: bool,
    /// The histories consist of races: requests stall at a random step while several others overtake them.
    #[serde(default)]
    pub races: bool,
    /// The only client host plays a slice of the enumerated pairs of requests, which the seed selects.
    #[serde(default)]
    pub pairs: bool,
    /// The only client checks random cases of the rules that the reference model lacks, instead of the workload.
    #[serde(default)]
    pub rules: bool,
    /// The cases of the rules dwell on one shortcut, which the seed selects.
    #[serde(default)]
    pub shortcuts: bool,
    /// One host mounts each volume at a time.
    #[serde(default)]
    pub moving: bool,
    #[serde(with = "serde_formats::TimersInFile")]
    pub timers: ClusterTimers,
    /// Timing of Raft, as an administrator may set it.
    #[serde(with = "serde_formats::ElectionsInFile")]
    pub elections: Elections,
    /// Timeout that clients request for their handles, in milliseconds.
    pub handle_timeout_millis: u32,
    /// Duration of the phase with faults.
    #[serde(rename = "faulty", with = "serde_formats::time")]
    pub fault_phase: Duration,
    /// Time limit for everything to finish after that.
    #[serde(rename = "calm", with = "serde_formats::time")]
    pub recovery_timeout: Duration,
    /// Shortest and longest delay of a packet.
    #[serde(with = "serde_formats::times")]
    pub network: (Duration, Duration),
    #[serde(with = "serde_formats::LatencyInFile")]
    pub log_disk: SimLatency,
    /// Shortest and longest duration of a storage operation.
    #[serde(with = "serde_formats::times")]
    pub storage: (Duration, Duration),
    /// One in this many storage operations is slow.
    pub slow_storage_one_in: u64,
    #[serde(with = "serde_formats::time")]
    pub slow_storage: Duration,
    /// How much faster than the world's clock each node's clock runs, in millionths.
    #[serde(rename = "skew")]
    pub clock_skew_ppm: Vec<i64>,
    pub snapshot_every: u64,
    pub snapshot_keep: u64,
    pub fencing: SimFencingMode,
    /// How long fencing takes.
    #[serde(rename = "fence_takes", with = "serde_formats::time")]
    pub fence_duration: Duration,
    /// How long the fencer of the second volume takes, if there is a second volume.
    #[serde(rename = "second_fence_takes", with = "serde_formats::time_or_none")]
    pub second_fence_duration: Option<Duration>,
    /// Faults with their times. Files have a special form for them.
    #[serde(skip_serializing, default)]
    pub faults: Vec<(Duration, Fault)>,
    pub workload: ClientWorkload,
    /// Limit of file descriptors for the opens of each node.
    #[serde(with = "serde_formats::count_or_unlimited")]
    pub descriptors: usize,
    #[serde(rename = "extras")]
    pub options: PlanOptions,
}

impl Plan {
    /// The plan of a seed. A planted bug only shifts the probabilities in favour of runs in which it shows. Bugs
    /// that ordinary runs find often enough do not change the plan.
    pub fn from_seed(seed: u64, planted: Option<PlantedBug>) -> Plan {
        let biasing_bug = planted.filter(|bug| *bug < PlantedBug::PausesUnseen);
        // Delegations are rare when clients contend for the same files, as they do in most situations.
        let needs_delegation = planted.is_some_and(|bug| DELEGATION_BUGS.contains(&bug));
        let mut plan = Plan { planted, ..Plan::draw(seed, biasing_bug, !needs_delegation) };
        if needs_delegation || planted == Some(PlantedBug::DeletionEndsLaterEverywhere) {
            plan.options.delegation = Some(Duration::from_millis(10));
        }
        if planted.is_some_and(|bug| PROBED_BUGS.contains(&bug)) {
            plan.options.roles.push(ClientRole::Prober);
        }
        if planted.is_some_and(|bug| SEGMENT_BUGS.contains(&bug)) {
            // A restored data directory is noticed only if the other nodes keep running.
            plan.faults.retain(|(_, fault)| !matches!(fault, Fault::FolderRestored { .. }));
            plan.add_power_cuts_at_syncs(100);
        }
        match planted {
            Some(PlantedBug::BreakRecordedBeforeSent) => plan.add_delays_after_breaks(),
            Some(PlantedBug::MarkRemovedBeforeGrant) => {
                plan.slow_step_throughout("StorageToDecision", Duration::from_millis(200))
            }
            Some(PlantedBug::BreakTimerRunsOn) => plan.add_short_break_timeouts(),
            Some(PlantedBug::GrantSkipsSuspected) => plan.lock_beside_frozen_writers(),
            Some(PlantedBug::LeavesUndrained) => plan.stop_stalled_node(),
            Some(PlantedBug::PausesUnseen) => plan.pause_nodes_in_turn(),
            Some(PlantedBug::TimedTakeoverAtOnce) => plan.isolate_slow_nodes_in_turn(),
            _ => {}
        }
        if planted.is_none_or(|bug| STORAGE_BUGS.contains(&bug)) {
            plan.add_storage_faults();
        }
        if planted.is_none() {
            plan.add_further_power_cuts();
        }
        if planted == Some(PlantedBug::RecycleBinKeepsOneVersion) {
            plan = plan.for_histories();
            plan.options.recycle_bin = true;
        }
        if matches!(planted, Some(PlantedBug::ClaimNotRecalled | PlantedBug::OpenFileClaimed)) {
            plan = plan.for_histories();
            plan.options.delegation = Some(Duration::from_secs(2));
            // A node that replies late makes the others stop claiming.
            plan.options.jitter = false;
        }
        plan = plan.with_pairs_of_planted_bug().with_failure_case_of_planted_bug();
        if planted.is_some_and(|bug| HEALTHY_HISTORY_BUGS.contains(&bug)) {
            plan = plan.for_histories();
            plan.faults.clear();
        }
        if let Some((_, topic)) = RULE_BUGS.iter().find(|(bug, _)| Some(*bug) == planted) {
            plan = plan.for_rules();
            plan.options.topic = Some(*topic);
        }
        if planted.is_some_and(|bug| HANDOVER_BUGS.contains(&bug)) {
            plan = plan.for_handovers();
        }
        if planted == Some(PlantedBug::AddressMovesAtOnce) {
            plan.options.floating_addresses = true;
        }
        if planted == Some(PlantedBug::CommittedSnapshotUnused) {
            plan = plan.for_histories();
            plan.options.backups = true;
        }
        if planted.is_some_and(|bug| moving_volumes::MOVING_VOLUME_BUGS.contains(&bug)) {
            plan = plan.for_moving_volumes(None);
        }
        plan.faults.sort_by_key(|(at, _)| *at);
        plan
    }

    fn draw(seed: u64, planted: Option<PlantedBug>, has_situations: bool) -> Plan {
        let mut random = RandomStream::Base.generator(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let random = &mut random;
        // A long run takes as much CPU time as ten ordinary ones.
        let allows_long_run =
            planted.is_some() || RandomStream::LongRun.generator(seed).percent(30);
        let default_timers = random.below(10) == 9 && allows_long_run;
        let nodes = if random.percent(90) { 3 } else { 1 };
        let clients = 3 + random.below(5) as u8;
        let timers = if default_timers { ClusterTimers::default() } else { draw_timers(random) };
        let fault_phase = match default_timers {
            true => Duration::from_secs(360),
            false => Duration::from_millis(8_000 + random.below(12_000)),
        };
        let recovery_timeout = Duration::from_secs(40);
        let profile = faults::FaultProfile::draw(random, planted);
        let handle_timeout_millis = timers.persistent_millis as u32;
        let mut plan = Plan {
            seed,
            planted,
            nodes,
            clients,
            histories: false,
            races: false,
            pairs: false,
            rules: false,
            shortcuts: false,
            moving: false,
            timers,
            elections: Elections::default(),
            handle_timeout_millis,
            fault_phase,
            recovery_timeout,
            network: draw_network_latency(random),
            log_disk: draw_log_disk_latency(random, profile.slow_log_disks),
            storage: draw_storage_latency(random),
            slow_storage_one_in: 1 << (3 + random.below(6)),
            slow_storage: Duration::from_millis(10 + random.below(400)),
            clock_skew_ppm: (0..nodes).map(|_| random.below(8_000) as i64 - 4_000).collect(),
            snapshot_every: [50, 200, 1_000, 20_000][random.below(4) as usize],
            snapshot_keep: random.below(40),
            fencing: if random.percent(50) {
                SimFencingMode::Kill
            } else {
                SimFencingMode::Storage
            },
            fence_duration: Duration::ZERO,
            second_fence_duration: None,
            faults: Vec::new(),
            workload: draw_workload(random),
            descriptors: usize::MAX,
            options: PlanOptions::default(),
        };
        plan.fence_duration = draw_fence_duration(random, profile.slow_fencer);
        if profile.slow_storage {
            plan.slow_storage_one_in = plan.slow_storage_one_in.min(16);
            plan.slow_storage *= 8;
        }
        plan.faults = profile.schedule(random, &plan);
        if random.percent(40) {
            plan.descriptors = 1 + random.below(4) as usize;
        }
        if default_timers {
            // Nodes restart so often that long logs would take most of the time. But snapshots are large by
            // then, and frequent ones take half a GiB per run.
            let min = if planted.is_none() { 200 } else { 0 };
            plan.snapshot_every = plan.snapshot_every.clamp(min, 1_000);
        }
        plan.draw_fencing_and_timing(planted);
        plan.add_options_and_faults(planted, has_situations);
        plan
    }

    /// Adds the options, and the faults that the profile does not draw. The order matters: later steps depend on
    /// earlier ones, and focused runs remove faults.
    fn add_options_and_faults(&mut self, planted: Option<PlantedBug>, has_situations: bool) {
        let random = &mut self.stream(RandomStream::Options);
        self.draw_options(random, planted);
        self.faults.extend(self.draw_disk_and_clock_faults(random, planted));
        self.faults.extend(self.draw_updates(planted));
        if planted.is_none() {
            self.draw_name_options();
            self.draw_delegation();
            if self.nodes > 1 {
                self.add_cluster_faults(has_situations);
                self.draw_prober();
            }
        }
        self.faults.sort_by_key(|(at, _)| *at);
    }

    /// Adds the faults that only runs with several nodes have.
    fn add_cluster_faults(&mut self, has_situations: bool) {
        self.faults.extend(self.draw_pauses());
        self.faults.extend(self.draw_delays());
        self.faults.extend(self.draw_reply_faults());
        self.add_power_cuts_at_syncs(22);
        self.faults.extend(self.draw_stalled_requests());
        self.faults.extend(self.draw_joint_consensus_freezes());
        self.faults.extend(self.draw_handovers());
        match self.try_delay_only_run() {
            true if has_situations => self.add_quiet_situation(),
            false if self.try_zombie_write_run() || self.try_frequent_fencing_run() => {}
            false if has_situations => self.add_situation(),
            _ => {}
        }
        self.faults.extend(self.draw_slow_kinds());
        self.faults.extend(self.draw_reply_losses());
        self.add_storage_path_losses();
        self.add_graceful_stops();
        self.try_directory_restore_run();
    }

    /// Draws a second volume or timed fencing, the timing of elections, and the pace of the clients and the network.
    fn draw_fencing_and_timing(&mut self, planted: Option<PlantedBug>) {
        let mut random = self.stream(RandomStream::Fencing);
        let has_second_volume =
            random.percent(40) || planted == Some(PlantedBug::ProofForAnotherVolume);
        let fence_duration = Duration::from_millis(random.below(4_000));
        if has_second_volume && self.fencing == SimFencingMode::Storage {
            self.second_fence_duration = Some(fence_duration);
        } else if random.percent(15) && planted.is_none() {
            self.use_timed_fencing();
        }
        if planted.is_none() {
            self.elections = draw_elections(&mut self.stream(RandomStream::Elections));
            self.workload.in_a_row = 1 + self.stream(RandomStream::BlocksInARow).below(12) as u32;
            let rest = self.stream(RandomStream::LongRunSlowdown).below(4);
            self.workload.long_run_slowdown = [6, 20, 40, 60][rest as usize];
            let random = &mut self.stream(RandomStream::SlowNetwork);
            if random.percent(15) {
                // Everything that takes several messages takes long, so that more happens meanwhile.
                let min = Duration::from_millis(1 + random.below(8));
                self.network = (min, min + Duration::from_millis(10 + random.below(25)));
            }
        }
    }

    /// Relies on the end of the node lease. This is safe only if no node is frozen between a check and its
    /// operation, and if the storage is fast.
    fn use_timed_fencing(&mut self) {
        self.fencing = SimFencingMode::Time;
        self.slow_storage = self.slow_storage.min(Duration::from_millis(400));
        self.remove_freezing_faults();
    }

    fn remove_freezing_faults(&mut self) {
        let freezes_node = |fault: &Fault| match fault {
            // Only the task that got the reply is late.
            Fault::AfterReply(fault) => fault.effect != ReplyFaultEffect::CutOff,
            Fault::Freeze { .. }
            | Fault::FreezeAtGap(_)
            | Fault::FreezeAtMark { .. }
            | Fault::Pause { .. }
            | Fault::StorageStalls { .. } => true,
            _ => false,
        };
        self.faults.retain(|(_, fault)| !freezes_node(fault));
    }

    /// A generator at the start of one of this plan's streams.
    fn stream(&self, stream: RandomStream) -> SimRandom {
        stream.generator(self.seed)
    }

    /// Ids of all volumes.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> + use<> {
        (1..=if self.second_fence_duration.is_some() { 2 } else { 1 }).map(VolumeId)
    }

    /// Assigns the volumes round-robin.
    pub fn volume_for(&self, index: usize) -> VolumeId {
        let volumes: Vec<VolumeId> = self.volumes().collect();
        volumes[index % volumes.len()]
    }
}

/// Draws each timer from half a second to five seconds. A waiting request waits at least as long as an
/// acknowledgement may take. Persistent handles usually outlive a takeover.
fn draw_timers(random: &mut SimRandom) -> ClusterTimers {
    let mut draw = |min: u64, max: u64| min + random.below(max - min + 1);
    let break_ack_millis = draw(500, 5_000);
    let break_ack_persistent_millis = draw(500, 5_000);
    let contender_wait_millis =
        break_ack_millis.max(break_ack_persistent_millis) + draw(200, 1_500);
    let impatient = draw(0, 2) == 0;
    let persistent_millis = if impatient { draw(500, 5_000) } else { draw(15_000, 40_000) };
    let durable_millis = draw(500, 5_000);
    ClusterTimers {
        break_ack_millis,
        break_ack_persistent_millis,
        contender_wait_millis,
        persistent_millis,
        durable_millis,
        durable_max_millis: persistent_millis.max(durable_millis),
        lost_opens_per_entry: 0,
    }
}

/// Draws the timing of Raft from what an administrator may set. Two lost heartbeats cause no election, and node
/// leases outlast an election.
fn draw_elections(random: &mut SimRandom) -> Elections {
    if random.percent(30) {
        return Elections::default();
    }
    let mut draw = |min: u64, max: u64| min + random.below(max - min + 1);
    let heartbeat = draw(40, 180);
    let election_min = draw(heartbeat * 3, 580);
    let election_max = draw(election_min + 20, 625);
    let [heartbeat, election_min, election_max] =
        [heartbeat, election_min, election_max].map(Duration::from_millis);
    Elections { heartbeat, election_min, election_max, ..Elections::default() }
}

/// Draws how long fencing takes. A signal is immediate, a fence command may take seconds. Until then the node
/// is only suspected.
fn draw_fence_duration(random: &mut SimRandom, slow: bool) -> Duration {
    let instant = random.percent(50) && !slow;
    Duration::from_millis(if instant { random.below(20) } else { random.below(2_500) })
}

fn draw_network_latency(random: &mut SimRandom) -> (Duration, Duration) {
    let min = Duration::from_micros(50 + random.below(1_000));
    let max = match random.below(4) {
        0 => Duration::from_millis(8),
        1 => Duration::from_millis(3),
        _ => Duration::from_micros(1_500),
    };
    (min, max.max(min * 2))
}

fn draw_log_disk_latency(random: &mut SimRandom, slow: bool) -> SimLatency {
    let slow_percent = if slow { 60 } else { [0, 10, 25][random.below(3) as usize] };
    SimLatency { slow_percent, ..SimLatency::default() }
}

fn draw_storage_latency(random: &mut SimRandom) -> (Duration, Duration) {
    let min = Duration::from_micros(100 + random.below(1_900));
    (min, min + Duration::from_millis(random.below(12)))
}

fn draw_workload(random: &mut SimRandom) -> ClientWorkload {
    let mut draw = |min: u64, max: u64| (min + random.below(max - min + 1)) as u32;
    ClientWorkload {
        open: draw(5, 15),
        write: draw(10, 40),
        read: draw(10, 40),
        lock: draw(0, 15),
        close: draw(1, 6),
        create: draw(1, 8),
        switch_node: draw(0, 3),
        think_time: Duration::from_millis(u64::from(draw(1, 50))),
        files: draw(1, 3),
        blocks: draw(1, 4),
        in_a_row: 1,
        long_run_slowdown: 6,
        lease_percent: draw(40, 100),
        write_lease_percent: draw(0, 60),
        response_timeout: Duration::from_millis(u64::from(draw(1_500, 6_000))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_seeds_give_equal_plans_and_others_differ() {
        assert_eq!(Plan::from_seed(7, None), Plan::from_seed(7, None));
        assert_ne!(Plan::from_seed(7, None).faults, Plan::from_seed(8, None).faults);
    }

    #[test]
    fn some_plans_have_two_volumes_and_some_use_timed_fencing() {
        let plans: Vec<Plan> = (0..400).map(|seed| Plan::from_seed(seed, None)).collect();
        let two = plans.iter().filter(|plan| plan.volumes().count() == 2).count();
        let timed = plans.iter().filter(|plan| plan.fencing == SimFencingMode::Time).count();
        assert!((40..=120).contains(&two) && (20..=80).contains(&timed), "{two} and {timed}");
    }

    #[test]
    fn some_keep_the_defaults_and_run_long() {
        let plans: Vec<Plan> = (0..400).map(|seed| Plan::from_seed(seed, None)).collect();
        let long = plans.iter().filter(|plan| plan.timers == ClusterTimers::default()).count();
        assert!((5..=25).contains(&long), "{long} of 400");
        for plan in plans {
            let whole = plan.fault_phase + plan.recovery_timeout;
            let default_timers = plan.timers == ClusterTimers::default();
            assert_eq!(default_timers, whole == Duration::from_secs(400));
            if !default_timers {
                assert!((500..=5_000).contains(&plan.timers.break_ack_millis));
            }
            assert!(plan.faults.windows(2).all(|pair| pair[0].0 <= pair[1].0));
        }
    }
}
