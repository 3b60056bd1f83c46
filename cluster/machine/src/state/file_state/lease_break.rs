//! Breaks of leases and oplocks ([MS-SMB2] 3.3.4.6, 3.3.4.7, 3.3.5.22).
//!
//! A lease has one break at a time. What others need while it runs is recorded, and the next break follows the
//! acknowledgement.

use holdfast_proto::types::LeaseState;

use super::FileState;
use super::lease::{Lease, LeaseId, PendingBreak, is_valid_lease_state};
use crate::effect::BreakNotification;
use crate::sometimes;

impl Lease {
    /// Begins a break to `new` and returns the notification. A lease that has only READ loses it at once and without an
    /// acknowledgement. Any other lease keeps its state until the acknowledgement.
    fn start_break_to(
        &mut self,
        id: LeaseId,
        new: LeaseState,
        was_exclusive: bool,
    ) -> BreakNotification {
        self.epoch = self.epoch.wrapping_add(1);
        let ack_required = self.state != LeaseState::READ;
        let notification = BreakNotification {
            client_guid: id.client_guid,
            key: id.key,
            current: self.state,
            new,
            epoch: self.epoch,
            ack_required,
        };
        if ack_required {
            let was_exclusive = was_exclusive || self.is_exclusive();
            *self.breaking =
                Some(PendingBreak { notification, timer: None, next_target: None, was_exclusive });
        } else {
            self.state = new;
            *self.unsent_notification = Some(notification);
        }
        notification
    }
}

impl FileState {
    /// Begins a break to `new` and returns its notification. If a break is running, only records the target of the next
    /// one.
    pub(crate) fn begin_break(
        &mut self,
        id: LeaseId,
        new: LeaseState,
    ) -> Option<BreakNotification> {
        let new = id.break_target(new);
        let lease = self.lease_mut(id)?;
        if let Some(breaking) = &mut *lease.breaking {
            let final_target = breaking.final_target();
            if !new.contains(final_target) {
                sometimes!("more_is_needed_of_a_lease_that_breaks");
                breaking.next_target = Some(final_target & new);
            }
            return None;
        }
        (!lease.state.without(new).is_empty()).then(|| lease.start_break_to(id, new, false))
    }

    /// Ends a running break with `state`, which the client has acknowledged. If others need more by now, begins the
    /// next break and returns its notification. The next break is down to READ first, then to nothing, as with Windows.
    pub(crate) fn acknowledge_break(
        &mut self,
        id: LeaseId,
        state: LeaseState,
    ) -> Option<BreakNotification> {
        let lease = self.lease_mut(id)?;
        let breaking = lease.breaking.take()?;
        lease.state = state;
        let needed = breaking.next_target.filter(|needed| !needed.contains(state))?;
        let next =
            if state == LeaseState::READ { needed } else { (needed | LeaseState::READ) & state };
        let notification = lease.start_break_to(id, next, breaking.was_exclusive);
        if let Some(next_break) = &mut *lease.breaking {
            next_break.next_target = Some(needed & next).filter(|needed| *needed != next);
        }
        Some(notification)
    }

    /// Ends a running break without an acknowledgement: none came in time, or the client is disconnected. The lease
    /// loses everything, whatever the break requested. Returns true if a break was running.
    pub(crate) fn expire_break(&mut self, id: LeaseId) -> bool {
        let Some(lease) = self.lease_mut(id) else { return false };
        if lease.breaking.take().is_none() {
            return false;
        }
        lease.state = LeaseState::NONE;
        lease.epoch = lease.epoch.wrapping_add(1);
        true
    }

    /// Ends a lease without a notification. Its client learns of that when it reconnects.
    pub(crate) fn revoke_lease(&mut self, id: LeaseId) {
        if let Some(lease) = self.lease_mut(id) {
            lease.state = LeaseState::NONE;
            lease.epoch = lease.epoch.wrapping_add(1);
            *lease.breaking = None;
            *lease.unsent_notification = None;
        }
    }

    /// Withdraws bits that were never reported to the client. A running break ends with that. If its notification left
    /// the client more than remains now, another notification follows.
    pub(crate) fn withdraw_lease(&mut self, id: LeaseId, bits: LeaseState) {
        let Some(lease) = self.lease_mut(id) else { return };
        let valid = |state| if is_valid_lease_state(state) { state } else { LeaseState::NONE };
        lease.state = valid(lease.state.without(bits));
        let Some(breaking) = lease.breaking.take() else { return };
        let final_target = breaking.final_target();
        lease.state = valid(lease.state & final_target);
        if lease.state != breaking.target() {
            lease.epoch = lease.epoch.wrapping_add(1);
            *lease.unsent_notification = Some(BreakNotification {
                current: breaking.target(),
                new: lease.state,
                epoch: lease.epoch,
                ack_required: false,
                ..breaking.notification
            });
        }
    }
}
