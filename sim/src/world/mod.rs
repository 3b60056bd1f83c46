//! A simulated world: machines with clocks and disks, the network between them, the shared storage, and the
//! observers. The server in it is the real one.

pub mod address;
mod clock;
mod delays;
mod disks;
mod fencer;
mod freezer;
mod machine;
mod mounts;
mod network;
mod node;
mod observer;
mod random;
mod replacement;
mod reply_faults;
mod state_diff;
mod storage;
mod storage_paths;
mod storage_stalls;
mod supervisor;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::NodeLife;
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::handle::Cluster;
use holdfast_proto::types::NodeId;
use madsim::runtime::Handle;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::event::{At, Event};
use crate::plan::Plan;
use crate::shared_recorder::SharedRecorder;
pub use delays::Delays;
use disks::DiskTrouble;
pub use freezer::Freezer;
pub use machine::Machine;
use mounts::Mounts;
pub use network::Network;
pub use reply_faults::ReplyFaults;
pub use storage::Storage;
pub use storage_paths::PathLoss;
use storage_stalls::StorageStalls;
use supervisor::Task;

/// The world. All of its parts share it.
pub struct World {
    pub plan: Plan,
    pub recorder: Arc<SharedRecorder>,
    pub handle: Handle,
    pub machines: Vec<Machine>,
    pub network: Network,
    pub freezer: Freezer,
    pub delays: Delays,
    pub reply_faults: ReplyFaults,
    pub storages: Vec<Storage>,
    storage_stalls: StorageStalls,
    pub mounts: Mounts,
    /// A power cut that waits for a saved vote: how many votes to skip, and how long it lasts.
    at_vote: Mutex<Option<(u32, Duration)>>,
    /// A power cut that waits until a node removes a part of its log: how many times to skip, how long after that, and how
    /// long the cut lasts.
    at_removal: Mutex<Option<(u32, Duration, Duration)>>,
    /// Present faults of disks, with the number of each kind. The fault ends with the last of them.
    disk_troubles: Mutex<BTreeMap<(u64, DiskTrouble), u32>>,
    /// Tasks for the supervisor.
    tasks: mpsc::UnboundedSender<Task>,
    /// Random numbers that faults draw during the run.
    random: Mutex<SimRandom>,
}

impl World {
    /// Creates the world and starts its nodes.
    pub async fn begin(plan: Plan, recorder: Arc<SharedRecorder>) -> Arc<World> {
        let handle = Handle::current();
        let (tasks, tasks_rx) = mpsc::unbounded_channel();
        let world = Arc::new_cyclic(|world| {
            let storages = plan
                .volumes()
                .map(|id| storage::make(id, &plan, &recorder, &handle, world.clone()))
                .collect();
            let machines = (1..=plan.machines())
                .map(|number| Machine::new(number, &plan, &handle, world.clone()))
                .collect();
            World {
                network: Network::new(&handle),
                freezer: Freezer::new(plan.nodes),
                delays: Delays::new(plan.seed),
                reply_faults: ReplyFaults::new(plan.seed),
                at_vote: Mutex::default(),
                at_removal: Mutex::default(),
                machines,
                storages,
                mounts: Mounts::default(),
                storage_stalls: StorageStalls::default(),
                disk_troubles: Mutex::default(),
                tasks,
                random: Mutex::new(SimRandom::new(plan.seed ^ 0xfa17)),
                plan,
                recorder,
                handle,
            }
        });
        observer::watch(&world);
        freezer::install(&world);
        delays::install(&world);
        node::make_folders(&world).await;
        tokio::spawn(supervisor::run(Arc::downgrade(&world), tasks_rx));
        for machine in &world.machines {
            machine.start(&world.handle);
        }
        world
    }

    /// The machine with the given number, from 1.
    pub fn machine(&self, number: u64) -> &Machine {
        &self.machines[number as usize - 1]
    }

    /// The machine on which the present task runs, if it runs on one.
    pub fn here(&self) -> Option<&Machine> {
        let id = madsim::plugin::node();
        self.machines.iter().find(|machine| machine.id() == id)
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.random.lock().below(bound)
    }

    /// Ends a node's process or, with `power`, cuts the power of its host. It restarts after `down`.
    pub fn crash(&self, number: u64, power: bool, down: Duration) {
        let machine = self.machine(number);
        if !machine.stop(&self.handle, power) {
            return;
        }
        if power {
            self.lose_host_cache(number);
        }
        machine.clock.go_on();
        self.freezer.forget(number);
        self.recorder.fault(format!("node {number} ends, power {power}, back after {down:?}"));
        self.recorder.count("crashes", 1);
        // The supervisor exists as long as the world.
        let _ = self.tasks.send(Task::Start { node: number, after: down });
    }

    /// Records that the cluster gives up a node's process, if no fault of the plan is a reason for that.
    fn note_loss(&self, number: u64, how: &'static str) {
        if self.plan.only_stalls_storage() {
            self.recorder.record(Event::LostDuringStall { node: NodeId(number), how });
        }
    }

    /// Asks a node to end in order. It restarts after `down`.
    pub fn stop(&self, number: u64, down: Duration) {
        if self.machine(number).ask_to_end(down) {
            self.recorder.fault(format!("node {number} is asked to end in order"));
            self.recorder.count("stops", 1);
        }
    }

