//! Nodes in the simulator: power cuts, partitions and fences, and what must hold after them.
//!
//! `RUSTFLAGS="--cfg madsim" cargo test --target x86_64-unknown-linux-gnu -p holdfast-cluster --test simulated`; `SEED`
//! and `SEEDS` choose other runs.
#![cfg(madsim)]

mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::disk::sim::{SimDisk, SimLatency};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::kv::{DiskStore, KeyValueStore};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::raft::{
    BootstrapConfig, ClusterMember, DataDirectoryRecord, MemberConfig, MemberPorts,
};
use holdfast_proto::types::{NodeId, SessionId};
use madsim::net::NetSim;
use madsim::rand::Rng;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use parking_lot::Mutex;
use support::*;
use tokio::time::{Instant, sleep, timeout};

/// One node's machine: what outlives its processes.
struct TestHost {
    node: NodeId,
    address: String,
    log: SimDisk,
    kv: SimDisk,
    boots: AtomicU64,
    /// The node that runs now, once it has joined.
    up: Mutex<Option<Arc<ClusterMember>>>,
}

/// What all nodes and the driver share.
struct SharedTestState {
    bootstrap: BootstrapConfig,
    registry: Arc<FenceRegistry>,
    clock: Arc<TestClock>,
    acked: Mutex<BTreeSet<String>>,
    submitted: AtomicU64,
    /// What the fencers can do; drawn from the seed.
    detects_exits: bool,
    may_kill: bool,
    load_stopped: AtomicU64,
    configure: fn(&mut MemberConfig),
}

struct TestCluster {
    shared: Arc<SharedTestState>,
    machines: BTreeMap<u64, (Arc<TestHost>, NodeHandle)>,
    down: BTreeMap<u64, Instant>,
    left: Vec<NodeIncarnation>,
}

async fn boot(machine: Arc<TestHost>, shared: Arc<SharedTestState>) {
    let boot = machine.boots.fetch_add(1, Ordering::Relaxed) + 1;
    let disk = machine.log.boot();
    let kv: Arc<dyn KeyValueStore> =
        Arc::new(DiskStore::open(machine.kv.boot()).await.expect("a store"));
    if boot == 1 {
        DataDirectoryRecord::create(kv.clone(), disk.clone(), machine.node, &shared.bootstrap)
            .await
            .expect("a directory");
    }
    let ports = MemberPorts {
        disk,
        kv,
        clock: shared.clock.clone(),
        random: Arc::new(TestRandom(Mutex::new(machine.node.0 * 1000 + boot))),
        fencer: Arc::new(TestFencer {
            registry: shared.registry.clone(),
            detects_exits: shared.detects_exits,
            may_kill: shared.may_kill,
        }),
        storage: Arc::new(holdfast_cluster::ports::NoStorage),
        peer_handler: Arc::new(StubPeerHandler),
    };
    let mut config = config(machine.node, &machine.address, boot);
    (shared.configure)(&mut config);
    let mut started = ClusterMember::start(config, ports).await.expect("a node");
    *machine.up.lock() = Some(started.node.clone());
    tokio::spawn(async move { while started.effects.recv().await.is_some() {} });
    let node = started.node;
    loop {
        if shared.load_stopped.load(Ordering::Relaxed) == 0 {
            let number = shared.submitted.fetch_add(1, Ordering::Relaxed);
            let name = format!("share{number}");
            if let Ok(Outcome::Done) = node.submit(put_share(&name)).await {
                shared.acked.lock().insert(name);
            }
        }
        sleep(Duration::from_millis(40)).await;
    }
}

impl TestCluster {
    fn new(seed: u64, count: u64) -> TestCluster {
        TestCluster::with_config(seed, count, |_| {})
    }

    fn with_config(seed: u64, count: u64, configure: fn(&mut MemberConfig)) -> TestCluster {
        TestCluster::with_disk_latency(seed, count, SimLatency::default(), configure)
    }

