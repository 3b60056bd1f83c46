//! Situations: combinations of settings that independent draws would hardly ever produce. Each needs only a few
//! runs, because its bugs show quickly.
//!
//! Each situation has its own random stream, so that it does not affect other runs.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_host::config::NodeTimers as Elections;

use super::drawing::draw_millis;
use super::step_kinds::single_kind_remainder;
use super::timing_faults::fault_after_reply;
use super::{
    ClientRole, Fault, GapFreeze, LONG_RUN, Plan, ReplyFault, ReplyFaultEffect,
    SINGLE_KIND_MODULUS, SimFencingMode, TargetNode,
};
use crate::random_stream::RandomStream;

/// The replies that complete a creation, rename or removal, and the moments before such a change is recorded.
const NAME_CHANGE_STEPS: [&str; 7] = [
    "PublishStaged",
    "SyncDir",
    "ClearMarker",
    "Remove",
    "Rename",
    "submits_GrantCreate",
    "submits_EndDuty",
];

/// Start of the faults that last for the whole run.
const SITUATION_START: Duration = Duration::from_secs(2);

impl Plan {
    /// Adds a situation to a run in which no node is lost.
    pub(super) fn add_quiet_situation(&mut self) {
        let random = &mut self.stream(RandomStream::QuietSituation);
        if self.fault_phase >= LONG_RUN {
            return;
        }
        match random.below(24) {
            0..3 => self.cancel_lock_waits(random),
            3..14 => self.delay_break_notifications(random),
            14..19 => self.change_listed_directory(random),
            19..23 => self.switch_nodes_rapidly(random),
            _ => self.overtake_writes(random),
        }
    }

    /// Adds a situation to an ordinary run.
    pub(super) fn add_situation(&mut self) {
        let random = &mut self.stream(RandomStream::Situation);
        if self.fault_phase >= LONG_RUN || self.has_updates() {
            return;
        }
        // Few runs have a node that loses its log. They keep their faults.
        let loses_log = self.faults.iter().any(|(_, fault)| fault.loses_log());
        match random.below(10) {
            0..4 => self.interrupt_name_changes(random),
            4..7 if !loses_log => self.force_snapshot_catch_up(random),
            7..9 if self.fencing != SimFencingMode::Time => self.write_while_cut_off(random),
            9 if !loses_log && self.fencing != SimFencingMode::Kill => self.isolate_readers(random),
            _ => {}
        }
    }

    /// Clients lock a few blocks all the time, and often give up waiting just when they get the lock.
    fn cancel_lock_waits(&mut self, random: &mut SimRandom) {
        self.options.cancels_lock_waits = true;
        let workload = &mut self.workload;
        workload.lock = 40 + random.below(60) as u32;
        workload.files = 1;
        workload.blocks = 1 + random.below(2) as u32;
        workload.think_time = draw_millis(random, 1, 12);
        // Commands whose replies are lost are submitted again. By then, the lock may be free.
        self.faults
            .push((SITUATION_START, Fault::LosesReplies { one_in: 2, lasts: self.fault_phase }));
    }

    /// Clients leave a node without notice as soon as they have logged on, and connect to nodes that have not
    /// applied that logon yet.
    fn switch_nodes_rapidly(&mut self, random: &mut SimRandom) {
        self.options.aggressive_clients = true;
        self.options.half_open = true;
        self.workload.switch_node = 10 + random.below(20) as u32;
        self.workload.think_time = draw_millis(random, 1, 12);
    }

    /// Notifications of lease breaks take long, and are recorded late. Clients have leases that break in two steps.
    fn delay_break_notifications(&mut self, random: &mut SimRandom) {
        let is_crowded = random.percent(50);
        for kind in ["BreakToSocket", "submits_BreakSent"] {
            let (min, max) = match is_crowded {
                true => (250, 500),
                false => (40, [80, 200, 400][random.below(3) as usize]),
            };
            self.slow_step_throughout(kind, draw_millis(random, min, max));
        }
        // Several clients want a file at the same time, or write what they have cached when one comes.
        self.options.hot_files |= is_crowded;
        self.options.write_back |= !is_crowded;
        // Only the sole user of a file gets a lease with WRITE.
        let workload = &mut self.workload;
        workload.lease_percent = 100;
        workload.write_lease_percent = 90;
        workload.files = 3 + random.below(3) as u32;
        workload.think_time = draw_millis(random, 1, 6);
        workload.open = 40;
        workload.write = 50;
        workload.close = 40;
    }

