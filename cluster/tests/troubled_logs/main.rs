//! Nodes in the simulator that are not fit to lead, or cannot go on. A disk stalls, fails or is full, a data directory
//! is lost, a log grows, or a process hardly runs.
//!
//! `RUSTFLAGS="--cfg madsim" cargo test --target x86_64-unknown-linux-gnu -p holdfast-cluster
//! --test troubled_logs`; `SEED` and `SEEDS` choose other runs.
#![cfg(madsim)]

#[path = "../support/mod.rs"]
mod support;
mod world;

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, UserSettings};
use holdfast_cluster::disk::sim::SimOperation;
use holdfast_cluster::handle::{Cluster, SubmitError};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::raft::SnapshotConfig;
use holdfast_cluster::state::NodeStatus;
use holdfast_cluster::wal::WalConfig;
use holdfast_proto::types::{Guid, SessionId};
use tokio::time::{Instant, sleep};
use world::{NodeDisks, TestCluster, run};

async fn a_stalled_leader(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    let leader = world.leader(0).await.expect("a leader");
    let other = leader % 3 + 1;
    world.put(other, "before").await.expect("it works");
    world.machine(leader).disks().log.stall(true);
    let started_at = Instant::now();
    // The old leader may still have accepted this command. It is answered all the same.
    world.put(other, "during").await.expect("another node leads");
    world
        .wait("another leader", Duration::from_secs(2), async || {
            world.leader(leader).await.is_some_and(|now| now != leader)
        })
        .await;
    let took = started_at.elapsed();
    assert!(took < Duration::from_millis(1500), "seed {seed}: {took:?}");
    for number in 0..20 {
        let took = world.put(other, &format!("after{number}")).await.expect("it works");
        assert!(took < Duration::from_millis(200), "seed {seed}: {took:?} with a follower stalled");
    }
    world.machine(leader).disks().log.stall(false);
    world.agree(&["before", "during", "after19"].map(str::to_owned)).await;
    assert_eq!(world.machine(leader).up().log_trouble(), None);
    println!("seed {seed}: another leader after {} ms", took.as_millis());
}

#[test]
fn a_leader_whose_disk_stalls_gives_up_leadership() {
    run(a_stalled_leader);
}

async fn a_leader_that_hardly_runs(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    let leader = world.leader(0).await.expect("a leader");
    let other = leader % 3 + 1;
    let stutter = world.stutter(leader, Duration::from_millis(80), Duration::from_millis(20));
    world
        .wait("another leader", Duration::from_secs(2), async || {
            world.leader(leader).await.is_some_and(|now| now != leader)
        })
        .await;
    // Not all nodes know the new leader yet.
    world.put(other, "meanwhile").await.expect("another node leads");
    for number in 0..20 {
        let took = world.put(other, &format!("during{number}")).await.expect("it works");
        assert!(took < Duration::from_millis(50), "seed {seed}: {took:?} with a slow follower");
    }
    stutter.abort();
    world.resume(leader);
    world.agree(&["during0", "during19"].map(str::to_owned)).await;
    world
        .wait("no trouble", Duration::from_secs(2), async || {
            world.machine(leader).up().log_trouble().is_none()
        })
        .await;
}

#[test]
fn a_leader_that_hardly_runs_lets_another_lead() {
    run(a_leader_that_hardly_runs);
}

async fn a_failed_sync(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    let leader = world.leader(0).await.expect("a leader");
    let other = leader % 3 + 1;
    world.put(other, "before").await.expect("it works");
    let machine = world.machine(leader);
    machine.disks().log.fail(SimOperation::Sync, 0);
    world.put(other, "during").await.expect("another node leads");
    let ended = machine.ended.lock().clone().expect("the node has ended");
    assert!(ended.contains("the log failed: syncing") && ended.contains("EIO"), "{ended}");
    // Some supervisors restart the process on the running machine, others after a power cut.
    world.stop(leader, seed.is_multiple_of(2));
    world.start(leader);
    world.agree(&["before", "during"].map(str::to_owned)).await;
}

#[test]
fn a_failed_sync_ends_the_node_and_nothing_else() {
    run(a_failed_sync);
}

