//! What a granted CREATE gets, and which nodes must know of it before its client does.

use anyhow::{Context, Result, ensure};
use holdfast_cluster::command::{Command, OpenDurability, OpenTerms};
use holdfast_cluster::outcome::{GrantBarrier, OpenGrant, Outcome};
use holdfast_cluster::state::{LeaseId, Open, state_of_level};
use holdfast_proto::types::{FileKey, LeaseState, OpenId};

use super::breaks::is_exclusive;
use super::creates::{DATA_ACCESS, requested_lease};
use super::{LogTransition, caches, lease_of, leases_of, opens_of};
use crate::since;

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let Outcome::Granted(grant) = step.outcome() else { return Ok(()) };
    if !step.is_isolated() {
        return Ok(());
    }
    let state = step.after;
    let open = state.open_by_ref(grant.open).context("a granted open does not exist")?;
    let earlier = step.before.open(open.id);
    ensure!(grant.reattached == earlier.is_some());
    let held = lease_of(state, open).filter(|_| open.lease_key.is_some());
    // Linux would ignore a break whose epoch it has seen in a response.
    let epoch = held.map(|lease| lease.epoch.wrapping_sub(lease.breaking.is_some().into()));
    ensure!(grant.lease.map(|lease| lease.epoch) == epoch);
    let holds_lock = state.lock_count(grant.file, open.id) > 0;
    let limits_others = holds_lock || !grant.directory && caches(state, open, LeaseState::READ);
    let is_known = earlier.is_some_and(|open| open.barrier_passed);
    ensure!(
        grant.barrier == expected_barrier(step, grant.file, open.id, limits_others && !is_known)
    );
    ensure!(open.barrier_passed == grant.barrier.nodes.is_empty());
    match step.command() {
        _ if grant.reattached => Ok(()),
        Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => {
            check_new_open(step, terms, grant, open)
        }
        Command::GrantCreate { intent, .. } => check_new_open(
            step,
            &step.before.intent(*intent).context("no intent")?.terms,
            grant,
            open,
        ),
        _ => anyhow::bail!("this command makes no open"),
    }
}

/// All nodes with an open of the file, if the grant limits others and there are any.
pub fn expected_barrier(
    step: &LogTransition<'_>,
    file: FileKey,
    open: OpenId,
    limits_others: bool,
) -> GrantBarrier {
    let has_others =
        opens_of(step.after, file).any(|other| other.id != open && !other.is_disconnected());
    let nodes =
        if limits_others && has_others { step.after.nodes_with_opens(file) } else { Vec::new() };
    GrantBarrier { file, index: step.index, nodes }
}

fn check_new_open(
    step: &LogTransition<'_>,
    terms: &OpenTerms,
    grant: &OpenGrant,
    open: &Open,
) -> Result<()> {
    ensure!(*open.owner == terms.owner, "the open belongs to another user");
    ensure!(open.is_apple_client == terms.is_apple_client);
    if let Command::OpenFile { location, .. } | Command::GrantCreate { location, .. } =
        step.command()
    {
        ensure!(open.location == *location, "the open has another location");
    }
    let granted = lease_of(step.after, open).map(|lease| lease.state);
    ensure!(granted == expected_caching(step, terms, grant));
    if let Some(id) =
        open.lease_id().filter(|id| !id.key.is_oplock() && step.before.lease(*id).is_none())
    {
        let has_instance = step.after.lease(id).is_some_and(|(_, lease)| lease.instance.0 != 0);
        ensure!(has_instance == step.has_version(since::LEASE_INSTANCES));
    }
    let durability = match terms.durability {
        OpenDurability::Persistent { .. } if terms.oplock == 0 => terms.durability,
        OpenDurability::Persistent { timeout_millis }
        | OpenDurability::Durable { timeout_millis }
            if !grant.directory && caches(step.after, open, LeaseState::HANDLE) =>
        {
            OpenDurability::Durable { timeout_millis }
        }
        _ => OpenDurability::None,
    };
    ensure!(open.durability == durability);
    let is_replayable =
        open.is_persistent() || !grant.directory && open.access.intersects(DATA_ACCESS);
    ensure!(open.used != (terms.create_guid.is_some() && is_replayable));
    Ok(())
}

/// The most that the client can cache of what it asks for ([MS-FSA] 2.1.5.18). None: it has neither lease nor oplock.
fn expected_caching(
    step: &LogTransition<'_>,
    terms: &OpenTerms,
    grant: &OpenGrant,
) -> Option<LeaseState> {
    let Some((request, id)) = terms.lease.zip(requested_lease(terms)) else {
        let levels = [state_of_level(terms.oplock), LeaseState::READ];
        let best = levels.into_iter().find(|level| is_compatible(step, grant, None, *level));
        return best.filter(|_| terms.oplock != 0 && !grant.directory);
    };
    let is_elsewhere = step.after.lease(id).is_some_and(|(file, _)| file != grant.file);
    if is_elsewhere || grant.directory && request.version == 1 {
        return None;
    }
    let wanted = match request.state.contains(LeaseState::READ) {
        true if grant.directory => request.state & LeaseState::RH,
        true => request.state,
        false => LeaseState::NONE,
    };
    let fits = |state: &LeaseState| is_compatible(step, grant, Some(id), *state);
    let has_other_open = opens_of(step.after, grant.file)
        .any(|open| open.lease_id() == Some(id) && open.id != grant.open.open);
    Some(match step.before.lease(id).filter(|_| has_other_open) {
        Some((_, held))
            if wanted.contains(held.state)
                && held.pending_notification().is_none()
                && fits(&wanted) =>
        {
            wanted
        }
        Some((_, held)) => held.state,
        None => [wanted, wanted & LeaseState::RH, wanted & LeaseState::READ]
            .into_iter()
            .find(fits)
            .unwrap_or(LeaseState::NONE),
    })
}

/// True if a lease, or without one an oplock, can have `wanted` beside the other opens of the file.
fn is_compatible(
    step: &LogTransition<'_>,
    grant: &OpenGrant,
    lease: Option<LeaseId>,
    wanted: LeaseState,
) -> bool {
    let state = step.after;
    let is_foreign =
        |open: &&Open| open.id != grant.open.open && (lease.is_none() || open.lease_id() != lease);
    opens_of(state, grant.file).filter(is_foreign).all(|other| {
        let held = leases_of(state, grant.file)
            .find(|(id, held)| Some(*id) == other.lease_id() && !held.state.is_empty());
        let tolerates = match held {
            Some((_, held)) if is_exclusive(held) || wanted.contains(LeaseState::WRITE) => false,
            Some((_, held)) if lease.is_none() => !held.state.contains(LeaseState::HANDLE),
            Some((id, _)) => !(id.key.is_oplock() && wanted.contains(LeaseState::HANDLE)),
            None => {
                !wanted.contains(LeaseState::WRITE)
                    || lease.is_some() && !other.access.intersects(DATA_ACCESS)
            }
        };
        tolerates && state.lock_count(grant.file, other.id) == 0
    })
}
