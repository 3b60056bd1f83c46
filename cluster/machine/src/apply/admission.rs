//! Decides whether an entry is carried out: whether its submitter may submit it, and whether it was carried out before.

use std::sync::Arc;

use super::*;
use crate::planted::{self, PlantedBug};
use crate::state::{SubmitLookup, limits};

/// The decision whether an entry is carried out.
pub(super) enum Admission {
    /// The entry is carried out.
    Carry,
    /// The entry was carried out before, with this outcome.
    Repeat(Arc<Outcome>),
    Refuse(Refusal),
}

impl Transition<'_> {
    pub(super) fn admit(&self, command: &Command) -> Admission {
        match command {
            // Any node may submit a tick, and carrying it out twice changes nothing.
            Command::Tick => return Admission::Carry,
            // `join_node` recognizes a repeated join by the random number of its boot.
            Command::JoinNode { node, .. } if *node == self.submit.node => return Admission::Carry,
            Command::JoinNode { .. } => return Admission::Refuse(Refusal::InvalidParameter),
            _ => {}
        }
        if self.submit.incarnation.0 == 0 {
            return match command.is_administrative() {
                true => Admission::Carry,
                false => Admission::Refuse(Refusal::NodeGone),
            };
        }
        if !self.state.counts(self.submitter()) {
            sometimes!("submit_of_a_life_that_is_over");
            return Admission::Refuse(Refusal::NodeGone);
        }
        let Some(window) = self.state.windows.get(&self.submitter()) else {
            return Admission::Carry;
        };
        match window.look_up(self.submit.sequence) {
            SubmitLookup::New => Admission::Carry,
            SubmitLookup::Repeat(outcome) => {
                sometimes!("submit_carried_out_before");
                Admission::Repeat(outcome)
            }
            SubmitLookup::Forgotten => Admission::Refuse(Refusal::InsufficientResources),
        }
    }

    /// Keeps the outcome for a repeat of the same submit.
    pub(super) fn remember(&mut self, command: &Command, outcome: &Outcome) {
        let life = self.submitter();
        let is_refused = matches!(outcome, Outcome::Refused(_));
        let repeatable = matches!(command, Command::Tick | Command::JoinNode { .. })
            || is_refused && planted::is(PlantedBug::RefusalForgotten);
        // A decision of the node alone is never submitted again.
        if repeatable || self.trace.is_some() || !self.state.counts(life) {
            return;
        }
        debug_assert!(self.state.windows.len() <= limits::NODES);
        let window = self.state.windows.entry(life).or_default();
        window.record(self.submit.sequence, outcome.clone());
    }
}
