//! The leases, oplocks and durability that a CREATE is granted ([MS-FSA] 2.1.5.18, [MS-SMB2] 3.3.5.9).

use std::collections::BTreeSet;

use holdfast_proto::types::LeaseState;

use super::leases::{BreakDelivery, Lease};
use super::step::ModelStep;
use super::{RequestStatus, ServerModel};
use crate::deviation::Deviation;
use crate::event::{BreakNotification, CacheGrant, CreateGrant, ModelValue, ServerMessage};
use crate::operation::{
    CachingRequest, ClientOperation, HistoryClientId, HistoryHandleId, ModelDurability,
    ModelFileKind, ModelLeaseId, OpenParameters,
};

impl ServerModel {
    /// False if no further step lets the response to the CREATE of an open be `grant`. An epoch never falls, and a
    /// lease gains a flag only with a new epoch.
    pub fn may_describe_as(&self, handle: HistoryHandleId, grant: &CreateGrant) -> bool {
        let open = &self.opens[&handle];
        if grant.action != ModelValue::Is(open.action) {
            return false;
        }
        let Some(id) = open.lease else { return true };
        let lease = &self.leases[&id];
        let has_all_flags = lease.state.contains(grant.caching.state);
        let (ModelLeaseId::Key(..), ModelValue::Is(epoch)) = (id, grant.caching.epoch) else {
            return has_all_flags || self.may_still_report_level_two(id);
        };
        if lease.epoch < epoch || self.caching_before_due_break(id) == Some(grant.caching) {
            true
        } else if grant.caching.is_breaking == ModelValue::Is(true) {
            // The response may have the epoch before the break.
            has_all_flags && lease.epoch - epoch <= 1
        } else {
            let may_lose_flags = lease.breaking.is_some();
            has_all_flags
                && lease.epoch == epoch
                && (may_lose_flags || lease.state == grant.caching.state)
        }
    }

    /// [MS-SMB2] 3.3.4.6: the oplock level of an open does not change before its notification is sent.
    fn may_still_report_level_two(&self, id: ModelLeaseId) -> bool {
        matches!(id, ModelLeaseId::Oplock(_))
            && self.leases[&id].state.is_empty()
            && self.due_break(id).is_some()
    }

    /// [MS-SMB2] 3.3.4.7: a lease does not change before its notification is sent either. A write does not wait for that
    /// unless the lease has WRITE, so a response can have the new size together with the old lease.
    fn caching_before_due_break(&self, id: ModelLeaseId) -> Option<CacheGrant> {
        let due = self.due_break(id).filter(|due| !due.from.contains(LeaseState::WRITE))?;
        matches!(id, ModelLeaseId::Key(..)).then(|| CacheGrant {
            state: due.from,
            epoch: ModelValue::Is(due.epoch - 1),
            is_breaking: ModelValue::Is(false),
        })
    }

    /// The break notification of a lease or oplock that its client has not received yet.
    fn due_break(&self, id: ModelLeaseId) -> Option<&BreakNotification> {
        self.outbox.iter().find_map(|(_, message)| match message {
            ServerMessage::BreakNotification(due) if due.lease == id => Some(due),
            _ => None,
        })
    }

    /// Marks the unanswered CREATEs that ask for a lease whose break has just been received.
    pub(super) fn mark_overlapping_creates(&mut self, lease: ModelLeaseId) {
        for request in self.requests.values_mut() {
            if let ClientOperation::Open(handle, open) | ClientOperation::Replay(handle, open) =
                &*request.operation
            {
                request.overlaps_break |= open.lease_id(request.client, *handle) == Some(lease);
            }
        }
    }
}

