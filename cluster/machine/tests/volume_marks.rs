//! The GUID of a volume's id file is kept in snapshots, and until it is replaced explicitly.

mod common;

use holdfast_machine::command::{ClusterCommand, Command};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::{ClusterState, limits};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::{Guid, VolumeId};

use common::{apply_as, bootstrap, join_command, through_snapshot};

#[derive(Default)]
struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    /// A new cluster with one node. Only the first version is active.
    fn new() -> TestCluster {
        let mut cluster = TestCluster::default();
        assert_eq!(cluster.apply(bootstrap()), Outcome::Done);
        assert!(matches!(cluster.apply(join_command(1)), Outcome::Joined { .. }));
        cluster
    }

    /// Applies a command after encoding and decoding it, and continues with the state that a snapshot restores.
    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, 1, command);
        self.state = through_snapshot(&self.state);
        outcome
    }

    fn record_guid(&mut self, volume: u64, guid: u8, replace: bool) -> Outcome {
        self.apply(Command::Cluster(ClusterCommand::RecordVolumeGuid {
            volume: VolumeId(volume),
            guid: Guid([guid; 16]),
            replace,
        }))
    }
}

#[test]
fn the_first_mark_of_a_volume_counts_until_it_is_replaced() {
    let mut cluster = TestCluster::new();

    assert_eq!(
        cluster.apply(Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST })),
        Outcome::Done
    );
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
        cluster.apply(bootstrap()),
        Outcome::Done,
        "a cluster that has volume GUIDs is still the same cluster"
    );
}

#[test]
fn the_number_of_marks_is_bounded() {
    let mut cluster = TestCluster::new();
    cluster.apply(Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST }));
    for volume in 0..limits::VOLUME_GUIDS as u64 {
        assert_eq!(cluster.record_guid(volume, 1, false), Outcome::Done);
    }
    assert_eq!(
        cluster.record_guid(9_999, 1, false),
        Outcome::Refused(CommandRefusal::InsufficientResources)
    );
    assert_eq!(cluster.record_guid(5, 2, true), Outcome::Done);
}
