//! Nodes over real sockets and real time, as tasks of one process.
#![cfg(not(madsim))]

#[path = "support/authority.rs"]
mod authority;
mod support;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use authority::TestCa;
use holdfast_cluster::command::{
    FenceProof, NodeIdentity, NodeIncarnation, OpenRef, VolumeTrouble, VolumeTroubleKind,
};
use holdfast_cluster::disk::{Disk, LocalDisk};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::kv::{KeyValueStore, SledStore};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::peer::{NoPeerReply, PeerHandler, PeerReply, PeerRequest};
use holdfast_cluster::ports::{FenceError, Fencer, NoStorage, StorageCheck};
use holdfast_cluster::raft::{
    ClusterMember, DataDirectoryRecord, MemberPorts, PeerCredentials, PeerSecurity, RecoveryError,
    StartError, StartedMember, SurvivingNode,
};
use holdfast_proto::types::{Guid, NodeId, OpenId, SessionId, VolumeId};
use parking_lot::Mutex;
use support::*;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

struct TestHost {
    node: NodeId,
    address: String,
    disk: Arc<dyn Disk>,
    kv: Arc<dyn KeyValueStore>,
    boots: u64,
    security: PeerSecurity,
}

struct TestCluster {
    machines: BTreeMap<u64, TestHost>,
    registry: Arc<FenceRegistry>,
    clock: Arc<TestClock>,
    peer_handler: Arc<dyn PeerHandler>,
    /// The storage of the nodes that are started next.
    storage: Arc<dyn StorageCheck>,
    directories: DataDirectories,
}

impl TestCluster {
    async fn new(count: u64) -> TestCluster {
        TestCluster::with(count, |_| PeerSecurity::Loopback).await
    }

    async fn with(count: u64, security: impl Fn(u64) -> PeerSecurity) -> TestCluster {
        init_logging();
        let ports: Vec<u16> = (0..count)
            .map(|_| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"))
            .collect::<Vec<_>>()
            .iter()
            .map(|listener| listener.local_addr().expect("an address").port())
            .collect();
        let address = |node: u64| format!("127.0.0.1:{}", ports[node as usize - 1]);
        let members = (1..=count).map(|node| (NodeId(node), address(node))).collect();
        let bootstrap = bootstrap_config(members);
        let directories = DataDirectories::new();
        let mut machines = BTreeMap::new();
        for node in 1..=count {
            let (disk, kv) = directories.make(node).await;
            DataDirectoryRecord::create(kv.clone(), disk.clone(), NodeId(node), &bootstrap)
                .await
                .expect("made");
            let machine = TestHost {
                node: NodeId(node),
                address: address(node),
                disk,
                kv,
                boots: 0,
                security: security(node),
            };
            machines.insert(node, machine);
        }
        TestCluster {
            machines,
            registry: Arc::new(FenceRegistry::default()),
            clock: Arc::new(TestClock(Instant::now())),
            peer_handler: Arc::new(StubPeerHandler),
            storage: Arc::new(NoStorage),
            directories,
        }
    }

    async fn start(&mut self, node: u64) -> StartedMember {
        self.start_future(node).await.expect("joined")
    }

    fn start_future(
        &mut self,
        node: u64,
    ) -> impl Future<Output = Result<StartedMember, StartError>> + use<> {
        let fencer =
            TestFencer { registry: self.registry.clone(), detects_exits: true, may_kill: true };
        self.start_future_with(node, Arc::new(fencer), Box::new(|_| {}))
    }

    fn start_future_with(
        &mut self,
        node: u64,
        fencer: Arc<dyn Fencer>,
        adapt: Box<dyn FnOnce(&mut NodeIdentity)>,
    ) -> impl Future<Output = Result<StartedMember, StartError>> + use<> {
        let machine = self.machines.get_mut(&node).expect("a machine");
        machine.boots += 1;
        let ports = MemberPorts {
            disk: machine.disk.clone(),
            kv: machine.kv.clone(),
            clock: self.clock.clone(),
            random: Arc::new(TestRandom(Mutex::new(node * 1000 + machine.boots))),
            fencer,
            storage: self.storage.clone(),
            peer_handler: self.peer_handler.clone(),
        };
        let mut config = config(machine.node, &machine.address, machine.boots);
        adapt(&mut config.identity);
        config.security = machine.security.clone();
        ClusterMember::start(config, ports)
    }

    async fn start_all(&mut self) -> BTreeMap<u64, StartedMember> {
        let numbers: Vec<u64> = self.machines.keys().copied().collect();
        let starts: Vec<_> =
            numbers.iter().map(|node| tokio::spawn(self.start_future(*node))).collect();
        let mut nodes = BTreeMap::new();
        for start in starts {
            let started = start.await.expect("no panic").expect("joined");
            nodes.insert(started.node.incarnation().node.0, started);
        }
        nodes
    }
}

/// A fencer that turns hosts off, for the host of one node.
struct PowerSwitch {
    boot_id: &'static str,
    node: NodeId,
    /// How long the host takes to notice that it has rebooted.
    reboot_check_time: Duration,
    turned_off: Arc<Mutex<Vec<NodeIncarnation>>>,
}

#[async_trait]
impl Fencer for PowerSwitch {
    fn prepare(&self, _incarnation: NodeIncarnation, _identity: &NodeIdentity) {}

