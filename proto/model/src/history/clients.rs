//! What the clients of a history know, and which of their commands make sense with that.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, LeaseState};

use super::{ClientCommand, CompoundCommand};
use crate::event::{HistoryEvent, HistoryRequestId, ModelResponse, ModelValue, ServerMessage};
use crate::model::ServerModel;
use crate::operation::{
    BLOCKS_MAX, ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId, MacRelease,
    ModelDurability, ModelFileKind, ModelLeaseId, OpenParameters, ReconnectForm,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandleState {
    /// The CREATE has not been answered.
    Opening,
    Open,
    /// The connection was lost before the CREATE was answered.
    Unanswered,
    Disconnected,
}

#[derive(Clone, Debug)]
pub struct TrackedHandle {
    pub client: HistoryClientId,
    pub request: OpenParameters,
    pub state: HandleState,
    pub durability: ModelDurability,
    pub has_lease: bool,
    /// A reconnect of the open has succeeded.
    was_reclaimed: bool,
}

impl TrackedHandle {
    /// The release of the client, if that is a Mac and has got the persistent open that it asked for.
    fn persistent_mac(&self) -> Option<MacRelease> {
        self.request.persistent_mac().filter(|_| self.durability == ModelDurability::Persistent)
    }

    fn reconnect_form(&self, id: HistoryHandleId) -> ReconnectForm {
        use ReconnectForm::{Exact, OtherLeaseVersion, PersistentFlag};
        if self.durability == ModelDurability::Durable && self.request.apple.is_none() {
            // The form follows from the handle, so that a history needs no further parameter.
            return [OtherLeaseVersion, Exact, PersistentFlag][usize::from(id.0 % 3)];
        }
        match self.persistent_mac() {
            Some(MacRelease::MacOs14And15) if !self.was_reclaimed => ReconnectForm::RepeatedRequest,
            Some(MacRelease::MacOs26) => ReconnectForm::WithUngrantedLease,
            Some(MacRelease::MacOs14And15) | None => Exact,
        }
    }

    fn awaits_reclaim(&self) -> bool {
        self.state == HandleState::Disconnected && self.durability == ModelDurability::Persistent
    }
}

/// The knowledge of all clients.
#[derive(Clone, Debug, Default)]
pub struct ClientTracker {
    pub connected: BTreeSet<HistoryClientId>,
    pub handles: BTreeMap<HistoryHandleId, TrackedHandle>,
    /// The requests that have not been answered.
    pub requests: BTreeMap<HistoryRequestId, (HistoryClientId, ClientOperation)>,
    /// The breaks that have not been acknowledged, with their new states.
    breaks: BTreeMap<ModelLeaseId, LeaseState>,
    used_handles: BTreeSet<HistoryHandleId>,
    compounded: BTreeSet<HistoryRequestId>,
}

impl ClientTracker {
    pub fn observe(&mut self, event: &HistoryEvent) {
        match event {
            HistoryEvent::Sent(client, id, operation) => self.on_sent(*client, *id, operation),
            HistoryEvent::Received(_, ServerMessage::Response(id, response)) => {
                self.on_response(*id, response)
            }
            HistoryEvent::Received(_, ServerMessage::BreakNotification(notification)) => {
                if notification.needs_acknowledgement {
                    self.breaks.insert(notification.lease, notification.to);
                }
            }
            HistoryEvent::Disconnected(client) => self.disconnect(*client),
            HistoryEvent::Compounded(compound) => self.compounded.extend(compound.requests()),
            HistoryEvent::Cancelled(..)
            | HistoryEvent::UsedOldFileId(_)
            | HistoryEvent::Watching(..)
            | HistoryEvent::RecycleBinRead(_)
            | HistoryEvent::SessionAtRisk(_) => {}
        }
    }

    /// The request for a command. None if it makes no sense now, and for logons, drops, cancellations and compounds.
    /// `server` supplies the current names of files.
    pub fn operation_for(
        &self,
        client: HistoryClientId,
        command: &ClientCommand,
        server: &ServerModel,
    ) -> Option<ClientOperation> {
        let own =
            |id: &HistoryHandleId| self.handles.get(id).filter(|handle| handle.client == client);
        let is_new = |id: &HistoryHandleId| !self.used_handles.contains(id);
        self.connected.get(&client)?;
        match command {
            ClientCommand::LogOn { .. }
            | ClientCommand::Drop
            | ClientCommand::Cancel(_)
            | ClientCommand::Compound(..) => None,
            ClientCommand::LogOff => Some(ClientOperation::LogOff),
            // [MS-SMB2] 3.3.5.8 does not say what becomes of a CREATE that is in flight.
            ClientCommand::DisconnectTree => {
                let is_opening = |(sender, operation): &(HistoryClientId, ClientOperation)| {
                    *sender == client
                        && operation.handle().is_some()
                        && !matches!(operation, ClientOperation::OnHandle(..))
                };
                (!self.requests.values().any(is_opening)).then_some(ClientOperation::DisconnectTree)
            }
            ClientCommand::Echo => Some(ClientOperation::Echo),
            ClientCommand::Open(id, request) => {
                is_new(id).then(|| ClientOperation::Open(*id, request.clone()))
            }
            ClientCommand::Stat(id, path) => {
                is_new(id).then(|| ClientOperation::Stat(*id, path.clone()))
            }
            ClientCommand::Reclaim(id) => {
                let handle = own(id).filter(|_| self.requests_for(*id).next().is_none())?;
                let path = || server.path_of(*id).unwrap_or_else(|| handle.request.path.clone());
                match handle.state {
                    HandleState::Unanswered => {
                        Some(ClientOperation::Replay(*id, handle.request.clone()))
                    }
                    HandleState::Disconnected => {
                        Some(ClientOperation::Reconnect(*id, path(), handle.reconnect_form(*id)))
                    }
                    HandleState::Opening | HandleState::Open => None,
                }
            }
            ClientCommand::Acknowledge { handle: id, give_up } => {
                let handle = own(id).filter(|handle| handle.state == HandleState::Open)?;
                let lease = handle.request.lease_id(client, *id)?;
                let state = *self.breaks.get(&lease)?;
                let kept = if *give_up { LeaseState::NONE } else { state };
                Some(ClientOperation::Acknowledge(lease, kept))
            }
            ClientCommand::BeforeReclaim(id, operation) => {
                own(id).filter(|it| it.awaits_reclaim() && self.may_send(*id, operation, false))?;
                Some(ClientOperation::OnHandle(*id, operation.clone()))
            }
            // Appends that overlap must still fit.
            ClientCommand::OnHandle(id, HandleOperation::Append(_))
            | ClientCommand::Pipelined(id, HandleOperation::Append(_))
            | ClientCommand::Resent(id, HandleOperation::Append(_))
            | ClientCommand::OnSecondChannel(id, HandleOperation::Append(_))
                if server.size_in_blocks(*id) + self.requests.len() >= usize::from(BLOCKS_MAX) =>
            {
                None
            }
            ClientCommand::OnHandle(id, operation)
            | ClientCommand::Pipelined(id, operation)
            | ClientCommand::Resent(id, operation)
            | ClientCommand::OnSecondChannel(id, operation) => {
                own(id).filter(|handle| {
                    handle.state == HandleState::Open && applies_to(operation, &handle.request)
                })?;
                let is_pipelined = !matches!(command, ClientCommand::OnHandle(..));
                self.may_send(*id, operation, is_pipelined)
                    .then(|| ClientOperation::OnHandle(*id, operation.clone()))
            }
        }
    }

    /// True if the request for a command has the FileId from before the first reclaim of its open.
    pub fn uses_old_file_id(&self, command: &ClientCommand) -> bool {
        let ClientCommand::Resent(id, _) = command else { return false };
        self.handles.get(id).is_some_and(|handle| {
            handle.was_reclaimed && handle.persistent_mac() == Some(MacRelease::MacOs14And15)
        })
    }

    /// The commands with which a Mac sends its unanswered requests on opens again, once it has reclaimed those.
    pub fn calls_under_way(&self, client: HistoryClientId) -> Vec<ClientCommand> {
        let is_of_mac = |id| self.handles.get(id).is_some_and(|it| it.request.apple.is_some());
        let calls = self.requests.values().filter_map(|(sender, operation)| match operation {
            ClientOperation::OnHandle(id, operation) if *sender == client && is_of_mac(id) => {
                Some(ClientCommand::Resent(*id, operation.clone()))
            }
            _ => None,
        });
        calls.collect()
    }

    /// True if the unanswered requests on the open allow another one.
    fn may_send(
        &self,
        id: HistoryHandleId,
        operation: &HandleOperation,
        is_pipelined: bool,
    ) -> bool {
        self.requests_for(id).all(|(_, earlier)| {
            may_overtake(operation, earlier) || is_pipelined && may_pipeline(operation, earlier)
        })
    }

    /// The requests of a compound. None if it makes no sense now.
    pub fn compound_for(
        &self,
        client: HistoryClientId,
        id: HistoryHandleId,
        compound: &CompoundCommand,
    ) -> Option<Vec<ClientOperation>> {
        self.connected.get(&client)?;
        let open = match &compound.open {
            Some(open) => (!self.used_handles.contains(&id)).then_some(open)?,
            None => {
                let is_usable =
                    |it: &&TrackedHandle| it.client == client && it.state == HandleState::Open;
                &self.handles.get(&id).filter(is_usable)?.request
            }
        };
        let makes_sense = compound.is_valid()
            && self.requests_for(id).next().is_none()
            && compound.operations.iter().all(|operation| applies_to(operation, open));
        makes_sense.then(|| compound.requests(id))
    }

    /// The unanswered requests for an open that its client may cancel. A server need not find a part of a compound that it
    /// has not begun.
    pub fn cancellable_requests(&self, handle: HistoryHandleId) -> Vec<HistoryRequestId> {
        let requests = self.requests_for(handle).map(|(id, _)| id);
        requests.filter(|id| !self.compounded.contains(id)).collect()
    }

    /// The unanswered requests that make or use an open.
    pub fn requests_for(
        &self,
        handle: HistoryHandleId,
    ) -> impl Iterator<Item = (HistoryRequestId, &ClientOperation)> {
        let requests = self.requests.iter().map(|(id, (_, operation))| (*id, operation));
        requests.filter(move |(_, operation)| operation.handle() == Some(handle))
    }

    /// True if the lease of the open has a break that was not acknowledged.
    pub fn is_breaking(&self, id: HistoryHandleId) -> bool {
        let handle = &self.handles[&id];
        handle
            .request
            .lease_id(handle.client, id)
            .is_some_and(|lease| self.breaks.contains_key(&lease))
    }

    /// An open whose client can acknowledge a break now.
    pub fn open_with_break(&self) -> Option<(HistoryClientId, HistoryHandleId)> {
        let found = self.handles.iter().find(|(id, handle)| {
            handle.state == HandleState::Open
                && self.connected.contains(&handle.client)
                && self.is_breaking(**id)
        });
        found.map(|(id, handle)| (handle.client, *id))
    }

    fn on_sent(
        &mut self,
        client: HistoryClientId,
        id: HistoryRequestId,
        operation: &ClientOperation,
    ) {
        match operation {
            ClientOperation::LogOn { .. }
            | ClientOperation::LogOff
            | ClientOperation::DisconnectTree => {
                self.disconnect(client);
            }
            ClientOperation::Open(handle, request) => {
                let request = request.clone();
                let durability = request.durability;
                let state = HandleState::Opening;
                self.handles.insert(
                    *handle,
                    TrackedHandle {
                        client,
                        request,
                        state,
                        durability,
                        has_lease: false,
                        was_reclaimed: false,
                    },
                );
            }
            ClientOperation::Acknowledge(lease, _) => {
                self.breaks.remove(lease);
            }
            // The request may take effect although its response is lost.
            ClientOperation::OnHandle(handle, HandleOperation::MakeResilient) => {
                let handle = self.handles.get_mut(handle).expect("requests are for known opens");
                handle.durability = handle.durability.max(ModelDurability::Resilient);
            }
            _ => {}
        }
        self.used_handles.extend(operation.handle());
        self.requests.insert(id, (client, operation.clone()));
    }

    fn on_response(&mut self, id: HistoryRequestId, response: &ModelResponse) {
        let Some((client, operation)) = self.requests.remove(&id) else { return };
        match (operation, response) {
            (ClientOperation::LogOn { .. }, _) => {
                self.connected.insert(client);
            }
            // A CLOSE that has inherited the error of a related request has closed nothing.
            (ClientOperation::OnHandle(_, operation), ModelResponse::Status(status))
                if operation.is_close()
                    && ![NtStatus::SUCCESS, NtStatus::FILE_CLOSED].contains(status) => {}
            // The name was outdated, and the open still waits.
            (
                ClientOperation::Reconnect(..),
                ModelResponse::Status(NtStatus::INVALID_PARAMETER),
            ) => {}
            (
                ClientOperation::Open(id, _) | ClientOperation::Replay(id, _),
                ModelResponse::Opened(grant),
            ) => {
                // The CLOSE of its compound may have been answered first.
                let Some(handle) = self.handles.get_mut(&id) else { return };
                handle.state = HandleState::Open;
                handle.has_lease = grant.caching.epoch != ModelValue::Any;
                if let ModelValue::Is(durability) = grant.durability {
                    handle.durability = durability;
                }
            }
            (ClientOperation::Reconnect(id, ..), ModelResponse::Opened(_)) => {
                let handle = self.handles.get_mut(&id).expect("it was disconnected");
                handle.state = HandleState::Open;
                handle.was_reclaimed = true;
            }
            (
                ClientOperation::Open(id, _)
                | ClientOperation::Replay(id, _)
                | ClientOperation::Reconnect(id, ..)
                | ClientOperation::OnHandle(
                    id,
                    HandleOperation::Close | HandleOperation::CloseWithSize,
                ),
                _,
            ) => {
                self.handles.remove(&id);
            }
            _ => {}
        }
    }

    fn disconnect(&mut self, client: HistoryClientId) {
        self.connected.remove(&client);
        self.requests.retain(|_, (sender, _)| *sender != client);
        for (id, handle) in self.handles.iter_mut().filter(|(_, handle)| handle.client == client) {
            handle.state = match handle.state {
                HandleState::Opening | HandleState::Unanswered => HandleState::Unanswered,
                HandleState::Open | HandleState::Disconnected => HandleState::Disconnected,
            };
            if let Some(lease) = handle.request.lease_id(client, *id) {
                self.breaks.remove(&lease);
            }
        }
        self.handles
            .retain(|_, it| it.client != client || it.durability != ModelDurability::Volatile);
    }
}

/// True if the model has a rule for the operation on such an open.
fn applies_to(operation: &HandleOperation, open: &OpenParameters) -> bool {
    let is_file = open.kind == ModelFileKind::File;
    let has_own_name = open.path.stream.is_none() && !open.path.names.is_empty();
    match operation {
        HandleOperation::Read(_)
        | HandleOperation::Write(..)
        | HandleOperation::Append(_)
        | HandleOperation::Zero(_)
        | HandleOperation::Resize(_)
        | HandleOperation::Flush
        | HandleOperation::CloseWithSize
        | HandleOperation::MakeResilient => is_file,
        HandleOperation::Lock(_) | HandleOperation::Unlock(..) => {
            is_file && open.access.intersects(AccessMask::READ_DATA | AccessMask::WRITE_DATA)
        }
        // A Mac may rename a directory in which it has opens, which the model does not know.
        HandleOperation::Rename { to, .. } => {
            has_own_name && to.stream.is_none() && (is_file || open.apple.is_none())
        }
        HandleOperation::Link(to) => has_own_name && is_file && to.stream.is_none(),
        HandleOperation::ListStreams | HandleOperation::SetAttributes(_) => has_own_name && is_file,
        HandleOperation::Deny(_) => has_own_name && is_file && open.write_dac,
        HandleOperation::List | HandleOperation::Watch { .. } => !is_file,
        HandleOperation::Close
        | HandleOperation::SetDeletePending(_)
        | HandleOperation::Touch(_)
        | HandleOperation::Query => true,
    }
}

/// True if even a client that does not pipeline sends `later` on the open of `earlier`, because that may wait for ever.
fn may_overtake(later: &HandleOperation, earlier: &ClientOperation) -> bool {
    match earlier {
        ClientOperation::OnHandle(_, HandleOperation::Watch { .. }) => {
            !matches!(later, HandleOperation::Watch { .. })
        }
        ClientOperation::OnHandle(_, HandleOperation::Lock(lock)) => lock.wait && later.is_close(),
        _ => false,
    }
}

/// True if a client that pipelines sends `later` while `earlier` is unanswered on the same open.
fn may_pipeline(later: &HandleOperation, earlier: &ClientOperation) -> bool {
    let ClientOperation::OnHandle(_, earlier) = earlier else { return false };
    // An open has one position of its listing, one watch, and in histories one index of lock sequences.
    let is_sequential = |operation: &HandleOperation| match operation {
        HandleOperation::Lock(lock) => lock.sequence.is_some(),
        HandleOperation::Unlock(_, sequence) => sequence.is_some(),
        HandleOperation::List | HandleOperation::Watch { .. } => true,
        _ => false,
    };
    !(earlier.is_close() || is_sequential(earlier) && is_sequential(later))
}
