//! When a CREATE is granted, waits or is refused ([MS-SMB2] 3.3.5.9, [MS-FSA] 2.1.5.1.2).

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, FileLocation, OpenDurability, OpenTerms};
use holdfast_cluster::outcome::CommandRefusal::{
    DeletePending, FileNotAvailable, ForcedClosed, InvalidParameter, NotFound, ObjectNameCollision,
    PlaceChanged, SharingViolation,
};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{
    ClusterState, Intent, LeaseId, Open, ShareMode, TransientOpen, WaitTarget,
};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileKey, LeaseState, ShareAccess};

use super::breaks::{can_be_broken, is_exclusive};
use super::obstacles::Obstacle::{OtherSession, Wait};
use super::{
    LogTransition, Obstacles, caches, guards, has_locks, leases_of, names, opens_of, reclaims,
    server_of,
};
use crate::samples::SHARE_ALL;
use crate::since;
use crate::tree::is_same_name;

pub const DATA_ACCESS: AccessMask =
    AccessMask::READ_DATA.union(AccessMask::WRITE_DATA).union(AccessMask::DELETE);
/// What deleting or replacing a file needs of its other opens.
pub const DELETER: ShareMode = ShareMode { access: AccessMask::DELETE, share: SHARE_ALL };

/// A request for a file, with the lease that it brings.
#[derive(Clone, Copy)]
pub struct FileRequest {
    pub file: FileKey,
    pub mode: ShareMode,
    pub lease: Option<LeaseId>,
    pub is_apple_client: bool,
}

pub fn requested_lease(terms: &OpenTerms) -> Option<LeaseId> {
    terms.lease.map(|lease| LeaseId { client_guid: terms.client_guid, key: lease.key.into() })
}

pub fn parent_lease(terms: &OpenTerms) -> Option<LeaseId> {
    Some(LeaseId { client_guid: terms.client_guid, key: terms.lease?.parent_key?.into() })
}

/// The reference model judges `conflicts_with`.
pub fn excludes(open: &Open, mode: ShareMode) -> bool {
    ShareMode { access: open.access, share: open.share_access }.conflicts_with(mode)
}

pub fn add_obstacles(step: &LogTransition<'_>, is_outdated: bool, obstacles: &mut Obstacles) {
    let state = step.before;
    let (terms, location, target) = match step.command() {
        Command::OpenFile { terms, file, location, .. } => (terms, location, Some(*file)),
        Command::BeginCreate { terms, location, target, staged, .. } => {
            obstacles.add_if(staged.is_some() && is_observed(step, terms, location), PlaceChanged);
            (terms, location, *target)
        }
        _ => return,
    };
    obstacles.add_if(state.share(terms.share).is_none(), NotFound);
    if reclaims::add_replay_obstacles(step, terms, obstacles) {
        return;
    }
    obstacles.add_if(is_outdated, PlaceChanged);
    obstacles.add_if(names::is_changing(state, location), Wait);
    if let Some((file, lease)) = requested_lease(terms).and_then(|id| state.lease(id))
        && Some(file) != target
        && !lease.file_delete_on_close
    {
        obstacles.add_if(
            true,
            if state.staged_intent(file).is_some() { Wait } else { InvalidParameter.into() },
        );
    }
    let is_writing = matches!(step.command(), Command::BeginCreate { .. });
    let is_parent_deleted =
        state.is_delete_pending_at(location.parent, &location.parent_location());
    obstacles.add_if(is_parent_deleted && (is_writing || location.is_stream()), DeletePending);
    obstacles.allow_if(
        is_writing && !location.is_stream() && state.delete_pending(location.parent),
        DeletePending,
    );
    if location.is_stream() {
        add_base_file_obstacles(step, terms, location, target, obstacles);
    }
    let Some(file) = target else { return };
    obstacles
        .add_if(is_writing && terms.disposition == CreateDisposition::CREATE, ObjectNameCollision);
    obstacles.add_if(state.is_delete_pending_at(file, location), DeletePending);
    obstacles.add_if(state.takeover_of(file).is_some(), Wait);
    obstacles
        .add_if(state.intents().any(|(_, intent)| is_awaited(step, intent, terms, file)), Wait);
    for stream in
        state.open_streams(file).into_iter().filter(|_| terms.access.contains(AccessMask::DELETE))
    {
        if opens_of(state, stream).any(|open| excludes(open, DELETER)) {
            obstacles.add_if(state.delete_pending(stream), DeletePending);
            add_sharing_obstacles(
                step,
                FileRequest { file: stream, mode: DELETER, lease: None, is_apple_client: false },
                obstacles,
            );
        }
    }
    add_application_obstacles(step, terms, location, file, obstacles);
    let mode = ShareMode::of_contender(terms.access, terms.share_access, is_writing);
    let request = FileRequest {
        file,
        mode,
        lease: requested_lease(terms),
        is_apple_client: terms.is_apple_client,
    };
    add_sharing_obstacles(step, request, obstacles);
    add_caching_obstacles(step, request, is_writing, obstacles);
    names::allow_for_closed_opens(step, obstacles);
}

