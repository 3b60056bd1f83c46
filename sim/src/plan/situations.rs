//! Situations that only some runs have, because several settings must come together for them. Each needs few runs: what
//! can go wrong there shows soon.
//!
//! All of them have random numbers of their own, so that other runs stay the same.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_host::config::Timers as Elections;

use super::extras::{LONG, after, millis};
use super::{Effect, Fault, Fencing, GapFreeze, ONE_KIND, Plan, ReplyFault, Role};
use crate::recorder::hash_of;

/// Replies with which the steps end that create, move or remove a name, and moments before such a step is recorded.
const STEPS_OF_NAMES: [&str; 7] = [
    "PutInPlace",
    "SyncDir",
    "ClearMark",
    "Remove",
    "Rename",
    "submits_GrantCreate",
    "submits_EndDuty",
];

/// When the troubles begin that last for the whole run.
const BEGINS: Duration = Duration::from_secs(2);

impl Plan {
    /// Adds a situation to a run in which no node is lost.
    pub(super) fn add_quiet_situation(&mut self) {
        let random = &mut SimRandom::new(self.seed ^ 0x0051_70a7);
        if self.faulty >= LONG {
            return;
        }
        match random.below(24) {
            0..3 => self.hurry_locks(random),
            3..14 => self.notify_late(random),
            14..19 => self.change_what_is_listed(random),
            19..23 => self.hurry_about(random),
            _ => self.overtake_writes(random),
        }
    }

    /// Adds a situation to an ordinary run.
    pub(super) fn add_situation(&mut self) {
        let random = &mut SimRandom::new(self.seed ^ 0x0051_70a8);
        if self.faulty >= LONG || self.has_updates() {
            return;
        }
        // Few runs have a node that loses its log. They keep their faults.
        let loses_log = self.faults.iter().any(|(_, fault)| fault.loses_log());
        match random.below(10) {
            0..4 => self.interrupt_changes_of_names(random),
            4..7 if !loses_log => self.miss_entries(random),
            7..9 if self.fencing != Fencing::Time => self.write_while_cut_off(random),
            9 if !loses_log && self.fencing != Fencing::Kill => self.isolate_readers(random),
            _ => {}
        }
    }

    /// Clients lock a few blocks all the time, and often give up waiting just when they get the lock.
    fn hurry_locks(&mut self, random: &mut SimRandom) {
        self.extras.impatient = true;
        let workload = &mut self.workload;
        workload.lock = 40 + random.below(60) as u32;
        workload.files = 1;
        workload.blocks = 1 + random.below(2) as u32;
        workload.think = millis(random, 1, 12);
        // Commands whose replies are lost are submitted again. By then, the lock may be free.
        self.faults.push((BEGINS, Fault::LosesReplies { one_in: 2, lasts: self.faulty }));
    }

    /// Clients leave a node without a word as soon as they have logged on, and come to nodes that do not know of that
    /// yet.
    fn hurry_about(&mut self, random: &mut SimRandom) {
        self.extras.restless = true;
        self.extras.half_open = true;
        self.workload.wander = 10 + random.below(20) as u32;
        self.workload.think = millis(random, 1, 12);
    }

    /// Notifications of lease breaks take long, and are recorded late. Clients have leases that break in two steps.
    fn notify_late(&mut self, random: &mut SimRandom) {
        let is_hasty = random.percent(50);
        for kind in ["BreakToSocket", "submits_BreakSent"] {
            let (least, most) = match is_hasty {
                true => (250, 500),
                false => (40, [80, 200, 400][random.below(3) as usize]),
            };
            self.slow_all_along(kind, millis(random, least, most));
        }
        // Several clients want a file at the same time, or write what they have cached when one comes.
        self.extras.crowds |= is_hasty;
        self.extras.write_back |= !is_hasty;
        // Only the sole user of a file gets a lease with WRITE.
        let workload = &mut self.workload;
        workload.lease_percent = 100;
        workload.write_lease_percent = 90;
        workload.files = 3 + random.below(3) as u32;
        workload.think = millis(random, 1, 6);
        workload.open = 40;
        workload.write = 50;
        workload.close = 40;
    }

