//! A simulated world: machines with clocks and disks, the network between them, the shared storage, and the
//! observers. The server in it is the real one.

pub mod address;
pub mod backups;
pub mod call_faults;
mod clock;
mod delays;
mod devices;
mod disks;
mod fencer;
pub mod floating_addresses;
mod freezer;
mod machine;
pub mod machine_password;
mod mounts;
mod movable_connections;
mod network;
mod node;
mod observer;
pub mod race_schedule;
mod random;
mod replacement;
mod reply_faults;
mod snapshots;
mod state_diff;
pub mod step_failure;
pub mod step_stall;
mod storage;
mod storage_paths;
mod storage_stalls;
mod supervisor;
pub mod volume_owners;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::handle::Cluster;
use holdfast_proto::types::NodeId;
use madsim::runtime::Handle;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::event::{SimEvent, SimTime};
use crate::plan::Plan;
use crate::random_stream::RandomStream;
use crate::shared_recorder::SharedRecorder;
pub use delays::DelayInjector;
use devices::SimDevices;
use disks::DiskFaultKind;
pub use freezer::NodeFreezer;
pub use machine::{CrashKind, SimMachine};
use mounts::MountTable;
pub use network::SimNetwork;
pub use reply_faults::ReplyFaultInjector;
pub use storage::SimStorage;
pub use storage_paths::PathLoss;
use storage_stalls::StorageStalls;
use supervisor::SupervisorTask;

const STARTUP_PAUSE: Duration = Duration::from_millis(500);

/// The world. All of its parts share it.
pub struct SimWorld {
    pub plan: Plan,
    pub recorder: Arc<SharedRecorder>,
    pub handle: Handle,
    pub machines: Vec<SimMachine>,
    pub network: SimNetwork,
    pub freezer: NodeFreezer,
    pub delays: DelayInjector,
    pub reply_faults: ReplyFaultInjector,
    pub storages: Vec<SimStorage>,
    storage_stalls: StorageStalls,
    pub mounts: MountTable,
    pub devices: SimDevices,
    controller_account: Arc<Mutex<machine_password::ControllerAccount>>,
    interfaces: Mutex<floating_addresses::InterfaceTable>,
    movable: Mutex<movable_connections::MovableConnections>,
    /// A power cut that waits for a saved vote: how many votes to skip, and how long it lasts.
    power_cut_at_vote: Mutex<Option<(u32, Duration)>>,
    /// A power cut that waits until a node removes a segment of its log: how many times to skip, how long after
    /// that, and how long the cut lasts.
    power_cut_at_removal: Mutex<Option<(u32, Duration, Duration)>>,
    /// Current faults of disks, with the number of each kind. The fault ends with the last of them.
    active_disk_faults: Mutex<BTreeMap<(u64, DiskFaultKind), u32>>,
    /// Tasks for the supervisor.
    supervisor: mpsc::UnboundedSender<SupervisorTask>,
    /// Random numbers that faults draw during the run.
    random: Mutex<SimRandom>,
}

impl SimWorld {
    /// Creates the world and starts its nodes.
    pub async fn start(plan: Plan, recorder: Arc<SharedRecorder>) -> Arc<SimWorld> {
        let handle = Handle::current();
        let (supervisor, tasks_rx) = mpsc::unbounded_channel();
        let world = Arc::new_cyclic(|world| {
            let storages = plan
                .volumes()
                .map(|id| storage::create(id, &plan, &recorder, &handle, world.clone()))
                .collect();
            let machines = (1..=plan.machine_count())
                .map(|number| SimMachine::new(number, &plan, &handle, world.clone()))
                .collect();
            SimWorld {
                network: SimNetwork::new(&handle),
                freezer: NodeFreezer::new(plan.nodes),
                delays: DelayInjector::new(&plan),
                reply_faults: ReplyFaultInjector::new(plan.seed),
                power_cut_at_vote: Mutex::default(),
                power_cut_at_removal: Mutex::default(),
                machines,
                storages,
                mounts: MountTable::default(),
                devices: SimDevices::new(&plan),
                controller_account: Arc::default(),
                interfaces: Mutex::default(),
                movable: Mutex::default(),
                storage_stalls: StorageStalls::default(),
                active_disk_faults: Mutex::default(),
                supervisor,
                random: Mutex::new(RandomStream::World.generator(plan.seed)),
                plan,
                recorder,
                handle,
            }
        });
        observer::install(&world);
        freezer::install(&world);
        delays::install(&world);
        node::create_data_directories(&world).await;
        tokio::spawn(supervisor::run(Arc::downgrade(&world), tasks_rx));
        if world.plan.moving {
            tokio::spawn(devices::run(Arc::downgrade(&world)));
        }
        if world.plan.options.handovers {
            movable_connections::start_relays(&world);
        }
        for machine in &world.machines {
            machine.start(&world.handle);
        }
        world
    }

