//! A Kerberos authenticator is accepted once in the whole cluster, also after a snapshot.

mod common;

use holdfast_machine::command::{ClusterCommand, Command};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::ClusterState;
use holdfast_machine::version::NEWEST;

use common::{apply_as, bootstrap, join_command, through_snapshot};

const NOW: u64 = 1_700_000_000;

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// A cluster of two nodes, in which this version is active.
    fn new(version: u32) -> TestCluster {
        let mut cluster = TestCluster::default();
        cluster.apply(1, bootstrap());
        for node in [1, 2] {
            cluster.apply(node, join_command(node));
        }
        assert_eq!(
            cluster.apply(1, Command::Cluster(ClusterCommand::ActivateVersion { version })),
            Outcome::Done
        );
        cluster
    }

    fn apply(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        apply_as(&mut self.state, self.index, node, command)
    }

    fn record(&mut self, node: u64, time: u64, number: u128) -> Outcome {
        let digest = number.to_be_bytes();
        self.apply(
            node,
            Command::Cluster(ClusterCommand::RecordAuthenticator { time, digest, now: time }),
        )
    }

    fn restore_from_snapshot(&mut self) {
        self.state = through_snapshot(&self.state);
    }
}

#[test]
fn every_node_refuses_what_one_has_recorded() {
    let mut cluster = TestCluster::new(NEWEST);
    assert_eq!(cluster.record(1, NOW, 7), Outcome::Done);
    cluster.restore_from_snapshot();
    for node in [1, 2] {
        assert_eq!(cluster.record(node, NOW, 7), Outcome::Refused(CommandRefusal::Exists));
    }
    assert_eq!(cluster.record(2, NOW, 8), Outcome::Done);
}

#[test]
fn forgotten_authenticators_stay_refused_until_the_cluster_leaves_the_domain() {
    let mut cluster = TestCluster::new(NEWEST);
    for second in 0..17_000 {
        assert_eq!(cluster.record(1, NOW + second, 7), Outcome::Done);
    }
    cluster.restore_from_snapshot();
    assert_eq!(cluster.record(2, NOW, 7), Outcome::Refused(CommandRefusal::AccessDenied));
    assert_eq!(
        cluster.apply(1, Command::Cluster(ClusterCommand::SetDomain { settings: None })),
        Outcome::Done
    );
    assert_eq!(cluster.record(2, NOW, 8), Outcome::Done);
    assert_eq!(cluster.record(2, NOW + 16_999, 7), Outcome::Refused(CommandRefusal::Exists));
}
