//! The process of a node: the real server over simulated ports, with a simulated watchdog beside it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_cluster::command::NodeIdentity;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::kv::{DiskStore, Kv};
use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::{
    Folder, Founding, Node as Member, NodeConfig, PeerSecurity, Ports, Snapshots,
};
use holdfast_host::fence::watchdog;
use holdfast_node::Node;
use holdfast_node::tasks::peer_responder::PeerResponder;
use holdfast_node::tasks::storage_monitor;
use holdfast_proto::types::{Guid, NodeId, VolumeId};
use holdfast_smb::incarnation::Incarnation;
use holdfast_vfs::Vfs;
use tokio::time::sleep;

use super::address::{PEER_PORT, node_ip};
use super::delays::{SlowToAnswer, Slowed};
use super::fencer::SimFencer;
use super::mounts::MountCheck;
use super::random::NodeRandom;
use super::supervisor::Task;
use super::{Storage, World};
use crate::clients::SMB_PORT;
use crate::plan::{Fencing, Plan};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Creates the data directory of every node with which the cluster begins.
pub async fn make_folders(world: &World) {
    for number in 1..=world.plan.nodes {
        make_folder(world, number, false).await;
    }
}

/// Creates a node's data directory like `holdfast cluster init`, with `--join` if `joins`.
pub async fn make_folder(world: &World, number: u64, joins: bool) {
    let known = if joins { number } else { world.plan.nodes };
    let founding = Founding {
        arbiters: BTreeSet::new(),
        cluster_id: Guid([0xc1; 16]),
        server_guid: Guid([0x5e; 16]),
        name: "holdfast".to_owned(),
        timers: world.plan.timers,
        members: (1..=known).map(|node| (NodeId(node), peer_address(node))).collect(),
    };
    let (log_disk, kv_disk) = world.machine(number).boot_disks();
    let kv = DiskStore::open(kv_disk).await.expect("a new disk opens");
    let kv = Arc::new(kv);
    let node = NodeId(number);
    let made = match joins {
        true => Folder::prepare(kv, log_disk, node, &founding).await,
        false => Folder::create(kv, log_disk, node, &founding).await,
    };
    made.expect("a new folder");
}

/// Address at which other nodes reach a node.
pub fn peer_address(node: u64) -> String {
    format!("{}:{PEER_PORT}", node_ip(node))
}

/// Runs one process until it is killed or ends itself.
pub async fn run(world: Arc<World>, number: u64) {
    let boot = world.machine(number).boots();
    let why = match serve(&world, number, boot).await {
        Ok(why) => why,
        Err(error) => error.to_string(),
    };
    // The supervisor exists as long as the world.
    let _ = world.tasks.send(Task::Again { node: number, boot, why });
    std::future::pending::<()>().await;
}

async fn serve(world: &Arc<World>, number: u64, boot: u64) -> Result<String, Error> {
    let machine = world.machine(number);
    let (log_disk, kv_disk) = machine.boot_disks();
    let kv: Arc<dyn Kv> = Arc::new(DiskStore::open(kv_disk).await?);
    let clock: Arc<dyn Clock> = Arc::new(machine.clock.clone());
    let random = Arc::new(NodeRandom::new(world.plan.seed, number, boot));
    let peers = Arc::<PeerResponder>::default();
    let ports = Ports {
        disk: log_disk,
        kv,
        clock: clock.clone(),
        random: random.clone(),
        fencer: Arc::new(SimFencer::new(Arc::downgrade(world))),
        storage: Arc::new(MountCheck::new(world, number)),
        peer_handler: Arc::new(SlowToAnswer { inner: peers.clone(), world: Arc::downgrade(world) }),
    };
    let started = Member::start(config(world, number, boot), ports).await?;
    let member = started.node;
    machine.joined(member.clone());
    world.bind_mounts(member.life());
    let volume = |storage: &Storage| -> (VolumeId, Arc<dyn Vfs>) {
        (storage.id, Arc::new(storage.volume.clone()))
    };
    let volumes = world.storages.iter().map(volume).collect();
    let inner = member.clone();
    let slowed = Arc::downgrade(world);
    let cluster: Arc<dyn Cluster> = Arc::new(Slowed { inner, world: slowed, node: number });
    let node = Arc::new(Node::new(cluster, volumes, clock.clone(), random, world.plan.descriptors));
    let operations = node.gate.operations();
    let address = SocketAddr::new(node_ip(number), SMB_PORT);
    let incarnation = Incarnation::begin(node.clone(), &peers, started.effects, &[address], None);
    // The recorded seeds of planted bugs are those of runs without probes.
    if world.plan.planted.is_none() {
        tokio::spawn(storage_monitor::run(node.clone()));
    }
    let lease = member.node_lease().clone();
    let doomed = async {
        loop {
            sleep(watchdog::LOOK_EVERY).await;
            let in_flight = operations.load(Ordering::Acquire);
            if let Some(doom) = watchdog::look(&lease, in_flight, clock.boot()) {
                return doom.to_string();
            }
        }
    };
    tokio::pin!(doomed);
    let asked_to_end = machine.asked_to_end();
    let has_storage = tokio::select! {
        biased;
        doom = &mut doomed => return Ok(doom),
        halted = member.halted() => return Ok(halted),
        () = asked_to_end.wait() => true,
        () = node.storage.lost() => false,
    };
    // The watchdog is a process of its own, and looks on.
    tokio::select! {
        biased;
        doom = doomed => Ok(doom),
        () = incarnation.end(&member), if has_storage => Ok("it was asked to".to_owned()),
        () = incarnation.end_without_storage(&member), if !has_storage => Ok("its mount is dead".to_owned()),
    }
}

fn snapshots(plan: &Plan) -> Snapshots {
    let usual = Snapshots::default();
    let segment_bytes = match plan.extras.short_segments {
        true => usual.segment_bytes / 4,
        false => usual.segment_bytes,
    };
    Snapshots { every: plan.snapshot_every, keep: plan.snapshot_keep, segment_bytes, ..usual }
}

fn config(world: &World, number: u64, boot: u64) -> NodeConfig {
    let host = match world.plan.fencing {
        Fencing::Kill => "host".to_owned(),
        Fencing::Storage | Fencing::Time => format!("host{number}"),
    };
    NodeConfig {
        node: NodeId(number),
        identity: NodeIdentity {
            name: format!("node{number}"),
            smb_address: format!("{}:{SMB_PORT}", node_ip(number)),
            peer_address: peer_address(number),
            boot_id: host,
            pid: (number * 1_000 + boot) as u32,
            process_start: boot,
            lock_path: String::new(),
            machine_version: world.machine(number).known_version(),
            // The data directory itself has this value.
            folder: None,
            fenced_by_command: world.plan.fencing != Fencing::Kill,
            volumes_by_command: Vec::new(),
            storage_clients: Vec::new(),
            watchdog_seconds: 0,
        },
        security: PeerSecurity::Simulated,
        timing: world.plan.elections.into(),
        snapshots: snapshots(&world.plan),
        delegation: world.plan.extras.delegation,
    }
}
