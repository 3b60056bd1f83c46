//! A Kerberos authenticator is accepted once in the whole cluster, also after a snapshot.

use holdfast_machine::command::{ClusterTimers, Command, FenceProof, NodeIdentity, SubmitId};
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_machine::version::{NEWEST, REPLAY_CACHE};
use holdfast_proto::types::{Guid, Incarnation, NodeId};

const NOW: u64 = 1_700_000_000;

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// A cluster of two nodes, in which this version has begun.
    fn new(version: u32) -> TestCluster {
        let mut cluster = TestCluster::default();
        let bootstrap = Command::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: ClusterTimers::default(),
        };
        cluster.apply(1, bootstrap);
        for node in [1, 2] {
            let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
            let proof = FenceProof::Rejoined;
            cluster.apply(node, Command::JoinNode { node: NodeId(node), identity, proof });
        }
        assert_eq!(cluster.apply(1, Command::ActivateVersion { version }), Outcome::Done);
        cluster
    }

    fn apply(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let node = NodeId(node);
        let incarnation = self.state.node(node).map_or(Incarnation(0), |record| record.incarnation);
        let submit = SubmitId { node, incarnation, sequence: self.index };
        let entry =
            decode_entry(&encode_entry(&CommandEntry { elapsed_nanos: 0, submit, command }));
        self.state.apply(self.index, &entry.unwrap()).outcome
    }

    fn record(&mut self, node: u64, time: u64, number: u128) -> Outcome {
        let digest = number.to_be_bytes();
        self.apply(node, Command::RecordAuthenticator { time, digest, now: time })
    }

    fn restore_from_snapshot(&mut self) {
        self.state = decode_snapshot(&encode_snapshot(&self.state)).unwrap();
    }
}

#[test]
fn the_cache_waits_for_its_version() {
    let mut cluster = TestCluster::new(REPLAY_CACHE - 1);
    assert_eq!(cluster.record(1, NOW, 7), Outcome::Refused(CommandRefusal::OldVersion));
}

#[test]
fn every_node_refuses_what_one_has_recorded() {
    let mut cluster = TestCluster::new(REPLAY_CACHE);
    assert_eq!(cluster.record(1, NOW, 7), Outcome::Done);
    cluster.restore_from_snapshot();
    for node in [1, 2] {
        assert_eq!(cluster.record(node, NOW, 7), Outcome::Refused(CommandRefusal::Exists));
    }
    assert_eq!(cluster.record(2, NOW, 8), Outcome::Done);
}

#[test]
fn forgotten_authenticators_stay_refused_until_the_cluster_leaves_the_domain() {
    let mut cluster = TestCluster::new(REPLAY_CACHE);
    for second in 0..17_000 {
        assert_eq!(cluster.record(1, NOW + second, 7), Outcome::Done);
    }
    cluster.restore_from_snapshot();
    assert_eq!(cluster.record(2, NOW, 7), Outcome::Refused(CommandRefusal::AccessDenied));
    assert_eq!(cluster.apply(1, Command::SetDomain { settings: None }), Outcome::Done);
    assert_eq!(cluster.record(2, NOW, 8), Outcome::Done);
    assert_eq!(cluster.record(2, NOW + 16_999, 7), Outcome::Refused(CommandRefusal::Exists));
}