async fn a_full_leader(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    let leader = world.leader(0).await.expect("a leader");
    let other = leader % 3 + 1;
    let log = world.machine(leader).disks().log.clone();
    log.set_capacity(log.files().iter().map(|(_, length)| length).sum());
    world
        .wait("another leader", Duration::from_secs(5), async || {
            world.leader(leader).await.is_some_and(|now| now != leader)
        })
        .await;
    let trouble = world.machine(leader).up().log_trouble().expect("the node says why");
    assert!(trouble.contains("room") || trouble.contains("free"), "{trouble}");
    // Continues until nothing fits any more, and beyond that.
    for number in 0..300 {
        world.put(other, &format!("share{}", number % 100)).await.expect("a quorum has room");
    }
    assert!(world.machine(leader).ended.lock().is_none(), "a full disk ends nobody");
    log.set_capacity(u64::MAX);
    let names: Vec<String> = (0..100).map(|number| format!("share{number}")).collect();
    world.agree(&names).await;
    world
        .wait("no trouble", Duration::from_secs(5), async || {
            world.machine(leader).up().log_trouble().is_none()
        })
        .await;
}

#[test]
fn a_leader_whose_disk_is_full_lets_another_lead_and_comes_back() {
    run(a_full_leader);
}

async fn full_everywhere(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    world.put(1, "before").await.expect("it works");
    for (machine, _) in world.machines.values() {
        let log = machine.disks().log.clone();
        log.set_capacity(log.files().iter().map(|(_, length)| length).sum());
    }
    sleep(Duration::from_secs(2)).await;
    let refused = world.put(2, "refused").await;
    assert_eq!(refused, Err(SubmitError::Unknown), "new state is refused");
    // Commands that only end something succeed, in the space that is reserved for them.
    let ends = Command::Cluster(ClusterCommand::RemoveShare { name: "before".to_owned() });
    assert_eq!(world.machine(3).up().submit(ends).await, Ok(Outcome::Done));
    for (machine, _) in world.machines.values() {
        assert!(machine.up().node_lease().is_connected(), "the nodes go on serving what is open");
        assert!(machine.up().log_trouble().is_some());
    }
    for (machine, _) in world.machines.values() {
        machine.disks().log.set_capacity(u64::MAX);
    }
    sleep(Duration::from_secs(2)).await;
    world.put(2, "after").await.expect("they go on by themselves");
    world.agree(&["after".to_owned()]).await;
    assert!(world.machine(1).up().state().share_by_name("before").is_none());
}

#[test]
fn full_disks_everywhere_refuse_new_state_and_recover() {
    run(full_everywhere);
}

async fn a_full_follower(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    let leader = world.leader(0).await.expect("a leader");
    let full = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let machine = world.machine(full);
    let log = machine.disks().log.clone();
    log.set_capacity(log.files().iter().map(|(_, length)| length).sum());
    // The reserve is used up first.
    for _ in 0..8 {
        let big = Command::Cluster(ClusterCommand::RemoveShare { name: "x".repeat(20_000) });
        let outcome = world.machine(other).up().submit(big).await;
        assert!(matches!(outcome, Ok(Outcome::Refused(_))), "{outcome:?}");
    }
    let started_at = Instant::now();
    let incarnation = machine.up().incarnation();
    let suspected = || {
        let state = world.machine(other).up().state();
        state.node(incarnation.node).is_some_and(|node| node.status != NodeStatus::Live)
    };
    let mut number = 0;
    world
        .wait("it is cut off", Duration::from_secs(10), async || {
            number += 1;
            world.put(other, &format!("share{}", number % 100)).await.expect("a quorum has room");
            !machine.up().node_lease().is_connected() && suspected()
        })
        .await;
    println!("seed {seed}: cut off after {} ms", started_at.elapsed().as_millis());
    for node in [leader, other] {
        assert!(world.machine(node).up().node_lease().is_connected(), "{node} goes on");
    }
    assert!(machine.ended.lock().is_none(), "a full disk itself ends nobody");
    log.set_capacity(u64::MAX);
    world
        .wait("it follows again", Duration::from_secs(5), async || {
            machine.up().node_lease().is_connected() && !suspected()
        })
        .await;
    world.put(full, "after").await.expect("it goes on by itself");
    world.agree(&["after".to_owned()]).await;
}

#[test]
fn a_node_that_renews_but_does_not_follow_the_log_is_cut_off_and_comes_back() {
    run(a_full_follower);
}

