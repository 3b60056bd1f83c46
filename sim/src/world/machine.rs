//! A host with its disks, its clock and at most one process.

use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::command::NodeLife;
use holdfast_cluster::disk::Disk;
use holdfast_cluster::disk::sim::{SimCopy, SimDisk, SimLatency, SimLosses};
use holdfast_cluster::handle::{Cluster, NodeLease};
use holdfast_cluster::raft::{self, NODE_LEASE};
use holdfast_cluster::signal::Signal;
use holdfast_cluster::version;
use madsim::runtime::Handle;
use madsim::task::NodeId as SimId;
use parking_lot::Mutex;

use super::clock::SimClock;
use super::{World, address, node};
use crate::plan::Plan;

/// An incarnation, with the parts of its process that the world may read.
#[derive(Clone)]
pub struct Life {
    pub life: NodeLife,
    pub member: Arc<raft::Node>,
    pub lease: Arc<NodeLease>,
}

#[derive(Default)]
struct State {
    up: bool,
    boots: u64,
    /// The present incarnation, once its process has joined.
    life: Option<Life>,
    /// The last incarnation that joined.
    last: Option<NodeLife>,
    /// An incarnation that its storage refuses, and since when by this machine's clock.
    cut_off: Option<(NodeLife, Duration)>,
    /// Raised when the present process is to end in order.
    asked_to_end: Arc<Signal>,
    /// After which time a process starts again that was asked to end.
    down: Duration,
    /// True if saved data of the node is gone from its disk.
    spoilt: bool,
    /// True if the machine is not started any more.
    retired: bool,
    /// The newest version of the state machine that the program supports.
    known_version: u32,
}

pub struct Machine {
    pub number: u64,
    id: SimId,
    pub clock: SimClock,
    log_disk: SimDisk,
    kv_disk: SimDisk,
    state: Mutex<State>,
}

impl Machine {
    pub fn new(number: u64, plan: &Plan, handle: &Handle, world: Weak<World>) -> Machine {
        let sim = handle
            .create_node()
            .name(format!("node{number}"))
            .ip(address::node_ip(number))
            .init(move || {
                let world = world.clone();
                async move {
                    // madsim starts a node when it creates it. The world decides when the process really
                    // starts.
                    if let Some(world) =
                        world.upgrade().filter(|world| world.machine(number).is_up())
                    {
                        node::run(world, number).await;
                    }
                }
            })
            .build();
        let quick = SimLatency { slow_percent: 0, ..SimLatency::default() };
        let seed = plan.seed.wrapping_mul(31).wrapping_add(number);
        Machine {
            number,
            id: sim.id(),
            clock: SimClock::new(
                Duration::from_secs(1_000 * number),
                plan.skew.get(number as usize - 1).copied().unwrap_or(0),
            ),
            log_disk: SimDisk::new(seed, plan.log_disk.clone()),
            kv_disk: SimDisk::new(seed ^ 0xd15c, quick),
            // Machines that the cluster does not have at first are started only as replacements.
            state: Mutex::new(State {
                retired: number > plan.nodes,
                known_version: match plan.updates(number) {
                    true => version::FIRST,
                    false => version::NEWEST,
                },
                ..State::default()
            }),
        }
    }

    pub fn id(&self) -> SimId {
        self.id
    }

    /// The disks of the log and of the key-value store for a new boot.
    pub fn boot_disks(&self) -> (Arc<dyn Disk>, Arc<dyn Disk>) {
        (self.log_disk.boot(), self.kv_disk.boot())
    }

    /// The disk of the log.
    pub fn log_disk(&self) -> &SimDisk {
        &self.log_disk
    }

    /// Replaces both disks by empty ones.
    pub fn exchange_disks(&self) {
        self.log_disk.exchange();
        self.kv_disk.exchange();
    }

    /// Copies the contents of both disks.
    pub fn back_up(&self) -> [SimCopy; 2] {
        [self.log_disk.copy(), self.kv_disk.copy()]
    }

    /// Replaces the contents of both disks by an earlier copy.
    pub fn restore(&self, [log, kv]: [SimCopy; 2]) {
        self.log_disk.restore(log);
        self.kv_disk.restore(kv);
    }

    /// Records that saved data of the node is gone from its disk.
    pub fn spoil(&self) {
        self.state.lock().spoilt = true;
    }

    pub fn is_spoilt(&self) -> bool {
        self.state.lock().spoilt
    }

    /// Sets whether the machine may be started.
    pub fn set_retired(&self, retired: bool) {
        self.state.lock().retired = retired;
    }

    pub fn is_retired(&self) -> bool {
        self.state.lock().retired
    }

    /// The newest version of the state machine that the program supports.
    pub fn known_version(&self) -> u32 {
        self.state.lock().known_version
    }