    async fn wait_for_exit(&self, _incarnation: NodeIncarnation, _identity: &NodeIdentity) {
        std::future::pending().await
    }

    fn has_rebooted_since(&self, identity: &NodeIdentity) -> bool {
        identity.name == format!("node{}", self.node.0) && identity.boot_id != self.boot_id
    }

    fn may_leave_running(&self, identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        !self.has_rebooted_since(identity)
    }

    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        _volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        match self.has_rebooted_since(identity) {
            true => sleep(self.reboot_check_time).await,
            false => self.turned_off.lock().push(incarnation),
        }
        Ok(FenceProof::Command { exit_status: 0 })
    }
}

/// A power switch that takes its time, on storage where the end of a process is a proof.
#[derive(Default)]
struct SlowPowerSwitch {
    attempts: AtomicU64,
    /// Each attempt holds a clone until it is cancelled.
    under_way: Arc<()>,
}

#[async_trait]
impl Fencer for SlowPowerSwitch {
    fn prepare(&self, _incarnation: NodeIncarnation, _identity: &NodeIdentity) {}

    async fn wait_for_exit(&self, _incarnation: NodeIncarnation, _identity: &NodeIdentity) {
        std::future::pending().await
    }

    fn is_restart_a_proof(&self, _identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        true
    }

    fn may_leave_running(&self, _identity: &NodeIdentity, _volumes: &[VolumeId]) -> bool {
        true
    }

    async fn fence(
        &self,
        _incarnation: NodeIncarnation,
        _identity: &NodeIdentity,
        _volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        let _under_way = self.under_way.clone();
        self.attempts.fetch_add(1, Ordering::SeqCst);
        std::future::pending().await
    }
}

/// Storage that never answers, so that a node votes and does not join.
struct StalledStorage;

impl StorageCheck for StalledStorage {
    fn volume_troubles(&self) -> Vec<VolumeTrouble> {
        vec![VolumeTrouble {
            volume: VolumeId(1),
            kind: VolumeTroubleKind::Stalled,
            reason: String::new(),
        }]
    }
}

/// Data directories of one test, removed at its end.
struct DataDirectories(TempDir);

impl DataDirectories {
    fn new() -> DataDirectories {
        DataDirectories(TempDir::new().expect("a directory"))
    }

    async fn make(&self, node: u64) -> (Arc<dyn Disk>, Arc<dyn KeyValueStore>) {
        let path = |part: &str| self.0.path().join(format!("node{node}")).join(part);
        std::fs::create_dir_all(path("log")).expect("a directory");
        let disk = LocalDisk::open(path("log")).expect("a disk");
        let kv = SledStore::open(&path("kv")).await.expect("a store");
        (Arc::new(disk), Arc::new(kv))
    }

    /// Copies a node's data directory to that of another number.
    fn copy(&self, node: u64, to: u64) {
        let path = |node| self.0.path().join(format!("node{node}"));
        let copy = std::process::Command::new("cp").arg("-a").args([path(node), path(to)]).status();
        assert!(copy.expect("cp").success());
    }
}

