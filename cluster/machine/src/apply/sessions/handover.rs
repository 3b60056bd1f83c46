//! Moves sessions to another incarnation while their clients stay connected.
//!
//! Unlike a reclaim, a move has no response that could report a change. It therefore leaves every lease, lock and timer as it is.

use holdfast_proto::types::{ClientGuid, OpenId, SessionId};

use crate::apply::*;
use crate::require;
use crate::state::{LeaseId, OpenBinding, SessionRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn suspend_sessions(&mut self, sessions: &[SessionId]) -> CommandResult {
        require!(sessions.len() <= limits::HANDOVER_SESSIONS, CommandRefusal::InvalidParameter);
        let source = self.submitter();
        for id in sessions {
            let session = self.state.sessions.get_mut(id);
            if let Some(session) = session.filter(|session| session.incarnation == source) {
                session.is_suspended = true;
            }
        }
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn move_sessions(
        &mut self,
        sessions: &[SessionId],
        to: NodeIncarnation,
    ) -> CommandResult {
        require!(sessions.len() <= limits::HANDOVER_SESSIONS, CommandRefusal::InvalidParameter);
        require!(self.state.is_active(to), CommandRefusal::NotFound);
        let source = self.submitter();
        let movable = sessions.iter().filter(|id| self.state.can_move_session(**id, source, to));
        let movable: BTreeSet<SessionId> = movable.copied().collect();
        self.refuse_waits_of(&movable);
        let clients: BTreeSet<ClientGuid> =
            movable.into_iter().filter_map(|id| self.move_session(id, to)).collect();
        for client in clients {
            self.move_breaks(client, to);
        }
        Ok(Outcome::Done)
    }

    /// Returns the session's client.
    fn move_session(&mut self, id: SessionId, to: NodeIncarnation) -> Option<ClientGuid> {
        let before = self.state.session(id)?.clone();
        let moves = before.moves + 1;
        let after = SessionRecord { incarnation: to, moves, is_suspended: false, ..before.clone() };
        self.state.indexes.unlink_session(id, &before);
        self.state.indexes.link_session(id, &after);
        self.state.sessions.insert(id, after);
        for open in Vec::from_iter(self.state.session_opens(id)) {
            self.rebind_open(open, id, to);
        }
        // The socket may still be lost on its way. The next holder resets only connections that it does not have.
        if let Some(path) = before.path {
            self.record_connections_left_behind(path.address, vec![path]);
        }
        Some(before.client_guid)
    }

    fn rebind_open(&mut self, id: OpenId, session: SessionId, to: NodeIncarnation) {
        self.bind_open(id, OpenBinding::Bound { incarnation: to, session });
        self.update_open(id, |open| open.generation += 1);
        if let Some((key, file, _)) = self.state.open_with_file(id)
            && !file.waiters.is_empty()
        {
            self.mark_dirty(key);
        }
    }

    /// Has `to` send the notifications that the source has not sent, and answer for those that it has.
    fn move_breaks(&mut self, client: ClientGuid, to: NodeIncarnation) {
        let source = self.submitter();
        let breaks: Vec<LeaseId> = self.state.leases_with_pending_notifications(client).collect();
        for id in breaks {
            let Some((file, lease)) = self.state.lease(id) else { continue };
            match lease.breaking.and_then(|breaking| breaking.timer) {
                None if self.state.break_notifier(id) == Some(to) => {
                    self.send_break_notification(id)
                }
                Some(timer)
                    if timer.sent_by == source && !self.state.can_send_break(id, source) =>
                {
                    self.update_lease(file, id, |state| {
                        let breaking =
                            state.lease_mut(id).and_then(|lease| lease.breaking.as_mut());
                        if let Some(timer) = breaking.and_then(|breaking| breaking.timer.as_mut()) {
                            timer.sent_by = to;
                        }
                    });
                }
                Some(_) | None => {}
            }
        }
    }
}