    /// Updates the program of a node.
    pub fn update(&self, number: u64, down: Duration) {
        self.recorder.fault(format!("node {number} is updated"));
        self.recorder.count("updates", 1);
        self.machine(number).set_updated();
        self.crash(number, false, down);
    }

    /// Cuts the power of all nodes and of the storage.
    pub fn power_cut(&self, down: Duration) {
        self.recorder.fault("everything loses power".to_owned());
        self.recorder.count("power_cuts", 1);
        for machine in &self.machines {
            let skew = Duration::from_millis(self.below(400));
            self.crash(machine.number, true, down + skew);
        }
        let mut random = SimRandom::new(self.below(u64::MAX));
        for storage in &self.storages {
            storage.control.power_cut(|| random.percent(50));
        }
        self.recorder.record(Event::StoragePowerCut);
    }

    /// Has a node hand leadership over, if it leads.
    pub fn hand_over(&self, number: u64) {
        if let Some(member) = self.machine(number).member() {
            self.recorder.fault(format!("node {number} hands leadership over"));
            self.recorder.count("handovers", 1);
            self.on_the_outside(async move { member.hand_over().await });
        }
    }

    /// Freezes a node for a while.
    pub fn freeze(&self, number: u64, lasts: Duration) {
        let machine = self.machine(number);
        let since = self.recorder.now();
        if machine.is_up() && self.freezer.begin(number, since) {
            self.recorder.fault(format!("node {number} stands still for {lasts:?}"));
            self.recorder.count("freezes", 1);
            self.handle.pause(machine.id());
            let _ = self.tasks.send(Task::Thaw { node: number, since, after: lasts });
        }
    }

    /// Pauses a node's virtual machine for a while.
    pub fn pause(&self, number: u64, lasts: Duration) {
        let machine = self.machine(number);
        let since = self.recorder.now();
        if machine.is_up() && self.freezer.begin(number, since) {
            self.recorder.fault(format!("the machine of node {number} is paused for {lasts:?}"));
            self.recorder.count("pauses", 1);
            self.handle.pause(machine.id());
            machine.clock.pause();
            self.silence_host(number, lasts);
            let _ = self.tasks.send(Task::Thaw { node: number, since, after: lasts });
        }
    }

    /// Handles a node that has been frozen since `since` and stays so for the time `lasts`.
    fn stood_still(&self, number: u64, since: At, lasts: Duration, cut_clients: bool) {
        if cut_clients {
            self.freezer.cut_clients(number, lasts);
        }
        // The supervisor exists as long as the world.
        let _ = self.tasks.send(Task::Thaw { node: number, since, after: lasts });
    }

    /// Ends the freeze of a node.
    fn thaw(&self, number: u64) {
        let now = self.recorder.now();
        if let Some(since) = self.freezer.end(number) {
            self.machine(number).clock.go_on();
            if self.delays.goes_on(number) {
                // The node may have been frozen just before an act that was already allowed.
                let gaps = [Gap::GateToStorage, Gap::GateToReply];
                gaps.into_iter().for_each(|gap| self.freezer.go_on(number, gap, now));
            }
            if self.plan.extras.guests {
                self.machine(number).clock.stand_still(now - since);
            }
            self.handle.resume(self.machine(number).id());
            self.recorder.fault(format!("node {number} goes on"));
        }
    }

    /// Ends all faults: everything runs, and all paths are open.
    pub async fn heal(&self) {
        self.network.heal();
        self.freezer.disarm();
        self.delays.end();
        self.reply_faults.disarm();
        self.mend_disks();
        self.storages.iter().for_each(Storage::mend);
        self.storage_stalls.end();
        self.mounts.remount_all();
        for machine in &self.machines {
            self.thaw(machine.number);
        }
        for machine in &self.machines {
            while !machine.is_up() && !machine.is_retired() {
                sleep(Duration::from_millis(5)).await;
            }
        }
        self.recorder.record(Event::Healed);
    }

    /// Runs a task outside all machines, so that it does not end with any of them.
    pub fn on_the_outside(&self, work: impl Future<Output = ()> + Send + 'static) {
        // The supervisor exists as long as the world.
        let _ = self.tasks.send(Task::Run(Box::pin(work)));
    }

    /// The present leader, if a node knows one.
    pub async fn leader(&self) -> Option<u64> {
        for machine in &self.machines {
            if let Some(member) = machine.member()
                && let Some(leader) = member.leader().await
                && self.machine(leader.0).is_up()
            {
                return Some(leader.0);
            }
        }
        None
    }

    /// True if no operation of an incarnation is under way to the storage, and none can follow.
    fn is_drained(&self, life: NodeLife) -> bool {
        let in_flight = |storage: &Storage| storage.control.in_flight(life.node, life.incarnation);
        self.storages.iter().all(|storage| in_flight(storage) == 0)
    }

    /// Number of losses of unsynced data on the log disks so far.
    pub fn unsynced_losses(&self) -> u64 {
        self.machines.iter().map(Machine::unsynced_losses).sum()
    }
}
