//! Several hosts serve a volume only after they have passed the coherence test.

mod common;

use holdfast_machine::command::{
    ClusterCommand, CoherenceResult, Command, FenceProof, NodeIdentity,
};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, limits};
use holdfast_machine::version::{NEWEST, RELEASE_0_2};
use holdfast_proto::types::{Guid, NodeId, VolumeId};

use common::{apply_as, bootstrap, through_snapshot};

const VOLUME: VolumeId = VolumeId(1);

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
    /// Saves time in a test with thousands of commands.
    skips_snapshots: bool,
}

impl TestCluster {
    /// A new cluster with a node on each of these hosts. Only the first version is active.
    fn new(hosts: &[&str]) -> TestCluster {
        let mut cluster = TestCluster::default();
        assert_eq!(cluster.apply(1, bootstrap()), Outcome::Done);
        for (node, host) in (1..).zip(hosts) {
            cluster.join(node, host);
        }
        cluster
    }

    /// Like [`TestCluster::new`], with the newest version. All nodes have the volume.
    fn with_volume(hosts: &[&str]) -> TestCluster {
        let mut cluster = TestCluster::new(hosts);
        cluster.activate_version(NEWEST);
        for node in 1..=hosts.len() as u64 {
            assert_eq!(cluster.report_volume(node, VOLUME), Outcome::Done);
        }
        cluster
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, node, command);
        if !self.skips_snapshots {
            self.state = through_snapshot(&self.state);
        }
        outcome
    }

    fn join(&mut self, node: u64, host: &str) {
        let boot_id = host.to_owned();
        let identity = NodeIdentity { machine_version: NEWEST, boot_id, ..NodeIdentity::default() };
        let join = Command::Cluster(ClusterCommand::JoinNode {
            node: NodeId(node),
            identity,
            proof: FenceProof::Rejoined,
        });
        assert!(matches!(self.apply(node, join), Outcome::Joined { .. }));
    }

    fn activate_version(&mut self, version: u32) {
        assert_eq!(
            self.apply(1, Command::Cluster(ClusterCommand::ActivateVersion { version })),
            Outcome::Done
        );
    }

    fn report_volume(&mut self, node: u64, volume: VolumeId) -> Outcome {
        self.apply(node, Command::Cluster(ClusterCommand::RecordCoherence { volume, result: None }))
    }

    fn record_result(&mut self, node: u64, partner: u64, passed: bool) -> Outcome {
        let result =
            Some(CoherenceResult { partner: NodeId(partner), passed, has_other_storage: false });
        self.apply(
            node,
            Command::Cluster(ClusterCommand::RecordCoherence { volume: VOLUME, result }),
        )
    }

    fn record_other_storage(&mut self, node: u64, partner: u64) -> Outcome {
        let result =
            CoherenceResult { partner: NodeId(partner), passed: false, has_other_storage: true };
        self.apply(
            node,
            Command::Cluster(ClusterCommand::RecordCoherence {
                volume: VOLUME,
                result: Some(result),
            }),
        )
    }

    fn leave(&mut self, node: u64) {
        let incarnation = self.state.node(NodeId(node)).unwrap().node_incarnation(NodeId(node));
        assert_eq!(
            self.apply(node, Command::Cluster(ClusterCommand::LeaveNode { incarnation })),
            Outcome::Done
        );
    }

    fn record_guid(&mut self, node: u64, guid: u8) {
        let record = Command::Cluster(ClusterCommand::RecordVolumeGuid {
            volume: VOLUME,
            guid: Guid([guid; 16]),
            replace: true,
        });
        assert_eq!(self.apply(node, record), Outcome::Done);
    }

    fn serving(&self, volume: VolumeId) -> Vec<u64> {
        let nodes = self.state.nodes().map(|(node, _)| node);
        nodes.filter(|node| self.state.may_serve_volume(volume, *node)).map(|node| node.0).collect()
    }
}

#[test]
fn nodes_on_one_host_need_no_test() {
    assert_eq!(TestCluster::new(&["a", "a", "a"]).serving(VOLUME), [1, 2, 3]);
    assert_eq!(TestCluster::with_volume(&["a", "a", "a"]).serving(VOLUME), [1, 2, 3]);
}

#[test]
fn an_untested_volume_is_served_by_the_host_of_the_oldest_incarnation() {
    let mut cluster = TestCluster::with_volume(&["a", "b", "a"]);
    assert_eq!(cluster.serving(VOLUME), [1, 3]);
    cluster.join(1, "a");
    assert_eq!(cluster.serving(VOLUME), [2]);
}