    /// The machine with the given number, from 1.
    pub fn machine(&self, number: u64) -> &SimMachine {
        &self.machines[number as usize - 1]
    }

    /// The machine on which the current task runs, if it runs on one.
    pub fn current_machine(&self) -> Option<&SimMachine> {
        let id = madsim::plugin::node();
        self.machines.iter().find(|machine| machine.id() == id)
    }

    pub fn random_below(&self, bound: u64) -> u64 {
        self.random.lock().below(bound)
    }

    /// Waits until all nodes serve clients with the newest version.
    pub async fn wait_until_all_serve(&self) {
        let plan = &self.plan;
        let is_ready = |machine: &SimMachine| {
            machine.running().is_some_and(|running| {
                let lease = machine.lease_status(running.incarnation);
                lease.is_some_and(|lease| lease.permits_responses())
                    && running.raft_node.state().version() == plan.options.newest_version()
            })
        };
        while !self.machines[..plan.nodes as usize].iter().all(is_ready) {
            tokio::time::sleep(STARTUP_PAUSE).await;
        }
        // A node begins to listen after it has joined.
        tokio::time::sleep(STARTUP_PAUSE).await;
    }

    /// Kills a node's process or cuts the power of its host. The node restarts after `down`.
    pub fn crash(&self, number: u64, kind: CrashKind, down: Duration) {
        let machine = self.machine(number);
        let power = kind == CrashKind::PowerLoss;
        if power {
            self.devices.cut_power(number);
        }
        if !machine.kill(&self.handle, kind) {
            return;
        }
        if power && !self.plan.moving {
            self.lose_host_cache(number);
        }
        machine.clock.resume();
        self.freezer.forget(number);
        self.recorder.record_fault(format!(
            "node {number} is killed, power loss {power}, back after {down:?}"
        ));
        self.recorder.count("crashes", 1);
        // The supervisor exists as long as the world.
        let _ = self.supervisor.send(SupervisorTask::Start { node: number, after: down });
    }

    /// Records that the cluster has lost a node's process, in plans whose faults do not justify that.
    fn record_node_loss(&self, number: u64, cause: &'static str) {
        if self.plan.only_stalls_storage() {
            self.recorder.record(SimEvent::NodeLostDuringStall { node: NodeId(number), cause });
        }
    }

    /// Asks a node to stop gracefully. It restarts after `down`.
    pub fn stop_gracefully(&self, number: u64, down: Duration) {
        if self.machine(number).request_stop(down) {
            self.recorder.record_fault(format!("node {number} is asked to stop gracefully"));
            self.recorder.count("stops", 1);
        }
    }

    /// Updates the program of a node.
    pub fn update(&self, number: u64, down: Duration) {
        self.recorder.record_fault(format!("node {number} is updated"));
        self.recorder.count("updates", 1);
        self.machine(number).set_updated();
        self.crash(number, CrashKind::Process, down);
    }

    /// Cuts the power of all nodes and of the storage.
    pub fn power_cut(&self, down: Duration) {
        self.recorder.record_fault("everything loses power".to_owned());
        self.recorder.count("power_cuts", 1);
        for machine in &self.machines {
            let skew = Duration::from_millis(self.random_below(400));
            self.crash(machine.number, CrashKind::PowerLoss, down + skew);
        }
        let mut random = SimRandom::new(self.random_below(u64::MAX));
        for storage in &self.storages {
            storage.control.power_cut(|| random.percent(50));
        }
        self.recorder.record(SimEvent::StoragePowerCut);
    }

    /// Transfers leadership away from a node, if it is the leader.
    pub fn hand_over(&self, number: u64) {
        if let Some(raft_node) = self.machine(number).raft_node() {
            self.recorder.record_fault(format!("node {number} hands leadership over"));
            self.recorder.count("handovers", 1);
            self.spawn_outside_nodes(async move { raft_node.transfer_leadership().await });
        }
    }