/// True if a client could notice that a staged create is answered before its end is in the log.
fn is_observed(step: &LogTransition<'_>, terms: &OpenTerms, location: &FileLocation) -> bool {
    let state = step.before;
    let dir = location.parent;
    location.is_stream()
        || state.waits().any(|(_, wait)| wait.target == WaitTarget::File(dir))
        || opens_of(state, dir).any(|open| server_of(open) != Some(step.submitter()))
        || leases_of(state, dir)
            .any(|(id, lease)| !lease.state.is_empty() && Some(id) != parent_lease(terms))
        || !step.has_version(since::FORWARDED_CHANGES)
            && location
                .ancestors
                .iter()
                .flat_map(|above| opens_of(state, *above))
                .any(|open| open.watches_tree)
}

fn denies_deletion(step: &LogTransition<'_>, terms: &OpenTerms, stream: Option<FileKey>) -> bool {
    let overwrites = stream.is_some()
        && terms.disposition.overwrites()
        && step.has_version(since::STEP_CONFLICTS);
    (overwrites || terms.access.intersects(DATA_ACCESS))
        && !terms.share_access.contains(ShareAccess::DELETE)
}

/// True if a CREATE of `file` waits for the storage step of another one.
fn is_awaited(step: &LogTransition<'_>, intent: &Intent, terms: &OpenTerms, file: FileKey) -> bool {
    let is_child = intent.location.parent == file;
    let is_own_stream =
        is_child && intent.location.is_stream() && step.has_version(since::STEP_CONFLICTS);
    let is_excluded = terms.access.contains(AccessMask::DELETE)
        && denies_deletion(step, &intent.terms, intent.target);
    intent.target == Some(file)
        || is_child && intent.staged.is_some() && !step.has_version(since::GUARDS)
        || is_own_stream && (is_excluded || terms.disposition.overwrites())
}

fn add_base_file_obstacles(
    step: &LogTransition<'_>,
    terms: &OpenTerms,
    location: &FileLocation,
    stream: Option<FileKey>,
    obstacles: &mut Obstacles,
) {
    let state = step.before;
    let base = Some(location.parent);
    let is_replaced = state.duties().any(|record| {
        let has_name =
            record.locations().iter().any(|name| is_same_name(name, &location.parent_location()));
        has_name && matches!(record.duty.kind, DutyKind::Rename { replace, .. } if replace == base)
    });
    obstacles.add_if(is_replaced && step.has_version(since::STEP_CONFLICTS), Wait);
    obstacles.add_if(state.intents().any(|(_, intent)| intent.target == base), Wait);
    let may_be_deleted =
        opens_of(state, location.parent).any(|open| open.access.contains(AccessMask::DELETE));
    obstacles.add_if(may_be_deleted && denies_deletion(step, terms, stream), SharingViolation);
}

/// True if the open is one of the CREATE's application at another client ([MS-SMB2] 3.3.5.9.13).
fn is_of_application(
    state: &ClusterState,
    open: &Open,
    terms: &OpenTerms,
    location: &FileLocation,
) -> bool {
    let link = |location: &FileLocation| {
        if location.is_stream() { location.parent_location() } else { location.clone() }
    };
    open.app_instance.zip(terms.app_instance).is_some_and(|(old, new)| old.id == new.id)
        && open.client_guid != terms.client_guid
        && open.share == terms.share
        && (state.version() < since::APP_INSTANCE_BY_NAME
            || is_same_name(&link(&open.location), &link(location)))
}

/// True if `command` is a CREATE that closes the open for its application.
pub fn supersedes(state: &ClusterState, command: &Command, open: &Open) -> bool {
    let (Command::OpenFile { terms, location, file, .. }
    | Command::BeginCreate { terms, location, target: Some(file), .. }) = command
    else {
        return false;
    };
    let needs_read_access = open.create_guid.is_some() || terms.continuously_available;
    state.file_of_open(open.id) == Some(*file)
        && is_of_application(state, open, terms, location)
        && (terms.may_read || !needs_read_access)
}

fn add_application_obstacles(
    step: &LogTransition<'_>,
    terms: &OpenTerms,
    location: &FileLocation,
    file: FileKey,
    obstacles: &mut Obstacles,
) {
    let state = step.before;
    let version = terms.app_instance.and_then(|instance| instance.version);
    for open in opens_of(state, file).filter(|open| is_of_application(state, open, terms, location))
    {
        let old_version = open.app_instance.and_then(|instance| instance.version);
        obstacles.add_if(old_version.is_some() && old_version >= version, ForcedClosed);
        let remains = step.after.open(open.id).is_some();
        obstacles.add_if(remains && supersedes(state, step.command(), open), OtherSession);
    }
}

