//! The course of a lease or oplock break. A conflict begins it. A node that serves the client sends the notification,
//! which starts the timer. An acknowledgement, the last close or the timeout ends it.

use holdfast_proto::types::{ClientGuid, LeaseState};

use crate::apply::*;
use crate::legacy::LegacyRule;
use crate::state::{LeaseId, Open};

impl StateTransition<'_> {
    /// Begins a break and has the client notified. If the client is disconnected, the notification is kept.
    pub(in crate::apply) fn begin_break(&mut self, file: FileKey, id: LeaseId, to: LeaseState) {
        let mut notification = None;
        self.update_lease(file, id, |state| notification = state.begin_break(id, to));
        if notification.is_some() {
            self.send_break_notification(id);
        }
    }

    /// Has a node notify the lease's client of its break. Does nothing if no node serves the client.
    pub(in crate::apply) fn send_break_notification(&mut self, id: LeaseId) {
        let Some(to) = self.state.break_notifier(id) else { return };
        let notification =
            self.state.lease(id).and_then(|(_, lease)| lease.pending_notification().copied());
        if let Some(notification) = notification {
            self.emit(Effect::SendBreak { to, notification });
        }
    }

    /// Stops the timer of the acknowledgement until the notification is sent again.
    pub(in crate::apply) fn stop_break_timer(&mut self, file: FileKey, id: LeaseId) {
        self.update_lease(file, id, |state| {
            if let Some(breaking) = state.lease_mut(id).and_then(|lease| lease.breaking.as_mut()) {
                breaking.timer = None;
            }
        });
    }

    /// Ends a break with the state that the client has acknowledged. If others need more, the next break begins.
    pub(in crate::apply) fn acknowledge_break(
        &mut self,
        file: FileKey,
        id: LeaseId,
        state: LeaseState,
    ) {
        let mut notification = None;
        self.update_lease(file, id, |file| notification = file.acknowledge_break(id, state));
        if notification.is_some() {
            sometimes!("break_follows_an_acknowledgement");
            self.send_break_notification(id);
        }
        self.mark_dirty(file);
    }

    /// Ends a break whose acknowledgement did not come in time. The lease loses everything, whatever the break
    /// requested.
    pub(in crate::apply) fn expire_break(&mut self, file: FileKey, id: LeaseId) {
        self.update_lease(file, id, |state| {
            state.expire_break(id);
        });
        self.mark_dirty(file);
    }

    /// Revokes leases whose clients are disconnected and cannot acknowledge a break.
    pub(in crate::apply) fn revoke_leases(&mut self, file: FileKey, leases: BTreeSet<LeaseId>) {
        for id in leases {
            self.update_lease(file, id, |state| state.revoke_lease(id));
            self.mark_dirty(file);
        }
    }

    /// Called when the client of an open with an oplock disconnects. The notification of a running break is sent again
    /// when the client reconnects.
    pub(in crate::apply) fn on_oplock_client_disconnected(&mut self, file: FileKey, id: LeaseId) {
        self.update_lease(file, id, |state| {
            let Some(lease) = state.lease_mut(id) else { return };
            // The response to a reconnect reports breaks that need no acknowledgement.
            *lease.unsent_notification = None;
            if let Some(breaking) = &mut *lease.breaking {
                breaking.timer = None;
            }
        });
    }

    /// Called when sessions of the client on `incarnation` have ended, or `incarnation` was fenced on some volumes.
    /// Another node then notifies the client of its breaks, or they wait until it reconnects. Without a persistent
    /// open, the lease ends. Oplocks are handled with their opens.
    pub(in crate::apply) fn on_client_disconnected(
        &mut self,
        client: ClientGuid,
        incarnation: NodeIncarnation,
    ) {
        let breaks: Vec<LeaseId> = self.state.leases_with_pending_notifications(client).collect();
        for id in breaks.into_iter().filter(|id| !id.key.is_oplock()) {
            let Some((file, lease)) = self.state.lease(id) else { continue };
            let is_unreachable = !self.state.can_reach_client(client, file);
            let is_still_served_here = self
                .state
                .unfenced_client_sessions(client, file.volume)
                .any(|(_, server)| server == incarnation);
            let timer = lease.breaking.and_then(|breaking| breaking.timer);
            let sender_lost_client =
                timer.is_some_and(|timer| timer.sent_by == incarnation) && !is_still_served_here;
            let persistent =
                self.state.file(file).is_some_and(|state| state.is_lease_persistent(id));
            match (is_unreachable, lease.breaking.is_some()) {
                // The response to a reconnect reports breaks that need no acknowledgement.
                (true, false) => self.update_lease(file, id, |state| {
                    if let Some(lease) = state.lease_mut(id) {
                        *lease.unsent_notification = None;
                    }
                }),
                (true, true) if persistent => {
                    sometimes!("break_waits_for_a_client_that_left");
                    self.stop_break_timer(file, id);
                    if !self.state.has_legacy_rule(LegacyRule::DeletionByFile) {
                        // A rename that replaces the file does not wait for the client.
                        self.mark_dirty(file);
                    }
                }
                // If the break ended, requests that wait for it would find its opens still in use. Instead they are decided
                // again, and close these opens.
                (true, true) if self.awaits_end_of_lost_session(file, id) => {
                    sometimes!("break_waits_for_the_end_of_a_lost_session");
                    self.stop_break_timer(file, id);
                    self.mark_dirty(file);
                }
                (true, true) => self.expire_break(file, id),
                (false, _) if sender_lost_client || timer.is_none() => {
                    sometimes!("break_is_told_by_another_node");
                    self.stop_break_timer(file, id);
                    self.send_break_notification(id);
                }
                (false, _) => {}
            }
        }
    }

    /// True if an open of the lease belongs to an incarnation that has ended, and whose sessions later entries end.
    fn awaits_end_of_lost_session(&self, file: FileKey, id: LeaseId) -> bool {
        let is_lost = |open: &Open| {
            open.bound_to()
                .is_some_and(|(owner, _)| self.state.lost_incarnations.contains_key(&owner))
        };
        self.state.file(file).is_some_and(|state| state.lease_opens(id).any(is_lost))
    }
}