async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(15);
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_keeps_its_state_after_a_restart() {
    let mut world = TestCluster::new(1).await;
    let first = world.start(1).await;
    let incarnation = first.node.incarnation();
    for i in 0..250 {
        let outcome = first.node.submit(put_share(&format!("s{i}"))).await;
        assert_eq!(outcome, Ok(Outcome::Done));
    }
    first.node.read_index().await.expect("a read index");
    let lease = first.node.node_lease().clone();
    wait_until("a lease", || lease.is_connected()).await;
    first.node.shutdown().await;
    drop(first);

    let second = world.start(1).await;
    assert!(second.node.incarnation().number > incarnation.number);
    let state = second.node.state();
    for i in 0..250 {
        assert!(state.share_by_name(&format!("s{i}")).is_some(), "share s{i}");
    }
    second.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebooted_hosts_are_not_fenced_by_a_power_switch() {
    let mut world = TestCluster::new(3).await;
    let turned_off = Arc::default();
    let mut begin = |node, boot_id: &'static str, reboot_check_time| {
        let node_id = NodeId(node);
        let fencer = PowerSwitch {
            boot_id,
            node: node_id,
            reboot_check_time,
            turned_off: Arc::clone(&turned_off),
        };
        let adapt = move |identity: &mut NodeIdentity| {
            identity.boot_id = boot_id.to_owned();
            identity.requires_fence_command = true;
        };
        tokio::spawn(world.start_future_with(node, Arc::new(fencer), Box::new(adapt)))
    };
    for boot_id in ["before the power cut", "after it"] {
        // The last host takes longer than the others wait for a node that does not respond.
        let starts = [0, 0, 3].map(Duration::from_secs).into_iter().zip(1..);
        let starts: Vec<_> = starts
            .map(|(reboot_check_time, node)| begin(node, boot_id, reboot_check_time))
            .collect();
        let mut nodes = Vec::new();
        for start in starts {
            nodes.push(start.await.expect("no panic").expect("joined").node);
        }
        futures::future::join_all(nodes.iter().map(|node| node.shutdown())).await;
    }
    assert_eq!(*turned_off.lock(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_gets_time_to_join_before_its_power_goes() {
    let mut world = TestCluster::new(3).await;
    let switch = Arc::new(SlowPowerSwitch::default());
    let start = |world: &mut TestCluster, node| {
        tokio::spawn(world.start_future_with(node, switch.clone(), Box::new(|_| {})))
    };
    let mut nodes = Vec::new();
    for started in [1, 2, 3].map(|node| start(&mut world, node)) {
        nodes.push(started.await.expect("no panic").expect("joined").node);
    }
    let is_fencing = || Arc::strong_count(&switch.under_way) > 1;
    nodes.pop().expect("the third node").shutdown().await;
    wait_until("the fence begins", is_fencing).await;

    world.storage = Arc::new(StalledStorage);
    let restarted = start(&mut world, 3);
    wait_until("the fence is cancelled", || !is_fencing()).await;
    let attempts = switch.attempts.load(Ordering::SeqCst);
    // The node never joins, so its time runs out, although the leader names another fencer every two seconds.
    wait_until("the fence begins again", || switch.attempts.load(Ordering::SeqCst) > attempts)
        .await;
    restarted.abort();
    futures::future::join_all(nodes.iter().map(|node| node.shutdown())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_the_loss_of_any_one() {
    let mut world = TestCluster::new(3).await;
    let mut nodes = world.start_all().await;
    for (number, started) in &nodes {
        let outcome = started.node.submit(put_share(&format!("from{number}"))).await;
        assert_eq!(outcome, Ok(Outcome::Done));
        started.node.read_index().await.expect("a read index");
    }
    let reply = nodes[&1]
        .node
        .request_peer(
            NodeId(2),
            PeerRequest::EndSession { session: SessionId(1) },
            Duration::from_secs(1),
        )
        .await;
    assert_eq!(reply, Ok(PeerReply::NotNow));

    let leader = nodes[&1].node.leader().await.expect("a leader").0;
    let lost = nodes.remove(&leader).expect("the leader");
    let incarnation = lost.node.incarnation();
    lost.node.shutdown().await;
    world.registry.mark_ended(incarnation);
    let started_at = Instant::now();
    let survivor = nodes.values().next().expect("a survivor");
    assert_eq!(survivor.node.submit(put_share("after")).await, Ok(Outcome::Done));
    println!("submitted {:?} after the leader's end", started_at.elapsed());
    let node = survivor.node.clone();
    wait_until("the fence", || node.state().has_ended(incarnation)).await;
    println!("fenced {:?} after the leader's end", started_at.elapsed());

    let back = timeout(Duration::from_secs(15), world.start(leader)).await.expect("in time");
    back.node.read_index().await.expect("a read index");
    assert!(back.node.state().share_by_name("after").is_some());
    assert!(back.node.incarnation().number > incarnation.number);
    nodes.insert(leader, back);
    for i in 0..300 {
        let node = &nodes[&(i % 3 + 1)].node;
        assert_eq!(node.submit(put_share(&format!("t{i}"))).await, Ok(Outcome::Done));
    }
    for started in nodes.values() {
        started.node.read_index().await.expect("a read index");
        assert!((0..300).all(|i| started.node.state().share_by_name(&format!("t{i}")).is_some()));
    }
    for started in nodes.values() {
        started.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_surviving_node_becomes_a_cluster_of_its_own() {
    let mut world = TestCluster::new(3).await;
    let nodes = world.start_all().await;
    commit(&nodes, "kept", 3).await;
    for stopped in nodes.values() {
        stopped.node.shutdown().await;
    }
    drop(nodes);
    let survivor =
        || SurvivingNode::open(world.machines[&3].kv.clone(), world.machines[&3].disk.clone());
    let read = survivor().await.expect("a data directory");
    assert_eq!(read.other_nodes().into_keys().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
    let random = TestRandom(Mutex::new(77));
    read.take_over(&BTreeMap::new(), &random).await.expect("recovered");
    let again = survivor().await.expect("a data directory");
    assert!(matches!(
        again.take_over(&BTreeMap::new(), &random).await,
        Err(RecoveryError::OnlyMember(NodeId(3)))
    ));

    let alone = world.start(3).await.node;
    let state = alone.state();
    assert!(state.is_removed(NodeId(1)) && state.is_removed(NodeId(2)));
    assert_eq!((alone.members().len(), state.shares().count()), (1, 3));
    assert_eq!(alone.submit(put_share("new")).await, Ok(Outcome::Done));
    let old = timeout(Duration::from_secs(20), world.start_future(1)).await.expect("an answer");
    assert!(matches!(old, Err(StartError::Rejected(_))));
    alone.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_restored_from_an_older_copy_is_refused() {
    const COPY: u64 = 9;
    let mut world = TestCluster::new(3).await;
    let mut nodes = world.start_all().await;
    commit(&nodes, "before", 9).await;
    let leader = nodes[&1].node.leader().await.expect("a leader").0;
    let follower = leader % 3 + 1;
    for copies in [true, false] {
        let stopped = nodes.remove(&follower).expect("a follower");
        stopped.node.shutdown().await;
        world.registry.mark_ended(stopped.node.incarnation());
        if copies {
            world.directories.copy(follower, COPY);
            nodes.insert(follower, world.start(follower).await);
            commit(&nodes, "after", 9).await;
            // The leader checks twice a second how far the others are.
            sleep(Duration::from_millis(1200)).await;
        }
    }
    let (disk, kv) = world.directories.make(COPY).await;
    let machine = world.machines.get_mut(&follower).expect("a machine");
    machine.disk = disk;
    machine.kv = kv;
    let refused =
        timeout(Duration::from_secs(15), world.start_future(follower)).await.expect("in time");
    let reason = refused.err().expect("it is refused").to_string();
    assert!(reason.contains("backup") && reason.contains("holdfast node replace"), "{reason}");
    for started in nodes.values() {
        started.node.shutdown().await;
    }
}

/// The cluster that [`bootstrap_config`] bootstraps.
const CLUSTER: Guid = Guid([7; 16]);

fn credentials(ca: &TestCa, node: u64, trusted: &str) -> Arc<PeerCredentials> {
    let identity = ca.issue(node);
    let made = PeerCredentials::new(CLUSTER, node, identity.as_bytes(), trusted.as_bytes());
    Arc::new(made.expect("good credentials"))
}

/// Commits shares through each node in turn. Returns how long each took, sorted.
async fn commit(nodes: &BTreeMap<u64, StartedMember>, what: &str, count: u64) -> Vec<Duration> {
    let mut took = Vec::new();
    for i in 0..count {
        let node = &nodes[&(i % nodes.len() as u64 + 1)].node;
        let started_at = Instant::now();
        let outcome = node.submit(put_share(&format!("{what}{i}"))).await;
        assert_eq!(outcome, Ok(Outcome::Done));
        took.push(started_at.elapsed());
    }
    for started in nodes.values() {
        started.node.read_index().await.expect("a read index");
        let state = started.node.state();
        assert!((0..count).all(|i| state.share_by_name(&format!("{what}{i}")).is_some()));
    }
    took.sort();
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_authorities_change_under_a_cluster_that_works() {
    let old = TestCa::new(CLUSTER);
    let new = TestCa::new(CLUSTER);
    let held: BTreeMap<u64, Arc<PeerCredentials>> =
        (1..=3).map(|node| (node, credentials(&old, node, &old.pem()))).collect();
    let security = |node| PeerSecurity::Certificates(Arc::clone(&held[&node]));
    let mut world = TestCluster::with(3, security).await;
    let mut nodes = world.start_all().await;
    commit(&nodes, "before", 30).await;

    // First every node trusts both CAs. Then each gets a certificate of the new one, and then trusts only that.
    // Each step takes one node after the other, with commits in between.
    let both = new.pem() + &old.pem();
    for (node, held) in &held {
        held.replace(old.issue(*node).as_bytes(), both.as_bytes()).expect("both are trusted");
        commit(&nodes, &format!("both{node}-"), 30).await;
    }
    for (node, held) in &held {
        held.replace(new.issue(*node).as_bytes(), both.as_bytes()).expect("of the new one");
        commit(&nodes, &format!("new{node}-"), 30).await;
    }
    // Its streams were opened with the old certificate. It must be able to open them again with the new one.
    let lost = nodes.remove(&2).expect("node 2");
    let incarnation = lost.node.incarnation();
    lost.node.shutdown().await;
    world.registry.mark_ended(incarnation);
    nodes.insert(2, timeout(Duration::from_secs(15), world.start(2)).await.expect("in time"));
    for (node, held) in &held {
        held.replace(new.issue(*node).as_bytes(), new.pem().as_bytes()).expect("the new one alone");
        commit(&nodes, &format!("alone{node}-"), 30).await;
    }
    for started in nodes.values() {
        started.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_this_clusters_certificate_takes_no_part() {
    let own = TestCa::new(CLUSTER);
    let foreign = TestCa::new(CLUSTER);
    let security = |node| {
        let ca = if node == 3 { &foreign } else { &own };
        PeerSecurity::Certificates(credentials(ca, node, &ca.pem()))
    };
    let mut world = TestCluster::with(3, security).await;
    let third = tokio::spawn(world.start_future(3));
    let starts = [tokio::spawn(world.start_future(1)), tokio::spawn(world.start_future(2))];
    let mut nodes = BTreeMap::new();
    for start in starts {
        let started = start.await.expect("no panic").expect("two of three are a quorum");
        nodes.insert(started.node.incarnation().node.0, started);
    }
    commit(&nodes, "without", 30).await;
    assert!(!third.is_finished(), "the third neither joined nor hurt itself");
    third.abort();
    for started in nodes.values() {
        assert!(started.node.state().nodes().all(|(node, _)| node != NodeId(3)));
        started.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_costs_about_the_same_with_certificates() {
    let ca = TestCa::new(CLUSTER);
    let security = |node| PeerSecurity::Certificates(credentials(&ca, node, &ca.pem()));
    let mut plain = TestCluster::new(3).await;
    let mut sealed = TestCluster::with(3, security).await;
    let worlds = [plain.start_all().await, sealed.start_all().await];
    for nodes in &worlds {
        commit(nodes, "warm", 30).await;
    }
    // In turns, so that other load on the machine affects both alike.
    let mut took = [Vec::new(), Vec::new()];
    for round in 0..40 {
        for (nodes, took) in worlds.iter().zip(&mut took) {
            took.extend(commit(nodes, &format!("round{round}-"), 15).await);
        }
    }
    let mut medians = Vec::new();
    for (what, took) in ["plain", "TLS 1.3"].iter().zip(&mut took) {
        took.sort();
        let at = |percent: usize| took[took.len() * percent / 100];
        println!("{what}: a commit takes {:?} (p50), {:?} (p99)", at(50), at(99));
        medians.push(at(50));
    }
    for started in worlds.iter().flat_map(BTreeMap::values) {
        started.node.shutdown().await;
    }
    assert!(medians[1] < medians[0] * 3 + Duration::from_millis(3), "{medians:?}");
}

/// A server that never replies, and counts the requests that it is working on.
#[derive(Default)]
struct HangingHandler(AtomicU64);

#[async_trait]
impl PeerHandler for HangingHandler {
    async fn handle(&self, _from: NodeIncarnation, _request: PeerRequest) -> PeerReply {
        struct CountGuard<'a>(&'a AtomicU64);
        impl Drop for CountGuard<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::SeqCst);
            }
        }
        self.0.fetch_add(1, Ordering::SeqCst);
        let _counted = CountGuard(&self.0);
        std::future::pending().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_request_is_cancelled_at_the_peer() {
    let hanging = Arc::<HangingHandler>::default();
    let mut world = TestCluster::new(2).await;
    world.peer_handler = hanging.clone();
    let nodes = world.start_all().await;
    let question = PeerRequest::Release {
        open: OpenRef { open: OpenId(1), generation: 1 },
        session: SessionId(1),
    };
    let limit = Duration::from_millis(50);
    for _ in 0..20 {
        let asked = nodes[&1].node.request_peer(NodeId(2), question.clone(), limit).await;
        assert_eq!(asked, Err(NoPeerReply(NodeId(2))));
    }
    let left = || hanging.0.load(Ordering::SeqCst);
    assert!(left() <= 3, "{} are left", left());
    wait_until("all are given up", || left() == 0).await;
    for started in nodes.values() {
        started.node.shutdown().await;
    }
}
