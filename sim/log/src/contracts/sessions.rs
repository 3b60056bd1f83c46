//! When sessions begin and end.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::outcome::CommandRefusal::{
    Exists, InvalidParameter, NoSession, NotFound, OtherDialect,
};
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_proto::types::SessionId;

use super::{LogTransition, Obstacles};
use crate::since;

/// The session on whose behalf a command is submitted.
fn session_of(command: &Command) -> Option<SessionId> {
    match command {
        Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => Some(terms.session),
        Command::EndSession { session, .. }
        | Command::CloseOpens { session, .. }
        | Command::ReconnectOpen { session, .. }
        | Command::ReservePath { session, .. }
        | Command::BeginTakeover { session, .. } => Some(*session),
        _ => None,
    }
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    if let Some(session) = session_of(step.command()) {
        obstacles.add_if(
            state.session(session).is_none_or(|record| record.incarnation != step.submitter()),
            NoSession,
        );
    }
    let is_of_other_client =
        |id, client| state.session(id).is_some_and(|session| session.client_guid != client);
    match step.command() {
        Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => {
            obstacles.add_if(is_of_other_client(terms.session, terms.client_guid), InvalidParameter)
        }
        Command::ReconnectOpen { session, client_guid, .. } => {
            obstacles.add_if(is_of_other_client(*session, *client_guid), NoSession)
        }
        _ => {}
    }
    let Command::LogOn { incarnation, session, user, client_guid, dialect, domain_sid, .. } =
        step.command()
    else {
        return;
    };
    let is_own_id =
        state.node(incarnation.node).is_some_and(|node| node.session_prefix == session.prefix());
    obstacles.add_if(*incarnation != step.submitter() || !is_own_id, InvalidParameter);
    if domain_sid.is_some() {
        obstacles.add_if(!(1..=limits::TEXT_BYTES).contains(&user.len()), InvalidParameter);
        obstacles.add_if(state.domain().is_none(), NotFound);
    } else {
        obstacles.add_if(state.user_by_name(user).is_none(), NotFound);
    }
    for (id, other) in state.sessions().filter(|(_, other)| state.is_active(other.incarnation)) {
        let is_same_logon = (&other.user, &other.client_guid, &other.dialect, &other.domain_sid)
            == (user, client_guid, dialect, domain_sid);
        obstacles.add_if(id == *session && !is_same_logon, Exists);
        obstacles
            .add_if(other.client_guid == *client_guid && other.dialect != *dialect, OtherDialect);
    }
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    let ended = before.sessions().map(|(id, _)| id).filter(|id| after.session(*id).is_none());
    ensure!(
        BTreeSet::from_iter(ended) == sessions_to_end(step),
        "other sessions end than {:?}",
        sessions_to_end(step)
    );
    let has_lost = after.sessions().any(|(_, session)| after.has_ended(session.incarnation));
    ensure!(after.has_lost_sessions() == has_lost);
    let mut waiting = after.waits().filter_map(|(_, wait)| session_of(&wait.command));
    ensure!(waiting.all(|id| after.session(id).is_some()), "a request outlives its session");
    if let Some(Command::LogOn { incarnation, session, user, path, domain_sid, .. }) =
        step.successful_command()
        && before.session(*session).is_none()
    {
        let is_held = |address| {
            before
                .addresses()
                .get(address)
                .is_some_and(|record| record.holder == Some(*incarnation))
        };
        let path = path.filter(|path| is_held(path.address));
        ensure!(
            after.session(*session).is_some_and(|record| record.path == path),
            "the session has not {path:?}"
        );
        if let Some(sid) = domain_sid {
            let is_new = before.domain_user(sid).is_none();
            ensure!(
                after.domain_user(sid) == Some(user),
                "the name of a domain user is not recorded"
            );
            ensure!(
                after.domain_users().count() == before.domain_users().count() + usize::from(is_new)
            );
        }
    }
    Ok(())
}

/// A node with many opens ends in steps, so that no entry takes long.
fn sessions_to_end(step: &LogTransition<'_>) -> BTreeSet<SessionId> {
    let state = step.before;
    let lost = state.sessions().filter(|(_, session)| state.has_ended(session.incarnation));
    match step.successful_command() {
        Some(Command::EndSession { session, .. }) => BTreeSet::from([*session]),
        Some(Command::EndLostSessions { session: Some(session) }) => {
            lost.map(|(id, _)| id).filter(|id| id == session).collect()
        }
        Some(Command::EndLostSessions { session: None }) => {
            let first = lost.map(|(_, session)| session.incarnation).min();
            let mut budget = opens_per_entry(state);
            let fits = |id: &SessionId| {
                let has_budget = budget > 0;
                budget = budget.saturating_sub(state.session_open_count(*id).max(1));
                has_budget
            };
            first.into_iter().flat_map(|node| state.node_sessions(node)).take_while(fits).collect()
        }
        _ => {
            let ends_at_once = |node: NodeIncarnation| {
                let is_small = !step.has_version(since::TAKEOVERS)
                    || state.node_open_count(node) <= opens_per_entry(state);
                // The end of a delegation breaks leases, which may close opens before they are counted.
                let has_shrunk = state.delegations().any(|(_, it)| {
                    it.holder == node
                        && (it.shared_since.is_some() || step.has_version(since::QUIET_FAILOVER))
                }) && step.after.node_sessions(node).next().is_none();
                !state.has_ended(node) && step.after.has_ended(node) && (is_small || has_shrunk)
            };
            state
                .sessions()
                .filter(|(_, session)| ends_at_once(session.incarnation))
                .map(|(id, _)| id)
                .collect()
        }
    }
}

fn opens_per_entry(state: &ClusterState) -> usize {
    let configured = state.timers().lost_opens_per_entry as usize;
    if configured > 0 { configured } else { limits::LOST_OPENS_PER_ENTRY }
}
