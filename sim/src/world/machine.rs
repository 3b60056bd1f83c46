//! A host with its disks, its clock and at most one process.

use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::disk::Disk;
use holdfast_cluster::disk::sim::{SimBackup, SimDisk, SimLatency, SimLosses};
use holdfast_cluster::handle::{Cluster, NodeLease};
use holdfast_cluster::raft::version_barrier::OLDEST_SERVED;
use holdfast_cluster::raft::{self, NODE_LEASE};
use holdfast_cluster::signal::OnceSignal;
use madsim::runtime::Handle;
use madsim::task::NodeId as SimId;
use parking_lot::Mutex;

use super::clock::SimClock;
use super::{SimWorld, address, node};
use crate::plan::Plan;
use crate::random_stream::RandomStream;

/// An incarnation, with the parts of its process that the world may read.
#[derive(Clone)]
pub struct RunningIncarnation {
    pub incarnation: NodeIncarnation,
    pub raft_node: Arc<raft::ClusterMember>,
    pub lease: Arc<NodeLease>,
}

#[derive(Default)]
struct MachineState {
    up: bool,
    boot_count: u64,
    power_cycles: u64,
    /// The current incarnation, once its process has joined.
    running: Option<RunningIncarnation>,
    /// The last incarnation that joined.
    last_incarnation: Option<NodeIncarnation>,
    /// An incarnation that its storage refuses, and since when by this machine's clock.
    storage_fence: Option<(NodeIncarnation, Duration)>,
    /// Raised when the current process is to stop gracefully.
    stop_signal: Arc<OnceSignal>,
    /// Delay before a process that was asked to stop is started again.
    restart_delay: Duration,
    /// True if saved data of the node is gone from its disk.
    has_lost_data: bool,
    /// True if the machine is not started any more.
    retired: bool,
    /// The newest version of the state machine that the program supports.
    supported_version: u32,
    /// What an update installs.
    newest_version: u32,
}

/// How much of a machine fails in a crash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CrashKind {
    /// The process dies. The operating system keeps data that was written but not synced.
    Process,
    /// The host loses power, and with it data that was not synced.
    PowerLoss,
}

/// The node lease of an incarnation at this moment.
#[derive(Clone, Copy)]
pub struct NodeLeaseStatus {
    /// True if the lease is valid by the machine's own clock.
    pub is_valid: bool,
    /// True if the node knows that it is fenced.
    pub is_fenced: bool,
}

impl NodeLeaseStatus {
    /// True if the lease lets the node respond to clients.
    pub fn permits_responses(self) -> bool {
        self.is_valid && !self.is_fenced
    }
}

pub struct SimMachine {
    pub number: u64,
    id: SimId,
    pub clock: SimClock,
    log_disk: SimDisk,
    kv_disk: SimDisk,
    state: Mutex<MachineState>,
}