    /// Clients show a directory while others change names there. The steps of such a change take long, or clients are
    /// notified late.
    fn change_what_is_listed(&mut self, random: &mut SimRandom) {
        self.need(&[Role::Names, Role::Names, Role::Shows, Role::Shows]);
        self.extras.restless = true;
        self.workload.lease_percent = 100;
        self.slow_all_along("DecisionToStorage", millis(random, 10, 80));
        if random.percent(60) {
            self.slow_all_along("BreakToSocket", millis(random, 5, 60));
        }
    }

    /// Nodes end or stand still, or everything loses power, while names are created, moved and removed.
    fn interrupt_changes_of_names(&mut self, random: &mut SimRandom) {
        self.need(&[Role::Names; 3]);
        // Where time alone fences, no task may stop between a check and its step.
        let times = if self.fencing == Fencing::Time { 0 } else { 4 + random.below(4) };
        let faults = self.scattered(random, times, |random| {
            let kind = STEPS_OF_NAMES[random.below(STEPS_OF_NAMES.len() as u64) as usize];
            let (effect, lasts) = match random.below(10) {
                0..5 => (Effect::Crash, millis(random, 20, 2_000)),
                5..7 => (Effect::PowerLoss, millis(random, 20, 2_000)),
                _ => (Effect::Freeze, millis(random, 2_500, 5_000)),
            };
            after(kind, random.below(4) as u32, effect, lasts)
        });
        self.faults.extend(faults);
        let times = 1 + random.below(3);
        let cuts = self.scattered(random, times, |random| Fault::PowerCutAtAnswer {
            skip: random.below(4) as u32,
            names: true,
            down: millis(random, 20, 800),
        });
        self.faults.extend(cuts);
    }

    /// Nodes are cut off again and again, but too briefly to be fenced. Snapshots take the place of what they missed
    /// while clients use them. The log consists of many short files, of which a node finds only the last ones when it
    /// starts again.
    fn miss_entries(&mut self, random: &mut SimRandom) {
        self.need(&[Role::Names, Role::Names, Role::Names, Role::Watches, Role::Watches]);
        self.extras.new_names = true;
        self.extras.short_segments = true;
        self.snapshot_every = 50;
        self.snapshot_keep = 0;
        self.workload.think = millis(random, 1, 9);
        self.faults.retain(|(_, fault)| matches!(fault, Fault::PartClient { .. }));
        let mut at = Duration::from_millis(2_000 + random.below(500));
        while at + Duration::from_secs(2) < self.faulty {
            let lasts = millis(random, 500, 1_350);
            let node = self.some_node(random);
            let absence = Fault::Isolate { node, with_clients: true, one_way: false, lasts };
            self.faults.push((at, absence));
            at += lasts + millis(random, 300, 1_200);
        }
        let times = 2 + random.below(3);
        let crashes = self.scattered(random, times, |random| {
            let node = self.some_node(random);
            let power = random.percent(50);
            Fault::Crash { node, power, down: millis(random, 20, 800) }
        });
        self.faults.extend(crashes);
    }

