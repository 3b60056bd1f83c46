//! Parts of a plan that were added later: more clients, split frames, larger clusters, trouble with disks and
//! clocks. They have random numbers of their own. Therefore runs without them are the same as before.

use std::time::Duration;

use holdfast_cluster::disk::sim::{SYNCS_NAMES, SYNCS_NEW_FILE, SimRandom};
use holdfast_cluster::gap::Gap;
use holdfast_cluster::planted::PlantedBug;
use serde::{Deserialize, Serialize};

use super::step_kinds::single_kind_remainder;
use super::{
    Fault, GapFreeze, Plan, ReplyFault, ReplyFaultEffect, SINGLE_KIND_MODULUS, SimFencingMode,
    TargetNode, serde_formats,
};
use crate::random_stream::RandomStream;

/// In runs that last as long as this, clients work slowly, because such a run costs as much as ten others.
pub(super) const LONG_RUN: Duration = Duration::from_secs(60);

/// Special work of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientRole {
    /// Creates, lists, renames and removes names.
    Names,
    /// Watches a directory.
    Watches,
    /// Shows a directory: lists it again and again.
    Shows,
    /// Tries to reclaim opens of other clients.
    Steals,
    /// Opens files without sharing them, and moves an application between clients.
    Moves,
    /// Changes names at random that other clients change, too.
    Quarrels,
    /// Changes files through one node, and tests at once whether another one knows of that.
    Probes,
    /// Reads one file again and again, from its cache whenever it may.
    Reads,
}

/// The parts that this module adds to a plan.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanOptions {
    /// Work of the clients that follow the ordinary ones.
    pub further: Vec<ClientRole>,
    /// Frames of clients arrive split or joined.
    pub torn_frames: bool,
    /// Some clients leave without closing their connections.
    pub half_open: bool,
    /// Nodes are virtual machines. While they are frozen, their clocks stand still.
    pub guests: bool,
    /// Every second client behaves like Linux. It keeps one lease per file, however often it opens the file,
    /// and processes lease breaks later than responses.
    pub linux: bool,
    /// Clients write some blocks only to their caches, as long as a lease lets no other client see the file.
    pub write_back: bool,
    /// When an operation on a file begins, other clients use the same file.
    pub crowds: bool,
    /// Clients of names give files a second name, and remove the first one while the file is open through the
    /// second.
    pub links: bool,
    /// Clients give the nodes less rest. They leave a node when they have just come back, open a directory anew as soon
    /// as its lease is lost, and take long to write their caches back.
    pub restless: bool,
    /// How many of a hundred attempts to cut a node off from its storage fail.
    pub fences_fail_percent: u32,
    /// Files of the log are a quarter of their usual size, so that there are more of them.
    #[serde(default)]
    pub short_segments: bool,
    /// Clients that wait for a lock cancel that after some milliseconds.
    #[serde(default)]
    pub impatient: bool,
    /// Clients of names do not use a name again that they have removed.
    #[serde(default)]
    pub new_names: bool,
    /// Clients of names rename files that are open by an older name, or that are about to be deleted.
    #[serde(default)]
    pub renames_in_use: bool,
    /// Each host has a cache of the storage, as with CephFS. Only with `fencing = "storage"`.
    #[serde(default)]
    pub host_caches: bool,
    /// If set, a fence ends the mount of its node, and the host mounts the volume again after that time.
    #[serde(default, with = "serde_formats::time_or_none")]
    pub remount_takes: Option<Duration>,
    /// If set, nodes decide alone in directories that no other node uses, and do not ask for a directory again for
    /// that time after another node needed it. Clients open many files without asking for a handle that survives.
    #[serde(default, with = "serde_formats::time_or_none")]
    pub delegation: Option<Duration>,
}

