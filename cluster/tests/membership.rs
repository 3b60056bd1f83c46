//! Members are added, removed and replaced in the simulator, under load, while connections are cut and nodes lose
//! power. No acknowledged command may be lost, all nodes must agree on the members, and a removed node must be refused.
#![cfg(madsim)]

mod support;

use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::disk::sim::{SimDisk, SimLatency};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::kv::{DiskStore, KeyValueStore};
use holdfast_cluster::members::{MemberChange, MemberChangeStatus};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::raft::{
    BootstrapConfig, ClusterMember, DataDirectoryRecord, MemberPorts, StartError,
};
use holdfast_proto::types::NodeId;
use madsim::net::NetSim;
use madsim::rand::Rng;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use parking_lot::Mutex;
use support::*;
use tokio::time::{Instant, sleep};

/// Nodes with which the cluster begins.
const FOUNDERS: u64 = 3;
/// The number of nodes that ever take part.
const NODES: u64 = 6;

struct TestHost {
    node: NodeId,
    bootstrap: BootstrapConfig,
    address: String,
    log: SimDisk,
    kv: SimDisk,
    boots: AtomicU64,
    up: Mutex<Option<Arc<ClusterMember>>>,
    rejection: Mutex<Option<String>>,
}

struct SharedTestState {
    registry: Arc<FenceRegistry>,
    clock: Arc<TestClock>,
    acked: Mutex<BTreeSet<String>>,
    submitted: AtomicU64,
    load_stopped: AtomicBool,
}

struct TestCluster {
    shared: Arc<SharedTestState>,
    machines: BTreeMap<u64, (Arc<TestHost>, NodeHandle)>,
    /// Nodes that are off, and when they come back. Removed nodes never do.
    down: BTreeMap<u64, Option<Instant>>,
}

async fn boot(machine: Arc<TestHost>, shared: Arc<SharedTestState>) {
    let boot = machine.boots.fetch_add(1, Ordering::Relaxed) + 1;
    let disk = machine.log.boot();
    let kv: Arc<dyn KeyValueStore> =
        Arc::new(DiskStore::open(machine.kv.boot()).await.expect("a store"));
    if boot == 1 {
        let kv = kv.clone();
        let disk = disk.clone();
        let node = machine.node;
        let bootstrap = &machine.bootstrap;
        let made = match node.0 <= FOUNDERS {
            true => DataDirectoryRecord::create(kv, disk, node, bootstrap).await,
            false => DataDirectoryRecord::create_for_join(kv, disk, node, bootstrap).await,
        };
        made.expect("a directory");
    }
    let ports = MemberPorts {
        disk,
        kv,
        clock: shared.clock.clone(),
        random: Arc::new(TestRandom(Mutex::new(machine.node.0 * 1000 + boot))),
        fencer: Arc::new(TestFencer {
            registry: shared.registry.clone(),
            detects_exits: true,
            may_kill: true,
        }),
        storage: Arc::new(holdfast_cluster::ports::NoStorage),
        peer_handler: Arc::new(StubPeerHandler),
    };
    let mut started =
        match ClusterMember::start(config(machine.node, &machine.address, boot), ports).await {
            Ok(started) => started,
            Err(StartError::Rejected(reason)) => return *machine.rejection.lock() = Some(reason),
            Err(error) => panic!("node {} does not start: {error}", machine.node),
        };
    *machine.up.lock() = Some(started.node.clone());
    tokio::spawn(async move { while started.effects.recv().await.is_some() {} });
    let node = started.node;
    loop {
        if !shared.load_stopped.load(Ordering::Relaxed) {
            let number = shared.submitted.fetch_add(1, Ordering::Relaxed);
            let name = format!("share{number}");
            if let Ok(Outcome::Done) = node.submit(put_share(&name)).await {
                shared.acked.lock().insert(name);
            }
        }
        sleep(Duration::from_millis(30)).await;
    }
}

