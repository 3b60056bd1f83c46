//! How clients get their opens back: by a replay, a reconnect or a takeover (`docs/design/handles.md`).

use anyhow::{Context, Result, ensure};
use holdfast_cluster::command::{Command, OpenDurability, OpenRef, OpenTerms};
use holdfast_cluster::outcome::CommandRefusal::{
    AccessDenied, DuplicateObjectId, FileNotAvailable, InvalidParameter, ObjectNameNotFound,
};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, Open, limits};
use holdfast_proto::types::{CreateAction, FileKey, LeaseState, SessionId};

use super::breaks::is_exclusive;
use super::obstacles::Obstacle::{OtherSession, Wait};
use super::{LogTransition, Obstacles, caches, delegations, has_locks, lease_of, names, opens_of};
use crate::since;

/// A provisional open does not expire, so one that has less time left is not taken over.
const TAKEOVER_MILLIS_MIN: u64 = 10_000;

fn session_of(open: &Open) -> Option<SessionId> {
    open.bound_to().map(|(_, session)| session)
}

/// True while a new node might not find the file, or the log cannot tell who has the open, or whether its writes are lost.
fn is_unsettled(state: &ClusterState, file: FileKey, open: &Open) -> bool {
    names::is_being_renamed(state, file)
        || state.moving_directory_above(&open.location).is_some()
        || state.staged_intent(file).is_some()
        || state.takeover_of(file).is_some()
        || state.page_cache_of(open.id).is_some()
}

/// Returns true if an earlier CREATE with the same CreateGuid decides this one ([MS-SMB2] 3.3.5.9.10).
pub fn add_replay_obstacles(
    step: &LogTransition<'_>,
    terms: &OpenTerms,
    obstacles: &mut Obstacles,
) -> bool {
    let state = step.before;
    let Some(guid) = terms.create_guid else { return false };
    let is_same_create = |other: &OpenTerms| {
        other.create_guid == Some(guid) && other.client_guid == terms.client_guid
    };
    let mut earlier = Vec::new();
    for (_, intent) in state.intents().filter(|(_, intent)| is_same_create(&intent.terms)) {
        earlier.push(Some(if terms.replay || intent.staged.is_some() {
            Wait
        } else {
            DuplicateObjectId.into()
        }));
    }
    for (_, wait) in state.waits() {
        if let Command::OpenFile { terms: first, .. } | Command::BeginCreate { terms: first, .. } =
            &wait.command
            && is_same_create(first)
            && (!terms.replay || first.session == terms.session)
        {
            earlier
                .push(Some(if terms.replay { FileNotAvailable } else { DuplicateObjectId }.into()));
        }
    }
    let asks_persistence = matches!(terms.durability, OpenDurability::Persistent { .. });
    for (file, open) in state.opens().filter(|(_, open)| open.create_guid == Some(guid)) {
        let is_own = open.client_guid == terms.client_guid;
        let is_eligible = is_own && !open.used;
        if !(is_eligible || open.is_persistent() && asks_persistence && (is_own || terms.replay)) {
            continue;
        }
        obstacles.allow_if(open.lease_key != terms.lease.map(|lease| lease.key), AccessDenied);
        earlier.push(match session_of(open) {
            _ if !terms.replay => Some(DuplicateObjectId.into()),
            _ if open.lease_key.is_some() && !is_own => Some(AccessDenied.into()),
            _ if open.is_persistent() && !asks_persistence => Some(InvalidParameter.into()),
            _ if is_unsettled(state, file, open) => Some(Wait),
            Some(session) if session != terms.session => Some(OtherSession),
            Some(_) if !is_eligible => Some(FileNotAvailable.into()),
            _ => None,
        });
    }
    let is_reattached = matches!(step.outcome(), Outcome::Granted(grant) if grant.reattached);
    if !(is_reattached && earlier.contains(&None)) {
        earlier.iter().for_each(|obstacle| {
            obstacles.add_if(true, obstacle.unwrap_or(DuplicateObjectId.into()))
        });
    }
    !earlier.is_empty()
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    match step.command() {
        Command::BeginTakeover { opens, .. } => {
            obstacles.add_if(opens.len() > limits::TAKEOVER_OPENS, InvalidParameter)
        }
        Command::EndTakeover { reclaimed, unclaimed } => obstacles
            .add_if(reclaimed.len() + unclaimed.len() > limits::TAKEOVER_OPENS, InvalidParameter),
        Command::RecordSyncs { stable, lost } => {
            obstacles.add_if(stable.len() + lost.len() > limits::SYNCED_OPENS, InvalidParameter)
        }
        Command::ReconnectOpen { open: id, session, path, create_guid, persistent, .. } => {
            let by_guid = || {
                state.opens().find(|(_, open)| {
                    *persistent && open.is_persistent() && open.create_guid == *create_guid
                })
            };
            let Some((file, open)) =
                state.opens().find(|(_, open)| open.id == *id).or_else(by_guid)
            else {
                return obstacles.add_if(true, ObjectNameNotFound);
            };
            obstacles.add_if(is_unsettled(state, file, open), Wait);
            obstacles.add_if(session_of(open).is_some_and(|other| other != *session), OtherSession);
            obstacles.add_if(!is_reclaimable(state, open), ObjectNameNotFound);
            obstacles.allow_if(open.id != *id, ObjectNameNotFound);
            let needs_name = open.id == *id || !step.has_version(since::TOLERANT_RECONNECTS);
            obstacles.add_if(needs_name && !is_known_by(state, open, path), InvalidParameter);
        }
        _ => {}
    }
}

