//! The process of a node: the real server over simulated ports, with a simulated watchdog beside it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster::command::NodeIdentity;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::kv::{DiskStore, KeyValueStore};
use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::{
    BootstrapConfig, ClusterMember as Member, DataDirectoryRecord, MemberConfig, MemberPorts,
    PeerSecurity, SnapshotConfig,
};
use holdfast_doctor::ExaminationSides;
use holdfast_host::addresses::FloatingAddressPort;
use holdfast_host::config::StorageTimers;
use holdfast_host::fence::watchdog;
use holdfast_node::tasks::peer_responder::PeerResponder;
use holdfast_node::tasks::storage_monitor;
use holdfast_node::{Node, moving_volumes};
use holdfast_proto::types::{Guid, NodeId, VolumeId};
use holdfast_smb::incarnation::ServingIncarnation;
use holdfast_vfs::Vfs;
use tokio::time::sleep;

use super::address::{PEER_PORT, node_ip};
use super::delays::{DelayedCluster, DelayedPeerHandler};
use super::fencer::SimFencer;
use super::floating_addresses::SimInterface;
use super::mounts::MountCheck;
use super::random::NodeRandom;
use super::supervisor::SupervisorTask;
use super::{SimMachine, SimStorage, SimWorld, devices};
use crate::clients::SMB_PORT;
use crate::plan::{Plan, SimFencingMode};

/// Simulated clients never finish their work.
const DRAIN_GRACE: Duration = Duration::from_millis(100);

type ProcessError = Box<dyn std::error::Error + Send + Sync>;

/// Creates the data directory of every node with which the cluster begins.
pub async fn create_data_directories(world: &SimWorld) {
    for number in 1..=world.plan.nodes {
        create_data_directory(world, number, MemberOrigin::Founding).await;
    }
}

/// How a node becomes a member of the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MemberOrigin {
    /// The node is one of those with which the cluster is initialized.
    Founding,
    /// The node joins the running cluster, like `holdfast cluster init --join`.
    Joining,
}

/// Creates a node's data directory like `holdfast cluster init`.
pub async fn create_data_directory(world: &SimWorld, number: u64, origin: MemberOrigin) {
    let member_count = if origin == MemberOrigin::Joining { number } else { world.plan.nodes };
    let bootstrap = BootstrapConfig {
        arbiters: (1..=member_count)
            .filter(|node| world.plan.is_arbiter(*node))
            .map(NodeId)
            .collect(),
        cluster_id: Guid([0xc1; 16]),
        server_guid: Guid([0x5e; 16]),
        name: "holdfast".to_owned(),
        timers: world.plan.timers,
        members: (1..=member_count).map(|node| (NodeId(node), peer_address(node))).collect(),
    };
    let (log_disk, kv_disk) = world.machine(number).boot_disks();
    let kv = DiskStore::open(kv_disk).await.expect("a new disk opens");
    let kv = Arc::new(kv);
    let node = NodeId(number);
    let created = match origin {
        MemberOrigin::Joining => {
            DataDirectoryRecord::create_for_join(kv, log_disk, node, &bootstrap).await
        }
        MemberOrigin::Founding => DataDirectoryRecord::create(kv, log_disk, node, &bootstrap).await,
    };
    created.expect("a new data directory");
}

/// Address at which other nodes reach a node.
pub fn peer_address(node: u64) -> String {
    format!("{}:{PEER_PORT}", node_ip(node))
}

/// Runs one process until it is killed or exits.
pub async fn run(world: Arc<SimWorld>, number: u64) {
    let boot = world.machine(number).boot_count();
    let reason = match serve(&world, number, boot).await {
        Ok(reason) => reason,
        Err(error) => error.to_string(),
    };
    // The supervisor exists as long as the world.
    let _ = world.supervisor.send(SupervisorTask::Restart { node: number, boot, reason });
    std::future::pending::<()>().await;
}

