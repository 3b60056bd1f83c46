//! Lease and oplock breaks ([MS-FSA] 2.1.4.12, [MS-SMB2] 3.3.4.6, 3.3.4.7 and 3.3.5.22).

use std::collections::BTreeSet;

use holdfast_proto::NtStatus;
use holdfast_proto::types::LeaseState;

use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::tree::{FileId, StreamId};
use super::{Open, ServerModel};
use crate::deviation::{Deviation, ModelTolerances};
use crate::event::{BreakNotification, HistoryRequestId, ModelResponse, ServerMessage};
use crate::operation::{
    HistoryClientId, HistoryHandleId, ModelDurability, ModelFileKind, ModelLeaseId,
};

/// A lease or oplock. It exists while an open belongs to it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Lease {
    pub client: HistoryClientId,
    pub stream: StreamId,
    pub state: LeaseState,
    pub epoch: u16,
    pub breaking: Option<PendingBreak>,
    /// The last notification, and whether it may have been lost with a connection.
    pub notification: Option<(BreakNotification, BreakDelivery)>,
    pub file_delete_on_close: bool,
    /// For a directory: opens that have changed one of its files since the lease was granted.
    pub outdated_by: BTreeSet<HistoryHandleId>,
}

/// A break that the client has not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct PendingBreak {
    /// The state in the notification.
    pub to: LeaseState,
    /// The most that the lease may keep. Later requests lower it, and a further break follows the acknowledgement.
    limit: LeaseState,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum BreakDelivery {
    Sent,
    /// The client must get the notification when it reconnects an open of the lease.
    Uncertain,
    /// The notification was sent again, and may arrive more often.
    Repeated,
}

/// Which breaks a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BreakWait {
    /// Breaks of leases with WRITE, whose clients may have newer data.
    ForWrite,
    ForAll,
}

impl Lease {
    pub fn needs_further_break(&self) -> bool {
        self.breaking.is_some_and(|breaking| !breaking.limit.contains(breaking.to))
    }
}

/// What is left of `state` within `limit`. Nothing is cached without READ, and an oplock has no handle without WRITE.
fn reduce(id: ModelLeaseId, state: LeaseState, limit: LeaseState) -> LeaseState {
    match (id, state & limit) {
        (_, remaining) if !remaining.contains(LeaseState::READ) => LeaseState::NONE,
        (ModelLeaseId::Oplock(_), remaining) if remaining != state => LeaseState::READ,
        (_, remaining) => remaining,
    }
}

impl ServerModel {
    pub(super) fn lease_mut(&mut self, id: ModelLeaseId) -> &mut Lease {
        self.leases.get_mut(&id).expect("a lease exists while an open belongs to it")
    }

    /// The leases and oplocks of a stream, except `own`.
    pub(super) fn other_leases(
        &self,
        stream: StreamId,
        own: Option<ModelLeaseId>,
    ) -> Vec<ModelLeaseId> {
        let others =
            self.leases.iter().filter(|(id, lease)| lease.stream == stream && Some(**id) != own);
        others.map(|(id, _)| *id).collect()
    }

    pub(super) fn caches_handle(&self, lease: Option<ModelLeaseId>) -> bool {
        lease.is_some_and(|id| self.leases[&id].state.contains(LeaseState::HANDLE))
    }

    pub(super) fn is_breaking(&self, lease: Option<ModelLeaseId>) -> bool {
        lease.is_some_and(|id| self.leases[&id].breaking.is_some())
    }

    pub(super) fn has_unacknowledged_break(&self) -> bool {
        self.leases.values().any(|lease| lease.breaking.is_some())
    }

    /// Breaks a lease down to `limit`.
    pub(super) fn limit_lease(&mut self, id: ModelLeaseId, limit: LeaseState) {
        let lease = &self.leases[&id];
        if let Some(breaking) = lease.breaking {
            if !limit.contains(breaking.limit) {
                let limit = breaking.limit & limit;
                self.lease_mut(id).breaking = Some(PendingBreak { limit, ..breaking });
            }
        } else if !limit.contains(lease.state) {
            let to = reduce(id, lease.state, limit);
            let epoch = lease.epoch + 1;
            self.start_break(id, PendingBreak { to, limit }, epoch);
        }
    }