fn address(node: u64) -> String {
    format!("10.0.0.{node}:7000")
}

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl TestCluster {
    fn new(seed: u64) -> TestCluster {
        let founders: BTreeMap<NodeId, String> =
            (1..=FOUNDERS).map(|node| (NodeId(node), address(node))).collect();
        let shared = Arc::new(SharedTestState {
            registry: Arc::new(FenceRegistry::default()),
            clock: Arc::new(TestClock(Instant::now())),
            acked: Mutex::default(),
            submitted: AtomicU64::new(0),
            load_stopped: AtomicBool::new(false),
        });
        let mut machines = BTreeMap::new();
        for node in 1..=NODES {
            let disk =
                |part: u64| SimDisk::new(seed * 1000 + node * 10 + part, SimLatency::default());
            let machine = Arc::new(TestHost {
                node: NodeId(node),
                // A node that joins knows its own address, and need not know others.
                bootstrap: bootstrap_config(match node <= FOUNDERS {
                    true => founders.clone(),
                    false => BTreeMap::from([(NodeId(node), address(node))]),
                }),
                address: address(node),
                log: disk(1),
                kv: disk(2),
                boots: AtomicU64::new(0),
                up: Mutex::new(None),
                rejection: Mutex::new(None),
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
        TestCluster { shared, machines, down: BTreeMap::new() }
    }

    fn live(&self) -> Vec<Arc<ClusterMember>> {
        self.machines.values().filter_map(|(machine, _)| machine.up.lock().clone()).collect()
    }

    fn stop(&mut self, node: u64, back: Option<Instant>) {
        let (machine, handle) = &self.machines[&node];
        Handle::current().kill(handle.id());
        if let Some(up) = machine.up.lock().take() {
            self.shared.registry.mark_ended(up.incarnation());
        }
        for disk in [&machine.log, &machine.kv] {
            let _ = disk.crash();
        }
        self.down.insert(node, back);
    }

    async fn advance(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            sleep(millis(20)).await;
            let killed = std::mem::take(&mut *self.shared.registry.killed.lock());
            let fenced = self.live().into_iter().filter(|node| node.node_lease().is_fenced());
            let ended: Vec<_> =
                killed.into_iter().chain(fenced.map(|node| node.incarnation())).collect();
            for incarnation in ended {
                let up = self.machines[&incarnation.node.0].0.up.lock().clone();
                let off = self.down.contains_key(&incarnation.node.0);
                if !off && up.is_none_or(|up| up.incarnation() == incarnation) {
                    self.stop(incarnation.node.0, Some(Instant::now() + millis(500)));
                }
            }
            let due =
                |(_, at): &(&u64, &Option<Instant>)| at.is_some_and(|at| at <= Instant::now());
            let due: Vec<u64> = self.down.iter().filter(due).map(|(node, _)| *node).collect();
            for node in due {
                self.down.remove(&node);
                Handle::current().restart(self.machines[&node].1.id());
            }
        }
    }

    /// Cuts off a node for a while, or its power, or does nothing.
    async fn inject_fault(&mut self, spared: &[u64]) {
        let mut rng = madsim::rand::thread_rng();
        let any = rng.gen_range(1..=NODES);
        let id = self.machines[&any].1.id();
        let idle = spared.contains(&any) || self.down.contains_key(&any);
        match rng.gen_range(0..4) {
            0 if !idle && self.down.is_empty() && self.machines[&any].0.up.lock().is_some() => {
                self.stop(any, Some(Instant::now() + millis(rng.gen_range(200..2500))));
            }
            1 => {
                NetSim::current().clog_node(id);
                self.advance(millis(rng.gen_range(100..2500))).await;
                NetSim::current().unclog_node(id);
            }
            2 => {
                NetSim::current().clog_node_in(id);
                self.advance(millis(rng.gen_range(100..1500))).await;
                NetSim::current().unclog_node_in(id);
            }
            _ => {}
        }
        self.advance(millis(rng.gen_range(50..1500))).await;
    }

    /// Repeats a change on random nodes until it is done.
    async fn change(&mut self, change: MemberChange, spared: &[u64]) {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            let nodes = self.live();
            let asked = madsim::rand::thread_rng().gen_range(0..nodes.len().max(1));
            let step = match nodes.get(asked) {
                Some(node) => node.change_members(change.clone()).await,
                None => None,
            };
            if let Some(MemberChangeStatus::Done(_)) = step {
                return;
            }
            assert!(Instant::now() < deadline, "{change:?} is not done: {step:?}");
            self.inject_fault(spared).await;
        }
    }

    /// Stops a node for good.
    fn lose(&mut self, node: u64) {
        self.stop(node, None);
    }

    async fn converge(&mut self, members: &[u64]) {
        self.shared.load_stopped.store(true, Ordering::Relaxed);
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            self.advance(millis(500)).await;
            let nodes = self.live();
            let mut agree = nodes.len() == members.len();
            for node in &nodes {
                let voters: Vec<u64> = node.voters().iter().map(|node| node.0).collect();
                agree &= voters == members && node.members().len() == members.len();
                agree &= node.read_index().await.is_ok() && node.node_lease().is_connected();
            }
            let removed = |node: &Arc<ClusterMember>| node.state().removed_nodes().count();
            if agree && nodes.windows(2).all(|pair| removed(&pair[0]) == removed(&pair[1])) {
                return;
            }
            let seen: Vec<_> =
                nodes.iter().map(|node| (node.incarnation(), node.members())).collect();
            assert!(Instant::now() < deadline, "no convergence to {members:?}: {seen:?}");
        }
    }
}