async fn serve(world: &Arc<SimWorld>, number: u64, boot: u64) -> Result<String, ProcessError> {
    let machine = world.machine(number);
    let (log_disk, kv_disk) = machine.boot_disks();
    let kv: Arc<dyn KeyValueStore> = Arc::new(DiskStore::open(kv_disk).await?);
    let clock: Arc<dyn Clock> = Arc::new(machine.clock.clone());
    let random = Arc::new(NodeRandom::new(world.plan.seed, number, boot));
    let peers = Arc::new(PeerResponder::new(ExaminationSides::default()));
    let ports = MemberPorts {
        disk: log_disk,
        kv,
        clock: clock.clone(),
        random: random.clone(),
        fencer: Arc::new(SimFencer::new(Arc::downgrade(world))),
        storage: Arc::new(MountCheck::new(world, number)),
        peer_handler: Arc::new(DelayedPeerHandler {
            inner: peers.clone(),
            world: Arc::downgrade(world),
        }),
    };
    let started = Member::start(config(world, number, boot), ports).await?;
    let raft_node = started.node;
    machine.record_join(raft_node.clone());
    if raft_node.is_arbiter() {
        return Ok(run_arbiter(&raft_node, machine).await);
    }
    world.bind_mounts(raft_node.incarnation());
    let volume = |storage: &SimStorage| -> (VolumeId, Arc<dyn Vfs>) {
        (storage.id, Arc::new(storage.volume.with_name_cache()))
    };
    let volumes = world.storages.iter().filter(|_| !world.plan.moving).map(volume).collect();
    let inner = raft_node.clone();
    let weak_world = Arc::downgrade(world);
    let cluster: Arc<dyn Cluster> =
        Arc::new(DelayedCluster { inner, world: weak_world, node: number });
    let node = Arc::new(Node::new(cluster, volumes, clock.clone(), random, world.plan.descriptors));
    node.storage_health
        .set_timers(StorageTimers { drain_grace: DRAIN_GRACE, ..StorageTimers::default() });
    for storage in world.storages.iter().filter(|_| world.plan.moving) {
        let ports = devices::volume_ports(world, storage, raft_node.incarnation());
        tokio::spawn(moving_volumes::start(&node, ports));
    }
    if world.plan.options.handovers {
        super::movable_connections::attach(world, number, &node);
    }
    let operations = node.gate.operation_count();
    let (address, interface) = network_of(world, number);
    let server =
        ServingIncarnation::start(node.clone(), &peers, started.effects, &[address], interface);
    spawn_optional_tasks(world, &node);
    let lease = raft_node.node_lease().clone();
    let watchdog_kill = async {
        loop {
            sleep(watchdog::POLL_INTERVAL).await;
            let in_flight = operations.load(Ordering::Acquire);
            if let Some(kill_reason) = watchdog::termination_reason(&lease, in_flight, clock.boot())
            {
                return kill_reason.to_string();
            }
        }
    };
    tokio::pin!(watchdog_kill);
    let stop_signal = machine.stop_signal();
    let has_storage = tokio::select! {
        biased;
        kill_reason = &mut watchdog_kill => return Ok(kill_reason),
        halted = raft_node.halted() => return Ok(halted),
        () = stop_signal.wait() => true,
        () = node.storage_health.restart_required() => false,
        () = world.wait_for_remount(raft_node.incarnation()) => false,
    };
    // The watchdog is a separate process that only observes.
    tokio::select! {
        biased;
        kill_reason = watchdog_kill => Ok(kill_reason),
        () = server.end(&raft_node), if has_storage => Ok("it was asked to".to_owned()),
        () = server.end_without_storage(&raft_node), if !has_storage => Ok("its mount is dead".to_owned()),
    }
}

/// Votes until the process ends. Returns the reason for that.
async fn run_arbiter(raft_node: &Member, machine: &SimMachine) -> String {
    let stop_signal = machine.stop_signal();
    tokio::select! {
        biased;
        halted = raft_node.halted() => halted,
        () = stop_signal.wait() => "it was asked to".to_owned(),
    }
}