    fn start_break(&mut self, id: ModelLeaseId, breaking: PendingBreak, epoch: u16) {
        let lease = self.lease_mut(id);
        if matches!(id, ModelLeaseId::Key(..)) {
            lease.epoch = epoch;
        }
        let needs_acknowledgement = lease.state != LeaseState::READ;
        let notification = BreakNotification {
            lease: id,
            from: lease.state,
            to: breaking.to,
            epoch: lease.epoch,
            needs_acknowledgement,
        };
        match needs_acknowledgement {
            true => lease.breaking = Some(breaking),
            false => lease.state = LeaseState::NONE,
        }
        lease.outdated_by.clear();
        for handle in self.opens_where(|open| open.lease == Some(id) && open.outlasts_break) {
            self.open_mut(handle).outlasts_break = false;
        }
        self.notify(notification);
    }

    /// Sends a notification if an open of its lease has a connection.
    fn notify(&mut self, notification: BreakNotification) {
        let id = notification.lease;
        let client = self.leases[&id].client;
        let is_reachable = self.is_listening(client)
            && self.opens.values().any(|open| open.lease == Some(id) && open.is_connected);
        let delivery = if is_reachable { BreakDelivery::Sent } else { BreakDelivery::Uncertain };
        self.lease_mut(id).notification = Some((notification, delivery));
        if is_reachable {
            self.send(client, ServerMessage::BreakNotification(notification));
        }
    }

    /// The state after a notification that is sent again. None if the client must have got it already.
    pub(super) fn repeat_break(
        &self,
        client: HistoryClientId,
        observed: &BreakNotification,
    ) -> Option<ServerModel> {
        let lease = self.leases.get(&observed.lease).filter(|lease| lease.client == client)?;
        // [MS-SMB2] 3.3.4.7: any connection of the client will do, also a new one.
        lease
            .notification
            .filter(|(sent, delivery)| sent == observed && *delivery != BreakDelivery::Sent)?;
        let mut next = self.clone();
        next.lease_mut(observed.lease).notification = Some((*observed, BreakDelivery::Repeated));
        Some(next)
    }

    /// The states to which the server may limit a lease without a request that needs that.
    pub(super) fn optional_limits(
        &self,
        id: ModelLeaseId,
        tolerances: &ModelTolerances,
    ) -> Vec<LeaseState> {
        let lease = &self.leases[&id];
        let mut limits = Vec::new();
        // [MS-SMB2] 3.3.1.4: any change of metadata breaks the lease of a directory. The model does not know all of it.
        if self.tree.kind(lease.stream) == ModelFileKind::Directory {
            limits.push(LeaseState::NONE);
        }
        let is_delete_pending =
            |open: &Open| open.lease == Some(id) && self.is_delete_pending(open);
        if tolerances.deviations.contains(&Deviation::BreakAtDeleteOnClose)
            && self.opens.values().any(is_delete_pending)
        {
            limits.push(LeaseState::RW);
        }
        limits.retain(|limit| !limit.contains(lease.state));
        limits
    }

    /// Breaks the leases of a directory whose names have changed. The request does not wait for them.
    pub(super) fn break_directory_leases(
        &mut self,
        directory: FileId,
        exempt: Option<ModelLeaseId>,
    ) {
        for id in self.other_leases(StreamId::main(directory), exempt) {
            self.limit_lease(id, LeaseState::NONE);
        }
    }

    /// Notes that the size or times of a file have changed. The leases of its directory break when the open is closed,
    /// at the latest ([MS-FSA] 2.1.4.19).
    pub(super) fn record_modification(&mut self, handle: HistoryHandleId) {
        let open = &self.opens[&handle];
        let parent = self.tree.links[&open.link].parent;
        let Some(directory) = parent.filter(|_| open.stream.name.is_none()) else { return };
        for id in self.other_leases(StreamId::main(directory), open.parent_lease) {
            let lease = self.lease_mut(id);
            // A lease that is being taken away caches nothing afterwards.
            if !lease.breaking.map_or(lease.state, |breaking| breaking.limit).is_empty() {
                lease.outdated_by.insert(handle);
            }
        }
    }
}