fn add(node: u64) -> MemberChange {
    MemberChange::Add { node: NodeId(node), address: address(node) }
}

fn run(seed: u64) -> u64 {
    let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.set_time_limit(Duration::from_secs(900));
    runtime.block_on(async move {
        let mut world = TestCluster::new(seed);
        let started_at = Instant::now();
        world.advance(Duration::from_secs(3)).await;
        assert_eq!(world.live().len(), 3, "the founders came up, and nobody else joined");

        world.change(add(4), &[]).await;
        world.lose(2);
        world.change(MemberChange::Remove { node: NodeId(2) }, &[2]).await;
        world.lose(3);
        let replace = MemberChange::Replace { old: NodeId(3), new: NodeId(5), address: address(5) };
        world.change(replace, &[2, 3]).await;
        world.change(add(6), &[2, 3]).await;
        world.converge(&[1, 4, 5, 6]).await;

        let nodes = world.live();
        let state = nodes[0].state();
        state.check_invariants().expect("the state holds together");
        assert_eq!(state.removed_nodes().map(|node| node.0).collect::<Vec<_>>(), [2, 3]);
        let acked = world.shared.acked.lock().clone();
        assert!(acked.len() > 20, "only {} submits were acknowledged", acked.len());
        for name in &acked {
            assert!(state.share_by_name(name).is_some(), "{name} was acknowledged and is gone");
        }
        match nodes[0].change_members(add(2)).await {
            Some(MemberChangeStatus::Refused(reason)) => {
                assert!(reason.contains("was removed"), "{reason}")
            }
            other => panic!("a removed node was taken again: {other:?}"),
        }
        world.down.insert(2, Some(Instant::now()));
        world.advance(Duration::from_secs(5)).await;
        let rejection = world.machines[&2].0.rejection.lock().clone();
        assert!(rejection.is_some_and(|reason| reason.contains("was removed")), "it was let in");

        let mut hasher = DefaultHasher::new();
        nodes[0].applied_index().hash(&mut hasher);
        started_at.elapsed().as_nanos().hash(&mut hasher);
        println!(
            "seed {seed}: {} acknowledged, {} s simulated, {:016x}",
            acked.len(),
            started_at.elapsed().as_secs(),
            hasher.finish()
        );
        hasher.finish()
    })
}

/// Runs in a thread of its own, because the standard library draws some random values once per thread.
fn run_fresh(seed: u64) -> u64 {
    std::thread::spawn(move || run(seed)).join().expect("the run holds")
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

#[test]
fn members_change_under_load_and_faults() {
    init_logging();
    let first = number("SEED", 1);
    for seed in first..first + number("SEEDS", 4) {
        run_fresh(seed);
    }
}

#[test]
fn equal_seeds_give_equal_traces() {
    let seed = number("SEED", 9);
    assert_eq!(run_fresh(seed), run_fresh(seed));
}
