//! One replica, and the numbers of its entries and submits.

use std::sync::Arc;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, NodeIncarnation, SubmitId};
use holdfast_cluster::encoding::{decode_snapshot, encode_snapshot};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ApplyResult, ClusterState, CommandEntry};
use holdfast_proto::types::{Incarnation, NodeId};

#[derive(Clone, Default)]
pub struct ReplicatedLog {
    pub state: Arc<ClusterState>,
    pub index: u64,
    sequence: u64,
}

impl ReplicatedLog {
    /// The latest incarnation of a node.
    pub fn incarnation_of(&self, node: NodeId) -> NodeIncarnation {
        self.state.node(node).map_or(before_join(node), |record| record.node_incarnation(node))
    }

    pub fn new_entry(&mut self, submitter: NodeIncarnation, command: Command) -> CommandEntry {
        self.sequence += 1;
        let NodeIncarnation { node, number: incarnation } = submitter;
        let submit = SubmitId { node, incarnation, sequence: self.sequence };
        CommandEntry { elapsed_nanos: 0, submit, command }
    }

    /// Applies a new entry at once.
    pub fn submit(&mut self, submitter: NodeIncarnation, command: Command) -> Outcome {
        let entry = self.new_entry(submitter, command);
        self.apply(&entry).outcome
    }

    pub fn apply(&mut self, entry: &CommandEntry) -> ApplyResult {
        self.index += 1;
        Arc::make_mut(&mut self.state).apply(self.index, entry)
    }
}

/// How a node submits until it has joined.
pub fn before_join(node: NodeId) -> NodeIncarnation {
    NodeIncarnation { node, number: Incarnation(0) }
}

pub fn submitter_of(submit: SubmitId) -> NodeIncarnation {
    NodeIncarnation { node: submit.node, number: submit.incarnation }
}

pub fn check_snapshot(state: &ClusterState) -> Result<()> {
    ensure!(
        decode_snapshot(&encode_snapshot(state))? == *state,
        "a snapshot restores another state"
    );
    Ok(())
}
