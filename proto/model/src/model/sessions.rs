//! The end of sessions, and the opens that survive it ([MS-SMB2] 3.3.5.6, 3.3.5.8, 3.3.5.9.12 and 3.3.7.1).

use holdfast_proto::NtStatus;
use holdfast_proto::types::LeaseState;

use super::leases::BreakDelivery;
use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::{ActionObligation, Open, RequestStatus, ServerAction, ServerModel};
use crate::deviation::Deviation;
use crate::deviation::ModelTolerances;
use crate::event::{HistoryRequestId, ModelResponse, ServerMessage};
use crate::operation::{
    ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId, ModelDurability,
    ModelLeaseId, OpenParameters, ReconnectForm, ShareKind,
};
use crate::path::ModelPath;

/// The latest session of a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ModelSession {
    phase: SessionPhase,
    pub share: ShareKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum SessionPhase {
    Active,
    /// The server may end the session, and the client does not know that yet.
    AtRisk,
    SessionEnding(SessionEnding),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum SessionEnding {
    /// Persistent and resilient opens are preserved, and durable ones whose handle is cached.
    ConnectionLost,
    /// All durable opens are preserved.
    LoggedOff,
    /// Every open is closed.
    TreeDisconnected,
    /// The connection was lost during a LOGOFF or TREE_DISCONNECT.
    Unknown,
}

impl ServerModel {
    /// True if the client receives what the server sends.
    pub(super) fn is_listening(&self, client: HistoryClientId) -> bool {
        self.sessions
            .get(&client)
            .is_some_and(|session| !matches!(session.phase, SessionPhase::SessionEnding(_)))
    }

    /// True if the session of the client has ended, or may have.
    pub(super) fn may_be_lost(&self, client: HistoryClientId) -> bool {
        self.sessions[&client].phase != SessionPhase::Active
    }

    /// Lets the server end the session of a client at any time.
    pub fn put_session_at_risk(&mut self, client: HistoryClientId) {
        if self.is_listening(client) {
            self.set_phase(client, SessionPhase::AtRisk);
        }
    }

    /// Processes the end of a client's connection.
    pub fn disconnect(&mut self, client: HistoryClientId) {
        let ending = match self.sessions.get(&client).map(|session| session.phase) {
            Some(SessionPhase::SessionEnding(ending))
                if ending != SessionEnding::ConnectionLost =>
            {
                SessionEnding::Unknown
            }
            _ => SessionEnding::ConnectionLost,
        };
        self.end_session(client, ending);
    }

    /// Begins the end of the session for a request that ends or replaces it.
    pub(super) fn prepare_session(&mut self, client: HistoryClientId, operation: &ClientOperation) {
        match operation {
            ClientOperation::DisconnectTree => {
                self.end_session(client, SessionEnding::TreeDisconnected)
            }
            ClientOperation::LogOff => self.end_session(client, SessionEnding::LoggedOff),
            ClientOperation::LogOn { .. } => self.disconnect(client),
            _ => {}
        }
    }

    fn end_session(&mut self, client: HistoryClientId, ending: SessionEnding) {
        self.set_phase(client, SessionPhase::SessionEnding(ending));
        self.outbox.retain(|(to, _)| *to != client);
        self.requests.retain(|_, it| it.client != client || !it.operation.concerns_session());
        for request in self.requests.values_mut().filter(|request| request.client == client) {
            request.status = RequestStatus::Abandoned;
        }
        for lease in self.leases.values_mut().filter(|lease| lease.client == client) {
            if let Some((_, delivery)) = &mut lease.notification {
                *delivery = BreakDelivery::Uncertain;
            }
        }
    }

    fn set_phase(&mut self, client: HistoryClientId, phase: SessionPhase) {
        let session = ModelSession { phase, share: ShareKind::default() };
        self.sessions.entry(client).or_insert(session).phase = phase;
    }

    /// How an open may or must end without a CLOSE.
    pub(super) fn implicit_close_action(
        &self,
        handle: HistoryHandleId,
        tolerances: &ModelTolerances,
    ) -> Option<(ServerAction, ActionObligation)> {
        let open = &self.opens[&handle];
        if open.awaits_truncation {
            return None;
        }
        if open.is_connected {
            return match self.sessions[&open.client].phase {
                SessionPhase::Active => None,
                SessionPhase::AtRisk => Some((ServerAction::Detach(handle), ActionObligation::May)),
                SessionPhase::SessionEnding(_) => {
                    Some((ServerAction::Detach(handle), ActionObligation::Must))
                }
            };
        }
        // No failure takes a persistent open away.
        if open.durability == ModelDurability::Persistent {
            return None;
        }
        let is_breaking = self.is_breaking(open.lease);
        let keeps_lease = |other: &Open| {
            other.lease == open.lease
                && (other.is_connected || other.durability == ModelDurability::Persistent)
        };
        // [MS-SMB2] 3.3.4.7: a durable open is closed if its client cannot be notified of a break.
        let is_notified = open
            .lease
            .and_then(|id| self.leases[&id].notification)
            .is_some_and(|(_, delivery)| delivery != BreakDelivery::Uncertain);
        if is_breaking
            && !is_notified
            && !open.outlasts_break
            && !self.opens.values().any(keeps_lease)
        {
            return Some((ServerAction::Expire(handle), ActionObligation::Must));
        }
        let may_expire = is_breaking || !self.is_reclaimable(open) || tolerances.failures;
        may_expire.then_some((ServerAction::Expire(handle), ActionObligation::May))
    }

    /// True unless the open is only durable and has lost its cached handle ([MS-SMB2] 3.3.5.9.7, 3.3.5.9.12).
    fn is_reclaimable(&self, open: &Open) -> bool {
        open.durability >= ModelDurability::Resilient || self.caches_handle(open.lease)
    }
}

impl ModelStep<'_> {
    /// [MS-SMB2] 3.3.5.5.3: the previous session has ended when the new one begins.
    pub fn log_on(
        &mut self,
        client: HistoryClientId,
        share: ShareKind,
    ) -> StepResult<ModelResponse> {
        self.await_session_end(client)?;
        self.sessions.insert(client, ModelSession { phase: SessionPhase::Active, share });
        Ok(ModelResponse::SUCCESS)
    }

    /// Waits until nothing that the client has sent can take effect any more, and it has no open.
    pub fn await_session_end(&mut self, client: HistoryClientId) -> StepResult<ModelResponse> {
        let is_busy = self.opens.values().any(|open| open.client == client && open.is_connected)
            || self.requests.values().any(|request| {
                request.client == client && request.status == RequestStatus::Abandoned
            });
        if is_busy {
            return Err(StepInterruption::Waits);
        }
        self.set_phase(client, SessionPhase::SessionEnding(SessionEnding::ConnectionLost));
        Ok(ModelResponse::SUCCESS)
    }

    /// [MS-SMB2] 3.3.5.15.9, which does not end the persistence of an open.
    pub fn make_resilient(&mut self, handle: HistoryHandleId) {
        let open = self.open_mut(handle);
        open.durability = open.durability.max(ModelDurability::Resilient);
    }

    /// Closes an open of a session that ends, or preserves it for its client.
    pub fn detach(&mut self, handle: HistoryHandleId) {
        let open = self.opens[&handle].clone();
        let is_closed = open.durability == ModelDurability::Volatile
            || match self.sessions[&open.client].phase {
                SessionPhase::SessionEnding(SessionEnding::TreeDisconnected) => true,
                SessionPhase::SessionEnding(SessionEnding::Unknown) => self.either_way(),
                SessionPhase::SessionEnding(SessionEnding::LoggedOff) => {
                    // [MS-SMB2] 3.3.5.6 preserves the open whatever the state of its lease is.
                    self.open_mut(handle).outlasts_break = self.is_breaking(open.lease)
                        && !self.always_deviates(Deviation::BreakEndsDurability);
                    false
                }
                _ => {
                    open.durability == ModelDurability::Durable
                        && (self.is_breaking(open.lease) && !open.outlasts_break
                            || !self.caches_handle(open.lease))
                }
            };
        // [MS-SMB2] 3.3.4.6 ends an oplock break early only for a durable open.
        if open.durability == ModelDurability::Resilient
            && open.lease == Some(ModelLeaseId::Oplock(handle))
        {
            self.open_mut(handle).outlasts_break = self.is_breaking(open.lease);
        }
        match is_closed {
            true => self.force_close(handle),
            false => self.open_mut(handle).is_connected = false,
        }
    }

    /// Closes a durable open whose client is away. If its lease is breaking, the server may end only that, and keep the
    /// open until its timeout ([MS-SMB2] 3.3.4.7). Only a failure closes a resilient open.
    pub fn expire(&mut self, handle: HistoryHandleId) {
        let lease = self.opens[&handle].lease;
        let must_stay = self.opens[&handle].durability == ModelDurability::Resilient
            && !self.tolerances.failures;
        match lease {
            Some(id) if self.is_breaking(lease) && (must_stay || self.either_way()) => {
                // [MS-SMB2] 3.3.1.12 counts every change of state. The break may have counted this one already.
                let is_counted = matches!(id, ModelLeaseId::Key(..)) && self.either_way();
                let lease = self.lease_mut(id);
                lease.state = LeaseState::NONE;
                lease.epoch += u16::from(is_counted);
                lease.breaking = None;
                lease.notification = None;
            }
            _ => self.force_close(handle),
        }
    }

    /// [MS-SMB2] 3.3.5.9: the server may keep others from a file whose persistent open waits for its client.
    pub fn refuse_for_absent_client(&mut self, concerns: impl Fn(&Open) -> bool) -> StepResult {
        let is_absent =
            |open: &Open| !open.is_connected && open.durability == ModelDurability::Persistent;
        if self.opens.values().any(|open| is_absent(open) && concerns(open)) && self.either_way() {
            return refuse(NtStatus::FILE_NOT_AVAILABLE);
        }
        Ok(())
    }

    /// [MS-SMB2] 3.3.5.9.12.
    pub fn reconnect(
        &mut self,
        handle: HistoryHandleId,
        path: &ModelPath,
        form: ReconnectForm,
    ) -> StepResult<ModelResponse> {
        self.check_reconnect_form(form)?;
        let is_reclaimable = |open: &&Open| !open.is_connected && self.is_reclaimable(open);
        let Some(open) = self.opens.get(&handle).filter(is_reclaimable) else {
            return refuse(NtStatus::OBJECT_NAME_NOT_FOUND);
        };
        // The name must be that of the lease. The section does not say whether renames by others change that.
        let is_renamed = self.tree.resolve(&path.names) != Some(open.link);
        // A repeated DH2Q names the file instead of the open.
        let is_name_checked = form == ReconnectForm::RepeatedRequest
            || matches!(open.lease, Some(ModelLeaseId::Key(..)));
        let recommended_refusal = match (open.durability, form, open.lease) {
            (ModelDurability::Durable, ReconnectForm::PersistentFlag, _) => {
                Some(NtStatus::INVALID_PARAMETER)
            }
            (
                ModelDurability::Durable,
                ReconnectForm::OtherLeaseVersion,
                Some(ModelLeaseId::Key(..)),
            ) => Some(NtStatus::OBJECT_NAME_NOT_FOUND),
            _ => None,
        };
        if is_renamed && is_name_checked && self.either_way() {
            return refuse(NtStatus::INVALID_PARAMETER);
        }
        if let Some(status) = recommended_refusal
            && self.other_server_may()
        {
            return refuse(status);
        }
        self.reattach(handle)
    }

    /// [`Deviation::RequestBeforeReclaim`]. None if the specification applies.
    pub fn serve_before_reclaim(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
        operation: &HandleOperation,
    ) -> Option<StepResult<ModelResponse>> {
        let open = self
            .opens
            .get(&handle)
            .filter(|it| !it.is_connected && it.durability == ModelDurability::Persistent)?;
        // The request may also be one of the session that has lost the open.
        let may_be_old = self.may_be_lost(open.client);
        let is_served = matches!(
            operation,
            HandleOperation::Close | HandleOperation::Query | HandleOperation::Flush
        ) && self.always_deviates(Deviation::RequestBeforeReclaim)
            && !(may_be_old && self.either_way());
        is_served.then(|| match operation {
            HandleOperation::Close => {
                self.connect_open(handle);
                self.serve_close(id, handle)
            }
            HandleOperation::Query => Ok(self.query(id, handle)),
            _ => Ok(ModelResponse::SUCCESS),
        })
    }

    /// [MS-SMB2] 3.3.5.9.10: a CREATE that is sent again gets the open that it has made, if that still exists.
    pub fn replay(
        &mut self,
        id: HistoryRequestId,
        client: HistoryClientId,
        handle: HistoryHandleId,
        request: &OpenParameters,
    ) -> StepResult<ModelResponse> {
        let Some(open) = self.opens.get(&handle) else {
            return self.create(id, client, handle, request);
        };
        let is_eligible = open.durability == ModelDurability::Persistent || open.is_replay_eligible;
        if is_eligible || self.either_way() {
            self.check_replay_flag(request)?;
            return self.reattach(handle);
        }
        self.orphan(handle);
        Err(StepInterruption::Waits)
    }

    /// Gives a disconnected open a handle that no history uses. It stays until a break or its timeout ends it.
    fn orphan(&mut self, handle: HistoryHandleId) {
        let mut orphan = HistoryHandleId(u16::MAX);
        while self.opens.contains_key(&orphan) {
            orphan.0 -= 1;
        }
        let mut open = self.opens.remove(&handle).expect("the caller has checked the handle");
        if let Some(oplock) = self.leases.remove(&ModelLeaseId::Oplock(handle)) {
            open.lease = Some(ModelLeaseId::Oplock(orphan));
            self.leases.insert(ModelLeaseId::Oplock(orphan), oplock);
        }
        for lease in self.leases.values_mut() {
            if lease.outdated_by.remove(&handle) {
                lease.outdated_by.insert(orphan);
            }
        }
        self.opens.insert(orphan, open);
    }

    /// [MS-SMB2] 3.3.5.9.12 demands that a break is sent again only for a persistent open.
    fn omits_repeated_break(&mut self, handle: HistoryHandleId) -> bool {
        let open = &self.opens[&handle];
        open.outlasts_break && open.durability != ModelDurability::Persistent && self.either_way()
    }

    fn reattach(&mut self, handle: HistoryHandleId) -> StepResult<ModelResponse> {
        self.connect_open(handle);
        Err(StepInterruption::Performed(handle))
    }

    fn connect_open(&mut self, handle: HistoryHandleId) {
        let Open { stream, lease, .. } = self.opens[&handle];
        self.flush(handle);
        if let Some(id) = lease
            && [LeaseState::READ, LeaseState::RH].contains(&self.leases[&id].state)
            && !self.is_breaking(lease)
            && !self.tree.streams[&stream].locks.is_empty()
            && self.deviates(Deviation::LeaseLostToLocks)
        {
            let lease = self.lease_mut(id);
            lease.state = LeaseState::NONE;
            lease.epoch += 1;
        }
        let open = self.open_mut(handle);
        open.is_connected = true;
        match &mut open.watch {
            Some(watch) => watch.has_gap = true,
            None => open.is_reclaimed_unwatched = true,
        }
        if let Some(lease) = self.opens[&handle].lease.map(|id| self.leases[&id].clone())
            && let Some((notification, delivery)) = lease.notification
            && lease.breaking.is_some()
            && (delivery == BreakDelivery::Uncertain
                || delivery == BreakDelivery::Sent
                    && self.deviates(Deviation::BreakRepeatedAtReclaim))
            && !self.omits_repeated_break(handle)
        {
            self.send(lease.client, ServerMessage::BreakNotification(notification));
            self.lease_mut(notification.lease).notification =
                Some((notification, BreakDelivery::Repeated));
        }
    }
}