    /// Clients poll a directory while others change names there. The steps of such a change take long, or clients
    /// are notified late.
    fn change_listed_directory(&mut self, random: &mut SimRandom) {
        self.ensure_roles(&[
            ClientRole::NameChanger,
            ClientRole::NameChanger,
            ClientRole::DirectoryPoller,
            ClientRole::DirectoryPoller,
        ]);
        self.options.aggressive_clients = true;
        self.workload.lease_percent = 100;
        self.slow_step_throughout("DecisionToStorage", draw_millis(random, 10, 80));
        if random.percent(60) {
            self.slow_step_throughout("BreakToSocket", draw_millis(random, 5, 60));
        }
    }

    /// Nodes crash or freeze, or everything loses power, while names are created, moved and removed.
    fn interrupt_name_changes(&mut self, random: &mut SimRandom) {
        self.ensure_roles(&[ClientRole::NameChanger; 3]);
        // With timed fencing, no task may be frozen between a check and its action.
        let count = if self.fencing == SimFencingMode::Time { 0 } else { 4 + random.below(4) };
        let faults = self.scatter_faults(random, count, |random| {
            let kind = NAME_CHANGE_STEPS[random.below(NAME_CHANGE_STEPS.len() as u64) as usize];
            let (effect, lasts) = match random.below(10) {
                0..5 => (ReplyFaultEffect::Crash, draw_millis(random, 20, 2_000)),
                5..7 => (ReplyFaultEffect::PowerLoss, draw_millis(random, 20, 2_000)),
                _ => (ReplyFaultEffect::Freeze, draw_millis(random, 2_500, 5_000)),
            };
            fault_after_reply(kind, random.below(4) as u32, effect, lasts)
        });
        self.faults.extend(faults);
        let count = 1 + random.below(3);
        let cuts = self.scatter_faults(random, count, |random| Fault::PowerCutAtAnswer {
            skip: random.below(4) as u32,
            names: true,
            down: draw_millis(random, 20, 800),
        });
        self.faults.extend(cuts);
    }

    /// Nodes are cut off repeatedly, but too briefly to be fenced. They catch up by snapshot while clients use them.
    /// The log consists of many short files, of which a node finds only the last ones when it starts again.
    fn force_snapshot_catch_up(&mut self, random: &mut SimRandom) {
        self.ensure_roles(&[
            ClientRole::NameChanger,
            ClientRole::NameChanger,
            ClientRole::NameChanger,
            ClientRole::Watcher,
            ClientRole::Watcher,
        ]);
        self.options.new_names = true;
        self.options.short_segments = true;
        self.snapshot_every = 50;
        self.snapshot_keep = 0;
        self.workload.think_time = draw_millis(random, 1, 9);
        self.faults.retain(|(_, fault)| matches!(fault, Fault::PartClient { .. }));
        let mut at = Duration::from_millis(2_000 + random.below(500));
        while at + Duration::from_secs(2) < self.fault_phase {
            let lasts = draw_millis(random, 500, 1_350);
            let node = self.draw_target(random);
            let isolation = Fault::Isolate { node, with_clients: true, one_way: false, lasts };
            self.faults.push((at, isolation));
            at += lasts + draw_millis(random, 300, 1_200);
        }
        let count = 2 + random.below(3);
        let crashes = self.scatter_faults(random, count, |random| {
            let node = self.draw_target(random);
            let power = random.percent(50);
            Fault::Crash { node, power, down: draw_millis(random, 20, 800) }
        });
        self.faults.extend(crashes);
    }

