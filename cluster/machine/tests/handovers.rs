//! Sessions that move to another node while their clients stay connected.

mod common;

use holdfast_machine::command::*;
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::version::RELEASE_0_5;

use common::through_snapshot;
use common::two_nodes::*;

/// Node 1 has one open.
fn with_open() -> (TestCluster, OpenRef) {
    let mut cluster = TestCluster::new();
    let open = cluster.expect_grant(1, cluster.open(1, 10, in_dir("file"))).open;
    (cluster, open)
}

fn suspend(cluster: &TestCluster) -> Command {
    Command::SuspendSessions { sessions: vec![cluster.session(1)] }
}

fn move_to(cluster: &TestCluster, node: u64) -> Command {
    Command::MoveSessions { sessions: vec![cluster.session(1)], to: cluster.incarnation_of(node) }
}

/// The node that serves the open, and the generation in which it does.
fn binding_of(cluster: &TestCluster, open: OpenRef) -> (u64, u64) {
    let open = cluster.state.open(open.open).unwrap();
    (open.bound_to().unwrap().0.node.0, open.open_ref().generation)
}

#[test]
fn a_move_binds_the_opens_to_the_target_in_a_new_generation() {
    let (mut cluster, open) = with_open();
    assert_eq!(cluster.submit(1, suspend(&cluster)), Outcome::Done);
    cluster.state = through_snapshot(&cluster.state);
    assert_eq!(cluster.submit(1, move_to(&cluster, 2)), Outcome::Done);
    cluster.state = through_snapshot(&cluster.state);
    assert_eq!(binding_of(&cluster, open), (2, open.generation + 1));
    let session = cluster.state.session(cluster.session(1)).unwrap();
    assert_eq!((session.moves, session.is_suspended), (1, false));
}

#[test]
fn a_session_moves_only_after_its_own_node_has_suspended_it() {
    let (mut cluster, open) = with_open();
    cluster.submit(2, suspend(&cluster));
    cluster.submit(1, move_to(&cluster, 2));
    cluster.submit(1, suspend(&cluster));
    cluster.submit(2, move_to(&cluster, 2));
    assert_eq!(binding_of(&cluster, open), (1, open.generation));
}

#[test]
fn a_repeated_move_has_no_effect() {
    let (mut cluster, open) = with_open();
    cluster.submit(1, suspend(&cluster));
    cluster.submit(1, move_to(&cluster, 2));
    cluster.submit(1, move_to(&cluster, 2));
    assert_eq!(binding_of(&cluster, open), (2, open.generation + 1));
    assert_eq!(cluster.state.session(cluster.session(1)).unwrap().moves, 1);
}

#[test]
fn no_session_moves_before_all_nodes_are_updated() {
    let mut cluster = TestCluster::in_version(RELEASE_0_5);
    for command in [suspend(&cluster), move_to(&cluster, 2)] {
        assert_eq!(cluster.submit(1, command), Outcome::Refused(CommandRefusal::OldVersion));
    }
}
