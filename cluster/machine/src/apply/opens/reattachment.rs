//! Reattaches an open to its client, on whichever node the client is now ([MS-SMB2] 3.3.5.9.7, 3.3.5.9.12).

use holdfast_proto::types::{ClientGuid, OpenId, SessionId};

use crate::apply::*;
use crate::state::{LeaseId, OpenBinding};

impl StateTransition<'_> {
    /// Binds the open to the session under a new generation, so that references to the old one are invalid, and clears
    /// the deadline. A break notification that the client may have missed is sent again, and its timer stops until
    /// then. If the lease was revoked, the client learns that only from the response.
    pub(in crate::apply) fn reattach(
        &mut self,
        id: OpenId,
        session: SessionId,
        client_guid: ClientGuid,
        channel_sequence: u16,
    ) {
        let Some(incarnation) = self.state.session(session).map(|session| session.incarnation)
        else {
            return inconsistency::report("an open is reattached to a session that has ended");
        };
        let previous_lease = self.state.open(id).and_then(|open| open.lease_id());
        if let (Some(file), Some(lease)) = (self.state.file_of_open(id), previous_lease)
            && self.state.file(file).is_some_and(|state| state.is_lost_to_locks(lease))
        {
            sometimes!("lease_lost_to_locks_at_a_reclaim");
            self.revoke_leases(file, BTreeSet::from([lease]));
        }
        let is_locked = |file| {
            self.state.file(file).is_some_and(|file| file.locks().iter().any(|l| l.open == id))
        };
        sometimes!("reclaimed_with_its_locks", self.state.file_of_open(id).is_some_and(is_locked));
        self.update_open(id, |open| {
            open.generation += 1;
            open.binding = OpenBinding::Bound { incarnation, session };
            open.client_guid = client_guid;
            open.channel_sequence = channel_sequence;
        });
        self.wake_app_instance_waiters(id);
        let lease = self.state.open(id).and_then(|open| open.lease_id());
        let file = self.state.file_of_open(id);
        if let (Some(previous_lease), Some(lease), Some(file)) = (previous_lease, lease, file) {
            self.rename_lease(file, previous_lease, lease);
        }
        if let (Some(lease), Some(file)) = (lease, file)
            && self
                .state
                .lease(lease)
                .is_some_and(|(_, lease)| lease.pending_notification().is_some())
        {
            sometimes!("reclaimed_while_its_lease_breaks");
            self.stop_break_timer(file, lease);
            self.send_break_notification(lease);
        }
    }

    /// Gives an oplock its new name if its open is reclaimed under another ClientGuid, as opens without a lease may be.
    fn rename_lease(&mut self, file: FileKey, from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        let mut taken = None;
        self.update_lease(file, from, |state| taken = state.remove_lease(from));
        let Some(mut lease) = taken else { return };
        if let Some(breaking) = &mut *lease.breaking {
            breaking.notification.client_guid = to.client_guid;
        }
        if let Some(unsent_notification) = &mut *lease.unsent_notification {
            unsent_notification.client_guid = to.client_guid;
        }
        self.update_lease(file, to, |state| state.insert_lease(to, lease));
    }
}
