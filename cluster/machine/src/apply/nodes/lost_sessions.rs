//! Ends the sessions of an incarnation that has ended. With many opens that takes several entries, so that other commands
//! are decided in between.

use std::collections::BTreeSet;

use holdfast_proto::types::{ClientGuid, NodeId, OpenId, SessionId};

use crate::apply::opens::open_end::SurvivalRule;
use crate::apply::{CommandResult, StateTransition};
use crate::legacy::LegacyRule;
use crate::outcome::Outcome;
use crate::sometimes;
use crate::state::{LostIncarnation, limits};

impl StateTransition<'_> {
    pub(super) fn end_or_defer_sessions(&mut self, lost: LostIncarnation) {
        let incarnation = lost.incarnation;
        if self.state.node_open_count(incarnation) <= self.lost_opens_per_entry()
            || self.state.has_legacy_rule(LegacyRule::SessionsEndAtOnce)
        {
            return self.end_sessions_of(lost, &self.state.node_sessions(incarnation).collect());
        }
        sometimes!("node_ends_in_steps");
        self.state.lost_incarnations.insert(incarnation, lost);
        // Writers stop waiting for the notifications of this incarnation now, so other nodes must send them.
        let pending = self.state.indexes.pending_notifications.iter();
        let mut clients: BTreeSet<ClientGuid> = pending.map(|lease| lease.client_guid).collect();
        clients.retain(|client| {
            self.state.client_sessions(*client).any(|(_, server)| server == incarnation)
        });
        for client in clients {
            self.on_client_disconnected(client, incarnation);
        }
    }

    pub(in crate::apply) fn end_lost_sessions(
        &mut self,
        session: Option<SessionId>,
    ) -> CommandResult {
        let all_lost = &self.state.lost_incarnations;
        let lost = match session {
            Some(id) => self.state.session(id).and_then(|record| all_lost.get(&record.incarnation)),
            None => all_lost.values().next(),
        };
        // Another entry may have come first.
        let Some(&lost) = lost else { return Ok(Outcome::Done) };
        let sessions =
            session.map_or_else(|| self.next_sessions_of(lost), |id| BTreeSet::from([id]));
        self.end_sessions_of(lost, &sessions);
        if self.state.node_sessions(lost.incarnation).next().is_none() {
            self.state.lost_incarnations.remove(&lost.incarnation);
        }
        Ok(Outcome::Done)
    }

    /// Records for the selected lost incarnations of a node that writes which were not stable may be lost.
    pub(in crate::apply) fn mark_page_cache_lost(
        &mut self,
        node: NodeId,
        is_selected: impl Fn(&LostIncarnation) -> bool,
    ) {
        for lost in self.state.lost_incarnations.clone().values() {
            if lost.incarnation.node == node && is_selected(lost) {
                let marked = LostIncarnation { lost_page_cache: true, ..*lost };
                self.state.lost_incarnations.insert(lost.incarnation, marked);
            }
        }
    }

    /// A session is never divided: clients must not see some of its opens closed, and others still in use.
    fn next_sessions_of(&self, lost: LostIncarnation) -> BTreeSet<SessionId> {
        let mut sessions = BTreeSet::new();
        let mut opens = 0;
        for session in self.state.node_sessions(lost.incarnation) {
            sessions.insert(session);
            opens += self.state.session_open_count(session).max(1);
            if opens >= self.lost_opens_per_entry() {
                break;
            }
        }
        sessions
    }

    fn end_sessions_of(&mut self, lost: LostIncarnation, sessions: &BTreeSet<SessionId>) {
        let mut opens: Vec<OpenId> =
            sessions.iter().flat_map(|id| self.state.session_opens(*id)).collect();
        opens.sort();
        if lost.was_fenced {
            self.report_lost_changes(&opens);
        }
        let survival = match lost.lost_page_cache {
            true => SurvivalRule::ReclaimableIfStable,
            false => SurvivalRule::Reclaimable,
        };
        let (detached, duties) = self.detach_or_close(opens, survival);
        if lost.was_fenced {
            self.await_syncs(lost.incarnation.node, &detached);
        }
        self.remove_sessions(sessions);
        for duty in duties {
            self.dispatch_duty(duty);
        }
    }

    fn lost_opens_per_entry(&self) -> usize {
        match self.state.timers().lost_opens_per_entry {
            0 => limits::LOST_OPENS_PER_ENTRY,
            opens => opens as usize,
        }
    }
}