impl PlanOptions {
    /// True if nothing is added. Delegation and the kind of storage change what a run tests, not how hard it is.
    fn is_plain(&self) -> bool {
        let rest = PlanOptions {
            delegation: None,
            host_caches: false,
            remount_takes: None,
            ..self.clone()
        };
        rest == PlanOptions::default()
    }

    fn draw(random: &mut SimRandom, fencing: SimFencingMode) -> PlanOptions {
        let mut further = Vec::new();
        if random.percent(35) {
            further.extend([ClientRole::Names, ClientRole::Names]);
            further.extend(random.percent(60).then_some(ClientRole::Watches));
        }
        if random.percent(20) {
            further.push(ClientRole::Steals);
        }
        if random.percent(20) {
            further.extend([ClientRole::Moves, ClientRole::Moves]);
        }
        PlanOptions {
            further,
            torn_frames: random.percent(25),
            half_open: random.percent(25),
            // If the process is not killed, only its clock can tell it that its lease is over. That clock must
            // not stand still.
            guests: random.percent(25) && fencing == SimFencingMode::Kill,
            linux: false,
            write_back: false,
            crowds: false,
            links: false,
            restless: false,
            fences_fail_percent: 0,
            short_segments: false,
            impatient: false,
            new_names: false,
            renames_in_use: false,
            host_caches: false,
            remount_takes: None,
            delegation: None,
        }
    }

    /// The parts without which a planted bug cannot show.
    fn required_by(bug: PlantedBug) -> PlanOptions {
        let further = match bug {
            PlantedBug::DeletionByPath
            | PlantedBug::ListingChangesBreakNothing
            | PlantedBug::BegunStepsDie => vec![ClientRole::Names; 3],
            PlantedBug::WatchMovesSilently | PlantedBug::OldAnswersForNew => {
                vec![ClientRole::Names, ClientRole::Names, ClientRole::Watches]
            }
            PlantedBug::AnybodyReclaims => vec![ClientRole::Steals; 2],
            PlantedBug::ApplicationClosedUnasked | PlantedBug::AbsentOpensShareAll => {
                vec![ClientRole::Moves; 3]
            }
            _ => Vec::new(),
        };
        let torn_frames = bug == PlantedBug::FramePerRead;
        PlanOptions { further, torn_frames, ..PlanOptions::default() }
    }
}

impl Plan {
    /// Adds these parts. With a planted bug, the plan gets only what the bug needs.
    pub(super) fn add_options_and_faults(
        &mut self,
        planted: Option<PlantedBug>,
        has_situations: bool,
    ) {
        let mut random = self.stream(RandomStream::Options);
        let random = &mut random;
        match planted {
            Some(bug) => self.extras = PlanOptions::required_by(bug),
            None => {
                if self.nodes == 3 && random.percent(12) {
                    self.grow_to_five_nodes(random);
                }
                self.extras = PlanOptions::draw(random, self.fencing);
                // Each has random numbers of its own, so that older parts do not change.
                if self.stream(RandomStream::NameConflicts).percent(35) {
                    self.extras.further.extend([ClientRole::Quarrels; 3]);
                }
                self.extras.linux = self.stream(RandomStream::LinuxClients).percent(10);
                self.extras.write_back = self.stream(RandomStream::WriteBack).percent(20);
                self.extras.crowds = self.stream(RandomStream::HotFiles).percent(25);
                self.extras.restless = self.stream(RandomStream::AggressiveClients).percent(50);
                if self.extras.write_back && self.extras.restless {
                    // Only the sole user of a file may write to its cache alone, until another client comes.
                    let workload = &mut self.workload;
                    workload.files = workload.files + 3;
                    workload.close = workload.close + 10;
                    workload.lease_percent = workload.lease_percent.max(90);
                    workload.write_lease_percent = workload.write_lease_percent.max(80);
                }
                let fails = self.stream(RandomStream::FenceFailures).percent(30);
                if fails && self.fencing == SimFencingMode::Storage {
                    self.extras.fences_fail_percent = 50;
                }
            }
        }
        let further = self.draw_disk_and_clock_faults(random, planted);
        self.faults.extend(further);
        self.faults.extend(self.draw_updates(planted));
        // Before version 4, files have only one name. Before version 7, a client must know the last name of a file to
        // reclaim an open.
        self.extras.links = planted.is_none()
            && self.extras.further.contains(&ClientRole::Names)
            && !self.has_updates()
            && self.stream(RandomStream::HardLinks).percent(60);
        self.extras.renames_in_use = planted.is_none()
            && self.extras.further.contains(&ClientRole::Names)
            && !self.has_updates()
            && self.stream(RandomStream::RenamesInUse).percent(40);
        let mut delegation = self.stream(RandomStream::Delegation);
        if planted.is_none() && delegation.percent(60) {
            let draw_millis = [10, 100, 2_000][delegation.below(3) as usize];
            self.extras.delegation = Some(Duration::from_millis(draw_millis));
        }
        if planted.is_none() && self.nodes > 1 {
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
            if !self.extras.is_plain() && self.stream(RandomStream::Prober).percent(30) {
                self.extras.further.push(ClientRole::Probes);
            }
        }
        self.faults.sort_by_key(|(at, _)| *at);
    }

