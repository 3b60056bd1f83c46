//! Modes and directory leases of a share wait for their version, are checked, and survive a snapshot.

mod common;

use holdfast_machine::command::{
    Command, DirectoryLeases, FenceProof, NodeIdentity, ShareSettings,
};
use holdfast_machine::outcome::{CommandRefusal, Outcome};
use holdfast_machine::state::ClusterState;
use holdfast_machine::version::HOST_ACCESS;
use holdfast_proto::types::NodeId;

use common::{apply_as, bootstrap, through_snapshot};

const NODE: NodeId = NodeId(1);

#[derive(Default)]
struct TestReplica {
    state: ClusterState,
    index: u64,
}

impl TestReplica {
    fn at_version(version: u32) -> TestReplica {
        let mut replica = TestReplica::default();
        replica.apply(bootstrap());
        let identity = NodeIdentity { machine_version: version, ..NodeIdentity::default() };
        replica.apply(Command::JoinNode { node: NODE, identity, proof: FenceProof::Rejoined });
        assert_eq!(replica.apply(Command::ActivateVersion { version }), Outcome::Done);
        replica
    }

    /// Applies the decoded entry, and continues with the state that a snapshot restores.
    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, NODE.0, command);
        self.state = through_snapshot(&self.state);
        outcome
    }
}

fn share() -> ShareSettings {
    ShareSettings { name: "inbox".to_owned(), ..ShareSettings::default() }
}

#[test]
fn host_settings_are_stored_once_their_version_has_begun() {
    for settings in [
        ShareSettings { file_mode: Some(0o660), ..share() },
        ShareSettings { directory_mode: Some(0o750), ..share() },
        ShareSettings { directory_leases: DirectoryLeases::Always, ..share() },
        ShareSettings { directory_leases: DirectoryLeases::Never, ..share() },
    ] {
        let put = Command::PutShare { settings: settings.clone(), replace: false };
        let import = Command::ImportShare {
            settings: settings.clone(),
            entries: Vec::new(),
            audit: 0,
            replace: false,
        };
        for command in [put, import] {
            let refused = TestReplica::at_version(HOST_ACCESS - 1).apply(command.clone());
            assert_eq!(refused, Outcome::Refused(CommandRefusal::OldVersion));
            let mut replica = TestReplica::at_version(HOST_ACCESS);
            assert_eq!(replica.apply(command), Outcome::Done);
            assert_eq!(replica.state.share_by_name("inbox").unwrap().settings, settings);
        }
    }
}

#[test]
fn modes_with_special_bits_or_without_the_owner_are_refused() {
    let mut replica = TestReplica::at_version(HOST_ACCESS);
    for settings in [
        ShareSettings { file_mode: Some(0o4755), ..share() },
        ShareSettings { file_mode: Some(0o440), ..share() },
        ShareSettings { directory_mode: Some(0o2770), ..share() },
        ShareSettings { directory_mode: Some(0o660), ..share() },
    ] {
        let outcome = replica.apply(Command::PutShare { settings, replace: false });
        assert_eq!(outcome, Outcome::Refused(CommandRefusal::InvalidParameter));
    }
}
