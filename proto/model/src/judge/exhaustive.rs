//! The exhaustive search for an order of the server's steps that explains a whole sequence of events.
//!
//! The search is depth first, and visits each pair of an event and a state only once. Knowing the later events
//! prunes it: the server cannot have sent a message that no client receives.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::NtStatus;
use tokio::time::Instant;

use super::{JudgeRejection, LikelyState, SearchLimits, can_follow, state_after};
use crate::deviation::ModelTolerances;
use crate::event::{HistoryEvent, HistoryRequestId, ModelResponse, ServerMessage};
use crate::model::ServerModel;
use crate::operation::{ClientOperation, HistoryClientId};

/// A state in which the server is after `events`, and owes nothing more. Also the number of states that were visited.
pub(super) fn final_state(
    tolerances: &ModelTolerances,
    events: &[HistoryEvent],
    limits: SearchLimits,
) -> Result<(ServerModel, usize), JudgeRejection> {
    let started_at = Instant::now();
    let responses = responses_by_request(events);
    let mut visited = BTreeSet::new();
    let mut stack = vec![(0, ServerModel::default())];
    while let Some((index, model)) = stack.pop() {
        let event = events.get(index);
        match event.map(|event| state_after(&model, event)) {
            Some(Some(next)) => {
                stack.push((index + 1, next));
                continue;
            }
            None if LikelyState::from(model.clone()).is_quiescent(tolerances) => {
                return Ok((model, visited.len()));
            }
            Some(None) | None => {}
        }
        let node = (index, model);
        if visited.contains(&node) || event.is_some_and(|event| !can_follow(&node.1, event)) {
            continue;
        }
        if visited.len() == limits.states || started_at.elapsed() >= limits.duration {
            return Err(JudgeRejection::TooManyStates);
        }
        let model = &node.1;
        let is_possible = |next: &ServerModel| {
            next.outbox().iter().all(|(to, sent)| {
                match find_delivery(*to, sent, &events[index..]) {
                    MessageDelivery::Consistent => true,
                    MessageDelivery::Contradicted => false,
                    MessageDelivery::Unobserved => {
                        next.may_withhold(sent)
                            || next.may_discard(sent, operations(&events[index..]))
                    }
                }
            })
        };
        let mut successors = model.successors(tolerances);
        successors.retain(|next| creates_match(next, &responses) && is_possible(next));
        // A step that only reads loses nothing by being taken now, so the alternatives need not be tried.
        if let Some(position) = successors.iter().position(|next| model.has_only_observed(next)) {
            successors = vec![successors.swap_remove(position)];
        }
        // The step that brings the next event nearest is tried first.
        successors.sort_by_cached_key(|next| match event {
            Some(HistoryEvent::Received(_, ServerMessage::Response(request, _))) => {
                next.progress(*request)
            }
            Some(event) => usize::from(state_after(next, event).is_some()),
            None => 0,
        });
        stack.extend(successors.into_iter().map(|next| (index, next)));
        visited.insert(node);
    }
    Err(JudgeRejection::Impossible)
}

fn operations(events: &[HistoryEvent]) -> impl Iterator<Item = &ClientOperation> {
    events.iter().filter_map(|event| match event {
        HistoryEvent::Sent(_, _, operation) => Some(operation),
        _ => None,
    })
}

fn responses_by_request(events: &[HistoryEvent]) -> BTreeMap<HistoryRequestId, &ModelResponse> {
    let responses = events.iter().filter_map(|event| match event {
        HistoryEvent::Received(_, ServerMessage::Response(id, response)) => Some((*id, response)),
        _ => None,
    });
    responses.collect()
}

/// False if a CREATE has done something else than its response will say.
fn creates_match(
    model: &ServerModel,
    responses: &BTreeMap<HistoryRequestId, &ModelResponse>,
) -> bool {
    model.performed_creates().all(|(id, handle)| match responses.get(&id) {
        Some(ModelResponse::Opened(grant)) => model.may_describe_as(handle, grant),
        // The end of its session may close the open before the response.
        Some(response) => **response == ModelResponse::Status(NtStatus::FILE_CLOSED),
        None => true,
    })
}

/// What the rest of a history shows about a message that the model has sent.
enum MessageDelivery {
    /// The client receives the message, or leaves its connection before it could.
    Consistent,
    /// The client receives another response to the same request.
    Contradicted,
    /// No event decides it.
    Unobserved,
}

fn find_delivery(
    client: HistoryClientId,
    sent: &ServerMessage,
    events: &[HistoryEvent],
) -> MessageDelivery {
    let decide = |event: &HistoryEvent| match (event, sent) {
        (HistoryEvent::Received(to, received), _) if *to == client && sent.admits(received) => {
            Some(MessageDelivery::Consistent)
        }
        (
            HistoryEvent::Received(_, ServerMessage::Response(answered, _)),
            ServerMessage::Response(request, _),
        ) if answered == request => Some(MessageDelivery::Contradicted),
        (HistoryEvent::Disconnected(leaving), _) if *leaving == client => {
            Some(MessageDelivery::Consistent)
        }
        (HistoryEvent::Sent(leaving, _, operation), _)
            if *leaving == client && operation.concerns_session() =>
        {
            Some(MessageDelivery::Consistent)
        }
        _ => None,
    };
    events.iter().find_map(decide).unwrap_or(MessageDelivery::Unobserved)
}
