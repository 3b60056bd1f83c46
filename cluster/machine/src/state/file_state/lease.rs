//! Leases ([MS-SMB2] 3.3.1.12): granted to (ClientGuid, LeaseKey) in the whole cluster. Oplocks are leases, too, each
//! of one open ([`super::oplock`]).
//!
//! Invariants:
//! - A lease exists while an open of its file belongs to it, so that Lease.Held is always true.
//! - A lease with WRITE is the only one of its file with any state.
//! - The epoch rises by one with every change that the server makes.
//!
//! Sections 3.3.1.4, 3.3.5.9.8 and 3.3.5.9.11; how leases end: [`super::lease_break`].

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_proto::types::{ClientGuid, LeaseKey, LeaseState};

use super::share_modes::is_stat_only;
use super::{FileState, Open};
use crate::collections::LazyBox;
use crate::command::{LeaseInstance, LeaseName, LeaseRequest, NodeIncarnation};
use crate::effect::BreakNotification;
use crate::log_time::LogTime;
use crate::outcome::LeaseGrant;

/// The name of a lease in the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LeaseId {
    pub client_guid: ClientGuid,
    pub key: LeaseName,
}

/// The incarnation that sent a break notification, and the deadline for the acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BreakTimer {
    pub sent_by: NodeIncarnation,
    pub deadline: LogTime,
}

/// A break whose acknowledgement is outstanding (Lease.Breaking).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PendingBreak {
    /// Kept until the acknowledgement, because the notification may not have arrived.
    pub notification: BreakNotification,
    /// Starts when the notification is sent, not when the conflict occurs.
    pub timer: Option<BreakTimer>,
    /// The target of the next break, if others need less than this break leaves. The next break follows the
    /// acknowledgement.
    pub next_target: Option<LeaseState>,
    /// The lease had WRITE when the first of a series of breaks began. Until the last one has ended, others wait as if
    /// the lease still had WRITE.
    pub was_exclusive: bool,
}

impl PendingBreak {
    /// Lease.BreakToLeaseState.
    pub fn target(&self) -> LeaseState {
        self.notification.new
    }

    /// The state of the lease after this break and the next.
    pub(crate) fn final_target(&self) -> LeaseState {
        self.next_target.unwrap_or(self.target())
    }
}

/// A lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Lease {
    pub instance: LeaseInstance,
    pub state: LeaseState,
    pub epoch: u16,
    /// Version of the lease context, 1 or 2; 0 for an oplock.
    pub version: u8,
    pub parent_key: Option<LeaseKey>,
    /// Lease.FileDeleteOnClose.
    pub file_delete_on_close: bool,
    pub breaking: LazyBox<Option<PendingBreak>>,
    /// READ was taken without an acknowledgement, and the client may not have been notified yet.
    pub unsent_notification: LazyBox<Option<BreakNotification>>,
}

impl Lease {
    fn new(state: LeaseState, epoch: u16, version: u8) -> Lease {
        Lease {
            instance: LeaseInstance::default(),
            state,
            epoch,
            version,
            parent_key: None,
            file_delete_on_close: false,
            breaking: None.into(),
            unsent_notification: None.into(),
        }
    }

    /// The lease as the response to a CREATE describes it. Until a break is acknowledged, the response has the epoch
    /// before the break. A client ignores a break that is no newer than the epoch that it knows (3.2.5.19.2), and
    /// Linux may process a response before a break that arrived earlier.
    pub fn to_grant(&self, key: LeaseKey) -> LeaseGrant {
        let epoch = if self.breaking.is_some() { self.epoch.wrapping_sub(1) } else { self.epoch };
        LeaseGrant {
            key,
            state: self.state,
            epoch,
            version: self.version,
            parent_key: self.parent_key,
            breaking: self.breaking.is_some(),
        }
    }

    /// True while no other client may cache anything, because this lease's client may hold data that it has not written
    /// back.
    pub fn is_exclusive(&self) -> bool {
        self.state.contains(LeaseState::WRITE)
            || self.breaking.is_some_and(|breaking| breaking.was_exclusive)
    }

    /// True if the client loses READ and no node has reported yet that it was notified.
    pub fn has_unsent_read_break(&self) -> bool {
        let is_sent = self.breaking.is_some_and(|breaking| breaking.timer.is_some());
        !is_sent
            && self.pending_notification().is_some_and(|notification| {
                notification.current.contains(LeaseState::READ)
                    && !notification.new.contains(LeaseState::READ)
            })
    }

