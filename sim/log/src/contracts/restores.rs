//! A restore begins only where no client has anything, and nothing is opened there until its end (`docs/design/restores.md`).

use anyhow::{Result, ensure};
use holdfast_cluster::change::DirectoryChange;
use holdfast_cluster::command::{Command, FileLocation, RestoreStep};
use holdfast_cluster::outcome::CommandRefusal::{
    DeletePending, FileNotAvailable, InUse, PlaceChanged,
};
use holdfast_cluster::outcome::DutyKind;
use holdfast_cluster::state::{ClusterState, SnapshotRecord, SnapshotStatus, WaitTarget};
use holdfast_proto::types::FileKey;

use super::delegations::lies_beneath;
use super::guards::has_guard_users;
use super::{LogTransition, Obstacles};

fn running(state: &ClusterState) -> impl Iterator<Item = &RestoreStep> {
    state.duties().filter_map(|record| match &record.duty.kind {
        DutyKind::Restore { step } => Some(step),
        _ => None,
    })
}

fn contains(restore: &RestoreStep, file: FileKey, location: &FileLocation) -> bool {
    restore.files().any(|top| top == file || lies_beneath(location, top))
}

fn is_open(state: &ClusterState, restore: &RestoreStep) -> bool {
    state.opens().any(|(file, open)| contains(restore, file, &open.location))
}

/// The restore that the entry ends, and whether it was carried out.
pub fn ended_by<'a>(step: &LogTransition<'a>) -> Option<(&'a RestoreStep, bool)> {
    let Command::EndDuty { duty, done } = *step.successful_command()? else { return None };
    let DutyKind::Restore { step } = &step.before.duty(duty)?.duty.kind else { return None };
    Some((step, done))
}

pub fn add_obstacles(step: &LogTransition<'_>, is_outdated: bool, obstacles: &mut Obstacles) {
    let state = step.before;
    if let Command::ReservePath { .. } = step.command() {
        obstacles.allow_if(
            running(state).any(|restore| restore.location.path.is_empty()),
            FileNotAvailable,
        );
    }
    let Command::BeginRestore { step: restore, .. } = step.command() else { return };
    obstacles.add_if(is_outdated, PlaceChanged);
    obstacles.add_if(is_open(state, restore), InUse);
    obstacles.add_if(state.delete_pending(restore.location.parent), DeletePending);
    let is_being_created = |record: &SnapshotRecord| {
        record.id.volume == restore.file.volume
            && matches!(record.status, SnapshotStatus::Creating { .. })
    };
    obstacles.add_if(state.snapshots().records.iter().any(is_being_created), FileNotAvailable);
    let has_state = restore.files().any(|file| state.file(file).is_some());
    obstacles.allow_if(has_guard_users(state) || has_state, FileNotAvailable);
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let after = step.after;
    for restore in running(after) {
        ensure!(!is_open(after, restore), "something is open in {restore:?}");
        let is_delegated = after
            .delegations()
            .any(|(dir, delegation)| contains(restore, dir, &delegation.location));
        ensure!(!is_delegated, "something is delegated in {restore:?}");
        let is_reserved = after.waits().any(|(_, wait)| match (&wait.target, &wait.command) {
            (WaitTarget::Lookup(_), Command::ReservePath { location, .. }) => {
                restore.location.path.is_empty() && location.parent.volume == restore.file.volume
            }
            _ => false,
        });
        ensure!(!is_reserved, "a path is reserved in {restore:?}");
    }
    let Some((restore, done)) = ended_by(step) else { return Ok(()) };
    let changes = &step.result.changes;
    let is_unknown = |dir| {
        changes.iter().any(|change| matches!(change, DirectoryChange::Unknown { parents, .. } if parents.contains(&dir)))
    };
    let RestoreStep { file, location, replace, directory, .. } = restore.clone();
    let is_reported = match replace == Some(file) {
        true => is_unknown(file) && changes.contains(&DirectoryChange::TreeRestored { dir: file }),
        false if done => changes.contains(&DirectoryChange::Added { location, directory }),
        false => is_unknown(location.parent),
    };
    ensure!(is_reported, "watches and caches of names miss {restore:?}");
    let lookup = step.before.name_version();
    ensure!(
        after.has_restore_ended_since(lookup, file.volume),
        "a lookup may have met {restore:?} unnoticed"
    );
    Ok(())
}
