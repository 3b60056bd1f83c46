//! When a rename or a deletion may begin ([MS-FSA] 2.1.5.15.3, 2.1.5.15.12; `docs/design/files.md`).

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, FileLocation};
use holdfast_cluster::outcome::CommandRefusal::{
    AccessDenied, CannotDelete, DeletePending, InvalidParameter, ObjectNameCollision, PlaceChanged,
    SharingViolation,
};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{ClusterState, Open, ShareMode, WaitTarget};
use holdfast_proto::types::{AccessMask, FileKey, LeaseState, ShareAccess};

use super::breaks::{awaits_handle, final_state};
use super::creates::{self, DELETER, FileRequest};
use super::delegations::lies_beneath;
use super::grants::expected_barrier;
use super::obstacles::Obstacle::Wait;
use super::{LogTransition, Obstacles, caches, lease_of, opens_of, server_of};
use crate::since;
use crate::tree::{directories_above, hidden_location, is_same_name};

pub fn is_being_renamed(state: &ClusterState, file: FileKey) -> bool {
    let duty = state.file(file).and_then(|file| state.duty(file.duty()?));
    duty.is_some_and(|record| matches!(record.duty.kind, DutyKind::Rename { .. }))
}

pub fn is_waited_for(state: &ClusterState, file: FileKey) -> bool {
    state.waits().any(|(_, wait)| wait.target == WaitTarget::File(file))
}

/// True while a storage step may change what the path leads to.
pub fn is_changing(state: &ClusterState, location: &FileLocation) -> bool {
    let awaits_directory = state.version() >= since::STAGED_CREATES;
    let is_created = state.intents().any(|(_, intent)| {
        is_same_name(&intent.location, location)
            || awaits_directory
                && intent.directory
                && is_same_name(&intent.location, &location.parent_location())
    });
    is_created
        || state
            .duties()
            .flat_map(|record| record.locations())
            .any(|name| is_same_name(name, location))
        || directories_above(location).any(|dir| is_being_renamed(state, dir))
}

/// An open that gives way to a request may begin a deletion, which then is in the way itself.
pub fn allow_for_closed_opens(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let mut closed = step
        .before
        .opens()
        .filter(|(_, open)| step.after.open(open.id).is_none_or(Open::is_closing));
    let may_delete =
        closed.any(|(file, open)| open.deletes_on_close() || step.before.delete_pending(file));
    obstacles.allow_if(may_delete, Wait);
    obstacles.allow_if(may_delete, DeletePending);
    obstacles.allow_if(
        may_delete && matches!(step.command(), Command::BeginRename { .. }),
        AccessDenied,
    );
}

/// The opens that a deletion or rename of one name concerns.
pub fn opens_by_name<'a>(
    state: &'a ClusterState,
    file: FileKey,
    name: &FileLocation,
) -> impl Iterator<Item = &'a Open> {
    opens_of(state, file)
        .filter(|open| state.version() < since::SINGLE_NAMES || is_same_name(&open.location, name))
}

