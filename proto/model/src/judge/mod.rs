//! Decides whether the model can produce a sequence of events.
//!
//! The server takes steps only when a message demands them, because each step that was possible earlier is still
//! possible then. While a history is played, a [`LinearizabilityJudge`] follows a few likely states. One of them is
//! proof enough that the events are right. If none is left, [`LinearizabilityJudge::search_exhaustively`] searches
//! all, and only that can find a violation.

mod exhaustive;
mod likely_state;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::deviation::ModelTolerances;
use crate::event::{HistoryEvent, ServerMessage};
use crate::model::ServerModel;
use crate::operation::HistoryClientId;
use likely_state::LikelyState;

/// States that a search for likely ones visits at most.
const VISITS_MAX: usize = 150;
/// Likely states that a judge keeps.
const STATES_MAX: usize = 24;

/// Why events were not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JudgeRejection {
    /// No server may produce them.
    Impossible,
    /// The search was given up.
    TooManyStates,
}

/// When an exhaustive search is given up.
#[derive(Clone, Copy, Debug)]
pub struct SearchLimits {
    pub states: usize,
    /// The cost of a state varies a thousandfold. In the simulator no time passes during a search.
    pub duration: Duration,
}

/// Whether the server owes its clients a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerActivity {
    /// The server has sent everything.
    Idle,
    /// The server may send more, but need not.
    Uncertain,
    /// The server must send more.
    Busy,
}

/// The steps of the server that a search follows.
type SuccessorFn = for<'a> fn(&'a LikelyState, &ModelTolerances) -> &'a [LikelyState];

#[derive(Clone, Debug)]
pub struct LinearizabilityJudge {
    tolerances: ModelTolerances,
    /// Never empty. Those that need the fewest steps come first.
    states: Vec<LikelyState>,
    searched_states: usize,
}

impl LinearizabilityJudge {
    /// A judge for a server with an empty directory.
    pub fn new(tolerances: ModelTolerances) -> LinearizabilityJudge {
        LinearizabilityJudge {
            tolerances,
            states: vec![LikelyState::default()],
            searched_states: 0,
        }
    }

    /// Judges a whole sequence of events, after which the server has sent all that it owes.
    ///
    /// # Errors
    /// The model cannot produce the events, or the search reaches one of its limits.
    pub fn search_exhaustively(
        tolerances: ModelTolerances,
        events: &[HistoryEvent],
        limits: SearchLimits,
    ) -> Result<LinearizabilityJudge, JudgeRejection> {
        let (state, searched_states) = exhaustive::final_state(&tolerances, events, limits)?;
        Ok(LinearizabilityJudge { tolerances, states: vec![state.into()], searched_states })
    }

    /// How many states [`Self::search_exhaustively`] has visited to make this judge.
    pub fn searched_states(&self) -> usize {
        self.searched_states
    }

    /// Processes the next event. False, and nothing changes, if no likely state leads to it.
    pub fn observe(&mut self, event: &HistoryEvent) -> bool {
        self.advance(|state| state_after(&state.model, event), |model| can_follow(model, event))
    }

    /// Assumes that the server has sent everything. False if that is not likely.
    pub fn assume_quiescent(&mut self) -> bool {
        let tolerances = self.tolerances.clone();
        self.advance(
            |state| state.is_quiescent(&tolerances).then(|| state.model.clone()),
            ServerModel::has_no_due_message,
        )
    }

    /// Whether a further message is due.
    pub fn activity(&self) -> ServerActivity {
        let mut can_send = false;
        let mut can_be_quiescent = false;
        self.search(LikelyState::due_successors, |state| {
            can_send |= !state.model.outbox().is_empty();
            can_be_quiescent = can_be_quiescent || state.is_quiescent(&self.tolerances);
            state.model.has_no_due_message() && !(can_send && can_be_quiescent)
        });
        match (can_be_quiescent, can_send) {
            (false, _) => ServerActivity::Busy,
            (true, true) => ServerActivity::Uncertain,
            (true, false) => ServerActivity::Idle,
        }
    }

    /// The messages that the server is likely to send next.
    pub fn likely_messages(&self) -> BTreeSet<(HistoryClientId, ServerMessage)> {
        let mut messages = BTreeSet::new();
        self.search(LikelyState::due_successors, |state| {
            messages.extend(state.model.outbox().iter().cloned());
            true
        });
        messages
    }

    /// One of the states in which the server can be.
    pub fn any_state(&self) -> &ServerModel {
        &self.states[0].model
    }

    /// Replaces the states by the results of `goal` for the nearest ones that have any. Steps that the server may leave
    /// out are tried only if the others do not suffice. `may_follow` prunes the search.
    fn advance(
        &mut self,
        goal: impl Fn(&LikelyState) -> Option<ServerModel>,
        may_follow: impl Fn(&ServerModel) -> bool,
    ) -> bool {
        for successors in [LikelyState::due_successors, LikelyState::successors] {
            let mut reached = Vec::new();
            self.search(successors, |state| match goal(state) {
                Some(next) => {
                    if reached.len() < STATES_MAX && !reached.contains(&next) {
                        reached.push(next);
                    }
                    false
                }
                None => reached.len() < STATES_MAX && may_follow(&state.model),
            });
            if !reached.is_empty() {
                self.states = reached.into_iter().map(LikelyState::from).collect();
                return true;
            }
        }
        false
    }

    /// Visits the states breadth first, and the successors of those for which `visit` returns true.
    fn search(&self, successors: SuccessorFn, mut visit: impl FnMut(&LikelyState) -> bool) {
        let expanded = self.states.iter().filter(|state| visit(state));
        let mut queue: VecDeque<&LikelyState> =
            expanded.flat_map(|state| successors(state, &self.tolerances)).collect();
        let mut visited = BTreeSet::new();
        while visited.len() < VISITS_MAX
            && let Some(state) = queue.pop_front()
        {
            if visited.insert(&state.model) && visit(state) && queue.len() < VISITS_MAX {
                queue.extend(successors(state, &self.tolerances));
            }
        }
    }
}

/// The state after an event. None if the server must first take a step.
fn state_after(model: &ServerModel, event: &HistoryEvent) -> Option<ServerModel> {
    let changed = |change: &dyn Fn(&mut ServerModel)| {
        let mut next = model.clone();
        change(&mut next);
        Some(next)
    };
    match event {
        HistoryEvent::Sent(client, id, operation) => {
            changed(&|next| next.submit(*client, *id, operation.clone()))
        }
        HistoryEvent::Compounded(compound) => changed(&|next| next.join_compound(*compound)),
        HistoryEvent::UsedOldFileId(id) => changed(&|next| next.mark_old_file_id(*id)),
        HistoryEvent::Cancelled(_, id) => changed(&|next| next.cancel(*id)),
        HistoryEvent::RecycleBinRead(files) => {
            (model.recycled_files() == *files).then(|| model.clone())
        }
        HistoryEvent::SessionAtRisk(client) => changed(&|next| next.put_session_at_risk(*client)),
        HistoryEvent::Disconnected(client) => changed(&|next| next.disconnect(*client)),
        HistoryEvent::Received(client, message) => model.deliver(*client, message),
        HistoryEvent::Watching(_, handle) => model.is_watching(*handle).then(|| model.clone()),
    }
}

/// False if no further step can lead to the event.
fn can_follow(model: &ServerModel, event: &HistoryEvent) -> bool {
    match event {
        HistoryEvent::Received(_, ServerMessage::Response(request, _)) => {
            model.is_pending(*request)
        }
        _ => true,
    }
}
