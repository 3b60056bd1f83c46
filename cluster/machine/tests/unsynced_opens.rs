//! Durable opens that outlive their process while their writes may be only in the page cache of its host.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::version::{NEWEST, RELEASE_0_5};
use holdfast_proto::types::*;

use common::read_terms;
use common::two_nodes::*;

const NOT_FOUND: Outcome = Outcome::Refused(CommandRefusal::ObjectNameNotFound);
const PROCESS_ENDED: FenceProof = FenceProof::ProcessEnded { pid: 7, lock_dropped: true };
/// The boot id of the nodes 1 and 2.
const FIRST_HOST: &str = "";

fn join(cluster: &mut TestCluster, node: u64, boot_id: &str) {
    let identity = NodeIdentity {
        boot_id: boot_id.to_owned(),
        machine_version: NEWEST,
        ..NodeIdentity::default()
    };
    let join =
        ClusterCommand::JoinNode { node: NodeId(node), identity, proof: FenceProof::Rejoined };
    assert!(matches!(cluster.submit(node, Command::Cluster(join)), Outcome::Joined { .. }));
}

fn fence(cluster: &mut TestCluster, node: u64, proof: FenceProof) {
    let incarnation = cluster.incarnation_of(node);
    let fence = ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() };
    assert_eq!(cluster.submit(3, Command::Cluster(fence)), Outcome::Done);
}

/// Node 3 runs on a second host.
fn three_nodes(version: u32) -> TestCluster {
    let mut cluster = TestCluster::in_version(version);
    join(&mut cluster, 3, "second host");
    cluster.log_on(3, 1, client(1));
    cluster
}

/// A durable open for writing, through node 1.
fn open(cluster: &mut TestCluster, file: u128, create_options: CreateOptions) -> OpenRef {
    let terms = OpenTerms {
        access: AccessMask::WRITE_DATA,
        create_options,
        durability: OpenDurability::Durable { timeout_millis: 60_000 },
        oplock: OplockLevel::BATCH.0,
        ..read_terms(cluster.session(1), client(1))
    };
    let location = in_dir(&file.to_string());
    let command = Command::OpenFile { terms, file: common::key(file), location, directory: false };
    cluster.expect_grant(1, command).open
}

fn reconnect_at_third_node(cluster: &TestCluster, open: OpenRef) -> Command {
    Command::ReconnectOpen {
        open: open.open,
        session: cluster.session(3),
        client_guid: client(1),
        owner: Sid::new(5, &[18]),
        share: ShareId(1),
        create_guid: None,
        persistent: false,
        lease: None,
        path: String::new(),
        channel_sequence: 0,
    }
}

/// The process of node 1 has ended, and the reconnect of its only open waits at node 3.
fn with_waiting_reconnect() -> (TestCluster, OpenRef, SubmitId) {
    let mut cluster = three_nodes(NEWEST);
    let open = open(&mut cluster, 10, CreateOptions::NONE);
    fence(&mut cluster, 1, PROCESS_ENDED);
    let wait = cluster.expect_wait(3, reconnect_at_third_node(&cluster, open));
    (cluster, open, wait)
}

fn stable(open: OpenRef) -> Command {
    Command::RecordSyncs { stable: vec![open], lost: Vec::new() }
}

fn opens_to_sync(cluster: &TestCluster, node: u64) -> usize {
    cluster.state.opens_to_sync(cluster.incarnation_of(node)).count()
}

#[test]
fn an_open_is_closed_if_its_host_fails_after_its_process() {
    for (version, is_closed) in [(RELEASE_0_5, false), (NEWEST, true)] {
        let mut cluster = three_nodes(version);
        let open = open(&mut cluster, 10, CreateOptions::NONE);
        fence(&mut cluster, 1, PROCESS_ENDED);
        join(&mut cluster, 2, "next boot");
        let outcome = cluster.submit(3, reconnect_at_third_node(&cluster, open));
        assert_eq!(outcome == NOT_FOUND, is_closed, "{version}: {outcome:?}");
    }
}

#[test]
fn a_reconnect_waits_for_a_sync_by_the_same_kernel() {
    let (mut cluster, open, wait) = with_waiting_reconnect();
    assert_eq!([1, 2, 3].map(|node| opens_to_sync(&cluster, node)), [0, 1, 0]);
    cluster.submit(3, stable(open));
    cluster.submit(2, stable(OpenRef { generation: open.generation + 1, ..open }));
    assert_eq!(cluster.state.outcome_of(wait), Some(&Outcome::Waiting(wait)));
    cluster.submit(2, stable(open));
    assert!(matches!(cluster.state.outcome_of(wait), Some(Outcome::Granted(_))));
}

#[test]
fn a_synced_open_outlives_the_host() {
    let mut cluster = three_nodes(NEWEST);
    let open = open(&mut cluster, 10, CreateOptions::NONE);
    fence(&mut cluster, 1, PROCESS_ENDED);
    cluster.submit(2, stable(open));
    fence(&mut cluster, 2, FenceProof::HostRebooted);
    cluster.expect_grant(3, reconnect_at_third_node(&cluster, open));
}

#[test]
fn a_waiting_reconnect_is_refused_once_the_writes_may_be_lost() {
    let losses: [fn(&mut TestCluster, OpenRef); 4] = [
        |cluster, open| {
            cluster.submit(2, Command::RecordSyncs { stable: Vec::new(), lost: vec![open] });
        },
        |cluster, _| fence(cluster, 2, FenceProof::HostRebooted),
        |cluster, _| fence(cluster, 2, PROCESS_ENDED),
        |cluster, _| {
            // The fence of one node can evict the mount that the others of its host use.
            join(cluster, 1, FIRST_HOST);
            fence(cluster, 2, FenceProof::Command { exit_status: 0 });
        },
    ];
    for (number, lose) in losses.into_iter().enumerate() {
        let (mut cluster, open, wait) = with_waiting_reconnect();
        lose(&mut cluster, open);
        assert_eq!(cluster.state.outcome_of(wait), Some(&NOT_FOUND), "{number}");
    }
}

#[test]
fn a_process_that_restarts_on_the_same_kernel_takes_the_sync_over() {
    let (mut cluster, open, wait) = with_waiting_reconnect();
    join(&mut cluster, 2, FIRST_HOST);
    assert_eq!(opens_to_sync(&cluster, 2), 1);
    cluster.submit(2, stable(open));
    assert!(matches!(cluster.state.outcome_of(wait), Some(Outcome::Granted(_))));
}

#[test]
fn an_open_with_stable_writes_needs_no_sync() {
    let mut cluster = three_nodes(NEWEST);
    let open = open(&mut cluster, 10, CreateOptions::WRITE_THROUGH);
    fence(&mut cluster, 1, PROCESS_ENDED);
    cluster.expect_grant(3, reconnect_at_third_node(&cluster, open));
}

#[test]
fn sessions_that_end_in_a_later_entry_are_not_synced_by_the_next_kernel() {
    for (boot_id, expected) in [(FIRST_HOST, 3), ("next boot", 0)] {
        let mut cluster = three_nodes(NEWEST);
        for file in 10..13 {
            open(&mut cluster, file, CreateOptions::NONE);
        }
        fence(&mut cluster, 1, PROCESS_ENDED);
        join(&mut cluster, 1, boot_id);
        cluster.submit(3, Command::EndLostSessions { session: None });
        assert_eq!((cluster.state.open_count(), opens_to_sync(&cluster, 1)), (expected, expected));
    }
}
