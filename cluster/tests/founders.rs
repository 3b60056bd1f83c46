//! Founders whose settings list different nodes do not begin two clusters on the same storage. A new cluster
//! has the version of its founders.
#![cfg(not(madsim))]

mod support;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::disk::sim::{SimDisk, SimLatency};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::kv::{DiskStore, KeyValueStore};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::raft::{
    ClusterMember, DataDirectoryRecord, MemberPorts, StartError, StartedMember, version_barrier,
};
use holdfast_cluster::version;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use support::*;
use tokio::time::{Instant, timeout};

/// The addresses of three nodes.
fn addresses() -> BTreeMap<NodeId, String> {
    let listeners: Vec<TcpListener> =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")).collect();
    let address = |listener: &TcpListener| listener.local_addr().expect("an address").to_string();
    (1..).map(NodeId).zip(listeners.iter().map(address)).collect()
}

/// The first start of a node whose settings list those founders.
async fn first_start(
    node: u64,
    listed: &[u64],
    addresses: &BTreeMap<NodeId, String>,
) -> Result<StartedMember, StartError> {
    first_start_with_version(node, listed, addresses, version::NEWEST).await
}

/// As [`first_start`], with a program that supports `machine_version`.
async fn first_start_with_version(
    node: u64,
    listed: &[u64],
    addresses: &BTreeMap<NodeId, String>,
    machine_version: u32,
) -> Result<StartedMember, StartError> {
    init_logging();
    let is_listed = |(node, _): &(&NodeId, &String)| listed.contains(&node.0);
    let members =
        addresses.iter().filter(is_listed).map(|(node, at)| (*node, at.clone())).collect();
    let disk = SimDisk::new(node, SimLatency::NONE).boot();
    let kv = DiskStore::open(SimDisk::new(node + 3, SimLatency::NONE).boot()).await;
    let kv: Arc<dyn KeyValueStore> = Arc::new(kv.expect("a store"));
    let made = DataDirectoryRecord::create(
        kv.clone(),
        disk.clone(),
        NodeId(node),
        &bootstrap_config(members),
    )
    .await;
    made.expect("a directory");
    let fencer = TestFencer { registry: Arc::default(), detects_exits: false, may_kill: false };
    let ports = MemberPorts {
        disk,
        kv,
        clock: Arc::new(TestClock(Instant::now())),
        random: Arc::new(TestRandom(Mutex::new(node))),
        fencer: Arc::new(fencer),
        storage: Arc::new(holdfast_cluster::ports::NoStorage),
        peer_handler: Arc::new(StubPeerHandler),
    };
    let mut config = config(NodeId(node), &addresses[&NodeId(node)], 1);
    config.identity.machine_version = machine_version;
    let start = ClusterMember::start(config, ports);
    timeout(Duration::from_secs(15), start).await.expect("it joins or ends")
}

fn assert_refused(start: Result<StartedMember, StartError>) {
    let reason = start.err().expect("it does not begin").to_string();
    assert!(
        reason.contains("different founders") && reason.contains("[[cluster.peer]]"),
        "{reason}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_begins_beside_a_node_that_began_alone() {
    let addresses = addresses();
    let alone = first_start(1, &[1], &addresses).await.expect("a quorum of itself");
    for node in [2, 3] {
        assert_refused(first_start(node, &[1, 2, 3], &addresses).await);
    }
    assert_eq!(alone.node.submit(put_share("after")).await, Ok(Outcome::Done));
    alone.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_begin_alone_beside_those_that_list_it() {
    let addresses = addresses();
    let all = [1, 2, 3];
    let (second, third) =
        tokio::join!(first_start(2, &all, &addresses), first_start(3, &all, &addresses));
    let second = second.expect("a quorum");
    let third = third.expect("a quorum");
    assert_refused(first_start(1, &[1], &addresses).await);
    assert_eq!(second.node.submit(put_share("after")).await, Ok(Outcome::Done));
    for started in [second, third] {
        started.node.shutdown().await;
    }
}

/// Starts nodes 1 and 2 of three founders, with programs of these versions.
async fn start_two_of_three(
    addresses: &BTreeMap<NodeId, String>,
    versions: [u32; 2],
) -> [StartedMember; 2] {
    let start = |node, version| first_start_with_version(node, &[1, 2, 3], addresses, version);
    let (first, second) = tokio::join!(start(1, versions[0]), start(2, versions[1]));
    [first.expect("a quorum"), second.expect("a quorum")]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_newest_version_while_a_founder_is_absent() {
    let addresses = addresses();
    let founders = start_two_of_three(&addresses, [version::NEWEST; 2]).await;
    for started in &founders {
        assert_eq!(started.node.state().version(), version::NEWEST);
    }

    let late = first_start_with_version(3, &[1, 2, 3], &addresses, version::RELEASE_0_5).await;
    let reason = late.err().expect("its program is too old").to_string();
    assert!(reason.contains("has to be updated"), "{reason}");

    assert_eq!(founders[0].node.submit(put_share("after")).await, Ok(Outcome::Done));
    for started in founders {
        started.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_version_of_its_oldest_running_founder() {
    let founders = start_two_of_three(&addresses(), [version::NEWEST, version::RELEASE_0_5]).await;
    for started in &founders {
        assert_eq!(started.node.state().version(), version::RELEASE_0_5);
    }
    for started in founders {
        started.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_does_not_serve_beside_a_program_before_the_version_barrier() {
    let addresses = addresses();
    let start = |node, version| first_start_with_version(node, &[1, 2, 3], &addresses, version);
    let updated = timeout(Duration::from_secs(3), start(1, version::NEWEST));
    tokio::select! {
        biased;
        // The founder goes on waiting, or has joined before it learned of the older program.
        waited = updated => assert!(matches!(waited, Err(_) | Ok(Err(StartError::OlderMember(2))))),
        _ = start(2, version_barrier::OLDEST_SERVED - 1) => panic!("a node serves below the barrier"),
    }
}