#[test]
fn a_volume_that_is_added_is_served_by_a_node_that_has_it() {
    let mut cluster = TestCluster::with_volume(&["a", "b"]);
    assert_eq!(cluster.serving(VolumeId(2)), [0; 0]);
    cluster.report_volume(2, VolumeId(2));
    assert_eq!(cluster.serving(VolumeId(2)), [2]);
}

#[test]
fn a_host_serves_from_its_first_success_until_its_next_failure() {
    let mut cluster = TestCluster::with_volume(&["a", "b", "c"]);
    assert_eq!(
        cluster.record_result(2, 3, true),
        Outcome::Refused(CommandRefusal::NotFound),
        "3 does not serve"
    );
    assert_eq!(cluster.record_result(2, 2, true), Outcome::Refused(CommandRefusal::NotFound));
    assert_eq!(cluster.record_result(2, 1, true), Outcome::Done);
    assert_eq!(cluster.record_result(3, 1, false), Outcome::Done);
    assert_eq!(cluster.serving(VOLUME), [1, 2]);
    cluster.join(1, "a, booted again");
    assert_eq!(cluster.report_volume(1, VOLUME), Outcome::Done);
    assert_eq!(cluster.serving(VOLUME), [1, 2]);
    assert_eq!(cluster.record_result(1, 2, false), Outcome::Done);
    assert_eq!(cluster.record_result(2, 1, false), Outcome::Refused(CommandRefusal::NotFound));
    assert_eq!(cluster.serving(VOLUME), [2]);
}

#[test]
fn an_updated_cluster_goes_on_serving_its_volumes_but_not_new_ones() {
    let mut cluster = TestCluster::new(&["a", "b"]);
    cluster.activate_version(RELEASE_0_2);
    cluster.apply(
        1,
        Command::Cluster(ClusterCommand::RecordVolumeGuid {
            volume: VOLUME,
            guid: Guid([7; 16]),
            replace: false,
        }),
    );
    cluster.activate_version(NEWEST);
    for node in [1, 2] {
        cluster.report_volume(node, VOLUME);
        cluster.report_volume(node, VolumeId(2));
    }
    assert_eq!(cluster.record_result(2, 1, false), Outcome::Done);
    assert_eq!(cluster.serving(VOLUME), [1, 2]);
    assert_eq!(cluster.serving(VolumeId(2)), [1]);
}

#[test]
fn a_host_with_a_copy_does_not_inherit_the_volume() {
    let mut cluster = TestCluster::with_volume(&["a", "b"]);
    assert_eq!(cluster.record_other_storage(2, 1), Outcome::Done);
    assert_eq!(cluster.record_other_storage(1, 2), Outcome::Refused(CommandRefusal::NotFound));
    cluster.join(1, "a");
    assert_eq!(cluster.serving(VOLUME), [1], "the other host has restarted");
    cluster.leave(1);
    assert_eq!(cluster.serving(VOLUME), [0; 0], "the other host is gone");
    cluster.join(2, "b, booted again");
    assert_eq!(cluster.serving(VOLUME), [0; 0]);
    cluster.join(1, "a");
    assert_eq!(cluster.record_result(2, 1, true), Outcome::Done);
    assert_eq!(cluster.serving(VOLUME), [1, 2], "the right storage is mounted");
}

#[test]
fn a_copy_is_recorded_after_its_partner_has_gone_and_is_served_once_it_is_adopted() {
    let mut cluster = TestCluster::with_volume(&["a", "b"]);
    cluster.record_guid(1, 1);
    assert_eq!(cluster.record_result(2, 1, true), Outcome::Done);
    cluster.leave(1);
    assert_eq!(cluster.record_other_storage(2, 1), Outcome::Done);
    assert_eq!(cluster.serving(VOLUME), [0; 0]);
    cluster.record_guid(2, 2);
    cluster.join(1, "a");
    assert_eq!(cluster.serving(VOLUME), [2]);
}

#[test]
fn the_number_of_records_is_bounded() {
    let mut cluster = TestCluster::new(&["a"]);
    cluster.activate_version(NEWEST);
    cluster.skips_snapshots = true;
    for volume in 0..limits::COHERENCE_RECORDS as u64 {
        assert_eq!(cluster.report_volume(1, VolumeId(volume)), Outcome::Done);
    }
    let refused = Outcome::Refused(CommandRefusal::InsufficientResources);
    assert_eq!(cluster.report_volume(1, VolumeId(u64::MAX)), refused);
    assert_eq!(cluster.report_volume(1, VOLUME), Outcome::Done);
}