    /// Nodes freeze for long with writes on their way to the storage, which accepts them until the slow fence is
    /// complete. Their clients go to other nodes at once, use the same file there, and cache it. At the end,
    /// everything loses power.
    fn write_while_cut_off(&mut self, random: &mut SimRandom) {
        let workload = &mut self.workload;
        workload.files = 1;
        workload.blocks = 1 + random.below(2) as u32;
        workload.lease_percent = 50;
        workload.write_lease_percent = 20;
        workload.open = 10;
        workload.lock = 40;
        workload.write = 60;
        workload.read = 20;
        workload.think_time = draw_millis(random, 1, 9);
        self.fence_duration = draw_millis(random, 2_500, 4_000);
        self.faults.clear();
        let count = 4 + random.below(4);
        let stops = self.scatter_faults(random, count, |random| {
            Fault::FreezeAtGap(GapFreeze {
                gap: Gap::GateToStorage,
                skip: random.below(12) as u32,
                // Longer than a node lease, and over before the fence is.
                lasts: draw_millis(random, 1_900, 3_200),
                cut_clients: true,
            })
        });
        self.faults.extend(stops);
        let cut = Fault::PowerCut { down: draw_millis(random, 20, 800) };
        self.faults.push((self.fault_phase.saturating_sub(Duration::from_millis(100)), cut));
    }

    /// Like [`Self::write_while_cut_off`], but clients only write one block or hold its lock.
    pub(super) fn lock_beside_frozen_writers(&mut self) {
        if self.fault_phase >= LONG_RUN || self.fencing == SimFencingMode::Time {
            return;
        }
        self.write_while_cut_off(&mut self.stream(RandomStream::Situation));
        self.options.roles.clear();
        self.options.hot_files = false;
        self.descriptors = usize::MAX;
        let workload = &mut self.workload;
        workload.blocks = 1;
        workload.lease_percent = 0;
        workload.open = 1;
        workload.read = 0;
        workload.close = 0;
        workload.create = 0;
        workload.think_time = Duration::from_millis(100);
    }

    /// The nodes are paused in turn, each for longer than its fence takes.
    pub(super) fn pause_nodes_in_turn(&mut self) {
        self.fence_duration = Duration::from_millis(10);
        self.strike_nodes_in_turn(|node, lasts| Fault::Pause { node, lasts: lasts / 2 });
    }

    /// The nodes are cut off in turn, with storage operations that outlast their leases.
    pub(super) fn isolate_slow_nodes_in_turn(&mut self) {
        (self.slow_storage_one_in, self.slow_storage) = (2, Duration::from_millis(900));
        self.strike_nodes_in_turn(|node, lasts| Fault::Isolate {
            node,
            with_clients: true,
            one_way: false,
            lasts,
        });
    }

    /// A node is stopped while its storage stalls for longer than a planned stop waits.
    pub(super) fn stop_stalled_node(&mut self) {
        let (node, at) = (TargetNode::Node(1), Duration::from_secs(3));
        let stall = Fault::StorageStalls { node: Some(node), lasts: Duration::from_secs(9) };
        self.faults = vec![
            (at, stall),
            (at + Duration::from_millis(200), Fault::Stop { node, down: Duration::from_secs(9) }),
        ];
        self.fault_phase = Duration::from_secs(14);
    }

    fn strike_nodes_in_turn(&mut self, fault: impl Fn(TargetNode, Duration) -> Fault) {
        const DURATION: Duration = Duration::from_secs(3);
        self.fault_phase = self.fault_phase.min(DURATION * 8);
        let starts =
            (0..).map(|turn| DURATION * (1 + 2 * turn)).take_while(|at| *at < self.fault_phase);
        self.faults = starts
            .zip((1..=self.nodes).cycle())
            .map(|(at, node)| (at, fault(TargetNode::Node(node), DURATION)))
            .collect();
    }

    /// Leases break often, and a break times out sooner than a disconnected client returns.
    pub(super) fn add_short_break_timeouts(&mut self) {
        self.timers.break_ack_millis = 500;
        self.timers.break_ack_persistent_millis = 500;
        self.workload.lease_percent = 100;
        self.workload.write_lease_percent = 100;
        self.workload.close = 20;
    }