impl ModelStep<'_> {
    /// Grants or upgrades the lease or oplock that a new open asks for.
    pub fn grant_caching(
        &mut self,
        handle: HistoryHandleId,
        id: ModelLeaseId,
        request: &OpenParameters,
    ) {
        let open = self.opens[&handle].clone();
        let requested = match (request.caching, self.tree.kind(open.stream)) {
            (
                CachingRequest::Oplock(state) | CachingRequest::Lease { state, .. },
                ModelFileKind::File,
            ) => state,
            (CachingRequest::Lease { state, .. }, ModelFileKind::Directory) => {
                state.without(LeaseState::WRITE)
            }
            (CachingRequest::None, _) | (CachingRequest::Oplock(_), ModelFileKind::Directory) => {
                return;
            }
        };
        let requested = self.limit_to_share(open.client, id, requested);
        self.open_mut(handle).lease = Some(id);
        // [MS-SMB2] 3.3.5.9.11 marks a new open as held, even if its lease is breaking.
        self.open_mut(handle).outlasts_break =
            self.leases.get(&id).is_some_and(|lease| lease.breaking.is_some())
                && !self.always_deviates(Deviation::BreakEndsDurability);
        if let Some(lease) = self.leases.get(&id) {
            let is_upgrade = requested.contains(lease.state) && requested != lease.state;
            if is_upgrade
                && lease.breaking.is_none()
                && !self.withholds_upgrade(handle, id)
                && self.can_cache(handle, id, requested)
            {
                let lease = self.lease_mut(id);
                lease.state = requested;
                lease.epoch += 1;
                lease.notification = None;
            }
        } else {
            // [MS-SMB2] 3.3.5.9, "Oplock Acquisition": the server gives up WRITE first, then HANDLE.
            let mut states =
                vec![requested, requested & LeaseState::RH, requested & LeaseState::READ];
            states.retain(|state| matches!(id, ModelLeaseId::Key(..)) || *state != LeaseState::RH);
            states.dedup();
            let is_locked = !self.tree.streams[&open.stream].locks.is_empty();
            if is_locked && self.deviates(Deviation::LeaseWithoutRead) {
                states.iter_mut().for_each(|state| *state = state.without(LeaseState::READ));
            }
            let state = states.into_iter().find(|state| self.can_cache(handle, id, *state));
            // [MS-SMB2] 3.3.5.9.11 increments the epoch if the object store has granted something. It may have done so
            // and withdrawn it.
            let keeps_epoch = state.is_none_or(LeaseState::is_empty) && self.either_way();
            let lease = Lease {
                client: open.client,
                stream: open.stream,
                state: state.unwrap_or(LeaseState::NONE),
                epoch: u16::from(matches!(id, ModelLeaseId::Key(..)) && !keeps_epoch),
                breaking: None,
                notification: None,
                file_delete_on_close: false,
                outdated_by: BTreeSet::new(),
            };
            self.leases.insert(id, lease);
        }
        self.lease_mut(id).file_delete_on_close |= request.delete_on_close;
    }

    /// [MS-SMB2] 3.3.5.9, 3.3.5.9.11: on a scale-out share, leases and batch oplocks are reduced to read caching.
    /// Exclusive oplocks are not.
    fn limit_to_share(
        &self,
        client: HistoryClientId,
        id: ModelLeaseId,
        requested: LeaseState,
    ) -> LeaseState {
        let is_limited = self.sessions[&client].share.scale_out
            && (matches!(id, ModelLeaseId::Key(..)) || requested.contains(LeaseState::HANDLE));
        if is_limited { requested & LeaseState::READ } else { requested }
    }

    /// True if the server does not upgrade a lease because the notification of its last break may be on its way.
    fn withholds_upgrade(&mut self, handle: HistoryHandleId, id: ModelLeaseId) -> bool {
        let Some((notification, delivery)) = self.leases[&id].notification else { return false };
        let message = ServerMessage::BreakNotification(notification);
        let is_on_its_way = delivery != BreakDelivery::Sent
            || self.outbox.iter().any(|(_, sent)| *sent == message)
            || self.requests.values().any(|request| {
                request.overlaps_break && request.operation.handle() == Some(handle)
            });
        !notification.needs_acknowledgement
            && is_on_its_way
            && self.deviates(Deviation::NoUpgradeDuringNotification)
    }

    /// True if the lease of an open can have `state` beside the other opens of its stream.
    fn can_cache(&mut self, handle: HistoryHandleId, id: ModelLeaseId, state: LeaseState) -> bool {
        // [MS-SMB2] 3.3.5.16: a CANCEL that comes too late for the open may still end the acquisition of its lease.
        let is_cancelled = self.requests.values().any(|request| {
            request.status == RequestStatus::Cancelled && request.operation.handle() == Some(handle)
        });
        if is_cancelled && self.either_way() || self.deviates(Deviation::WeakerCaching) {
            return false;
        }
        if self.opens[&handle].access.is_empty()
            && self.deviates(Deviation::UncheckedAttributeLease)
        {
            return true;
        }
        let stream = self.opens[&handle].stream;
        let is_oplock = |id: &ModelLeaseId| matches!(id, ModelLeaseId::Oplock(_));
        let mut others = self.other_leases(stream, Some(id));
        others.retain(|other| !self.leases[other].state.is_empty());
        if state.contains(LeaseState::WRITE) {
            // [MS-FSA] 2.1.5.18.1. An open for attributes alone breaks no lease, so it need not prevent one.
            let other_opens =
                self.opens_where(|open| open.stream == stream && open.lease != Some(id));
            let touch_no_data = other_opens.iter().all(|other| self.opens[other].access.is_empty());
            return others.is_empty()
                && (other_opens.is_empty() || touch_no_data && self.either_way());
        }
        // [MS-FSA] 2.1.5.18.2: nothing is shared with a writer, and level II oplocks exclude cached handles.
        let excludes = |other: &ModelLeaseId| {
            let other_state = self.leases[other].state;
            other_state.contains(LeaseState::WRITE)
                || is_oplock(other) && state.contains(LeaseState::HANDLE)
                || is_oplock(&id) && other_state.contains(LeaseState::HANDLE)
        };
        if others.iter().any(excludes) {
            return false;
        }
        // The section refuses a lease during a break, and for locks below the allocation size, which is unknown here.
        let is_breaking = others.iter().any(|other| self.leases[other].breaking.is_some());
        let content = &self.tree.streams[&stream];
        let is_locked = !content.locks.is_empty();
        let is_data_locked = content.locks.iter().any(|lock| {
            lock.range.start() < content.blocks.len() && self.opens[&lock.owner].lease != Some(id)
        });
        !(is_data_locked && state.contains(LeaseState::READ))
            && !((is_breaking || is_locked) && self.either_way())
    }

    /// [MS-SMB2] 3.3.5.9.10. Only an open whose handle is cached, or that is persistent, is durable.
    pub fn grant_durability(&mut self, handle: HistoryHandleId, request: &OpenParameters) {
        let open = self.opens[&handle].clone();
        let is_file = self.tree.kind(open.stream) == ModelFileKind::File;
        // The specification does not say what a persistent open does with an oplock.
        let is_persistent = request.durability == ModelDurability::Persistent
            && self.sessions[&open.client].share.continuously_available
            && (is_file && !matches!(request.caching, CachingRequest::Oplock(_))
                || self.either_way());
        let is_durable = request.durability != ModelDurability::Volatile
            && is_file
            && self.caches_handle(open.lease)
            // The object store need not grant durability. The probe of a server shows only that files get it.
            && !(open.stream.name.is_some() && self.other_server_may());
        self.open_mut(handle).durability = match (is_persistent, is_durable) {
            (true, _) => ModelDurability::Persistent,
            (false, true) => ModelDurability::Durable,
            (false, false) => ModelDurability::Volatile,
        };
    }

    /// The lease or oplock as the response to a CREATE describes it.
    pub fn describe_caching(&mut self, id: Option<ModelLeaseId>) -> CacheGrant {
        let Some(id) = id else { return CacheGrant::NONE };
        let lease = self.leases[&id].clone();
        if matches!(id, ModelLeaseId::Oplock(_)) {
            let is_unchanged = self.may_still_report_level_two(id) && self.either_way();
            let state = if is_unchanged { LeaseState::READ } else { lease.state };
            return CacheGrant { state, ..CacheGrant::NONE };
        }
        if let Some(unchanged) = self.caching_before_due_break(id)
            && self.either_way()
        {
            return unchanged;
        }
        let is_breaking = lease.breaking.is_some();
        let is_early = is_breaking && self.deviates(Deviation::EpochBeforeBreak);
        CacheGrant {
            state: lease.state,
            epoch: ModelValue::Is(lease.epoch - u16::from(is_early)),
            is_breaking: ModelValue::Is(is_breaking),
        }
    }
}