    fn with_disk_latency(
        seed: u64,
        count: u64,
        latency: SimLatency,
        configure: fn(&mut MemberConfig),
    ) -> TestCluster {
        let address = |node: u64| format!("10.0.0.{node}:7000");
        let members = (1..=count).map(|node| (NodeId(node), address(node))).collect();
        let shared = Arc::new(SharedTestState {
            bootstrap: bootstrap_config(members),
            registry: Arc::new(FenceRegistry::default()),
            clock: Arc::new(TestClock(Instant::now())),
            acked: Mutex::default(),
            submitted: AtomicU64::new(0),
            detects_exits: seed.is_multiple_of(2),
            may_kill: !seed.is_multiple_of(3),
            load_stopped: AtomicU64::new(0),
            configure,
        });
        let mut machines = BTreeMap::new();
        for node in 1..=count {
            let disk = |part: u64| SimDisk::new(seed * 100 + node * 10 + part, latency.clone());
            let machine = Arc::new(TestHost {
                node: NodeId(node),
                address: address(node),
                log: disk(1),
                kv: disk(2),
                boots: AtomicU64::new(0),
                up: Mutex::new(None),
            });
            let for_boot = machine.clone();
            let shared = shared.clone();
            let handle = Handle::current()
                .create_node()
                .name(format!("node{node}"))
                .ip(format!("10.0.0.{node}").parse().expect("an address"))
                .init(move || boot(for_boot.clone(), shared.clone()))
                .build();
            machines.insert(node, (machine, handle));
        }
        TestCluster { shared, machines, down: BTreeMap::new(), left: Vec::new() }
    }

    fn live(&self) -> Vec<Arc<ClusterMember>> {
        self.machines.values().filter_map(|(machine, _)| machine.up.lock().clone()).collect()
    }

    fn stop(&mut self, node: u64, power_cut: bool, back_in: Duration) {
        let (machine, handle) = &self.machines[&node];
        Handle::current().kill(handle.id());
        if let Some(up) = machine.up.lock().take() {
            self.shared.registry.mark_ended(up.incarnation());
        }
        for disk in [&machine.log, &machine.kv] {
            match power_cut {
                true => drop(disk.crash()),
                false => disk.stop(),
            }
        }
        self.down.insert(node, Instant::now() + back_in);
    }

    /// Lets time pass. Stops nodes that a fencer has killed, and restarts stopped ones when they are due.
    async fn advance(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            sleep(Duration::from_millis(20)).await;
            let killed: Vec<NodeIncarnation> =
                std::mem::take(&mut *self.shared.registry.killed.lock());
            for incarnation in killed {
                // None while the node starts: its join is in the log, but the node does not know that yet.
                let up = self.machines[&incarnation.node.0].0.up.lock().clone();
                let down = self.down.contains_key(&incarnation.node.0);
                if !down && up.is_none_or(|up| up.incarnation() == incarnation) {
                    self.stop(incarnation.node.0, false, Duration::from_millis(500));
                }
            }
            // A node that learns that it was fenced ends itself.
            for node in self.live().into_iter().filter(|node| node.node_lease().is_fenced()) {
                self.stop(node.incarnation().node.0, false, Duration::from_millis(500));
            }
            let due: Vec<u64> = self
                .down
                .iter()
                .filter(|(_, at)| **at <= Instant::now())
                .map(|(node, _)| *node)
                .collect();
            for node in due {
                self.down.remove(&node);
                Handle::current().restart(self.machines[&node].1.id());
            }
        }
    }

    async fn leader(&self) -> Option<u64> {
        for node in self.live() {
            if let Some(leader) = node.leader().await {
                return Some(leader.0);
            }
        }
        None
    }

    async fn inject_fault(&mut self) {
        let mut rng = madsim::rand::thread_rng();
        let millis = |ms: u64| Duration::from_millis(ms);
        let any = rng.gen_range(1..=self.machines.len() as u64);
        let leader = self.leader().await.unwrap_or(any);
        let victim = if rng.gen_bool(0.6) { leader } else { any };
        match rng.gen_range(0..6) {
            3 => {
                let id = self.machines[&victim].1.id();
                Handle::current().pause(id);
                self.advance(millis(rng.gen_range(100..4000))).await;
                Handle::current().resume(id);
            }
            4 => {
                let up = self.machines[&victim].0.up.lock().clone();
                if let Some(up) = up {
                    if up.leave().await.is_ok() {
                        self.left.push(up.incarnation());
                    }
                    up.shutdown().await;
                    self.stop(victim, false, millis(rng.gen_range(100..2000)));
                }
            }
            5 => {
                let accused = self.machines[&victim].0.up.lock().clone();
                let accuser = self.machines[&any].0.up.lock().clone();
                if let (Some(accused), Some(accuser)) = (accused, accuser) {
                    accuser.report_stuck(accused.incarnation());
                }
            }
            0 if !self.down.contains_key(&victim) => {
                let back = millis(rng.gen_range(100..4000));
                self.stop(victim, rng.gen_bool(0.7), back);
                self.advance(millis(rng.gen_range(500..5000))).await;
            }
            1 => {
                let id = self.machines[&victim].1.id();
                NetSim::current().clog_node(id);
                self.advance(millis(rng.gen_range(300..5000))).await;
                NetSim::current().unclog_node(id);
            }
            _ => {
                let id = self.machines[&victim].1.id();
                NetSim::current().clog_node_in(id);
                self.advance(millis(rng.gen_range(300..3000))).await;
                NetSim::current().unclog_node_in(id);
            }
        }
        self.advance(millis(rng.gen_range(200..2000))).await;
    }

    /// Checks that within `limit` after the faults all nodes are up and agree.
    async fn converge(&mut self, limit: Duration) {
        self.shared.load_stopped.store(1, Ordering::Relaxed);
        let deadline = Instant::now() + limit;
        loop {
            self.advance(Duration::from_millis(500)).await;
            let nodes = self.live();
            let all_up = nodes.len() == self.machines.len();
            let mut agree = all_up;
            for node in &nodes {
                agree &= node.read_index().await.is_ok();
                agree &= node.node_lease().is_connected();
                agree &= node.state().is_current(node.incarnation());
            }
            if agree && nodes.windows(2).all(|pair| pair[0].state() == pair[1].state()) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "no convergence: {:?}",
                nodes
                    .iter()
                    .map(|node| (
                        node.incarnation(),
                        node.applied_index(),
                        node.node_lease().is_connected(),
                        node.node_lease().is_fenced(),
                        node.state().is_current(node.incarnation())
                    ))
                    .collect::<Vec<_>>()
            );
        }
    }
}