    /// True if the notification of `epoch` was sent, or need not be sent any more. It may still follow the
    /// acknowledgement of an earlier one.
    pub fn is_notification_sent(&self, epoch: u16) -> bool {
        let Some(notification) = self.pending_notification() else { return true };
        match notification.epoch.wrapping_sub(epoch) {
            0 => self.breaking.is_some_and(|breaking| breaking.timer.is_some()),
            ahead => ahead <= u16::MAX / 2,
        }
    }

    /// The notification that may not have reached the client yet.
    pub fn pending_notification(&self) -> Option<&BreakNotification> {
        self.breaking
            .as_ref()
            .map(|breaking| &breaking.notification)
            .or(self.unsent_notification.as_ref())
    }
}

/// The states that a client may request; any other is granted nothing (2.2.13.2.8).
pub(super) fn is_valid_lease_state(state: LeaseState) -> bool {
    matches!(state, LeaseState::READ | LeaseState::RH | LeaseState::RW | LeaseState::RWH)
}

impl FileState {
    /// The lease of that name on this file.
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.get(&id).map(|lease| lease.as_ref())
    }

    /// All leases of the file.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.leases.iter().map(|(id, lease)| (*id, lease.as_ref()))
    }

    /// The opens that belong to a lease (Lease.LeaseOpens).
    pub fn lease_opens(&self, id: LeaseId) -> impl Iterator<Item = &Open> {
        self.opens.of_lease(id)
    }

    /// The lease of the file's directory that an open's client named as its own (Lease.ParentLeaseKey).
    pub(crate) fn parent_lease(&self, open: &Open) -> Option<LeaseId> {
        let parent = self.lease(open.lease_id()?)?.parent_key?;
        Some(LeaseId { client_guid: open.client_guid, key: parent.into() })
    }

    /// True if a persistent open belongs to the lease.
    pub fn is_lease_persistent(&self, id: LeaseId) -> bool {
        self.lease_opens(id).any(Open::is_persistent)
    }

    /// True if a lease is lost before its persistent opens are reclaimed. That happens without WRITE while a range of
    /// the file is locked, even by an open of the lease. Windows does so on shares that are not scale-out. Once one
    /// open of the lease is reclaimed, the others find the lease as it is.
    pub(crate) fn is_lost_to_locks(&self, id: LeaseId) -> bool {
        !self.locks.is_empty()
            && self.is_lease_persistent(id)
            && self.lease_opens(id).all(Open::is_disconnected)
            && self.lease(id).is_some_and(|lease| {
                lease.breaking.is_none() && !lease.state.is_empty() && !lease.is_exclusive()
            })
    }

    /// True if `id` can hold that state beside what others hold and have open ([MS-FSA]
    /// 2.1.5.18.1, 2.1.5.18.2).
    fn can_hold(&self, id: LeaseId, state: LeaseState) -> bool {
        if state.is_empty() {
            return true;
        }
        let is_foreign = |open: &Open| open.lease_id() != Some(id);
        let locked = self.locks.iter().any(|lock| self.open(lock.open).is_some_and(is_foreign));
        let others =
            || self.leases().filter(|(other, lease)| *other != id && !lease.state.is_empty());
        // A directory has nothing to write back (3.3.5.9.11).
        let writes_back = self.directory && state.contains(LeaseState::WRITE);
        if writes_back || locked || others().any(|(_, lease)| lease.is_exclusive()) {
            return false;
        }
        let oplock = id.key.is_oplock();
        if state.contains(LeaseState::WRITE) {
            // An oplock with WRITE needs the only open of the file. A lease tolerates opens that access only
            // attributes.
            let is_compatible =
                |open: &Open| !is_foreign(open) || !oplock && is_stat_only(open.access);
            return others().next().is_none() && self.opens().all(is_compatible);
        }
        // A level II oplock and a HANDLE of another lease exclude each other.
        !others().any(|(other, lease)| match oplock {
            true => lease.state.contains(LeaseState::HANDLE),
            false => other.key.is_oplock() && state.contains(LeaseState::HANDLE),
        })
    }

    /// Grants or upgrades the lease that a CREATE requests. Called before the open itself is added, so that only the
    /// opens of others count. A new lease gets `instance`.
    pub(crate) fn grant_lease(
        &mut self,
        client_guid: ClientGuid,
        request: &LeaseRequest,
        instance: LeaseInstance,
        delete_on_close: bool,
        counts_empty_grant: bool,
    ) {
        let id = LeaseId { client_guid, key: LeaseName::Key(request.key) };
        let requested = match is_valid_lease_state(request.state) {
            true if self.directory => request.state.without(LeaseState::WRITE),
            true => request.state,
            false => LeaseState::NONE,
        };
        if self.lease(id).is_none() {
            let state = self.best_grantable_state(id, requested);
            // 3.3.5.9.11: the epoch counts changes of the state.
            let has_changed = !state.is_empty() || counts_empty_grant;
            let lease =
                Lease::new(state, request.epoch.wrapping_add(has_changed.into()), request.version);
            self.insert_lease(id, Lease { instance, parent_key: request.parent_key, ..lease });
        }
        let fits = self.can_hold(id, requested);
        let Some(lease) = self.lease_mut(id) else { return };
        lease.file_delete_on_close |= delete_on_close;
        // The lease is only promoted: it gets all of what is requested, which must include what it has. During a break,
        // or before the client was notified of the last one, it is not: the client must first drop what it has cached.
        let promotes = requested.contains(lease.state) && requested != lease.state;
        if fits && promotes && lease.breaking.is_none() && lease.unsent_notification.is_none() {
            lease.state = requested;
            lease.epoch = lease.epoch.wrapping_add(1);
        }
    }

    /// Grants the oplock that a CREATE requests, or level II. Called before the open itself is added, as
    /// [`Self::grant_lease`].
    pub(crate) fn grant_oplock(&mut self, id: LeaseId, requested: LeaseState) -> LeaseState {
        let state = match self.can_hold(id, requested) {
            true => requested,
            false if self.can_hold(id, LeaseState::READ) => requested & LeaseState::READ,
            false => LeaseState::NONE,
        };
        if !state.is_empty() {
            self.insert_lease(id, Lease::new(state, 0, 0));
        }
        state
    }

    /// The most of `requested` that a new lease can hold: WRITE is given up first, then HANDLE
    /// (3.3.5.9, "Oplock Acquisition").
    fn best_grantable_state(&self, id: LeaseId, requested: LeaseState) -> LeaseState {
        let without_write = requested.without(LeaseState::WRITE);
        [requested, without_write, without_write.without(LeaseState::HANDLE)]
            .into_iter()
            .find(|state| self.can_hold(id, *state))
            .unwrap_or(LeaseState::NONE)
    }

    pub(crate) fn lease_mut(&mut self, id: LeaseId) -> Option<&mut Lease> {
        self.leases.get_mut(&id).map(Arc::make_mut)
    }

    /// Of `leases`, those to which no open belongs any more.
    pub(crate) fn leases_without_opens(&self, mut leases: BTreeSet<LeaseId>) -> BTreeSet<LeaseId> {
        leases.retain(|id| self.lease_opens(*id).next().is_none());
        leases
    }

    pub(crate) fn insert_lease(&mut self, id: LeaseId, lease: Lease) {
        self.leases.insert(id, Arc::new(lease));
    }

    pub(crate) fn remove_lease(&mut self, id: LeaseId) -> Option<Lease> {
        self.leases.remove(&id).map(Arc::unwrap_or_clone)
    }

    /// True if a lease still allows caching that a change through `open` has to end, and no running break ends it. The
    /// content must not be changed before such a break has begun. A lease with WRITE counts until its break has ended,
    /// because its client may hold newer content.
    pub fn has_read_leases_to_break(&self, open: &Open) -> bool {
        let own = open.lease_id();
        self.leases().any(|(id, lease)| {
            let caches = match &*lease.breaking {
                Some(breaking) if !lease.state.contains(LeaseState::WRITE) => {
                    breaking.target().contains(LeaseState::READ)
                }
                _ => lease.state.contains(LeaseState::READ),
            };
            id.is_broken_by_write(lease, own) && caches
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{Guid, Incarnation, NodeId};

    use super::*;

    #[test]
    fn a_notification_that_follows_another_one_was_not_sent() {
        let id = LeaseId { client_guid: Guid([1; 16]), key: LeaseName::Key(Guid([2; 16])) };
        let mut file = FileState::default();
        file.insert_lease(id, Lease::new(LeaseState::RH, u16::MAX, 2));
        // Epochs begin again after the highest one.
        let sent = |file: &FileState| {
            let lease = file.lease(id).expect("a lease");
            [u16::MAX, 0, 1].map(|epoch| lease.is_notification_sent(epoch))
        };
        assert_eq!(sent(&file), [true; 3], "nothing breaks");
        file.begin_break(id, LeaseState::READ);
        assert_eq!(sent(&file), [true, false, false]);
        let sent_by = NodeIncarnation { node: NodeId(1), number: Incarnation(1) };
        let timer = Some(BreakTimer { sent_by, deadline: LogTime(1) });
        let lease = file.lease_mut(id).expect("a lease");
        *lease.breaking = lease.breaking.map(|breaking| PendingBreak { timer, ..breaking });
        assert_eq!(sent(&file), [true, true, false]);
    }
}
