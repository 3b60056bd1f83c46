//! The mark of a volume is kept in snapshots, and until it is replaced explicitly.

use holdfast_machine::command::{
    ClusterTimers, Command, FenceProof, NodeIdentity, NodeIncarnation, SubmitId,
};
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, CommandEntry, limits};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::{Guid, Incarnation, NodeId, VolumeId};

const NODE: NodeId = NodeId(1);

struct TestCluster {
    state: ClusterState,
    index: u64,
    incarnation: Incarnation,
}

impl TestCluster {
    /// A new cluster with one node. Only the first version has begun.
    fn new() -> TestCluster {
        let number = Incarnation(0);
        let mut cluster =
            TestCluster { state: ClusterState::default(), index: 0, incarnation: number };
        assert_eq!(cluster.bootstrap(), Outcome::Done);
        let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
        let join = Command::JoinNode { node: NODE, identity, proof: FenceProof::Rejoined };
        assert!(!matches!(cluster.apply(join), Outcome::Refused(_)));
        let NodeIncarnation { number, .. } =
            cluster.state.node(NODE).unwrap().node_incarnation(NODE);
        TestCluster { incarnation: number, ..cluster }
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let submit = SubmitId { node: NODE, incarnation: self.incarnation, sequence: self.index };
        let entry = CommandEntry { elapsed_nanos: 0, submit, command };
        let read = decode_entry(&encode_entry(&entry)).unwrap();
        assert_eq!(read, entry);
        let outcome = self.state.apply(self.index, &read).outcome;
        self.state = decode_snapshot(&encode_snapshot(&self.state)).unwrap();
        outcome
    }

    fn record_guid(&mut self, volume: u64, guid: u8, replace: bool) -> Outcome {
        self.apply(Command::RecordVolumeGuid {
            volume: VolumeId(volume),
            guid: Guid([guid; 16]),
            replace,
        })
    }

    fn bootstrap(&mut self) -> Outcome {
        self.apply(Command::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: ClusterTimers::default(),
        })
    }
}

#[test]
fn the_first_mark_of_a_volume_counts_until_it_is_replaced() {
    let mut cluster = TestCluster::new();
    assert_eq!(cluster.record_guid(2, 7, false), Outcome::Refused(CommandRefusal::OldVersion));
    assert_eq!(cluster.apply(Command::ActivateVersion { version: NEWEST }), Outcome::Done);
    assert_eq!(cluster.record_guid(2, 7, false), Outcome::Done);
    assert_eq!(cluster.record_guid(1, 8, false), Outcome::Done);
    assert_eq!(cluster.record_guid(2, 7, false), Outcome::Done, "sent again");
    assert_eq!(cluster.record_guid(2, 9, false), Outcome::Refused(CommandRefusal::Exists));
    let guids =
        |cluster: &TestCluster| [1, 2, 3].map(|volume| cluster.state.volume_guid(VolumeId(volume)));
    assert_eq!(guids(&cluster), [Some(Guid([8; 16])), Some(Guid([7; 16])), None]);
    assert_eq!(cluster.record_guid(2, 9, true), Outcome::Done);
    assert_eq!(guids(&cluster), [Some(Guid([8; 16])), Some(Guid([9; 16])), None]);
    assert_eq!(
        cluster.bootstrap(),
        Outcome::Done,
        "a cluster that has marks is still the same cluster"
    );
}

#[test]
fn the_number_of_marks_is_bounded() {
    let mut cluster = TestCluster::new();
    cluster.apply(Command::ActivateVersion { version: NEWEST });
    for volume in 0..limits::VOLUME_GUIDS as u64 {
        assert_eq!(cluster.record_guid(volume, 1, false), Outcome::Done);
    }
    assert_eq!(
        cluster.record_guid(9_999, 1, false),
        Outcome::Refused(CommandRefusal::InsufficientResources)
    );
    assert_eq!(cluster.record_guid(5, 2, true), Outcome::Done);
}