    /// Extends the cluster to five nodes. The faults stay as many as for three.
    fn grow_to_five_nodes(&mut self, random: &mut SimRandom) {
        self.nodes = 5;
        self.skew.extend((0..2).map(|_| random.below(8_000) as i64 - 4_000));
        for (_, fault) in &mut self.faults {
            let shift = random.below(self.nodes);
            fault.remap_nodes(|node| 1 + (node - 1 + shift) % 5);
        }
    }

    /// Faults of disks and clocks. At most one node loses its saved data.
    fn draw_disk_and_clock_faults(
        &self,
        random: &mut SimRandom,
        planted: Option<PlantedBug>,
    ) -> Vec<(Duration, Fault)> {
        let nodes = self.nodes;
        let node = |random: &mut SimRandom| match random.percent(40) {
            true => TargetNode::Leader,
            false => TargetNode::Node(1 + random.below(nodes)),
        };
        let mut faults = Vec::new();
        let count = draw_fault_count(random, planted, 15, (PlantedBug::VoteNotSynced, 12));
        faults.extend(self.scatter_faults(random, count, |random| Fault::PowerCutAtVote {
            skip: random.below(3) as u32,
            down: draw_millis(random, 1, 300),
        }));
        let count = draw_fault_count(random, planted, 10, (PlantedBug::FailedSyncRetried, 6));
        faults.extend(
            self.scatter_faults(random, count, |random| Fault::SyncFails { node: node(random) }),
        );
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
            node: node(random),
            lasts: draw_millis(random, 200, 3_000),
        }));
        let count = u64::from(random.percent(10));
        faults.extend(self.scatter_faults(random, count, |random| Fault::DiskFills {
            node: node(random),
            lasts: draw_millis(random, 500, 4_000),
        }));
        let count = if random.percent(15) { 1 + random.below(3) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| Fault::WallClockJumps {
            node: 1 + random.below(nodes),
            seconds: random.below(600_000_000) as i64 - 300_000_000,
        }));
        faults
    }

    /// In some runs all nodes are updated, in random order. Uses random numbers of its own.
    fn draw_updates(&self, planted: Option<PlantedBug>) -> Vec<(Duration, Fault)> {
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

    /// In some runs machines are virtual and are paused. Uses random numbers of its own.
    fn draw_pauses(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Pauses);
        // Machines either have a counter that continues during a pause, or everything in them stands still.
        let is_enabled =
            random.percent(20) && self.fencing != SimFencingMode::Time && !self.extras.guests;
        let count = if is_enabled { 1 + random.below(4) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let node = self.draw_target(random);
            let lasts = draw_millis(random, 200, 8_000);
            Fault::Pause { node, lasts }
        })
    }

    /// In some runs there is time between steps that usually follow each other at once. A node stops at rare
    /// situations, applies the log late, or is slow with some of its tasks. Uses random numbers of its own.
    fn draw_delays(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Delays);
        let stops = random.percent(35) && self.fencing != SimFencingMode::Time;
        let count = if stops { 2 + random.below(8) } else { 0 };
        let mut faults = self.scatter_faults(random, count, |random| Fault::FreezeAtMark {
            skip: random.below(30) as u32,
            lasts: draw_millis(random, 100, 4_000),
            cut_clients: random.percent(50),
        });
        let count = if random.percent(35) { 1 + random.below(5) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| {
            let max = [20, 200, 1_500][random.below(3) as usize];
            let node = self.draw_target(random);
            let by = draw_millis(random, 1, max);
            Fault::AppliesLate { node, by, lasts: draw_millis(random, 500, 5_000) }
        }));
        let count = if random.percent(35) { 1 + random.below(5) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| {
            let max = [5, 50, 400][random.below(3) as usize];
            let node = self.draw_target(random);
            let by = draw_millis(random, 1, max);
            let one_in = 1 + random.below(8) as u32;
            Fault::SlowTasks { node, one_in, by, lasts: draw_millis(random, 500, 5_000) }
        }));
        faults
    }

    /// In some runs, faults come with replies of any kind. Uses random numbers of its own.
    fn draw_reply_faults(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::ReplyFaults);
        let is_enabled = random.percent(45) && self.fencing != SimFencingMode::Time;
        let count = if is_enabled { 3 + random.below(12) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let modulus = [1, 8, 32, 128][random.below(4) as usize];
            let remainder = random.below(modulus) as u32;
            let max = [1, 4, 30][random.below(3) as usize];
            let skip = random.below(max) as u32;
            let effect = match random.below(10) {
                0..4 => ReplyFaultEffect::Freeze,
                4..8 => ReplyFaultEffect::Delay,
                8 => ReplyFaultEffect::Crash,
                _ => ReplyFaultEffect::PowerLoss,
            };
            let max = [50, 800, 5_000][random.below(3) as usize];
            let lasts = draw_millis(random, 1, max);
            let cut_clients = random.percent(50);
            let modulus = modulus as u32;
            Fault::AfterReply(ReplyFault { remainder, modulus, skip, effect, lasts, cut_clients })
        })
    }

    /// In some runs, hosts lose power while a disk makes a new file or a name durable, or while a part of the log is removed.
    /// Syncs of files that exist already are so much more frequent that power cuts at random hit nothing else. Uses random
    /// numbers of its own.
    pub(super) fn add_power_cuts_at_syncs(&mut self, percent: u32) {
        let random = &mut self.stream(RandomStream::PowerCutsAtSyncs);
        let count = if random.percent(percent) { 1 + random.below(4) } else { 0 };
        let mut faults = self.scatter_faults(random, count, |random| {
            let kind = [SYNCS_NEW_FILE, SYNCS_NAMES][random.below(2) as usize];
            let skip = random.below(8) as u32;
            let lasts = draw_millis(random, 20, 800);
            after(&format!("{kind:?}"), skip, ReplyFaultEffect::PowerLoss, lasts)
        });
        faults.extend(self.scatter_faults(random, count, |random| Fault::PowerCutAtRemoval {
            skip: random.below(4) as u32,
            after: Duration::from_micros(random.below(5_000)),
            down: draw_millis(random, 20, 800),
        }));
        self.extras.short_segments |= !faults.is_empty();
        self.faults.extend(faults);
    }

    /// Nodes wait after lease breaks were recorded as sent. Uses random numbers of its own.
    pub(super) fn add_delays_after_breaks(&mut self) {
        let random = &mut self.stream(RandomStream::DelaysAfterBreaks);
        let faults = self.scatter_faults(random, 6, |random| {
            let skip = random.below(3) as u32;
            let lasts = draw_millis(random, 1_000, 6_000);
            after("BreakSent", skip, ReplyFaultEffect::Delay, lasts)
        });
        self.faults.extend(faults);
    }

    /// In some runs, some kinds of steps are slow for a while, so that others overtake them. Uses random numbers of its
    /// own.
    fn draw_slow_kinds(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::SlowKinds);
        let count = if random.percent(40) { 2 + random.below(6) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let modulus = [4, 8, 16][random.below(3) as usize];
            let remainder = random.below(modulus) as u32;
            let max = [20, 100, 300][random.below(3) as usize];
            let by = draw_millis(random, 2, max);
            let lasts = draw_millis(random, 1_000, 6_000);
            Fault::SlowKinds { remainder, modulus: modulus as u32, by, lasts }
        })
    }

    /// In some runs, replies between nodes get lost for a while, so that requests are made again that were carried out. Uses
    /// random numbers of its own.
    fn draw_reply_losses(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::ReplyLosses);
        let count = if random.percent(30) { 1 + random.below(4) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let one_in = [2, 4, 12][random.below(3) as usize];
            Fault::LosesReplies { one_in, lasts: draw_millis(random, 1_000, 6_000) }
        })
    }

    pub(super) fn draw_target(&self, random: &mut SimRandom) -> TargetNode {
        match random.percent(40) {
            true => TargetNode::Leader,
            false => TargetNode::Node(1 + random.below(self.nodes)),
        }
    }

    /// In some runs all nodes are separated for longer than a request waits for the log, which may still decide
    /// it later. In others a node is frozen while it releases an open, but so briefly that it is only asked
    /// again. Uses random numbers of its own.
    fn draw_stalled_requests(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::StalledRequests);
        let mut faults = Vec::new();
        let first = Duration::from_millis(2_500);
        let lasts = draw_millis(random, 10_200, 13_000);
        if let Some(span) = self.faulty.checked_sub(first + lasts)
            && random.percent(12)
        {
            let at = first + Duration::from_millis(random.below(1 + span.as_millis() as u64));
            faults.push((at, Fault::NodesApart { lasts }));
        }
        let count = if random.percent(12) && self.fencing != SimFencingMode::Time { 3 } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| {
            let lasts = draw_millis(random, 320, 900);
            let gap = Gap::DrainToRelease;
            Fault::FreezeAtGap(GapFreeze { gap, skip: 0, lasts, cut_clients: false })
        }));
        faults
    }

    /// In some runs, nodes are delayed but never lost, and clients open and close a few files all the time. That
    /// finds mistakes in the order of two steps: between crashes, clients do little else than reconnect. Uses random
    /// numbers of its own. Returns whether this is such a run.
    fn try_delay_only_run(&mut self) -> bool {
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
        self.extras.crowds |= random.percent(40);
        let random = &mut self.stream(RandomStream::DelayOnlyWorkload);
        let workload = &mut self.workload;
        if self.faulty < LONG_RUN && random.percent(60) {
            workload.lease_percent = workload.lease_percent.max(80);
            workload.think = draw_millis(random, 1, 9);
            workload.in_a_row = 1 + random.below(3) as u32;
        }
        true
    }

    /// In some runs, leadership moves from node to node while everything works. Uses random numbers of its own.
    fn draw_handovers(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Handovers);
        let count = if random.percent(30) { 4 + random.below(16) } else { 0 };
        self.scatter_faults(random, count, |_| Fault::HandsOver { node: TargetNode::Leader })
    }

    /// In some runs, one node after the other is cut off for so long that it is fenced, while its clients go on using
    /// it. That finds mistakes about the moment at which its rights end. Uses random numbers of its own. Returns whether
    /// this is such a run.
    fn try_frequent_fencing_run(&mut self) -> bool {
        let random = &mut self.stream(RandomStream::FrequentFencingRun);
        let percent = if self.fencing == SimFencingMode::Time { 60 } else { 25 };
        if self.faulty >= LONG_RUN || !random.percent(percent) {
            return false;
        }
        let is_loss = |fault: &Fault| matches!(fault, Fault::Isolate { .. } | Fault::Crash { .. });
        self.faults.retain(|(_, fault)| !is_loss(fault) && !fault.loses_log());
        let grants = &mut self.stream(RandomStream::CutOffAtRenewal);
        let mut at = Duration::from_millis(2_000 + random.below(500));
        while at + Duration::from_secs(2) < self.faulty {
            let lasts = draw_millis(random, 1_800, 3_500);
            let node = self.draw_target(random);
            let with_clients = random.percent(75);
            let one_way = random.percent(20);
            self.faults.push((
                at,
                match grants.percent(40) {
                    // The node learns late that its lease was renewed for the last time.
                    true => after("Renewed", 0, ReplyFaultEffect::CutOff, lasts),
                    false => Fault::Isolate { node, with_clients, one_way, lasts },
                },
            ));
            at += lasts + draw_millis(random, 300, 1_200);
        }
        self.fence_takes = self.fence_takes.min(Duration::from_millis(random.below(50)));
        self.slow_storage_one_in = self.slow_storage_one_in.min(8);
        // A client of such a node waits as soon as it needs the log. So it does little but read and write what no other
        // client caches.
        let workload = &mut self.workload;
        workload.lock = 0;
        workload.create = 0;
        workload.close = 0;
        workload.wander = 0;
        workload.lease_percent = 5;
        workload.think = draw_millis(random, 1, 12);
        self.vary_frequent_fencing_run();
        true
    }

    /// In some runs, one node after the other freezes between its gate and the storage until it has been fenced, so
    /// that the storage refuses what it sends afterwards. Nodes have no other trouble there: a node that crashes sends
    /// nothing. Uses random numbers of its own. Returns whether this is such a run.
    fn try_zombie_write_run(&mut self) -> bool {
        let random = &mut self.stream(RandomStream::ZombieWriteRun);
        if self.fencing != SimFencingMode::Storage || self.faulty >= LONG_RUN || !random.percent(30)
        {
            return false;
        }
        self.faults.retain(|(_, fault)| matches!(fault, Fault::PartClient { .. }));
        let mut at = Duration::from_millis(2_000 + random.below(500));
        while at + Duration::from_secs(2) < self.faulty {
            let skip = random.below(4) as u32;
            let lasts = draw_millis(random, 3_000, 5_000);
            let cut_clients = random.percent(50);
            let freeze = GapFreeze { gap: Gap::GateToStorage, skip, lasts, cut_clients };
            self.faults.push((at, Fault::FreezeAtGap(freeze)));
            at += lasts + draw_millis(random, 300, 1_200);
        }
        self.fence_takes = self.fence_takes.min(Duration::from_millis(random.below(50)));
        true
    }

    /// In some runs, an administrator restores an older copy of a node's directory. No other fault hits nodes there: the
    /// other nodes must know what that node had acknowledged, and a lost leader may have been the only one that did.
    /// Uses random numbers of its own.
    fn try_directory_restore_run(&mut self) {
        let random = &mut self.stream(RandomStream::DirectoryRestoreRun);
        if !random.percent(2) || self.has_updates() {
            return;
        }
        let node = 1 + random.below(self.nodes);
        let after = draw_millis(random, 1_500, 4_000);
        let first = Duration::from_millis(2_500);
        let span = self.faulty.saturating_sub(first + after + Duration::from_secs(1)).as_millis();
        let at = first + Duration::from_millis(random.below(1 + span as u64));
        self.faults.retain(|(_, fault)| matches!(fault, Fault::PartClient { .. }));
        self.faults.push((at, Fault::FolderRestored { node, after }));
    }

    /// If one machine replaces another, the leader is usually frozen while both sets of voters decide. Uses
    /// random numbers of its own.
    fn draw_joint_consensus_freezes(&self) -> Vec<(Duration, Fault)> {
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

    /// Makes `count` faults at random times of the faulty phase.
    pub(super) fn scatter_faults(
        &self,
        random: &mut SimRandom,
        count: u64,
        make: impl Fn(&mut SimRandom) -> Fault,
    ) -> Vec<(Duration, Fault)> {
        let from = Duration::from_millis(2_500);
        let span = self.faulty.saturating_sub(from + Duration::from_secs(2)).as_millis() as u64;
        let one = |_| (from + Duration::from_millis(random.below(span)), make(random));
        (0..count).map(one).collect()
    }

    /// Number of machines: one more than nodes if a node will lose its log.
    pub fn machine_count(&self) -> u64 {
        self.nodes + u64::from(self.faults.iter().any(|(_, fault)| fault.loses_log()))
    }

    /// Number of clients. Those with special work come last.
    pub fn total_clients(&self) -> u8 {
        self.clients + self.extras.further.len() as u8
    }

    /// True if the client behaves like Linux.
    pub fn is_linux(&self, client: u8) -> bool {
        self.extras.linux && client < self.clients && client.is_multiple_of(2)
    }

    /// Special work of a client; none for an ordinary one.
    pub fn role_of(&self, client: u8) -> Option<ClientRole> {
        let further = client.checked_sub(self.clients)?;
        self.extras.further.get(usize::from(further)).copied()
    }
}