    /// Some clients only read a file, and get a new lease after each break. The others write it, on average once in
    /// `write_interval`.
    fn mix_writers_and_readers(&mut self, write_interval: Duration) {
        self.ensure_roles(&[ClientRole::Reader; 3]);
        self.options.hot_files = false;
        let workload = &mut self.workload;
        workload.files = 1;
        workload.blocks = 1;
        workload.in_a_row = 1;
        workload.lease_percent = 100;
        workload.write_lease_percent = 0;
        workload.open = 1;
        workload.close = 0;
        workload.create = 0;
        workload.switch_node = 2;
        workload.write = 20;
        workload.read = 0;
        workload.lock = 0;
        workload.think_time = write_interval * 2 * u32::from(self.clients);
    }

    /// Nodes are cut off together with their readers, and serve them until their node leases expire. They are
    /// suspected before that, while other nodes write.
    fn isolate_readers(&mut self, random: &mut SimRandom) {
        self.mix_writers_and_readers(draw_millis(random, 200, 500));
        self.faults.clear();
        let mut at = SITUATION_START + draw_millis(random, 0, 500);
        while at + Duration::from_secs(2) < self.fault_phase {
            let node = self.draw_target(random);
            let lasts = draw_millis(random, 1_000, 1_600);
            self.faults
                .push((at, Fault::Isolate { node, with_clients: true, one_way: false, lasts }));
            at += lasts + draw_millis(random, 800, 1_400);
        }
    }

    /// Writes are delayed for so long after their lease breaks that readers get new leases meanwhile, and lose those
    /// to other writes.
    fn overtake_writes(&mut self, random: &mut SimRandom) {
        self.mix_writers_and_readers(draw_millis(random, 40, 150));
        self.faults.clear();
        self.slow_step_throughout("decided_BreakForIo", draw_millis(random, 200, 600));
        self.slow_step_throughout("BreakToSocket", draw_millis(random, 100, 400));
    }

    /// Varies runs in which nodes are lost often: leaders are elected as quickly as the configuration allows, file
    /// descriptors are opened for nearly each operation, and there is a second volume with a fence of its own.
    pub(super) fn vary_frequent_fencing_run(&mut self) {
        let random = &mut self.stream(RandomStream::FrequentFencingVariant);
        if random.percent(60) {
            let [heartbeat, election_min, election_max] = [40, 120, 140].map(Duration::from_millis);
            self.elections =
                Elections { heartbeat, election_min, election_max, ..Elections::default() };
        }
        if random.percent(60) {
            self.descriptors = 1;
            self.workload.files = 3;
        }
        if self.fencing == SimFencingMode::Time {
            // Many operations are in flight when a node lease ends.
            self.slow_storage = draw_millis(random, 250, 400);
            self.slow_storage_one_in = 1 + random.below(4);
        }
        if self.fencing == SimFencingMode::Storage && random.percent(50) {
            self.make_fences_fail(random);
        }
    }

    /// Lost nodes come back while they are being cut off from their storage, which fails for one volume and takes
    /// long for another one.
    fn make_fences_fail(&mut self, random: &mut SimRandom) {
        self.second_fence_duration = Some(draw_millis(random, 1_500, 4_000));
        self.options.fences_fail_percent = 90;
        for (_, fault) in &mut self.faults {
            match fault {
                Fault::Isolate { lasts, .. }
                | Fault::AfterReply(ReplyFault {
                    effect: ReplyFaultEffect::CutOff, lasts, ..
                }) => {
                    *lasts = draw_millis(random, 1_650, 2_500);
                }
                _ => {}
            }
        }
    }

    /// Gives the run clients with these roles, unless it has some.
    pub(super) fn ensure_roles(&mut self, roles: &[ClientRole]) {
        for role in roles {
            let count = |all: &[ClientRole]| all.iter().filter(|other| *other == role).count();
            if count(&self.options.roles) < count(roles) {
                self.options.roles.push(*role);
            }
        }
    }

    /// Makes each second step of one kind slow from the beginning to the end of the run.
    pub(super) fn slow_step_throughout(&mut self, kind: &str, by: Duration) {
        let modulus = SINGLE_KIND_MODULUS;
        let remainder = single_kind_remainder(kind);
        let slow = Fault::SlowKinds { remainder, modulus, by, lasts: self.fault_phase };
        self.faults.push((SITUATION_START, slow));
    }
}
