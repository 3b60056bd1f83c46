//! What the clients of a history know, and which of their commands make sense with that.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, LeaseState};

use super::Command;
use crate::event::{Event, Message, Reply, RequestId, Value};
use crate::model::Model;
use crate::operation::{
    ClientId, Durability, FileKind, HandleId, HandleOperation, LeaseId, OpenRequest, Operation,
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
pub struct Handle {
    pub client: ClientId,
    pub request: OpenRequest,
    pub state: HandleState,
    pub durability: Durability,
    pub has_lease: bool,
}

/// The knowledge of all clients.
#[derive(Clone, Debug, Default)]
pub struct Clients {
    pub connected: BTreeSet<ClientId>,
    pub handles: BTreeMap<HandleId, Handle>,
    /// The requests that have not been answered.
    pub requests: BTreeMap<RequestId, (ClientId, Operation)>,
    /// The breaks that have not been acknowledged, with their new states.
    breaks: BTreeMap<LeaseId, LeaseState>,
    used_handles: BTreeSet<HandleId>,
}

impl Clients {
    pub fn observe(&mut self, event: &Event) {
        match event {
            Event::Sent(client, id, operation) => self.sent(*client, *id, operation),
            Event::Received(_, Message::Response(id, reply)) => self.answered(*id, reply),
            Event::Received(_, Message::Break(notification)) => {
                if notification.needs_acknowledgement {
                    self.breaks.insert(notification.lease, notification.to);
                }
            }
            Event::Disconnected(client) => self.disconnect(*client),
            Event::Cancelled(..) | Event::Watching(..) | Event::Endangered(_) => {}
        }
    }

    /// The request for a command. None if it makes no sense now, and for logons, drops and cancellations. `server`
    /// supplies the present names of files.
    pub fn operation(
        &self,
        client: ClientId,
        command: &Command,
        server: &Model,
    ) -> Option<Operation> {
        let own = |id: &HandleId| self.handles.get(id).filter(|handle| handle.client == client);
        let is_new = |id: &HandleId| !self.used_handles.contains(id);
        self.connected.get(&client)?;
        match command {
            Command::LogOn { .. } | Command::Drop | Command::Cancel(_) => None,
            Command::LogOff => Some(Operation::LogOff),
            // [MS-SMB2] 3.3.5.8 does not say what becomes of a CREATE that is under way.
            Command::DisconnectTree => {
                let is_opening = |(sender, operation): &(ClientId, Operation)| {
                    *sender == client
                        && operation.handle().is_some()
                        && !matches!(operation, Operation::OnHandle(..))
                };
                (!self.requests.values().any(is_opening)).then_some(Operation::DisconnectTree)
            }
            Command::Echo => Some(Operation::Echo),
            Command::Open(id, request) => is_new(id).then(|| Operation::Open(*id, request.clone())),
            Command::Stat(id, path) => is_new(id).then(|| Operation::Stat(*id, path.clone())),
            Command::Reclaim(id) => {
                let handle = own(id).filter(|_| self.requests_for(*id).next().is_none())?;
                let path = || server.path_of(*id).unwrap_or_else(|| handle.request.path.clone());
                match handle.state {
                    HandleState::Unanswered => Some(Operation::Replay(*id, handle.request.clone())),
                    HandleState::Disconnected => Some(Operation::Reconnect(*id, path())),
                    HandleState::Opening | HandleState::Open => None,
                }
            }
            Command::Acknowledge { handle: id, give_up } => {
                let handle = own(id).filter(|handle| handle.state == HandleState::Open)?;
                let lease = handle.request.lease_id(client, *id)?;
                let state = *self.breaks.get(&lease)?;
                Some(Operation::Acknowledge(lease, if *give_up { LeaseState::NONE } else { state }))
            }
            Command::OnHandle(id, operation) => {
                own(id).filter(|handle| {
                    handle.state == HandleState::Open && applies_to(operation, &handle.request)
                })?;
                let mut pending = self.requests_for(*id);
                let is_free = pending.all(|(_, earlier)| may_overtake(operation, earlier));
                is_free.then(|| Operation::OnHandle(*id, operation.clone()))
            }
        }
    }

    /// The unanswered requests that make or use an open.
    pub fn requests_for(&self, handle: HandleId) -> impl Iterator<Item = (RequestId, &Operation)> {
        let requests = self.requests.iter().map(|(id, (_, operation))| (*id, operation));
        requests.filter(move |(_, operation)| operation.handle() == Some(handle))
    }

    /// True if the lease of the open has a break that was not acknowledged.
    pub fn is_breaking(&self, id: HandleId) -> bool {
        let handle = &self.handles[&id];
        handle
            .request
            .lease_id(handle.client, id)
            .is_some_and(|lease| self.breaks.contains_key(&lease))
    }

    fn sent(&mut self, client: ClientId, id: RequestId, operation: &Operation) {
        match operation {
            Operation::LogOn { .. } | Operation::LogOff | Operation::DisconnectTree => {
                self.disconnect(client);
            }
            Operation::Open(handle, request) => {
                let request = request.clone();
                let durability = request.durability;
                let state = HandleState::Opening;
                self.handles.insert(
                    *handle,
                    Handle { client, request, state, durability, has_lease: false },
                );
            }
            Operation::Acknowledge(lease, _) => {
                self.breaks.remove(lease);
            }
            _ => {}
        }
        self.used_handles.extend(operation.handle());
        self.requests.insert(id, (client, operation.clone()));
    }

    fn answered(&mut self, id: RequestId, reply: &Reply) {
        let Some((client, operation)) = self.requests.remove(&id) else { return };
        match (operation, reply) {
            (Operation::LogOn { .. }, _) => {
                self.connected.insert(client);
            }
            // The name was outdated, and the open still waits.
            (Operation::Reconnect(..), Reply::Status(NtStatus::INVALID_PARAMETER)) => {}
            (Operation::Open(id, _) | Operation::Replay(id, _), Reply::Opened(grant)) => {
                let handle = self.handles.get_mut(&id).expect("its CREATE was sent");
                handle.state = HandleState::Open;
                handle.has_lease = grant.caching.epoch != Value::Any;
                if let Value::Is(durability) = grant.durability {
                    handle.durability = durability;
                }
            }
            (Operation::Reconnect(id, _), Reply::Opened(_)) => {
                self.handles.get_mut(&id).expect("it was disconnected").state = HandleState::Open;
            }
            (
                Operation::Open(id, _)
                | Operation::Replay(id, _)
                | Operation::Reconnect(id, _)
                | Operation::OnHandle(id, HandleOperation::Close),
                _,
            ) => {
                self.handles.remove(&id);
            }
            _ => {}
        }
    }

    fn disconnect(&mut self, client: ClientId) {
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
        self.handles.retain(|_, it| it.client != client || it.durability != Durability::Volatile);
    }
}

/// True if the model has a rule for the operation on such an open.
fn applies_to(operation: &HandleOperation, open: &OpenRequest) -> bool {
    let is_file = open.kind == FileKind::File;
    let has_own_name = open.path.stream.is_none() && !open.path.names.is_empty();
    match operation {
        HandleOperation::Read(_)
        | HandleOperation::Write(..)
        | HandleOperation::Zero(_)
        | HandleOperation::Resize(_)
        | HandleOperation::Flush => is_file,
        HandleOperation::Lock(_) | HandleOperation::Unlock(_) => {
            is_file && open.access.intersects(AccessMask::READ_DATA | AccessMask::WRITE_DATA)
        }
        HandleOperation::Rename { to, .. } => has_own_name && to.stream.is_none(),
        HandleOperation::Link(to) => has_own_name && is_file && to.stream.is_none(),
        HandleOperation::ListStreams => has_own_name && is_file,
        HandleOperation::List | HandleOperation::Watch { .. } => !is_file,
        HandleOperation::Close
        | HandleOperation::SetDeletePending(_)
        | HandleOperation::Touch(_)
        | HandleOperation::Query => true,
    }
}

/// True if a client sends `later` while `earlier` is unanswered on the same open. It does so only beside requests that
/// may wait for ever.
fn may_overtake(later: &HandleOperation, earlier: &Operation) -> bool {
    match earlier {
        Operation::OnHandle(_, HandleOperation::Watch { .. }) => {
            !matches!(later, HandleOperation::Watch { .. })
        }
        Operation::OnHandle(_, HandleOperation::Lock(lock)) => {
            lock.wait && *later == HandleOperation::Close
        }
        _ => false,
    }
}