/// A killed node and its clients come back although every disk has little space.
async fn little_space_everywhere(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    world.put(1, "before").await.expect("it works");
    let user = UserSettings {
        name: "jane".to_owned(),
        nt_hash: [1; 16],
        disabled: false,
        ..UserSettings::default()
    };
    let put = Command::Cluster(ClusterCommand::PutUser { settings: user, replace: false });
    assert_eq!(world.machine(1).up().submit(put).await, Ok(Outcome::Done));
    // Less space than the limit for low space, and more than its last quarter.
    let low = WalConfig::default().low_bytes;
    for (machine, _) in world.machines.values() {
        let log = machine.disks().log.clone();
        let used: u64 = log.files().iter().map(|(_, length)| length).sum();
        log.set_capacity(used + low * 3 / 4);
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(world.put(2, "refused").await, Err(SubmitError::Unknown), "new state is refused");
    let killed = 1 + seed % 3;
    let before = world.machine(killed).up().incarnation();
    world.stop(killed, seed.is_multiple_of(2));
    world.start(killed);
    world
        .wait("it is back", Duration::from_secs(20), async || {
            world.machine(killed).up.lock().is_some()
        })
        .await;
    let node = world.machine(killed).up();
    assert!(node.incarnation().number > before.number);
    let log_on = Command::LogOn {
        incarnation: node.incarnation(),
        session: SessionId::new(node.session_prefix(), 1),
        user: "jane".to_owned(),
        client_guid: Guid([3; 16]),
        dialect: 0x0311,
        path: None,
        domain_sid: None,
    };
    let outcome = node.submit(log_on).await;
    assert!(
        matches!(outcome, Ok(ref outcome) if !matches!(outcome, Outcome::Refused(_))),
        "{outcome:?}"
    );
    let time = node.state().time();
    assert_eq!(node.submit(Command::Tick).await.map(drop), Ok(()));
    assert!(node.state().time() >= time);
}

#[test]
fn with_little_space_everywhere_a_killed_node_and_its_clients_come_back() {
    run(little_space_everywhere);
}

async fn a_wiped_node(seed: u64) {
    let world = TestCluster::new(seed, SnapshotConfig::default()).await;
    world.put(1, "before").await.expect("it works");
    let wiped = 1 + seed % 3;
    let away = 1 + (seed + 1) % 3;
    let left = 1 + (seed + 2) % 3;
    // First with a majority that knows the node's earlier data directory.
    world.stop(wiped, false);
    let machine = world.machine(wiped);
    *machine.disks.lock() = Arc::new(NodeDisks::new(seed + 7));
    world.start(wiped);
    world
        .wait("it is turned away", Duration::from_secs(20), async || machine.ended.lock().is_some())
        .await;
    let reason = machine.ended.lock().clone().expect("why");
    assert!(reason.contains("turned away: true") && reason.contains("new id"), "{reason}");
    world.put(left, "during").await.expect("the others go on");
    // Then with one other node only: the two would be a majority if the wiped one could vote.
    for node in [wiped, away, left] {
        world.stop(node, true);
    }
    *machine.disks.lock() = Arc::new(NodeDisks::new(seed + 8));
    world.start(left);
    world.start(wiped);
    sleep(Duration::from_secs(20)).await;
    assert!(world.machine(left).up.lock().is_none(), "nobody leads with its vote");
    assert!(machine.ended.lock().is_some() && machine.up.lock().is_none());
    world.start(away);
    world
        .wait("the other two are up", Duration::from_secs(20), async || {
            [away, left].iter().all(|node| world.machine(*node).up.lock().is_some())
        })
        .await;
    world.put(away, "after").await.expect("two that remember are enough");
    for name in ["before", "during", "after"] {
        assert!(world.machine(away).up().state().share_by_name(name).is_some(), "{name}");
    }
}

#[test]
fn a_node_that_lost_its_data_directory_is_rejected_and_has_no_vote() {
    run(a_wiped_node);
}

const LOG_BYTES: u64 = 1 << 20;

async fn a_growing_log(seed: u64) {
    // By their number, entries would not be purged for a long time.
    let snapshots = SnapshotConfig { log_bytes: LOG_BYTES, ..SnapshotConfig::default() };
    let world = TestCluster::new(seed, snapshots).await;
    let mut largest = 0;
    for number in 0..200u64 {
        let big = Command::Cluster(ClusterCommand::RemoveShare { name: "x".repeat(150_000) });
        let node = world.machine(1 + number % 3).up();
        assert!(matches!(node.submit(big).await, Ok(Outcome::Refused(_))));
        sleep(Duration::from_millis(100)).await;
        let sizes = world.machines.values().map(|(machine, _)| machine.disks().log_bytes());
        largest = largest.max(sizes.max().expect("three"));
        if number == 100 {
            // Entries that were purged are in a durable snapshot: nodes without one do not start.
            for node in 1..=3 {
                world.stop(node, true);
            }
            for node in 1..=3 {
                world.start(node);
            }
            world.all_up().await;
        }
    }
    println!("seed {seed}: 30 MB written, the log took {largest} bytes at most");
    assert!(largest < 3 * LOG_BYTES, "seed {seed}: {largest} bytes");
    world.agree(&[]).await;
}

#[test]
fn a_log_of_large_entries_keeps_to_its_size() {
    run(a_growing_log);
}