/// The obstacles by opens that have not given way. [`super::open_ends`] judges those that have.
pub fn add_sharing_obstacles(
    step: &LogTransition<'_>,
    request: FileRequest,
    obstacles: &mut Obstacles,
) {
    let state = step.before;
    let is_directory = state.file(request.file).is_some_and(|file| file.is_directory());
    for open in opens_of(state, request.file).filter(|open| step.after.open(open.id).is_some()) {
        let has_other_lease = request.lease.is_none() || open.lease_id() != request.lease;
        let caches_handle = caches(state, open, LeaseState::HANDLE);
        let is_away = open.is_disconnected() && open.is_persistent();
        let concerns_mac = request.is_apple_client || open.is_apple_client;
        if is_away && has_other_lease && !is_directory && !concerns_mac {
            let is_locked = |state| {
                has_locks(state, request.file) && !caches(step.before, open, LeaseState::WRITE)
            };
            obstacles.add_if(
                !caches_handle || is_locked(state) && is_locked(step.after),
                FileNotAvailable,
            );
        }
        if !excludes(open, request.mode) {
            continue;
        }
        match open.lease_id().filter(|_| caches_handle && has_other_lease) {
            Some(lease) if can_be_broken(state, lease) => {
                obstacles.add_if(true, Wait);
                obstacles.allow_if(!caches(step.after, open, LeaseState::HANDLE), SharingViolation);
            }
            _ if is_away => obstacles.add_if(true, FileNotAvailable),
            _ if server_of(open).is_some_and(|node| !state.is_active(node)) => {
                obstacles.add_if(true, Wait)
            }
            Some(_) if !step.has_version(since::RESILIENT_SHARE_MODES) => {
                obstacles.allow_if(true, SharingViolation)
            }
            _ if open.is_disconnected() && !open.is_resilient() => {
                let is_kept = caches_handle
                    && !has_other_lease
                    && step.has_version(since::OWN_LEASE_KEEPS_DURABLE_OPEN);
                obstacles.add_if(is_kept, SharingViolation)
            }
            _ => obstacles.add_if(true, SharingViolation),
        }
    }
}

/// A client that may have unwritten data must acknowledge a break first ([MS-FSA] 2.1.4.12).
fn add_caching_obstacles(
    step: &LogTransition<'_>,
    request: FileRequest,
    overwrites: bool,
    obstacles: &mut Obstacles,
) {
    let access = request.mode.access;
    for (id, lease) in
        leases_of(step.before, request.file).filter(|(id, _)| Some(*id) != request.lease)
    {
        let disturbs = access.intersects(DATA_ACCESS)
            || id.key.is_oplock() && access.contains(AccessMask::READ_CONTROL);
        let needs_second_break =
            overwrites && lease.breaking.is_some_and(|running| !running.target().is_empty());
        let remains = step.after.lease(id).is_some_and(|(_, lease)| !lease.state.is_empty());
        obstacles.add_if(remains && disturbs && (is_exclusive(lease) || needs_second_break), Wait);
    }
}

/// An open is served without an entry only if the entry would have granted it, and changed nothing else.
pub fn check_transient_open(step: &LogTransition<'_>) -> Result<()> {
    let Command::OpenFile { terms, file, location, directory } = step.command() else {
        return Ok(());
    };
    let leaves_no_trace = !terms.access.intersects(DATA_ACCESS)
        && (terms.lease, terms.oplock, terms.app_instance) == (None, 0, None)
        && terms.durability == OpenDurability::None
        && !location.is_stream();
    let open = TransientOpen::from_command(step.command());
    ensure!(open.is_some() == leaves_no_trace);
    let Some(open) = open.filter(|_| terms.create_guid.is_none()) else { return Ok(()) };
    let LogTransition { before, after, .. } = step;
    let may_meet_oplock = !directory
        && terms.access.contains(AccessMask::READ_CONTROL)
        && before.delegation_holders(location.parent).any(|holder| holder != step.submitter());
    let expected = match step.outcome() {
        Outcome::Granted(_) => {
            leases_of(before, *file).eq(leases_of(after, *file)) && !may_meet_oplock
        }
        Outcome::Refused(DeletePending | FileNotAvailable | NotFound) => false,
        // A directory waits for a staged create only because it could be listed.
        Outcome::Waiting(_) if !directory => false,
        _ => return Ok(()),
    };
    // No node serves in the versions without guards, so none asks.
    if !step.has_version(since::GUARDS) {
        return Ok(());
    }
    // A transient open overtakes waiting requests, and respects guards.
    if guards::has_guard_users(before) && !names::is_changing(before, location) {
        return Ok(());
    }
    ensure!(before.allows_transient(step.submitter(), open) == expected);
    for (node, record) in
        before.nodes().filter(|_| expected && !terms.access.contains(AccessMask::READ_CONTROL))
    {
        let node = record.node_incarnation(node);
        let of_name = super::delegations::holder_at(before, location);
        let of_content = before.delegation(*file).map(|it| it.holder);
        // Only the holder of both can create or delete a directory.
        let holder = match *directory {
            true if super::delegations::trees_above(before, location).next().is_some() => of_name,
            true => of_name.filter(|_| of_name == of_content),
            false => of_name.or(of_content),
        };
        ensure!(before.allows_transient(node, open) == holder.is_none_or(|holder| holder == node));
    }
    Ok(())
}