/// One run; equal seeds give equal results.
fn run(seed: u64, faults: u32) -> u64 {
    let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.set_time_limit(Duration::from_secs(600));
    runtime.block_on(async move {
        let mut world = TestCluster::new(seed, 3);
        let started_at = Instant::now();
        world.advance(Duration::from_secs(3)).await;
        assert_eq!(world.live().len(), 3, "three nodes came up");
        for _ in 0..faults {
            world.inject_fault().await;
        }
        world.converge(Duration::from_secs(40)).await;
        let nodes = world.live();
        let state = nodes[0].state();
        state.check_invariants().expect("the state holds together");
        for incarnation in &world.left {
            assert!(state.has_ended(*incarnation), "{incarnation:?} left and is not over");
        }
        let acked = world.shared.acked.lock().clone();
        assert!(acked.len() > 20, "only {} submits were acknowledged", acked.len());
        for name in &acked {
            assert!(state.share_by_name(name).is_some(), "{name} was acknowledged and is gone");
        }
        let mut hasher = DefaultHasher::new();
        format!("{state:?}").hash(&mut hasher);
        nodes[0].applied_index().hash(&mut hasher);
        started_at.elapsed().as_nanos().hash(&mut hasher);
        println!(
            "seed {seed}: {} acknowledged of {}, {} simulated, {:016x}",
            acked.len(),
            world.shared.submitted.load(Ordering::Relaxed),
            started_at.elapsed().as_secs(),
            hasher.finish()
        );
        hasher.finish()
    })
}

