//! A cluster of one node at a chosen version.

use holdfast_machine::command::{ClusterCommand, Command, FenceProof, NodeIdentity};
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::ClusterState;
use holdfast_proto::types::NodeId;

use super::{apply_as, bootstrap, through_snapshot};

const NODE: NodeId = NodeId(1);

#[derive(Default)]
pub struct TestReplica {
    pub state: ClusterState,
    index: u64,
}

impl TestReplica {
    pub fn at_version(version: u32) -> TestReplica {
        let mut replica = TestReplica::default();
        replica.apply(bootstrap());
        let identity = NodeIdentity { machine_version: version, ..NodeIdentity::default() };
        replica.apply(Command::Cluster(ClusterCommand::JoinNode {
            node: NODE,
            identity,
            proof: FenceProof::Rejoined,
        }));
        assert_eq!(
            replica.apply(Command::Cluster(ClusterCommand::ActivateVersion { version })),
            Outcome::Done
        );
        replica
    }

    /// Applies the decoded entry, and continues with the state that a snapshot restores.
    pub fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let outcome = apply_as(&mut self.state, self.index, NODE.0, command);
        self.state = through_snapshot(&self.state);
        outcome
    }
}
