//! One atomic step of the server, and the enumeration of its outcomes.

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};

use holdfast_proto::NtStatus;
use holdfast_proto::types::AccessMask;

use super::{PendingRequest, RequestStatus, ServerAction, ServerModel};
use crate::deviation::{Deviation, ModelTolerances};
use crate::event::{HistoryRequestId, ModelResponse, ServerMessage};
use crate::operation::{ClientOperation, HandleOperation, HistoryHandleId};

/// Why a request does not succeed in this step.
pub(super) enum StepInterruption {
    Refused(NtStatus),
    Waits,
    /// The request waits for a client to acknowledge a break.
    AwaitsAcknowledgement,
    /// The request has made or closed this open, and is answered in a further step.
    Performed(HistoryHandleId),
    /// The choices of this step contradict each other.
    Impossible,
}

pub(super) type StepResult<T = ()> = Result<T, StepInterruption>;

pub(super) fn refuse<T>(status: NtStatus) -> StepResult<T> {
    Err(StepInterruption::Refused(status))
}

/// A point at which the server had several alternatives.
struct ChoicePoint {
    taken: usize,
    alternatives: usize,
}

/// What a step can lead to.
#[derive(Default)]
pub(crate) struct StepOutcomes {
    pub changes: Vec<ServerModel>,
    pub may_change_nothing: bool,
}

/// The model as one step changes it.
pub(super) struct ModelStep<'a> {
    model: Cow<'a, ServerModel>,
    pub tolerances: &'a ModelTolerances,
    /// The choices to repeat, and then those that were made anew.
    choices: Vec<ChoicePoint>,
    choices_made: usize,
    /// A failed check was passed over, so the request must fail a later one.
    must_fail: bool,
    /// The step is no outcome if it leaves the model as it is.
    must_change: bool,
}

impl Deref for ModelStep<'_> {
    type Target = ServerModel;

    fn deref(&self) -> &ServerModel {
        &self.model
    }
}

impl DerefMut for ModelStep<'_> {
    fn deref_mut(&mut self) -> &mut ServerModel {
        self.model.to_mut()
    }
}