pub fn add_obstacles(step: &LogTransition<'_>, is_outdated: bool, obstacles: &mut Obstacles) {
    let Some((file, open)) = step.named_open() else { return };
    let state = step.before;
    let is_root = open.location.path.is_empty();
    let may_delete = open.access.contains(AccessMask::DELETE);
    let is_cached = opens_by_name(state, file, &open.location)
        .any(|other| awaits_handle(state, other, open.lease_id()));
    if let Command::CloseOpen { empty_at: Some(version), .. }
    | Command::SetDeletePending { empty_at: Some(version), .. } = step.command()
    {
        obstacles.add_if(state.directory_version(file) != Some(*version), PlaceChanged);
    }
    match step.command() {
        Command::SetDeletePending { pending, .. } => {
            obstacles.add_if(!may_delete, AccessDenied);
            obstacles.add_if(is_root, CannotDelete);
            obstacles.add_if(
                !pending && open.location.parent == hidden_location(file.volume).parent,
                DeletePending,
            );
            obstacles.add_if(*pending && is_cached, Wait);
            obstacles.add_if(step.has_version(since::AWAITED_STEPS) && has_duty(state, file), Wait);
        }
        Command::BeginRename { to, .. } if *to == open.location => obstacles.add_if(
            step.has_version(since::OWN_NAME_AWAITS_CHANGE) && is_changing(state, to),
            Wait,
        ),
        Command::BeginRename {
            to,
            replace,
            replace_if_exists,
            hidden_location,
            link,
            moves_own_opens,
            ..
        } => {
            obstacles.add_if(is_root || !link && !may_delete, AccessDenied);
            obstacles.add_if(is_outdated, PlaceChanged);
            obstacles.add_if(lies_beneath(to, file), InvalidParameter);
            obstacles.add_if(is_deleted(state, file, &open.location, to, *replace), DeletePending);
            obstacles.add_if(
                is_changing(state, &open.location)
                    || is_changing(state, to)
                    || has_duty(state, file),
                Wait,
            );
            let mut beneath =
                state.opens().filter(|(_, other)| lies_beneath(&other.location, file));
            obstacles.add_if(beneath.any(|(key, _)| state.takeover_of(key).is_some()), Wait);
            add_target_directory_obstacles(step, to.parent, obstacles);
            if !link {
                obstacles.add_if(is_cached, Wait);
                let moves_opens =
                    *moves_own_opens && state.file(file).is_some_and(|file| file.is_directory());
                add_subtree_obstacles(step, file, moves_opens.then_some(open), obstacles);
            }
            if let Some(target) = replace.filter(|target| *target != file) {
                obstacles.add_if(!replace_if_exists, ObjectNameCollision);
                add_subtree_obstacles(step, target, None, obstacles);
                match hidden_location {
                    Some(_) => add_replacement_obstacles(step, target, to, obstacles),
                    None => opens_of(state, target)
                        .for_each(|other| add_need_to_close(state, other, obstacles)),
                }
            }
            allow_for_closed_opens(step, obstacles);
        }
        _ => {}
    }
}

/// A rename opens its target directory in order to add a file.
fn add_target_directory_obstacles(
    step: &LogTransition<'_>,
    directory: FileKey,
    obstacles: &mut Obstacles,
) {
    let mode =
        ShareMode { access: AccessMask::WRITE_DATA, share: ShareAccess::READ | ShareAccess::WRITE };
    creates::add_sharing_obstacles(
        step,
        FileRequest { file: directory, mode, lease: None, is_apple_client: false },
        obstacles,
    );
}

fn has_duty(state: &ClusterState, file: FileKey) -> bool {
    state.file(file).is_some_and(|file| file.duty().is_some())
}

/// True if one of the names of a rename, or its new directory, is to be deleted.
fn is_deleted(
    state: &ClusterState,
    file: FileKey,
    from: &FileLocation,
    to: &FileLocation,
    replace: Option<FileKey>,
) -> bool {
    state.is_delete_pending_at(file, from)
        || state.delete_pending(to.parent)
        || replace.is_some_and(|target| target != file && state.is_delete_pending_at(target, to))
}

/// Only a client that caches the handle can be asked to close it.
fn add_need_to_close(state: &ClusterState, open: &Open, obstacles: &mut Obstacles) {
    let stays =
        !caches(state, open, LeaseState::HANDLE) || open.is_disconnected() && open.is_persistent();
    obstacles.add_if(stays, AccessDenied);
    obstacles.add_if(!stays && awaits_handle(state, open, None), Wait);
}

/// Nothing may be in use beneath a file that loses its name, except the opens that move with `mover`.
fn add_subtree_obstacles(
    step: &LogTransition<'_>,
    top: FileKey,
    mover: Option<&Open>,
    obstacles: &mut Obstacles,
) {
    let state = step.before;
    for (_, open) in state.opens().filter(|(_, open)| lies_beneath(&open.location, top)) {
        let moves = mover.is_some_and(|mover| {
            (open.client_guid, &open.owner, open.share)
                == (mover.client_guid, &mover.owner, mover.share)
                && server_of(open).is_none_or(|node| node == step.submitter())
        });
        if !moves {
            add_need_to_close(state, open, obstacles);
            obstacles
                .add_if(open.is_resilient() && !awaits_handle(state, open, None), AccessDenied);
        }
    }
    let awaits_every_step = step.has_version(since::AWAITED_STEPS);
    for (_, intent) in state.intents().filter(|(_, intent)| lies_beneath(&intent.location, top)) {
        let has_client = state
            .session(intent.terms.session)
            .is_some_and(|session| state.is_active(session.incarnation));
        let may_leave_no_open =
            step.has_version(since::STEP_CONFLICTS) && (intent.staged.is_some() || !has_client);
        let is_awaited = awaits_every_step || may_leave_no_open;
        obstacles.add_if(true, if is_awaited { Wait } else { AccessDenied.into() });
    }
    for record in state
        .duties()
        .filter(|record| record.locations().iter().any(|name| lies_beneath(name, top)))
    {
        let is_awaited = awaits_every_step
            || step.has_version(since::RENAME_AWAITS_DELETIONS)
                && matches!(record.duty.kind, DutyKind::Delete { .. });
        obstacles.add_if(true, if is_awaited { Wait } else { AccessDenied.into() });
    }
}