    /// The next process has a newer program.
    pub fn set_updated(&self) {
        self.state.lock().known_version = version::NEWEST;
    }

    pub fn is_up(&self) -> bool {
        self.state.lock().up
    }

    pub fn boots(&self) -> u64 {
        self.state.lock().boots
    }

    /// Starts a process.
    pub fn start(&self, handle: &Handle) {
        let mut state = self.state.lock();
        if !state.up && !state.retired {
            state.up = true;
            state.boots += 1;
            state.asked_to_end = Arc::default();
            drop(state);
            handle.restart(self.id);
        }
    }

    /// Asks the process to end in order. Returns false if there is none, or if it was asked before.
    pub fn ask_to_end(&self, down: Duration) -> bool {
        let mut state = self.state.lock();
        let asked = state.up && state.asked_to_end.raise();
        if asked {
            state.down = down;
        }
        asked
    }

    /// The signal that asks the present process to end in order.
    pub fn asked_to_end(&self) -> Arc<Signal> {
        Arc::clone(&self.state.lock().asked_to_end)
    }

    /// After which time the process starts again, if it was asked to end.
    pub fn down_in_order(&self) -> Option<Duration> {
        let state = self.state.lock();
        state.asked_to_end.is_raised().then_some(state.down)
    }

    /// Ends the process at once. Returns false if there was none. With `power`, data that the last process left
    /// unsynced is lost even then.
    pub fn stop(&self, handle: &Handle, power: bool) -> bool {
        let mut state = self.state.lock();
        let was_up = std::mem::take(&mut state.up);
        state.life = None;
        // On a machine without a process, a new data directory may be under way. It must not lose anything,
        // because it is created only once.
        let loses = power && (was_up || !(state.spoilt || state.retired));
        drop(state);
        if was_up {
            handle.kill(self.id);
        }
        for disk in [&self.log_disk, &self.kv_disk] {
            if loses {
                disk.crash();
            } else if was_up {
                disk.stop();
            }
        }
        was_up
    }

    /// Records that the process has joined.
    pub fn joined(&self, member: Arc<raft::Node>) {
        let life = member.life();
        let lease = member.node_lease().clone();
        let mut state = self.state.lock();
        state.last = Some(life);
        state.life = Some(Life { life, member, lease });
    }

    pub fn life(&self) -> Option<Life> {
        self.state.lock().life.clone()
    }

    /// The present incarnation or the last one.
    pub fn last_life(&self) -> Option<NodeLife> {
        self.state.lock().last
    }

    pub fn member(&self) -> Option<Arc<raft::Node>> {
        self.life().map(|life| life.member)
    }

    /// True if the process of that incarnation runs or is frozen. Other nodes may learn of a join before the
    /// process itself.
    pub fn runs(&self, life: NodeLife) -> bool {
        let state = self.state.lock();
        match &state.life {
            Some(present) => present.life == life,
            None => state.up && state.last.is_none_or(|last| last.incarnation < life.incarnation),
        }
    }

    /// For an incarnation: whether its node lease holds now by this machine's clock, and whether the node knows
    /// that it is fenced.
    pub fn rights(&self, life: NodeLife) -> Option<(bool, bool)> {
        let present = self.life().filter(|present| present.life == life)?;
        Some((present.lease.holds(self.clock.peek()), present.lease.is_fenced()))
    }

    /// Records that the storage refuses an incarnation from now on.
    pub fn note_cut_off(&self, life: NodeLife) {
        let mut state = self.state.lock();
        if state.cut_off.is_none_or(|(known, _)| known != life) {
            state.cut_off = Some((life, self.clock.peek()));
        }
    }

    /// True if the storage refuses the present process.
    pub fn is_refused(&self) -> bool {
        let state = self.state.lock();
        let present = state.life.as_ref().map(|present| present.life);
        present.is_some() && state.cut_off.map(|(life, _)| life) == present
    }

    /// The present incarnation, if it has a node lease that it requested after its storage had begun to refuse
    /// it.
    pub fn heard_when_cut_off(&self) -> Option<NodeLife> {
        let state = self.state.lock();
        let present = state.life.as_ref()?;
        let (cut_off, at) = state.cut_off?;
        let heard = present.life == cut_off && present.lease.deadline() > at + NODE_LEASE;
        heard.then_some(cut_off)
    }

    pub fn unsynced_losses(&self) -> u64 {
        let lost = |losses: SimLosses| {
            losses.sectors_lost
                + losses.sectors_torn
                + losses.lengths_lost
                + losses.names_lost
                + losses.names_returned
        };
        lost(self.log_disk.losses()) + lost(self.kv_disk.losses())
    }
}