/// Runs in a thread of its own, because the standard library draws some random values once per thread.
fn run_fresh(seed: u64, faults: u32) -> u64 {
    std::thread::spawn(move || run(seed, faults)).join().expect("the run holds")
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Plants the bug that `PLANT` names, with the overlay and the feature `planted`. The run must then fail.
fn plant() {
    #[cfg(feature = "planted")]
    if let Ok(name) = std::env::var("PLANT") {
        holdfast_cluster::planted::plant(&name);
    }
}

#[test]
fn acknowledged_commands_survive_faults() {
    init_logging();
    plant();
    let first = number("SEED", 1);
    for seed in first..first + number("SEEDS", 5) {
        run_fresh(seed, number("FAULTS", 8) as u32);
    }
}

/// Without the resignation, followers would trust the ended leader for 500 ms, and stand for election 250 ms later.
#[test]
fn a_restarted_leader_has_another_one_elected_at_once() {
    init_logging();
    let runtime = Runtime::with_seed_and_config(number("SEED", 5), madsim::Config::default());
    runtime.block_on(async move {
        let mut world = TestCluster::new(2, 3);
        world.advance(Duration::from_secs(3)).await;
        let ended = world.leader().await.expect("a leader");
        world.stop(ended, false, Duration::ZERO);
        world.advance(Duration::from_millis(450)).await;
        let leader = world.leader().await;
        assert!(leader.is_some_and(|leader| leader != ended), "{leader:?} leads after {ended}");
    });
}

/// With this latency, the followers stand for election at the same time in some runs. After such a split vote, their election timeouts
/// would add 250 ms or more.
#[test]
fn a_killed_leader_is_replaced_without_an_election_timeout() {
    init_logging();
    for seed in 20..30 {
        let mut config = madsim::Config::default();
        config.net.send_latency = Duration::from_millis(1)..Duration::from_millis(15);
        Runtime::with_seed_and_config(seed, config).block_on(async move {
            let mut world = TestCluster::new(seed, 3);
            world.advance(Duration::from_secs(2)).await;
            let killed = world.leader().await.expect("a leader");
            world.stop(killed, false, Duration::from_secs(60));
            let deadline = Instant::now() + Duration::from_millis(330);
            while world.leader().await.is_none_or(|leader| leader == killed) {
                assert!(Instant::now() < deadline, "seed {seed}: no other node leads");
                world.advance(Duration::from_millis(20)).await;
            }
        });
    }
}

/// Saving a vote takes longer than the interval at which the followers stand for election.
#[test]
fn a_follower_does_not_stand_while_it_saves_a_vote() {
    init_logging();
    let sync = (Duration::from_millis(30), Duration::from_millis(40));
    for seed in 1..6 {
        let latency = SimLatency { ordinary: sync, ..SimLatency::NONE };
        let mut config = madsim::Config::default();
        config.net.send_latency = Duration::from_micros(100)..Duration::from_millis(1);
        Runtime::with_seed_and_config(seed, config).block_on(async move {
            let mut world = TestCluster::with_disk_latency(seed, 3, latency, |_| {});
            world.shared.load_stopped.store(1, Ordering::Relaxed);
            world.advance(Duration::from_secs(4)).await;
            let killed = world.leader().await.expect("a leader");
            let term = world.live()[0].term();
            world.stop(killed, false, Duration::from_secs(60));
            world.advance(Duration::from_millis(400)).await;
            let leader = world.leader().await;
            assert!(leader.is_some_and(|leader| leader != killed), "seed {seed}: {leader:?} leads");
            let terms: Vec<u64> = world.live().iter().map(|node| node.term()).collect();
            assert_eq!(terms, [term + 1; 2], "seed {seed}");
        });
    }
}

/// Only one direction between two followers is cut. The leader reaches all nodes, so none is fenced.
#[test]
fn a_reply_reaches_its_node_through_a_third_one() {
    init_logging();
    let runtime = Runtime::with_seed_and_config(number("SEED", 5), madsim::Config::default());
    runtime.block_on(async move {
        let mut world = TestCluster::new(2, 3);
        world.advance(Duration::from_secs(3)).await;
        let leader = world.leader().await.expect("a leader");
        let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
        let [asks, answers] = followers[..] else { panic!("two followers") };
        let id = |node: u64| world.machines[&node].1.id();
        NetSim::current().clog_link(id(answers), id(asks));
        let asking = world.machines[&asks].0.up.lock().clone().expect("a node");
        for _ in 0..20 {
            let limit = Duration::from_secs(1);
            let answer = asking.request_peer(NodeId(answers), PeerRequest::Retire, limit).await;
            assert_eq!(answer, Ok(PeerReply::Done));
            let direct = PeerRequest::Examine(Default::default());
            assert!(
                asking.request_peer(NodeId(answers), direct, limit).await.is_err(),
                "it has no detour"
            );
        }
        assert!(world.shared.registry.ended.lock().is_empty(), "nobody had to go");
    });
}

/// Far more than a commit takes, and far less than the replication delay of the first test below.
const PROMPT: Duration = Duration::from_millis(150);

#[test]
fn no_request_waits_for_the_replication_delay() {
    Runtime::with_seed_and_config(number("SEED", 5), madsim::Config::default()).block_on(async {
        let mut world = TestCluster::with_config(2, 3, |config| {
            config.replication_delay = Duration::from_secs(1);
        });
        world.shared.load_stopped.store(1, Ordering::Relaxed);
        world.advance(Duration::from_secs(8)).await;
        let leader_id = world.leader().await.expect("a leader");
        let (leader, followers): (Vec<_>, Vec<_>) =
            world.live().into_iter().partition(|node| node.incarnation().node.0 == leader_id);
        let mut lags = [0; 3];
        for request in (0..lags.len()).cycle().take(15) {
            for _ in 0..3 {
                let commit = timeout(PROMPT, leader[0].submit(put_share("data"))).await;
                assert_eq!(commit.expect("a quorum gets entries at once"), Ok(Outcome::Done));
            }
            let index = leader[0].applied_index();
            sleep(PROMPT).await;
            for follower in followers.iter().filter(|node| node.applied_index() < index) {
                lags[request] += 1;
                let catch_up = async {
                    match request {
                        0 => follower.wait_applied(index).await,
                        1 => follower.read_index().await.expect("a read index"),
                        _ => drop(follower.submit(put_share("data")).await.expect("an outcome")),
                    }
                };
                assert!(timeout(PROMPT, catch_up).await.is_ok(), "request {request} has waited");
            }
        }
        assert!(lags.iter().all(|count| *count > 0), "no append was held back: {lags:?}");
    });
}

#[test]
fn commits_go_on_whichever_follower_freezes() {
    Runtime::with_seed_and_config(number("SEED", 5), madsim::Config::default()).block_on(async {
        let mut world = TestCluster::new(3, 3);
        world.advance(Duration::from_secs(3)).await;
        let leader_id = world.leader().await.expect("a leader");
        let leader = world.machines[&leader_id].0.up.lock().clone().expect("a node");
        for follower in (1..=3).filter(|node| *node != leader_id).cycle().take(6) {
            let id = world.machines[&follower].1.id();
            Handle::current().pause(id);
            for _ in 0..3 {
                let commit = timeout(PROMPT, leader.submit(put_share("data"))).await;
                assert_eq!(commit.expect("the other follower steps in"), Ok(Outcome::Done));
            }
            Handle::current().resume(id);
            sleep(PROMPT).await;
        }
    });
}

/// Runs `test` on three idle nodes. It gets the two followers.
fn with_followers(test: impl AsyncFnOnce(&mut TestCluster, [u64; 2])) {
    Runtime::with_seed_and_config(number("SEED", 5), madsim::Config::default()).block_on(async {
        let mut world = TestCluster::new(2, 3);
        world.shared.load_stopped.store(1, Ordering::Relaxed);
        world.advance(Duration::from_secs(8)).await;
        let leader = world.leader().await.expect("a leader");
        test(&mut world, [leader % 3 + 1, (leader + 1) % 3 + 1]).await;
        assert!(world.shared.registry.ended.lock().is_empty(), "no node was fenced");
    });
}

/// Has a node submit a client's commands, twice as many as it takes to lead. Returns the leader afterwards.
async fn work_on(world: &TestCluster, node: u64) -> Option<u64> {
    let (host, handle) = &world.machines[&node];
    let member = host.up.lock().clone().expect("a node");
    let work = handle.spawn(async move {
        for _ in 0..2 * MemberConfig::DEFAULT_COMMANDS_TO_LEAD {
            let command = Command::CloseOpens { session: SessionId(1), opens: Vec::new() };
            member.submit(command).await.expect("an outcome");
        }
    });
    work.await.expect("no panic");
    sleep(Duration::from_secs(1)).await;
    world.leader().await
}

#[test]
fn leadership_follows_the_commands_but_not_their_turns() {
    with_followers(async |world, [first, second]| {
        for node in [first, second].into_iter().cycle().take(6) {
            assert_eq!(work_on(world, node).await, Some(first));
        }
    });
}

#[test]
fn a_node_whose_disk_was_slow_does_not_attract_leadership() {
    with_followers(async |world, [slow, _]| {
        assert_eq!(work_on(world, slow).await, Some(slow));
        let host = Arc::clone(&world.machines[&slow].0);
        host.log.stall(true);
        let member = host.up.lock().clone().expect("a node");
        let commit =
            world.machines[&slow].1.spawn(async move { member.submit(put_share("data")).await });
        // Longer than an election, but not so long that the node is fenced.
        sleep(Duration::from_millis(700)).await;
        host.log.stall(false);
        commit.await.expect("no panic").expect("an outcome");
        sleep(Duration::from_secs(10)).await;
        let successor = world.leader().await;
        assert_ne!(successor, Some(slow));
        assert_eq!(work_on(world, slow).await, successor);
    });
}

#[test]
fn a_node_that_misses_another_one_does_not_attract_leadership() {
    with_followers(async |world, followers| {
        let leader = world.leader().await;
        let [one, other] = followers.map(|node| world.machines[&node].1.id());
        NetSim::current().clog_link(one, other);
        assert_eq!(work_on(world, followers[0]).await, leader);
    });
}

#[test]
fn equal_seeds_give_equal_traces() {
    let seed = number("SEED", 77);
    assert_eq!(run_fresh(seed, 4), run_fresh(seed, 4));
}
