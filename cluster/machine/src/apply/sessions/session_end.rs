//! The end of a session, whatever ended it.

use holdfast_proto::types::{ClientGuid, OpenId, SessionId};

use crate::apply::opens::open_end::SurvivalRule;
use crate::apply::*;
use crate::outcome::Duty;
use crate::state::WaitNumber;

impl StateTransition<'_> {
    /// Ends the session's opens and forgets the session. Returns the opens that stay for their client, and the duties
    /// that began with the closes of the others.
    pub(in crate::apply) fn drop_session(
        &mut self,
        id: SessionId,
        survival: SurvivalRule,
    ) -> (Vec<OpenId>, Vec<Duty>) {
        let opens = self.state.session_opens(id).collect();
        let ended = self.detach_or_close(opens, survival);
        self.remove_sessions(&BTreeSet::from([id]));
        ended
    }

    /// Forgets sessions whose opens have ended. Waiting requests and break notifications are searched once for all of
    /// these sessions.
    pub(in crate::apply) fn remove_sessions(&mut self, sessions: &BTreeSet<SessionId>) {
        let mut clients: BTreeSet<(ClientGuid, NodeIncarnation)> = BTreeSet::new();
        for id in sessions {
            invariant!(self.state.session_open_count(*id) == 0, "a session ends after its opens");
            if let Some(session) = self.state.sessions.remove(id) {
                self.state.indexes.unlink_session(*id, &session);
                clients.insert((session.client_guid, session.incarnation));
            }
        }
        self.refuse_waits_of(sessions);
        for (client, incarnation) in clients {
            self.on_client_disconnected(client, incarnation);
        }
    }

    /// Refuses the waiting requests of sessions that have ended or moved.
    pub(super) fn refuse_waits_of(&mut self, sessions: &BTreeSet<SessionId>) {
        let orphaned: Vec<WaitNumber> = self
            .state
            .waits()
            .filter(|(_, wait)| match &wait.command {
                Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => {
                    sessions.contains(&terms.session)
                }
                Command::ReconnectOpen { session: requester, .. }
                | Command::ReservePath { session: requester, .. } => sessions.contains(requester),
                _ => false,
            })
            .map(|(number, _)| number)
            .collect();
        for number in orphaned {
            self.resolve_wait(number, Outcome::Refused(CommandRefusal::NoSession));
        }
    }
}
