//! Decides whether the model can produce a sequence of events.
//!
//! The server takes steps only when a message demands them, because each step that was possible earlier is still
//! possible then. While a history is played, a [`Judge`] follows a few likely states. One of them is proof enough that
//! the events are right. If none is left, [`Judge::with_hindsight`] searches all, and only that can find a violation.

mod hindsight;

use std::collections::{BTreeSet, VecDeque};

use crate::deviation::Tolerances;
use crate::event::{Event, Message};
use crate::model::Model;
use crate::operation::ClientId;

/// States that a search for likely ones visits at most.
const VISITS_MAX: usize = 150;
/// Likely states that a judge keeps.
const STATES_MAX: usize = 24;

/// Why events were not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// No server may produce them.
    Impossible,
    /// The search was given up.
    TooManyStates,
}

/// Whether the server owes its clients a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    /// The server has sent everything.
    Idle,
    /// The server may send more, but need not.
    Uncertain,
    /// The server must send more.
    Busy,
}

/// The steps of the server that a search follows.
type Successors = fn(&Model, &Tolerances) -> Vec<Model>;

#[derive(Clone, Debug)]
pub struct Judge {
    tolerances: Tolerances,
    /// Never empty. Those that need the fewest steps come first.
    states: Vec<Model>,
}

impl Judge {
    /// A judge for a server with an empty directory.
    pub fn new(tolerances: Tolerances) -> Judge {
        Judge { tolerances, states: vec![Model::default()] }
    }

    /// Judges a whole sequence of events, after which the server has sent all that it owes.
    ///
    /// # Errors
    /// The model cannot produce the events, or the search would visit more than `states_max` states.
    pub fn with_hindsight(
        tolerances: Tolerances,
        events: &[Event],
        states_max: usize,
    ) -> Result<Judge, Rejection> {
        let states = vec![hindsight::final_state(&tolerances, events, states_max)?];
        Ok(Judge { tolerances, states })
    }

    /// Takes the next event. False, and nothing changes, if no likely state leads to it.
    pub fn observe(&mut self, event: &Event) -> bool {
        self.advance(|model| state_after(model, event), |model| can_follow(model, event))
    }

    /// Assumes that the server has sent everything. False if that is not likely.
    pub fn rest(&mut self) -> bool {
        let tolerances = self.tolerances.clone();
        self.advance(
            |model| is_resting(model, &tolerances).then(|| model.clone()),
            Model::is_silent,
        )
    }

    /// Whether a further message is due.
    pub fn activity(&self) -> Activity {
        let mut can_send = false;
        let mut can_rest = false;
        self.search(Model::due_successors, |model| {
            can_send |= !model.outbox().is_empty();
            can_rest = can_rest || is_resting(model, &self.tolerances);
            model.is_silent() && !(can_send && can_rest)
        });
        match (can_rest, can_send) {
            (false, _) => Activity::Busy,
            (true, true) => Activity::Uncertain,
            (true, false) => Activity::Idle,
        }
    }

    /// The messages that the server is likely to send next.
    pub fn likely_messages(&self) -> BTreeSet<(ClientId, Message)> {
        let mut messages = BTreeSet::new();
        self.search(Model::due_successors, |model| {
            messages.extend(model.outbox().iter().cloned());
            true
        });
        messages
    }

    /// One of the states in which the server can be.
    pub fn any_state(&self) -> &Model {
        &self.states[0]
    }

    /// Replaces the states by the results of `goal` for the nearest ones that have any. Steps that the server may leave
    /// out are tried only if the others do not suffice. `may_follow` prunes the search.
    fn advance(
        &mut self,
        goal: impl Fn(&Model) -> Option<Model>,
        may_follow: impl Fn(&Model) -> bool,
    ) -> bool {
        for successors in [Model::due_successors, Model::successors] {
            let mut reached = Vec::new();
            self.search(successors, |model| match goal(model) {
                Some(next) => {
                    if reached.len() < STATES_MAX && !reached.contains(&next) {
                        reached.push(next);
                    }
                    false
                }
                None => reached.len() < STATES_MAX && may_follow(model),
            });
            if !reached.is_empty() {
                self.states = reached;
                return true;
            }
        }
        false
    }

    /// Visits the states breadth first, and the successors of those for which `visit` returns true.
    fn search(&self, successors: Successors, mut visit: impl FnMut(&Model) -> bool) {
        let expanded = self.states.iter().filter(|model| visit(model));
        let mut queue: VecDeque<Model> =
            expanded.flat_map(|model| successors(model, &self.tolerances)).collect();
        let mut visited = BTreeSet::new();
        while visited.len() < VISITS_MAX
            && let Some(model) = queue.pop_front()
        {
            if !visited.contains(&model) {
                if visit(&model) && queue.len() < VISITS_MAX {
                    queue.extend(successors(&model, &self.tolerances));
                }
                visited.insert(model);
            }
        }
    }
}

/// The state after an event. None if the server must first take a step.
fn state_after(model: &Model, event: &Event) -> Option<Model> {
    let changed = |change: &dyn Fn(&mut Model)| {
        let mut next = model.clone();
        change(&mut next);
        Some(next)
    };
    match event {
        Event::Sent(client, id, operation) => {
            changed(&|next| next.submit(*client, *id, operation.clone()))
        }
        Event::Cancelled(_, id) => changed(&|next| next.cancel(*id)),
        Event::Endangered(client) => changed(&|next| next.endanger(*client)),
        Event::Disconnected(client) => changed(&|next| next.disconnect(*client)),
        Event::Received(client, message) => model.deliver(*client, message),
        Event::Watching(_, handle) => model.is_watching(*handle).then(|| model.clone()),
    }
}

/// False if no further step can lead to the event.
fn can_follow(model: &Model, event: &Event) -> bool {
    match event {
        Event::Received(_, Message::Response(request, _)) => model.is_pending(*request),
        _ => true,
    }
}

/// True if the server owes nothing.
fn is_resting(model: &Model, tolerances: &Tolerances) -> bool {
    model.is_silent() && model.due_step(tolerances).is_none()
}
