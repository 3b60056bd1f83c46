//! Takeover by client: a client's first reconnect binds its other opens to the new session, too. The node then answers their
//! reconnects from its replica.
//!
//! Until the node reports which of them were reclaimed, these opens are *provisional*: the log cannot tell whether they are
//! connected. Invariant: a provisional open is the only open of its file, and requests that depend on it wait.

use holdfast_proto::types::{FileKey, OpenId, SessionId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, Open};
use crate::command::{Command, OpenRef};

use crate::log_time::LogTime;

/// An open that expires sooner is not taken over, because provisional opens do not expire.
const REMAINING_MILLIS_MIN: u64 = 10_000;

impl ClusterState {
    /// The opens that a valid [`Command::ReconnectOpen`] can take over: those of the same client, user and share.
    pub fn takeover_candidates(&self, reconnect: &Command) -> Vec<OpenRef> {
        let Command::ReconnectOpen { open, session, client_guid, owner, share, .. } = reconnect
        else {
            return Vec::new();
        };
        let eligible = |id| self.eligible_for_takeover(id, *session).map(|(open, _)| open);
        let is_valid =
            eligible(*open).is_some_and(|open| self.check_reconnect(open, reconnect).is_ok());
        // A client that cannot reclaim one open must not hold up the files of the others.
        if !is_valid {
            return Vec::new();
        }
        let opens = self.disconnected_opens(*client_guid).filter_map(eligible);
        opens
            .filter(|open| *open.owner == *owner && open.share == *share)
            .map(Open::open_ref)
            .collect()
    }

    /// True if the open waits for its client, or is bound to `session` only provisionally. The session's node knows whether a
    /// provisional open was reclaimed.
    pub fn is_unreclaimed_by(&self, open: &Open, session: SessionId) -> bool {
        open.is_disconnected() || self.provisional_session_of(open) == Some(session)
    }

    fn provisional_session_of(&self, open: &Open) -> Option<SessionId> {
        let (_, session) = open.bound_to()?;
        self.takeover_of(self.file_of_open(open.id)?).filter(|it| *it == session)
    }

    /// A disconnected open whose reconnect by `session` would change nothing but its binding, with its deadline.
    pub(crate) fn eligible_for_takeover(
        &self,
        id: OpenId,
        session: SessionId,
    ) -> Option<(&Open, LogTime)> {
        let (key, file, open) = self.open_with_file(id)?;
        let deadline = self.expiry_of(open)?;
        let session = self.session(session)?;
        // A new node might not find the file, and the step may end the open.
        let is_moving = self.moving_directory_above(&open.location).is_some();
        let is_in_step =
            !is_moving && self.is_guarded(&open.location, key) || self.legacy_has_step(key);
        // What other opens and requests may do depends on whether this open is connected.
        let is_uncontended =
            file.open_count() == 1 && file.waiters.is_empty() && !is_in_step && !is_moving;
        // Only a reconnect in the log starts the timer of a break, or ends a lease.
        let keeps_lease = file.leases().all(|(id, lease)| {
            lease.pending_notification().is_none() && !file.is_lost_to_locks(id)
        });
        let has_time = deadline.millis_since(self.time) >= REMAINING_MILLIS_MIN;
        // Requests about other files reach these opens, and do not wait for a takeover.
        let is_plain_file = !file.directory && !open.location.is_stream();
        // The holder of a delegation relies on being the only node with opens in the directory.
        let holder = self.delegation_holder_at(&open.location);
        let is_accessible = holder.is_none_or(|holder| holder == session.incarnation);
        // Other kinds of opens give way to a contender while they are disconnected.
        let is_eligible = open.is_persistent()
            && open.client_guid == session.client_guid
            && has_time
            && is_plain_file
            && is_accessible
            && is_uncontended
            && keeps_lease;
        is_eligible.then_some((open, deadline))
    }

    /// The sessions that have provisional opens.
    pub fn takeovers(&self) -> impl Iterator<Item = SessionId> {
        self.provisional_opens.keys().copied()
    }

    pub fn provisional_opens(&self, session: SessionId) -> impl Iterator<Item = OpenRef> {
        let ids = self.provisional_opens.get(&session).into_iter().flat_map(|opens| opens.keys());
        ids.filter_map(|id| self.open(*id)).map(Open::open_ref)
    }

    /// The session that has a provisional open of `file`.
    pub fn takeover_of(&self, file: FileKey) -> Option<SessionId> {
        if self.provisional_opens.is_empty() {
            return None;
        }
        let open = self.file(file)?.opens().next()?;
        let (_, session) = open.bound_to()?;
        self.provisional_opens.get(&session)?.contains_key(&open.id).then_some(session)
    }

    /// A file beneath `dir` that has a provisional open.
    pub(crate) fn takeover_beneath(&self, dir: FileKey) -> Option<FileKey> {
        if self.provisional_opens.is_empty() {
            return None;
        }
        self.opens_beneath(dir)
            .filter_map(|open| self.file_of_open(open))
            .find(|file| self.takeover_of(*file).is_some())
    }

    /// Makes a provisional open an ordinary one, and returns the deadline that it had before its takeover.
    pub(crate) fn remove_provisional(
        &mut self,
        session: SessionId,
        open: OpenId,
    ) -> Option<LogTime> {
        let opens = self.provisional_opens.get_mut(&session)?;
        let deadline = opens.remove(&open);
        if opens.is_empty() {
            self.provisional_opens.remove(&session);
        }
        deadline
    }

    pub(super) fn check_provisional_opens(&self) -> Result<(), InvariantViolation> {
        for (session, opens) in &self.provisional_opens {
            let is_only_open = |key| {
                self.takeover_of(key) == Some(*session)
                    && self.file(key).is_some_and(|file| file.open_count() == 1)
            };
            if let Some(open) =
                opens.keys().find(|id| !self.file_of_open(**id).is_some_and(is_only_open))
            {
                return Err(violation!(
                    "{open} is provisional, but is not alone or not bound to {session}"
                ));
            }
        }
        Ok(())
    }
}