impl ModelStep<'_> {
    /// Breaks the leases of a stream down to `limit`, except `own`.
    pub fn break_leases(
        &mut self,
        stream: StreamId,
        own: Option<ModelLeaseId>,
        limit: LeaseState,
        wait: BreakWait,
    ) -> StepResult {
        self.break_each(&self.other_leases(stream, own), limit, wait)
    }

    fn break_each(
        &mut self,
        leases: &[ModelLeaseId],
        limit: LeaseState,
        wait: BreakWait,
    ) -> StepResult {
        let needs_break = leases.iter().any(|id| !limit.contains(self.leases[id].state));
        if self.is_skipped(needs_break) {
            return Ok(());
        }
        let starts_break = |id: &ModelLeaseId| {
            self.leases[id].breaking.is_none() && !limit.contains(self.leases[id].state)
        };
        let unbroken: Vec<ModelLeaseId> = leases.iter().copied().filter(starts_break).collect();
        self.maybe_break_absent_deleters_first(&unbroken, limit)?;
        let starts_break = !unbroken.is_empty();
        let mut must_wait = false;
        for id in leases {
            let state = self.leases[id].state;
            let is_awaited = wait == BreakWait::ForAll || state.contains(LeaseState::WRITE);
            must_wait |= is_awaited && !limit.contains(state);
            if !limit.contains(state) {
                self.limit_lease(*id, limit);
            }
        }
        // [MS-FSA] 2.1.4.12 lets a request wait for a break that it does not need, depending on how the break began.
        let is_breaking = leases.iter().any(|id| self.leases[id].breaking.is_some());
        if must_wait || is_breaking && self.either_way() {
            Err(StepInterruption::AwaitsAcknowledgement)
        } else if starts_break && self.either_way() {
            // Other requests may come between a break and the change that it announces.
            Err(StepInterruption::Waits)
        } else {
            Ok(())
        }
    }

    /// [MS-FSA] 2.1.4.12 breaks one lease after the other, and [MS-SMB2] 3.3.4.7 closes the opens of a client that is away
    /// at their break. With delete-on-close, that can break the handles of the other leases before their turn.
    fn maybe_break_absent_deleters_first(
        &mut self,
        leases: &[ModelLeaseId],
        limit: LeaseState,
    ) -> StepResult {
        let has_absent_deleter = |id: &ModelLeaseId| {
            let mut opens = self.opens.values();
            opens.any(|open| open.lease == Some(*id) && open.delete_on_close && !open.is_connected)
        };
        let first: Vec<ModelLeaseId> = leases.iter().copied().filter(has_absent_deleter).collect();
        if (1..leases.len()).contains(&first.len())
            && self.deviates(Deviation::BreakAtDeleteOnClose)
        {
            first.into_iter().for_each(|id| self.limit_lease(id, limit));
            return Err(StepInterruption::Waits);
        }
        Ok(())
    }

    /// Breaks what others have cached of data that the open is about to change. A level II oplock breaks even for its
    /// own open.
    pub fn break_read_caching(&mut self, handle: HistoryHandleId) -> StepResult {
        let open = &self.opens[&handle];
        let is_level_two = |id: &ModelLeaseId| {
            matches!(id, ModelLeaseId::Oplock(_)) && self.leases[id].state == LeaseState::READ
        };
        let own = open.lease.filter(|id| !is_level_two(id));
        self.break_leases(open.stream, own, LeaseState::NONE, BreakWait::ForWrite)
    }

    /// Like [`Self::break_read_caching`], for a change that the storage carries out after the check.
    pub fn break_for_change(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
    ) -> StepResult {
        let Open { stream, lease, .. } = self.opens[&handle];
        if self.requests[&id].keeps_own_oplock {
            return self.break_leases(stream, lease, LeaseState::NONE, BreakWait::ForWrite);
        }
        if matches!(lease, Some(ModelLeaseId::Oplock(_)))
            && self.is_breaking(lease)
            && self.deviates(Deviation::ChangeDuringOplockBreak)
        {
            self.request_mut(id).keeps_own_oplock = true;
            return Err(StepInterruption::Waits);
        }
        self.break_read_caching(handle)
    }

    /// A batch oplock breaks before share modes are checked ([MS-FSA] 2.1.5.1.2).
    pub fn break_batch_oplock(&mut self, stream: StreamId, limit: LeaseState) -> StepResult {
        let mut oplocks = self.other_leases(stream, None);
        oplocks.retain(|id| matches!(id, ModelLeaseId::Oplock(_)) && self.caches_handle(Some(*id)));
        if oplocks.is_empty() || self.deviates(Deviation::MinimalBreaks) {
            return Ok(());
        }
        self.break_each(&oplocks, limit, BreakWait::ForAll)
    }

    /// Asks the clients of these opens to close them if they only cache them, and waits for their responses.
    pub fn break_handles(
        &mut self,
        opens: &[HistoryHandleId],
        own: Option<ModelLeaseId>,
    ) -> StepResult {
        let leases = opens.iter().filter_map(|handle| self.opens[handle].lease);
        let leases: BTreeSet<ModelLeaseId> = leases.filter(|id| Some(*id) != own).collect();
        let (oplocks, leases): (Vec<_>, Vec<_>) =
            leases.into_iter().partition(|id| matches!(id, ModelLeaseId::Oplock(_)));
        let mut result = self.break_each(&leases, LeaseState::RW, BreakWait::ForAll);
        for oplock in oplocks {
            // [MS-SMB2] 3.3.4.6: a batch oplock breaks to level II or to nothing.
            let to_nothing = self.caches_handle(Some(oplock)) && self.either_way();
            let limit = if to_nothing { LeaseState::NONE } else { LeaseState::RW };
            result = result.and(self.break_each(&[oplock], limit, BreakWait::ForAll));
        }
        result
    }

    /// Like [`Self::break_handles`], but breaks nothing if one of the opens would stay anyway.
    pub fn break_handles_if_all_are_cached(
        &mut self,
        opens: &[HistoryHandleId],
        own: Option<ModelLeaseId>,
    ) -> StepResult {
        let leases = || opens.iter().map(|handle| self.opens[handle].lease);
        match leases().all(|lease| lease != own && self.caches_handle(lease)) {
            true => self.break_handles(opens, own),
            false => Ok(()),
        }
    }

    /// [MS-SMB2] 3.3.5.22.
    pub fn acknowledge(
        &mut self,
        id: ModelLeaseId,
        state: LeaseState,
    ) -> StepResult<ModelResponse> {
        for handle in self.opens_where(|open| {
            open.lease == Some(id) && open.durability == ModelDurability::Durable
        }) {
            self.open_mut(handle).is_replay_eligible = false;
        }
        let Some(breaking) = self.leases.get(&id).and_then(|lease| lease.breaking) else {
            return match id {
                ModelLeaseId::Oplock(handle) if !self.opens.contains_key(&handle) => {
                    refuse(NtStatus::FILE_CLOSED)
                }
                ModelLeaseId::Oplock(_) => self.refuse_with_any(&[
                    NtStatus::INVALID_DEVICE_STATE,
                    NtStatus::INVALID_OPLOCK_PROTOCOL,
                ]),
                ModelLeaseId::Key(..) if self.leases.contains_key(&id) => {
                    refuse(NtStatus::UNSUCCESSFUL)
                }
                ModelLeaseId::Key(..) => refuse(NtStatus::OBJECT_NAME_NOT_FOUND),
            };
        };
        if !breaking.to.contains(state) {
            return refuse(NtStatus::REQUEST_NOT_ACCEPTED);
        }
        let lease = self.lease_mut(id);
        lease.state = state;
        lease.breaking = None;
        lease.notification.take_if(|(_, delivery)| *delivery == BreakDelivery::Sent);
        if !breaking.limit.contains(state) {
            self.continue_break(id, breaking.limit);
        }
        Ok(ModelResponse::SUCCESS)
    }

    /// Begins the break that follows an acknowledgement. It may leave READ for yet another one ([MS-FSA] 2.1.5.19),
    /// and it may keep the epoch of the first one ([MS-SMB2] 3.3.4.7).
    fn continue_break(&mut self, id: ModelLeaseId, limit: LeaseState) {
        let state = self.leases[&id].state;
        let mut to = reduce(id, state, limit);
        if to.is_empty() && state != LeaseState::READ && self.either_way() {
            to = LeaseState::READ;
        }
        let epoch = self.leases[&id].epoch + u16::from(self.either_way());
        self.start_break(id, PendingBreak { to, limit }, epoch);
    }
}
