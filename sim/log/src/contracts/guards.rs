//! No entry changes what a storage step guards, and no request overtakes one that waits for the same name
//! (`docs/design/guards.md`).

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, FileLocation};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{ClusterState, NameHolder, Open, WaitTarget, WaitingRequest};
use holdfast_proto::types::FileKey;

use super::creates::DATA_ACCESS;
use super::delegations::lies_beneath;
use super::lookups::lookup_of;
use super::obstacles::Obstacle::Wait;
use super::{LogTransition, Obstacles};
use crate::since;
use crate::tree::is_same_name;

/// What a storage step changes.
struct StepScope<'a> {
    id: NameHolder,
    names: Vec<&'a FileLocation>,
    /// A stream counts as its file.
    files: Vec<FileKey>,
    /// The directory that gets a name.
    extended_directory: Option<FileKey>,
    /// The files that are moved, deleted, checked or restored, with everything beneath them.
    tops: Vec<FileKey>,
}

fn base_file(location: &FileLocation, file: Option<FileKey>) -> Option<FileKey> {
    if location.is_stream() { Some(location.parent) } else { file }
}

fn steps_of(state: &ClusterState) -> Vec<StepScope<'_>> {
    let directory_of = |name: &FileLocation| (!name.is_stream()).then_some(name.parent);
    let intents = state.intents().map(|(id, intent)| StepScope {
        id: NameHolder::Intent(id),
        names: vec![&intent.location],
        files: Vec::from_iter(base_file(&intent.location, intent.target)),
        extended_directory: directory_of(&intent.location).filter(|_| intent.target.is_none()),
        tops: Vec::new(),
    });
    let duties = state.duties().map(|record| {
        let names = record.locations();
        let (extended_directory, replaced) = match &record.duty.kind {
            DutyKind::Rename { to, replace, .. } => (directory_of(to), base_file(to, *replace)),
            DutyKind::Restore { step } => (directory_of(&step.location), step.replace),
            DutyKind::Delete { .. } | DutyKind::CheckEmpty { .. } => (None, None),
        };
        let files = base_file(names[0], Some(record.file())).into_iter().chain(replaced).collect();
        let tops = match &record.duty.kind {
            DutyKind::Restore { step } => step.files().collect(),
            _ => vec![record.file()],
        };
        StepScope { id: NameHolder::Duty(record.duty.id), names, files, extended_directory, tops }
    });
    intents.chain(duties).collect()
}

impl StepScope<'_> {
    fn concerns_file(&self, location: &FileLocation, file: FileKey) -> bool {
        base_file(location, Some(file)).is_some_and(|file| self.files.contains(&file))
    }

    fn concerns_path(&self, location: &FileLocation) -> bool {
        self.names.iter().any(|name| is_same_name(name, location))
            || self.tops.iter().any(|top| lies_beneath(location, *top))
    }

    fn conflicts_with(&self, other: &StepScope<'_>) -> bool {
        other.names.iter().any(|name| self.concerns_path(name))
            || other.files.iter().any(|file| self.files.contains(file))
    }

    fn excludes_new_open(&self, file: FileKey, open: &Open) -> bool {
        let observes_entries = open.access.intersects(DATA_ACCESS) || open.lease_key.is_some();
        self.concerns_file(&open.location, file)
            || self.concerns_path(&open.location)
            || observes_entries && self.extended_directory == Some(file)
    }
}

fn is_at_guards(wait: &WaitingRequest) -> bool {
    matches!(wait.target, WaitTarget::Guards(_) | WaitTarget::Lookup(_))
}

/// False if no command can have to wait for a guard.
pub fn has_guard_users(state: &ClusterState) -> bool {
    state.intents().next().is_some()
        || state.duties().next().is_some()
        || state.opens().any(|(_, open)| open.is_closing())
        || state.waits().any(|(_, wait)| is_at_guards(wait))
}

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    if !step.has_version(since::GUARDS) {
        return;
    }
    obstacles.add_if(matches!(step.command(), Command::ReservePath { .. }), Wait);
    obstacles.allow_if(has_guard_users(step.before), Wait);
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    if !step.has_version(since::GUARDS) {
        return Ok(());
    }
    let earlier: Vec<NameHolder> = steps_of(before).iter().map(|scope| scope.id).collect();
    let (ongoing, begun): (Vec<_>, Vec<_>) =
        steps_of(after).into_iter().partition(|scope| earlier.contains(&scope.id));
    for scope in &ongoing {
        check_guarded_state(step, scope)?;
        let conflicts =
            |new: &StepScope<'_>| scope.conflicts_with(new) || new.conflicts_with(scope);
        ensure!(!begun.iter().any(conflicts), "a storage step begins beside {:?}", scope.id);
    }
    check_order(step)
}

/// While a step lasts, its files get no open, no lock and no change of a pending deletion.
fn check_guarded_state(step: &LogTransition<'_>, scope: &StepScope<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    // These opens were granted earlier, under a delegation.
    if matches!(step.command(), Command::RecordFiles { .. }) {
        return Ok(());
    }
    for (file, open) in after.opens() {
        let Some(earlier) = before.open(open.id) else {
            // The open of a create belongs to its own step, which has held the same guards.
            let is_created = matches!(step.command(), Command::GrantCreate { .. });
            ensure!(
                is_created || !scope.excludes_new_open(file, open),
                "{} overtakes {:?}",
                open.id,
                scope.id
            );
            continue;
        };
        if scope.concerns_file(&open.location, file) {
            ensure!(
                after.is_delete_pending_at(file, &open.location)
                    == before.is_delete_pending_at(file, &earlier.location),
                "a change of the deletion of {file} overtakes {:?}",
                scope.id
            );
            ensure!(
                after.lock_count(file, open.id) <= before.lock_count(file, open.id),
                "a lock overtakes {:?}",
                scope.id
            );
            ensure!(open.generation == earlier.generation, "a reclaim overtakes {:?}", scope.id);
        }
    }
    Ok(())
}

/// A new request changes no name that another one waits for or has reserved.
fn check_order(step: &LogTransition<'_>) -> Result<()> {
    let Some((location, _, version)) = lookup_of(step.command()) else { return Ok(()) };
    let begins_step =
        matches!(step.outcome(), Outcome::Intent { .. } | Outcome::DutyStarted { .. });
    if !begins_step || version.is_some_and(|version| version.reservation.is_some()) {
        return Ok(());
    }
    for (_, wait) in step.before.waits().filter(|(_, wait)| is_at_guards(wait)) {
        let name = match &wait.command {
            Command::ReservePath { location, .. } if !location.is_stream() => Some(location),
            command => lookup_of(command).map(|(name, _, _)| name),
        };
        ensure!(
            name.is_none_or(|name| !is_same_name(name, location)),
            "{:?} is overtaken at {}",
            wait.submit,
            location.path
        );
    }
    Ok(())
}