    /// Nodes stand still for long with writes on their way to the storage, which accepts them until the slow fence is
    /// complete. Their clients go to other nodes at once, use the same file there, and cache it. At the end, everything
    /// loses power.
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
        workload.think = millis(random, 1, 9);
        self.fence_takes = millis(random, 2_500, 4_000);
        self.faults.clear();
        let times = 4 + random.below(4);
        let stops = self.scattered(random, times, |random| {
            Fault::FreezeAtGap(GapFreeze {
                gap: Gap::GateToStorage,
                skip: random.below(12) as u32,
                // Longer than a node lease, and over before the fence is.
                lasts: millis(random, 1_900, 3_200),
                cut_clients: true,
            })
        });
        self.faults.extend(stops);
        let cut = Fault::PowerCut { down: millis(random, 20, 800) };
        self.faults.push((self.faulty.saturating_sub(Duration::from_millis(100)), cut));
    }

    /// Some clients only read a file, and get a new lease after each break. The others write it, on average once in
    /// `every`.
    fn write_beside_readers(&mut self, every: Duration) {
        self.need(&[Role::Reads; 3]);
        self.extras.crowds = false;
        let workload = &mut self.workload;
        workload.files = 1;
        workload.blocks = 1;
        workload.in_a_row = 1;
        workload.lease_percent = 100;
        workload.write_lease_percent = 0;
        workload.open = 1;
        workload.close = 0;
        workload.create = 0;
        workload.wander = 2;
        workload.write = 20;
        workload.read = 0;
        workload.lock = 0;
        workload.think = every * 2 * u32::from(self.clients);
    }

    /// Nodes are cut off together with their readers, and answer them until their node leases end. They are suspected
    /// before that, while other nodes write.
    fn isolate_readers(&mut self, random: &mut SimRandom) {
        self.write_beside_readers(millis(random, 200, 500));
        self.faults.clear();
        let mut at = BEGINS + millis(random, 0, 500);
        while at + Duration::from_secs(2) < self.faulty {
            let node = self.some_node(random);
            let lasts = millis(random, 1_000, 1_600);
            self.faults
                .push((at, Fault::Isolate { node, with_clients: true, one_way: false, lasts }));
            at += lasts + millis(random, 800, 1_400);
        }
    }

    /// Writes go on so long after they have broken leases that readers get new ones meanwhile, and lose them to other
    /// writes.
    fn overtake_writes(&mut self, random: &mut SimRandom) {
        self.write_beside_readers(millis(random, 40, 150));
        self.faults.clear();
        self.slow_all_along("decided_BreakForIo", millis(random, 200, 600));
        self.slow_all_along("BreakToSocket", millis(random, 100, 400));
    }

    /// Varies runs in which nodes are lost often: leaders are elected as soon as an administrator may have it, file
    /// descriptors are opened for nearly each operation, and there is a second volume with a fence of its own.
    pub(super) fn lose_nodes_in_other_ways(&mut self) {
        let random = &mut SimRandom::new(self.seed ^ 0x0051_70a9);
        if random.percent(60) {
            let [heartbeat, election_min, election_max] = [40, 120, 140].map(Duration::from_millis);
            self.elections =
                Elections { heartbeat, election_min, election_max, ..Elections::default() };
        }
        if random.percent(60) {
            self.descriptors = 1;
            self.workload.files = 3;
        }
        if self.fencing == Fencing::Time {
            // Many operations are under way when a node lease ends.
            self.slow_storage = millis(random, 250, 400);
            self.slow_storage_one_in = 1 + random.below(4);
        }
        if self.fencing == Fencing::Storage && random.percent(50) {
            self.fail_to_fence(random);
        }
    }

    /// Lost nodes come back while they are being cut off from their storage, which fails for one volume and takes long for
    /// another one.
    fn fail_to_fence(&mut self, random: &mut SimRandom) {
        self.second_fence_takes = Some(millis(random, 1_500, 4_000));
        self.extras.fences_fail_percent = 90;
        for (_, fault) in &mut self.faults {
            match fault {
                Fault::Isolate { lasts, .. }
                | Fault::AfterReply(ReplyFault { effect: Effect::CutOff, lasts, .. }) => {
                    *lasts = millis(random, 1_650, 2_500);
                }
                _ => {}
            }
        }
    }

    /// Gives the run clients with these roles, unless it has some.
    pub(super) fn need(&mut self, roles: &[Role]) {
        for role in roles {
            let count = |all: &[Role]| all.iter().filter(|other| *other == role).count();
            if count(&self.extras.further) < count(roles) {
                self.extras.further.push(*role);
            }
        }
    }

    /// Makes each second step of one kind slow from the beginning to the end of the run.
    fn slow_all_along(&mut self, kind: &str, by: Duration) {
        let modulus = ONE_KIND;
        let remainder = (hash_of(kind.as_bytes()) % u64::from(modulus)) as u32;
        let slow = Fault::SlowKinds { remainder, modulus, by, lasts: self.faulty };
        self.faults.push((BEGINS, slow));
    }
}
