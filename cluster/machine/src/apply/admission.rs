//! Decides whether an entry is carried out: whether its submitter may submit it, and whether it was carried out before.

use std::sync::Arc;

use super::*;
use crate::state::{SubmitLookup, limits};

/// The decision whether an entry is carried out.
pub(super) enum EntryAdmission {
    /// The entry is carried out.
    Execute,
    /// The entry was carried out before, with this outcome.
    Repeat(Arc<Outcome>),
    Refuse(CommandRefusal),
}

impl StateTransition<'_> {
    pub(super) fn admit(&self, command: &Command) -> EntryAdmission {
        match command {
            // Any node may submit a tick, and carrying it out twice changes nothing.
            Command::Tick => return EntryAdmission::Execute,
            // `join_node` recognizes a repeated join by the random number of its boot.
            Command::Cluster(ClusterCommand::JoinNode { node, .. })
                if *node == self.submit.node =>
            {
                return EntryAdmission::Execute;
            }
            Command::Cluster(ClusterCommand::JoinNode { .. }) => {
                return EntryAdmission::Refuse(CommandRefusal::InvalidParameter);
            }
            _ => {}
        }
        if self.submit.incarnation.0 == 0 {
            return match command.is_administrative() {
                true => EntryAdmission::Execute,
                false => EntryAdmission::Refuse(CommandRefusal::NodeGone),
            };
        }
        if !self.state.is_active(self.submitter()) {
            sometimes!("submit_of_a_life_that_is_over");
            return EntryAdmission::Refuse(CommandRefusal::NodeGone);
        }
        let Some(history) = self.state.submit_histories.get(&self.submitter()) else {
            return EntryAdmission::Execute;
        };
        match history.look_up(self.submit.sequence) {
            SubmitLookup::New => EntryAdmission::Execute,
            SubmitLookup::Repeat(outcome) => {
                sometimes!("submit_carried_out_before");
                EntryAdmission::Repeat(outcome)
            }
            SubmitLookup::Forgotten => {
                EntryAdmission::Refuse(CommandRefusal::InsufficientResources)
            }
        }
    }

    /// Keeps the outcome for a repeat of the same submit.
    pub(super) fn record_outcome(&mut self, command: &Command, outcome: &Outcome) {
        let incarnation = self.submitter();
        let repeatable =
            matches!(command, Command::Tick | Command::Cluster(ClusterCommand::JoinNode { .. }));
        // A delegated step is never submitted again.
        if repeatable || self.write_set.is_some() || !self.state.is_active(incarnation) {
            return;
        }
        invariant!(
            self.state.submit_histories.len() <= limits::NODES,
            "only active nodes have a submit history"
        );
        let history = self.state.submit_histories.entry(incarnation).or_default();
        history.record(self.submit.sequence, outcome.clone());
    }
}