fn is_reclaimable(state: &ClusterState, open: &Open) -> bool {
    match open.durability {
        OpenDurability::None => false,
        OpenDurability::Durable { .. } => caches(state, open, LeaseState::HANDLE),
        OpenDurability::Persistent { .. } | OpenDurability::Resilient { .. } => true,
    }
}

/// Only a lease has a name ([MS-SMB2] 3.3.5.9.12), and its client may not know of renames.
fn is_known_by(state: &ClusterState, open: &Open, path: &str) -> bool {
    open.lease_key.and(lease_of(state, open)).is_none_or(|lease| lease.file_delete_on_close)
        || open.location.path == path
        || open
            .former_path
            .as_ref()
            .is_some_and(|former| former == path || state.version() >= since::RECLAIM_BY_OLD_NAME)
}

/// The deviation `lease-lost-to-locks`.
pub fn loses_lease(state: &ClusterState, file: FileKey, open: &Open) -> bool {
    let holders = || opens_of(state, file).filter(|other| other.lease_id() == open.lease_id());
    lease_of(state, open).is_some_and(|lease| {
        !lease.state.is_empty() && !is_exclusive(lease) && lease.breaking.is_none()
    }) && has_locks(state, file)
        && holders().all(Open::is_disconnected)
        && holders().any(Open::is_persistent)
}

/// True if a reconnect would change nothing but the open's binding.
fn can_be_taken_over(state: &ClusterState, file: FileKey, open: &Open, session: SessionId) -> bool {
    let is_alone = state.file(file).is_some_and(|record| {
        record.open_count() == 1
            && record.duty().is_none()
            && !record.is_being_overwritten()
            && !record.is_directory()
    });
    let is_for_session = state.session(session).is_some_and(|session| {
        session.client_guid == open.client_guid
            && delegations::holder_at(state, &open.location)
                .is_none_or(|holder| holder == session.incarnation)
    });
    open.is_persistent()
        && is_alone
        && is_for_session
        && !open.location.is_stream()
        && !is_unsettled(state, file, open)
        && (state.version() < since::GUARDS || !state.is_guarded(&open.location, file))
        && !names::is_waited_for(state, file)
        && !loses_lease(state, file, open)
        && lease_of(state, open).is_none_or(|lease| lease.pending_notification().is_none())
        && state
            .expiry_of(open)
            .is_some_and(|expiry| expiry >= state.time().plus_millis(TAKEOVER_MILLIS_MIN))
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    check_takeovers(step)?;
    check_shortcuts(step)?;
    let Outcome::Granted(grant) = step.outcome() else { return Ok(()) };
    let Some(earlier) = step.before.open(grant.open.open).filter(|_| step.is_isolated()) else {
        return Ok(());
    };
    let open = step.after.open(earlier.id).context("a reclaimed open is gone")?;
    ensure!(open.generation == earlier.generation + u64::from(earlier.is_disconnected()));
    let kept = lease_of(step.before, earlier).map(|lease| lease.state);
    let expected =
        if loses_lease(step.before, grant.file, earlier) { Some(LeaseState::NONE) } else { kept };
    ensure!(lease_of(step.after, open).map(|lease| lease.state) == expected);
    Ok(())
}

fn check_takeovers(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    for (file, open) in before.opens() {
        let Some(now) = after.open(open.id) else { continue };
        let is_in = |opens: &[OpenRef]| opens.contains(&open.open_ref());
        let provisional = before.takeover_of(file);
        let expected = match step.successful_command() {
            Some(Command::BeginTakeover { session, opens })
                if is_in(opens) && can_be_taken_over(before, file, open, *session) =>
            {
                ensure!(now.generation == open.generation + 1);
                Some(*session)
            }
            Some(Command::EndTakeover { reclaimed, unclaimed })
                if provisional.is_some()
                    && super::server_of(open) == Some(step.submitter())
                    && (is_in(reclaimed) || is_in(unclaimed)) =>
            {
                ensure!(!step.is_isolated() || now.is_disconnected() != is_in(reclaimed));
                None
            }
            _ => provisional
                .filter(|_| (now.binding, now.generation) == (open.binding, open.generation)),
        };
        ensure!(after.takeover_of(file) == expected);
        let is_listed =
            |session| after.provisional_opens(session).any(|listed| listed == now.open_ref());
        ensure!(after.takeovers().find(|session| is_listed(*session)) == expected);
    }
    Ok(())
}

/// What a node may do for a reconnect instead of submitting it.
fn check_shortcuts(step: &LogTransition<'_>) -> Result<()> {
    let command @ Command::ReconnectOpen { open: id, session, path, channel_sequence, .. } =
        step.command()
    else {
        return Ok(());
    };
    let state = step.before;
    let Some((file, open)) = state.file_of_open(*id).zip(state.open(*id)) else { return Ok(()) };
    let is_valid = is_known_by(state, open, path);
    let is_provisional = is_valid && state.takeover_of(file) == Some(*session);
    let grant = state
        .provisional_grant(command)
        .map(|grant| (grant.open, grant.action, grant.channel_sequence));
    ensure!(
        grant
            == is_provisional.then_some((open.open_ref(), CreateAction::Opened, *channel_sequence))
    );
    let begins = is_valid && can_be_taken_over(state, file, open, *session);
    let siblings = state.opens().filter(|(key, other)| {
        begins
            && (&other.owner, other.share) == (&open.owner, open.share)
            && can_be_taken_over(state, *key, other, *session)
    });
    ensure!(
        state.takeover_candidates(command)
            == Vec::from_iter(siblings.map(|(_, other)| other.open_ref()))
    );
    Ok(())
}