impl SimMachine {
    pub fn new(number: u64, plan: &Plan, handle: &Handle, world: Weak<SimWorld>) -> SimMachine {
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
        let fast_latency = SimLatency { slow_percent: 0, ..SimLatency::default() };
        let seed = plan.seed.wrapping_mul(31).wrapping_add(number);
        SimMachine {
            number,
            id: sim.id(),
            clock: SimClock::new(
                Duration::from_secs(1_000 * number),
                plan.clock_skew_ppm.get(number as usize - 1).copied().unwrap_or(0),
            ),
            log_disk: SimDisk::new(seed, plan.log_disk.clone()),
            kv_disk: SimDisk::new(RandomStream::KeyValueDisk.derive_seed(seed), fast_latency),
            // Machines that the cluster does not have at first are started only as replacements.
            state: Mutex::new(MachineState {
                retired: number > plan.nodes,
                supported_version: match plan.is_updated(number) {
                    true => OLDEST_SERVED,
                    false => plan.options.newest_version(),
                },
                newest_version: plan.options.newest_version(),
                ..MachineState::default()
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
    pub fn replace_disks(&self) {
        self.log_disk.replace_with_empty();
        self.kv_disk.replace_with_empty();
    }

    /// Copies the contents of both disks.
    pub fn back_up(&self) -> [SimBackup; 2] {
        [self.log_disk.copy(), self.kv_disk.copy()]
    }

    /// Replaces the contents of both disks by an earlier copy.
    pub fn restore(&self, [log, kv]: [SimBackup; 2]) {
        self.log_disk.restore(log);
        self.kv_disk.restore(kv);
    }

    /// Records that saved data of the node is gone from its disk.
    pub fn record_data_loss(&self) {
        self.state.lock().has_lost_data = true;
    }

    pub fn has_lost_data(&self) -> bool {
        self.state.lock().has_lost_data
    }

    /// Sets whether the machine may be started.
    pub fn set_retired(&self, retired: bool) {
        self.state.lock().retired = retired;
    }

    pub fn is_retired(&self) -> bool {
        self.state.lock().retired
    }

    /// The newest version of the state machine that the program supports.
    pub fn supported_version(&self) -> u32 {
        self.state.lock().supported_version
    }

    /// The next process has a newer program.
    pub fn set_updated(&self) {
        let mut state = self.state.lock();
        state.supported_version = state.newest_version;
    }

    pub fn is_up(&self) -> bool {
        self.state.lock().up
    }

    pub fn boot_count(&self) -> u64 {
        self.state.lock().boot_count
    }

    /// How often the host has lost power.
    pub fn power_cycles(&self) -> u64 {
        self.state.lock().power_cycles
    }

    /// Starts a process.
    pub fn start(&self, handle: &Handle) {
        let mut state = self.state.lock();
        if !state.up && !state.retired {
            state.up = true;
            state.boot_count += 1;
            state.stop_signal = Arc::default();
            drop(state);
            handle.restart(self.id);
        }
    }

    /// Asks the process to stop gracefully. Returns false if there is none, or if it was asked before.
    pub fn request_stop(&self, down: Duration) -> bool {
        let mut state = self.state.lock();
        let is_first_request = state.up && state.stop_signal.raise();
        if is_first_request {
            state.restart_delay = down;
        }
        is_first_request
    }

    /// The signal that asks the current process to stop gracefully.
    pub fn stop_signal(&self) -> Arc<OnceSignal> {
        Arc::clone(&self.state.lock().stop_signal)
    }

    /// Delay before the process is started again, if it was asked to stop.
    pub fn requested_restart_delay(&self) -> Option<Duration> {
        let state = self.state.lock();
        state.stop_signal.is_raised().then_some(state.restart_delay)
    }

    /// Kills the process. Returns false if there was none. In a power loss, data that the last process left unsynced
    /// is lost even then.
    pub fn kill(&self, handle: &Handle, kind: CrashKind) -> bool {
        let mut state = self.state.lock();
        let was_up = std::mem::take(&mut state.up);
        state.running = None;
        state.power_cycles += u64::from(kind == CrashKind::PowerLoss);
        // On a machine without a process, a new data directory may be being created. It must not lose anything,
        // because it is created only once.
        let loses_unsynced_data =
            kind == CrashKind::PowerLoss && (was_up || !(state.has_lost_data || state.retired));
        drop(state);
        if was_up {
            handle.kill(self.id);
        }
        for disk in [&self.log_disk, &self.kv_disk] {
            if loses_unsynced_data {
                disk.crash();
            } else if was_up {
                disk.stop();
            }
        }
        was_up
    }

    /// Records that the process has joined.
    pub fn record_join(&self, raft_node: Arc<raft::ClusterMember>) {
        let incarnation = raft_node.incarnation();
        let lease = raft_node.node_lease().clone();
        let mut state = self.state.lock();
        state.last_incarnation = Some(incarnation);
        state.running = Some(RunningIncarnation { incarnation, raft_node, lease });
    }

    pub fn running(&self) -> Option<RunningIncarnation> {
        self.state.lock().running.clone()
    }

    /// The current incarnation or the last one.
    pub fn last_incarnation(&self) -> Option<NodeIncarnation> {
        self.state.lock().last_incarnation
    }

    pub fn raft_node(&self) -> Option<Arc<raft::ClusterMember>> {
        self.running().map(|running| running.raft_node)
    }

    /// True if the process of that incarnation runs or is frozen. Other nodes may learn of a join before the
    /// process itself.
    pub fn is_running(&self, incarnation: NodeIncarnation) -> bool {
        let state = self.state.lock();
        match &state.running {
            Some(current) => current.incarnation == incarnation,
            None => {
                state.up
                    && state.last_incarnation.is_none_or(|last| last.number < incarnation.number)
            }
        }
    }

    /// The node lease of an incarnation. None if the machine does not run that incarnation.
    pub fn lease_status(&self, incarnation: NodeIncarnation) -> Option<NodeLeaseStatus> {
        let current = self.running().filter(|current| current.incarnation == incarnation)?;
        Some(NodeLeaseStatus {
            is_valid: current.lease.is_valid_at(self.clock.peek()),
            is_fenced: current.lease.is_fenced(),
        })
    }

    /// Records that the storage refuses an incarnation from now on.
    pub fn record_storage_fence(&self, incarnation: NodeIncarnation) {
        let mut state = self.state.lock();
        if state.storage_fence.is_none_or(|(fenced, _)| fenced != incarnation) {
            state.storage_fence = Some((incarnation, self.clock.peek()));
        }
    }

    /// True if the storage refuses the current process.
    pub fn is_fenced_by_storage(&self) -> bool {
        let state = self.state.lock();
        let current = state.running.as_ref().map(|current| current.incarnation);
        current.is_some() && state.storage_fence.map(|(incarnation, _)| incarnation) == current
    }

    /// The current incarnation, if it has a node lease that it requested after its storage had begun to refuse it.
    pub fn lease_renewed_after_fence(&self) -> Option<NodeIncarnation> {
        let state = self.state.lock();
        let current = state.running.as_ref()?;
        let (cut_off, at) = state.storage_fence?;
        let is_renewed =
            current.incarnation == cut_off && current.lease.deadline() > at + NODE_LEASE;
        is_renewed.then_some(cut_off)
    }

    pub fn unsynced_losses(&self) -> u64 {
        let lost = |losses: SimLosses| {
            losses.sectors_lost
                + losses.sectors_torn
                + losses.lengths_lost
                + losses.names_lost
                + losses.removals_lost
        };
        lost(self.log_disk.losses()) + lost(self.kv_disk.losses())
    }
}