impl ModelStep<'_> {
    /// The states after `action`. The step is run once for each combination of its choices.
    pub fn outcomes(
        model: &ServerModel,
        tolerances: &ModelTolerances,
        action: ServerAction,
    ) -> StepOutcomes {
        let mut outcomes = StepOutcomes::default();
        let mut choices = Vec::new();
        loop {
            let mut step = ModelStep {
                model: Cow::Borrowed(model),
                tolerances,
                choices,
                choices_made: 0,
                must_fail: false,
                must_change: false,
            };
            match action {
                ServerAction::Serve(request) => step.serve(request),
                ServerAction::Unlink(link) => step.unlink(link),
                ServerAction::RemoveStream(stream) => drop(step.tree.streams.remove(&stream)),
                ServerAction::Detach(handle) => step.detach(handle),
                ServerAction::Expire(handle) => step.expire(handle),
                ServerAction::LoseWrites(handle) => step.lose_writes(handle),
                ServerAction::Revert(stream) => step.revert_unacknowledged(stream),
                ServerAction::Break(lease, limit) => step.limit_lease(lease, limit),
            }
            choices = step.choices;
            match step.model {
                _ if step.must_fail => {}
                Cow::Owned(next) if next != *model => {
                    if !outcomes.changes.contains(&next) {
                        outcomes.changes.push(next);
                    }
                }
                Cow::Owned(_) | Cow::Borrowed(_) => {
                    outcomes.may_change_nothing |= !step.must_change
                }
            }
            while choices.pop_if(|last| last.taken + 1 == last.alternatives).is_some() {}
            match choices.last_mut() {
                Some(last) => last.taken += 1,
                None => return outcomes,
            }
        }
    }

    /// Any number below `alternatives`.
    pub fn choose(&mut self, alternatives: usize) -> usize {
        if self.choices_made == self.choices.len() {
            self.choices.push(ChoicePoint { taken: 0, alternatives });
        }
        self.choices_made += 1;
        self.choices[self.choices_made - 1].taken
    }

    /// Both true and false: the specification leaves it to the server.
    pub fn either_way(&mut self) -> bool {
        self.choose(2) == 1
    }

    /// Like [`Self::either_way`], for a freedom that Holdfast does not use. False if the server is known to be Holdfast.
    pub fn other_server_may(&mut self) -> bool {
        !self.tolerances.server_is_holdfast && self.either_way()
    }

    /// Both true and false if the deviation is tolerated, otherwise false.
    pub fn deviates(&mut self, deviation: Deviation) -> bool {
        self.tolerances.deviations.contains(&deviation) && self.either_way()
    }

    /// Like [`Self::deviates`], for a deviation that a server either has in every case or not at all.
    pub fn always_deviates(&mut self, deviation: Deviation) -> bool {
        self.tolerances.deviations.contains(&deviation)
            && (self.tolerances.server_is_holdfast || self.either_way())
    }

    /// Fails the request with one of these statuses.
    pub fn refuse_with_any<T>(&mut self, statuses: &[NtStatus]) -> StepResult<T> {
        refuse(statuses[self.choose(statuses.len())])
    }

    /// Fails the request if `condition` is true. Later checks must not rely on that, and must come before any change.
    pub fn refuse_if(&mut self, condition: bool, status: NtStatus) -> StepResult {
        if condition && !self.is_skipped(true) { refuse(status) } else { Ok(()) }
    }

    /// True if the server skips a check or break that `applies`, because a later check fails.
    pub fn is_skipped(&mut self, applies: bool) -> bool {
        let is_skipped = applies && self.deviates(Deviation::ErrorOrder);
        self.must_fail |= is_skipped;
        is_skipped
    }

    /// Ends a step that has skipped a check, before it changes what that check protects.
    pub fn end_checks(&self) -> StepResult {
        if self.must_fail { Err(StepInterruption::Impossible) } else { Ok(()) }
    }

    /// Ends a step whose choices the specification does not allow.
    pub fn impossible<T>(&mut self) -> StepResult<T> {
        self.must_fail = true;
        Err(StepInterruption::Impossible)
    }

    /// Fails the request unless the open has `access`.
    pub fn require(&mut self, handle: HistoryHandleId, access: AccessMask) -> StepResult {
        self.refuse_if(!self.opens[&handle].access.contains(access), NtStatus::ACCESS_DENIED)
    }

    fn serve(&mut self, id: HistoryRequestId) {
        let request = self.requests[&id].clone();
        let is_cancelled = request.status != RequestStatus::Active;
        if let Some(status) = request.inherited_error {
            self.request_mut(id).inherited_error = None;
            if self.either_way() {
                self.respond(id, ModelResponse::Status(status));
            }
            return;
        }
        // [MS-SMB2] 3.3.5.16, 3.3.7.1: the server tries to cancel the request.
        let attempt = match request.performed {
            Some(handle) if matches!(*request.operation, ClientOperation::OnHandle(..)) => {
                self.complete_close(id, handle)
            }
            Some(handle) if matches!(*request.operation, ClientOperation::Stat(..)) => {
                self.complete_stat(id, handle)
            }
            Some(handle) => self.complete_create(handle, &request.operation),
            None if is_cancelled && self.either_way() => refuse(NtStatus::CANCELLED),
            // [MS-FSA] 2.1.4.12: a request is woken by the acknowledgement, not by whatever else changes meanwhile.
            None if request.has_awaited_acknowledgement
                && self.has_unacknowledged_break()
                && self.either_way() =>
            {
                Err(StepInterruption::Waits)
            }
            None => self.attempt(id, &request),
        };
        let response = match attempt {
            Ok(response) => response,
            Err(StepInterruption::Refused(status)) => {
                self.must_fail = false;
                ModelResponse::Status(status)
            }
            Err(StepInterruption::Performed(handle)) => {
                self.request_mut(id).performed = Some(handle);
                return;
            }
            Err(StepInterruption::Impossible) => return,
            Err(wait @ (StepInterruption::Waits | StepInterruption::AwaitsAcknowledgement)) => {
                self.must_fail = false;
                // A CANCEL may arrive after its request has begun breaks, but it ends a wait in which nothing happens.
                // [MS-SMB2] 3.3.5.16 lets the attempt to cancel fail, which servers use while they wait for a break.
                let may_continue = request.status == RequestStatus::Cancelled
                    && self.has_unacknowledged_break()
                    && self.other_server_may();
                self.must_change = is_cancelled && request.performed.is_none() && !may_continue;
                if matches!(wait, StepInterruption::AwaitsAcknowledgement)
                    && !request.has_awaited_acknowledgement
                    && !is_cancelled
                {
                    self.request_mut(id).has_awaited_acknowledgement = true;
                }
                return;
            }
        };
        self.respond(id, response);
    }

    fn respond(&mut self, id: HistoryRequestId, response: ModelResponse) {
        self.pass_on_error(id, &response);
        let request = self.requests.remove(&id).expect("the request is being served");
        if request.status != RequestStatus::Abandoned {
            self.send(request.client, ServerMessage::Response(id, response));
        }
    }

    fn attempt(
        &mut self,
        id: HistoryRequestId,
        request: &PendingRequest,
    ) -> StepResult<ModelResponse> {
        let client = request.client;
        match &*request.operation {
            ClientOperation::LogOn { share } => self.log_on(client, *share),
            ClientOperation::LogOff | ClientOperation::DisconnectTree => {
                self.await_session_end(client)
            }
            ClientOperation::Echo => Ok(ModelResponse::SUCCESS),
            ClientOperation::Open(handle, open) => self.create(id, client, *handle, open),
            ClientOperation::Replay(handle, open) => self.replay(id, client, *handle, open),
            ClientOperation::Reconnect(handle, path, form) => self.reconnect(*handle, path, *form),
            ClientOperation::Stat(handle, path) => self.stat(id, client, *handle, path),
            ClientOperation::Acknowledge(lease, state) => self.acknowledge(*lease, *state),
            ClientOperation::OnHandle(handle, operation) => self.on_handle(id, *handle, operation),
        }
    }

    fn on_handle(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        operation: &HandleOperation,
    ) -> StepResult<ModelResponse> {
        self.check_file_id(id)?;
        if let Some(response) = self.serve_before_reclaim(id, handle, operation) {
            return response;
        }
        if !self.opens.get(&handle).is_some_and(|open| open.is_connected) {
            // A request that waited when its open was closed has a status of its own ([MS-FSA] 2.1.5.5).
            return self.refuse_with_any(match operation {
                HandleOperation::Watch { .. } => &[NtStatus::NOTIFY_CLEANUP, NtStatus::FILE_CLOSED],
                HandleOperation::Lock(_) => &[NtStatus::RANGE_NOT_LOCKED, NtStatus::FILE_CLOSED],
                _ => &[NtStatus::FILE_CLOSED],
            });
        }
        // [MS-SMB2] 3.3.4.17 removes an open from the server's table, and ends its requests, before it closes the file.
        if !operation.is_close() && self.is_closing(handle) && self.either_way() {
            return refuse(NtStatus::FILE_CLOSED);
        }
        if operation.may_change_size() && self.has_final_size(handle) {
            return refuse(NtStatus::FILE_CLOSED);
        }
        match operation {
            HandleOperation::Read(range) => return self.read(handle, *range),
            HandleOperation::Query => return Ok(self.query(id, handle)),
            HandleOperation::ListStreams => return Ok(self.list_streams(handle)),
            HandleOperation::List => return self.list(handle),
            HandleOperation::Watch { tree, filter } => return self.watch(handle, *tree, *filter),
            HandleOperation::Close => return self.serve_close(id, handle),
            HandleOperation::CloseWithSize => return self.serve_close_with_size(id, handle),
            HandleOperation::Write(range, value) => self.write(id, handle, *range, *value)?,
            HandleOperation::Append(value) => self.append(id, handle, *value)?,
            HandleOperation::Zero(range) => self.zero(id, handle, *range)?,
            HandleOperation::Resize(size) => self.resize(id, handle, usize::from(*size))?,
            HandleOperation::Flush => {
                self.require(handle, AccessMask::WRITE_DATA)?;
                self.record_unacknowledged(id, handle);
                self.flush(handle);
            }
            HandleOperation::Lock(lock) => self.lock(handle, *lock)?,
            HandleOperation::Unlock(range, sequence) => self.unlock(handle, *range, *sequence)?,
            HandleOperation::MakeResilient => self.make_resilient(handle),
            HandleOperation::Rename { to, replace } => self.rename(id, handle, to, *replace)?,
            HandleOperation::Link(to) => self.link(id, handle, to)?,
            HandleOperation::SetDeletePending(pending) => {
                self.set_delete_pending(id, handle, *pending)?
            }
            HandleOperation::Touch(time) => self.touch(handle, *time),
            HandleOperation::SetAttributes(attributes) => self.set_attributes(handle, *attributes),
            HandleOperation::Deny(denied) => self.deny(handle, *denied)?,
        }
        Ok(ModelResponse::SUCCESS)
    }
}
