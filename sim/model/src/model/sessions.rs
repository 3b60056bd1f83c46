//! The end of sessions, and the opens that survive it ([MS-SMB2] 3.3.5.6, 3.3.5.8, 3.3.5.9.12 and 3.3.7.1).

use holdfast_proto::NtStatus;
use holdfast_proto::types::LeaseState;

use super::leases::Delivery;
use super::step::{Attempt, Interruption, Step, refuse};
use super::{Action, Model, Obligation, Open, RequestStatus};
use crate::deviation::Deviation;
use crate::deviation::Tolerances;
use crate::event::{Message, Reply, RequestId};
use crate::operation::{ClientId, Durability, HandleId, LeaseId, OpenRequest, Operation};
use crate::path::Path;

/// The latest session of a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Session {
    phase: Phase,
    pub continuously_available: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Phase {
    Active,
    /// The server may end the session, and the client does not know that yet.
    Endangered,
    Ending(Ending),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Ending {
    /// Persistent opens are preserved, and durable ones whose handle is cached.
    ConnectionLost,
    /// All durable opens are preserved.
    LoggedOff,
    /// Every open is closed.
    TreeDisconnected,
    /// The connection was lost during a LOGOFF or TREE_DISCONNECT.
    Unknown,
}

impl Model {
    /// True if the client receives what the server sends.
    pub(super) fn is_listening(&self, client: ClientId) -> bool {
        self.sessions.get(&client).is_some_and(|session| !matches!(session.phase, Phase::Ending(_)))
    }

    /// True if the session of the client has ended, or may have.
    pub(super) fn may_be_lost(&self, client: ClientId) -> bool {
        self.sessions[&client].phase != Phase::Active
    }

    /// Lets the server end the session of a client at any time.
    pub fn endanger(&mut self, client: ClientId) {
        if self.is_listening(client) {
            self.set_phase(client, Phase::Endangered);
        }
    }

    /// Takes the end of a client's connection.
    pub fn disconnect(&mut self, client: ClientId) {
        let ending = match self.sessions.get(&client).map(|session| session.phase) {
            Some(Phase::Ending(ending)) if ending != Ending::ConnectionLost => Ending::Unknown,
            _ => Ending::ConnectionLost,
        };
        self.end_session(client, ending);
    }

    /// Begins the end of the session for a request that ends or replaces it.
    pub(super) fn prepare_session(&mut self, client: ClientId, operation: &Operation) {
        match operation {
            Operation::DisconnectTree => self.end_session(client, Ending::TreeDisconnected),
            Operation::LogOff => self.end_session(client, Ending::LoggedOff),
            Operation::LogOn { .. } => self.disconnect(client),
            _ => {}
        }
    }

    fn end_session(&mut self, client: ClientId, ending: Ending) {
        self.set_phase(client, Phase::Ending(ending));
        self.outbox.retain(|(to, _)| *to != client);
        self.requests.retain(|_, it| it.client != client || !it.operation.concerns_session());
        for request in self.requests.values_mut().filter(|request| request.client == client) {
            request.status = RequestStatus::Abandoned;
        }
        for lease in self.leases.values_mut().filter(|lease| lease.client == client) {
            if let Some((_, delivery)) = &mut lease.notification {
                *delivery = Delivery::Uncertain;
            }
        }
    }

    fn set_phase(&mut self, client: ClientId, phase: Phase) {
        let session = Session { phase, continuously_available: false };
        self.sessions.entry(client).or_insert(session).phase = phase;
    }

    /// How an open may or must end without a CLOSE.
    pub(super) fn ending_of(
        &self,
        handle: HandleId,
        tolerances: &Tolerances,
    ) -> Option<(Action, Obligation)> {
        let open = &self.opens[&handle];
        if open.is_connected {
            return match self.sessions[&open.client].phase {
                Phase::Active => None,
                Phase::Endangered => Some((Action::Detach(handle), Obligation::May)),
                Phase::Ending(_) => Some((Action::Detach(handle), Obligation::Must)),
            };
        }
        // No failure takes a persistent open away.
        if open.durability == Durability::Persistent {
            return None;
        }
        let is_breaking = self.is_breaking(open.lease);
        let keeps_lease = |other: &Open| {
            other.lease == open.lease
                && (other.is_connected || other.durability == Durability::Persistent)
        };
        // [MS-SMB2] 3.3.4.7: a durable open gives way if its client cannot be told of a break.
        let is_notified = open
            .lease
            .and_then(|id| self.leases[&id].notification)
            .is_some_and(|(_, delivery)| delivery == Delivery::Repeated);
        if is_breaking && !is_notified && !self.opens.values().any(keeps_lease) {
            return Some((Action::Expire(handle), Obligation::Must));
        }
        let may_expire = is_breaking || !self.caches_handle(open.lease) || tolerances.failures;
        may_expire.then_some((Action::Expire(handle), Obligation::May))
    }
}

impl Step<'_> {
    /// [MS-SMB2] 3.3.5.5.3: the previous session has ended when the new one begins.
    pub fn log_on(&mut self, client: ClientId, continuously_available: bool) -> Attempt<Reply> {
        self.await_session_end(client)?;
        self.sessions.insert(client, Session { phase: Phase::Active, continuously_available });
        Ok(Reply::SUCCESS)
    }

    /// Waits until nothing that the client has sent can take effect any more, and it has no open.
    pub fn await_session_end(&mut self, client: ClientId) -> Attempt<Reply> {
        let is_busy = self.opens.values().any(|open| open.client == client && open.is_connected)
            || self.requests.values().any(|request| {
                request.client == client && request.status == RequestStatus::Abandoned
            });
        if is_busy {
            return Err(Interruption::Waits);
        }
        self.set_phase(client, Phase::Ending(Ending::ConnectionLost));
        Ok(Reply::SUCCESS)
    }

    /// Closes an open of a session that ends, or preserves it for its client.
    pub fn detach(&mut self, handle: HandleId) {
        let open = self.opens[&handle].clone();
        let is_closed = open.durability == Durability::Volatile
            || match self.sessions[&open.client].phase {
                Phase::Ending(Ending::TreeDisconnected) => true,
                Phase::Ending(Ending::Unknown) => self.may(),
                Phase::Ending(Ending::LoggedOff) => false,
                _ => {
                    open.durability == Durability::Durable
                        && (self.is_breaking(open.lease) || !self.caches_handle(open.lease))
                }
            };
        match is_closed {
            true => self.force_close(handle),
            false => self.open_mut(handle).is_connected = false,
        }
    }

    /// Closes a durable open whose client is away. If its lease is breaking, the server may end only that, and keep the
    /// open until its timeout ([MS-SMB2] 3.3.4.7).
    pub fn expire(&mut self, handle: HandleId) {
        let lease = self.opens[&handle].lease;
        match lease {
            Some(id) if self.is_breaking(lease) && self.may() => {
                // [MS-SMB2] 3.3.1.12 counts every change of state. The break may have counted this one already.
                let is_counted = matches!(id, LeaseId::Key(..)) && self.may();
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
    pub fn refuse_for_absent_client(&mut self, concerns: impl Fn(&Open) -> bool) -> Attempt {
        let is_absent =
            |open: &Open| !open.is_connected && open.durability == Durability::Persistent;
        if self.opens.values().any(|open| is_absent(open) && concerns(open)) && self.may() {
            return refuse(NtStatus::FILE_NOT_AVAILABLE);
        }
        Ok(())
    }

    /// [MS-SMB2] 3.3.5.9.12.
    pub fn reconnect(&mut self, handle: HandleId, path: &Path) -> Attempt<Reply> {
        let is_reclaimable = |open: &&Open| {
            !open.is_connected
                && (open.durability == Durability::Persistent || self.caches_handle(open.lease))
        };
        let Some(open) = self.opens.get(&handle).filter(is_reclaimable) else {
            return refuse(NtStatus::OBJECT_NAME_NOT_FOUND);
        };
        // The name must be that of the lease. The section does not say whether renames by others change that.
        let is_renamed = self.tree.resolve(&path.names) != Some(open.link);
        if is_renamed && matches!(open.lease, Some(LeaseId::Key(..))) && self.may() {
            return refuse(NtStatus::INVALID_PARAMETER);
        }
        self.reattach(handle)
    }

    /// [MS-SMB2] 3.3.5.9.10: a CREATE that is sent again gets the open that it has made, if that still exists.
    pub fn replay(
        &mut self,
        id: RequestId,
        client: ClientId,
        handle: HandleId,
        request: &OpenRequest,
    ) -> Attempt<Reply> {
        match self.opens.contains_key(&handle) {
            true => self.reattach(handle),
            false => self.create(id, client, handle, request),
        }
    }

    fn reattach(&mut self, handle: HandleId) -> Attempt<Reply> {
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
            && (delivery == Delivery::Uncertain
                || delivery == Delivery::Sent && self.deviates(Deviation::BreakRepeatedAtReclaim))
        {
            self.send(lease.client, Message::Break(notification));
            self.lease_mut(notification.lease).notification =
                Some((notification, Delivery::Repeated));
        }
        Err(Interruption::Performed(handle))
    }
}