/// A fault that comes with one kind of reply.
pub(super) fn after(kind: &str, skip: u32, effect: ReplyFaultEffect, lasts: Duration) -> Fault {
    let modulus = SINGLE_KIND_MODULUS;
    let remainder = single_kind_remainder(kind);
    Fault::AfterReply(ReplyFault { remainder, modulus, skip, effect, lasts, cut_clients: false })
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

pub(super) fn draw_millis(random: &mut SimRandom, min: u64, max: u64) -> Duration {
    Duration::from_millis(min + random.below(max - min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_extras_occur_in_some_plans_and_many_plans_have_none() {
        let plans: Vec<Plan> = (0..400).map(|seed| Plan::from_seed(seed, None)).collect();
        let count = |has: &dyn Fn(&Plan) -> bool| plans.iter().filter(|plan| has(plan)).count();
        assert!((20..=80).contains(&count(&|plan| plan.nodes == 5)));
        let plain = count(&|plan| plan.extras.is_plain());
        assert!(plain > 3, "{plain}");
        for role in [
            ClientRole::Names,
            ClientRole::Watches,
            ClientRole::Steals,
            ClientRole::Moves,
            ClientRole::Quarrels,
        ] {
            assert!(count(&|plan| plan.extras.further.contains(&role)) > 40, "{role:?}");
        }
        let is_joint_consensus_freeze = |fault: &Fault| match fault {
            Fault::FreezeAtGap(freeze) => freeze.gap == Gap::JointToUniform,
            _ => false,
        };
        let has_joint_consensus_freeze =
            |plan: &Plan| plan.faults.iter().any(|(_, it)| is_joint_consensus_freeze(it));
        assert!(count(&has_joint_consensus_freeze) > 10);
        for plan in &plans {
            let lost = plan.faults.iter().filter(|(_, fault)| fault.loses_log()).count();
            assert!(lost <= usize::from(plan.nodes > 1), "{plan}");
            assert_eq!(plan.skew.len(), plan.nodes as usize);
        }
    }

    #[test]
    fn plans_for_older_planted_bugs_have_no_extras() {
        let plan = Plan::from_seed(20, Some(PlantedBug::ReclaimBeforeFence));
        assert_eq!(plan.extras, PlanOptions::default());
        assert!(plan.nodes <= 3);
    }
}