/// The deviation `replace-open-file`.
fn add_replacement_obstacles(
    step: &LogTransition<'_>,
    target: FileKey,
    name: &FileLocation,
    obstacles: &mut Obstacles,
) {
    let state = step.before;
    obstacles.add_if(has_duty(state, target) || state.takeover_of(target).is_some(), Wait);
    for open in opens_by_name(state, target, name) {
        let caches_handle = caches(state, open, LeaseState::HANDLE);
        if caches_handle && open.lease_id().is_some_and(|id| state.is_lease_reachable(id)) {
            obstacles.add_if(true, Wait);
        } else {
            let outlives_lease =
                open.is_resilient() && step.has_version(since::RESILIENT_SHARE_MODES);
            let stays = !caches_handle || awaits_handle(state, open, None) || outlives_lease;
            obstacles.add_if(stays && creates::excludes(open, DELETER), SharingViolation);
        }
    }
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    if !step.is_isolated() {
        return Ok(());
    }
    if let Some(Command::BeginCreate { location, target: None, .. }) = step.successful_command()
        && after.intents().count() > before.intents().count()
        && let Some((earlier, version)) =
            before.directory_version(location.parent).zip(after.directory_version(location.parent))
    {
        let may_be_deleted =
            opens_of(before, location.parent).any(|open| open.access.contains(AccessMask::DELETE));
        let is_counted = !location.is_stream() && step.has_version(since::EMPTINESS_VALIDATION);
        ensure!((version != earlier) == (may_be_deleted && is_counted));
    }
    let Some((file, open)) = step.named_open() else { return Ok(()) };
    let was_pending = before.is_delete_pending_at(file, &open.location);
    let is_pending = after.is_delete_pending_at(file, &open.location);
    match (step.command(), step.outcome()) {
        (
            Command::SetDeletePending { pending, .. },
            Outcome::DeletePendingSet { barrier, changed },
        ) => {
            ensure!(is_pending == *pending);
            ensure!(
                *changed == (was_pending != is_pending) || after.open_count() < before.open_count()
            );
            ensure!(*barrier == expected_barrier(step, file, open.id, *pending));
        }
        (Command::CloseOpen { abandoned, .. }, Outcome::Closed { .. }) => {
            ensure!(is_pending == (was_pending || open.deletes_on_close() && !abandoned));
            let is_last = opens_by_name(after, file, &open.location).next().is_none();
            let is_in_the_way = |key, other: &Open| match key == file {
                true => !was_pending && is_same_name(&other.location, &open.location),
                false => {
                    is_last
                        && other.location.is_stream()
                        && other.location.parent_location() == open.location
                        && other.location.parent == file
                }
            };
            for (_, other) in
                after.opens().filter(|(key, other)| is_pending && is_in_the_way(*key, other))
            {
                let keeps_handle = lease_of(after, other)
                    .is_some_and(|lease| final_state(lease).contains(LeaseState::HANDLE));
                ensure!(!keeps_handle, "the cached handle of {} delays a deletion", other.id);
            }
        }
        (Command::BeginRename { to, replace, .. }, Outcome::DutyStarted { .. })
            if step.has_version(since::RENAME_RECHECKS_DELETIONS) =>
        {
            ensure!(
                !is_deleted(after, file, &open.location, to, *replace),
                "a rename overtakes a deletion"
            )
        }
        _ => {}
    }
    Ok(())
}