    /// Freezes a node for a while.
    pub fn freeze(&self, number: u64, lasts: Duration) {
        let machine = self.machine(number);
        let since = self.recorder.now();
        if machine.is_up() && self.freezer.try_freeze(number, since) {
            self.recorder.record_fault(format!("node {number} freezes for {lasts:?}"));
            self.recorder.count("freezes", 1);
            self.handle.pause(machine.id());
            let _ =
                self.supervisor.send(SupervisorTask::Thaw { node: number, since, after: lasts });
        }
    }

    /// Pauses a node's virtual machine for a while.
    pub fn pause(&self, number: u64, lasts: Duration) {
        let machine = self.machine(number);
        let since = self.recorder.now();
        if machine.is_up() && self.freezer.try_freeze(number, since) {
            self.recorder
                .record_fault(format!("the machine of node {number} is paused for {lasts:?}"));
            self.recorder.count("pauses", 1);
            self.handle.pause(machine.id());
            machine.clock.pause();
            self.make_host_unresponsive(number, lasts);
            if !self.plan.is_arbiter(number) {
                self.devices.cut_link(since + lasts);
            }
            let _ =
                self.supervisor.send(SupervisorTask::Thaw { node: number, since, after: lasts });
        }
    }

    /// Handles a node that has been frozen since `since` and stays so for the time `lasts`.
    fn schedule_thaw(&self, number: u64, since: SimTime, lasts: Duration, cut_clients: bool) {
        if cut_clients {
            self.freezer.cut_clients(number, lasts);
        }
        // The supervisor exists as long as the world.
        let _ = self.supervisor.send(SupervisorTask::Thaw { node: number, since, after: lasts });
    }

    /// Ends the freeze of a node.
    fn thaw(&self, number: u64) {
        let now = self.recorder.now();
        if let Some(since) = self.freezer.unfreeze(number) {
            self.machine(number).clock.resume();
            if self.delays.take_frozen_at_point(number) {
                // The node may have been frozen just before an action that had already passed its check.
                let gaps = [Gap::GateToStorage, Gap::GateToReply];
                gaps.into_iter()
                    .for_each(|gap| self.freezer.record_resumed_at_gap(number, gap, now));
            }
            if self.plan.options.virtual_machines {
                self.machine(number).clock.add_stopped_time(now - since);
            }
            self.handle.resume(self.machine(number).id());
            self.recorder.record_fault(format!("node {number} is thawed"));
        }
    }

    /// Ends all faults: everything runs, and all paths are open.
    pub async fn heal(&self) {
        self.network.heal();
        self.freezer.disarm();
        self.delays.clear();
        self.reply_faults.disarm();
        self.heal_disks();
        self.storages.iter().for_each(SimStorage::heal);
        self.storage_stalls.clear();
        self.mounts.remount_all();
        self.devices.heal();
        for machine in &self.machines {
            self.thaw(machine.number);
        }
        for machine in &self.machines {
            while !machine.is_up() && !machine.is_retired() {
                sleep(Duration::from_millis(5)).await;
            }
        }
        self.recorder.record(SimEvent::FaultsEnded);
    }

    /// Runs a task outside all machines, so that it does not end with any of them.
    pub fn spawn_outside_nodes(&self, work: impl Future<Output = ()> + Send + 'static) {
        // The supervisor exists as long as the world.
        let _ = self.supervisor.send(SupervisorTask::Spawn(Box::pin(work)));
    }

    /// The current leader, if a node knows one.
    pub async fn leader(&self) -> Option<u64> {
        for machine in &self.machines {
            if let Some(raft_node) = machine.raft_node()
                && let Some(leader) = raft_node.leader().await
                && self.machine(leader.0).is_up()
            {
                return Some(leader.0);
            }
        }
        None
    }

    /// True if no operation of an incarnation is in flight to the storage, and none can follow.
    fn is_drained(&self, incarnation: NodeIncarnation) -> bool {
        let in_flight =
            |storage: &SimStorage| storage.control.in_flight(incarnation.node, incarnation.number);
        self.storages.iter().all(|storage| in_flight(storage) == 0)
    }

    /// Number of losses of unsynced data on the log disks so far.
    pub fn unsynced_losses(&self) -> u64 {
        self.machines.iter().map(SimMachine::unsynced_losses).sum()
    }
}
