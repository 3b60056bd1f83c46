//! Tries commands without changing the cluster.

use holdfast_cluster::command::{ClusterCommand, SubmitId};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ClusterState, CommandEntry};
use holdfast_proto::types::Incarnation;

/// A copy of the state, on which commands are tried.
pub struct DryRun {
    pub state: ClusterState,
    /// The index of the last entry, far above those of the log.
    index: u64,
}

impl DryRun {
    pub fn new(state: &ClusterState) -> DryRun {
        DryRun { state: state.clone(), index: u64::MAX / 2 }
    }

    pub fn apply(&mut self, command: &ClusterCommand) -> Result<(), CommandRefusal> {
        if command.required_version() > self.state.version() {
            return Err(CommandRefusal::OldVersion);
        }
        self.index += 1;
        let node = self.state.nodes().next().map(|(node, _)| node).unwrap_or_default();
        let submit = SubmitId { node, incarnation: Incarnation(0), sequence: self.index };
        let entry = CommandEntry { elapsed_nanos: 0, submit, command: command.clone().into() };
        match self.state.apply(self.index, &entry).outcome {
            // The node recalls delegations when it submits the command.
            Outcome::Refused(CommandRefusal::Delegated) => Ok(()),
            Outcome::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    }
}