/// Where a node listens for clients, and its interface for floating addresses.
fn network_of(
    world: &Arc<SimWorld>,
    node: u64,
) -> (SocketAddr, Option<Arc<dyn FloatingAddressPort>>) {
    let options = &world.plan.options;
    if !options.floating_addresses && !options.handovers && !world.plan.moving {
        return (SocketAddr::new(node_ip(node), SMB_PORT), None);
    }
    // A listener of its own for a floating address could not be bound on the simulated network.
    let any_address = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), SMB_PORT);
    (any_address, Some(Arc::new(SimInterface { world: Arc::downgrade(world), node })))
}

fn spawn_optional_tasks(world: &Arc<SimWorld>, node: &Arc<Node>) {
    // With a planted bug, storage probes stay off: the recorded seeds are those of runs without them.
    if world.plan.planted.is_none() || world.plan.moving {
        tokio::spawn(storage_monitor::run(node.clone()));
    }
    if world.plan.evicts_mounts() {
        node.storage_health.set_remounted_at_restart(world.plan.volumes());
    }
    if world.plan.options.backups {
        tokio::spawn(super::backups::run(world.clone(), node.clone()));
    }
    if world.plan.options.machine_password {
        tokio::spawn(super::machine_password::run_on_node(world.clone(), node.clone()));
    }
}

/// A run has few commands. The leader stays in scripted cases, which choose it and count its entries, and with a planted bug,
/// whose seed is recorded from such a run.
fn commands_to_lead(plan: &Plan) -> Option<u64> {
    let is_scripted = plan.rules || plan.shortcuts || plan.pairs;
    (!is_scripted && plan.planted.is_none()).then_some(16)
}

fn snapshots(plan: &Plan) -> SnapshotConfig {
    let defaults = SnapshotConfig::default();
    let segment_bytes = match plan.options.short_segments {
        true => defaults.segment_bytes / 4,
        false => defaults.segment_bytes,
    };
    SnapshotConfig {
        interval_entries: plan.snapshot_every,
        retained_entries: plan.snapshot_keep,
        segment_bytes,
        ..defaults
    }
}

fn config(world: &SimWorld, number: u64, boot: u64) -> MemberConfig {
    let host = match world.plan.fencing {
        SimFencingMode::Kill => "host".to_owned(),
        _ if world.plan.moving => format!("host{number}-{}", world.machine(number).power_cycles()),
        SimFencingMode::Storage | SimFencingMode::Time => format!("host{number}"),
    };
    MemberConfig {
        node: NodeId(number),
        identity: NodeIdentity {
            name: format!("node{number}"),
            smb_address: format!("{}:{SMB_PORT}", node_ip(number)),
            peer_address: peer_address(number),
            boot_id: host,
            pid: (number * 1_000 + boot) as u32,
            process_start: boot,
            lock_path: String::new(),
            machine_version: world.machine(number).supported_version(),
            // The data directory itself has this value.
            data_directory_id: None,
            requires_fence_command: world.plan.fencing != SimFencingMode::Kill
                && !world.plan.moving,
            fence_command_volumes: Vec::new(),
            storage_clients: Vec::new(),
            watchdog_seconds: 0,
            dns_name: String::new(),
        },
        security: PeerSecurity::Simulated,
        timing: world.plan.elections.into(),
        snapshots: snapshots(&world.plan),
        batch_linger: MemberConfig::DEFAULT_BATCH_LINGER,
        // The recorded seeds of planted bugs are those of runs without pacing.
        replication_delay: match world.plan.planted {
            Some(_) if !world.plan.moving => Duration::ZERO,
            Some(_) | None => MemberConfig::DEFAULT_REPLICATION_DELAY,
        },
        commands_to_lead: commands_to_lead(&world.plan),
        delegation: world.plan.delegation_policy(),
    }
}
