//! A command has no effect if a name on its path has changed since its node looked it up (`docs/design/files.md`).

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, FileLocation, NameVersion, RestoreStep};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_cluster::state::{NameKey, WaitTarget};
use holdfast_proto::types::FileKey;

use super::{LogTransition, restores};
use crate::since;
use crate::tree::{NameTree, directories_above};

/// The path of a command, the file that it found there, and when.
pub fn lookup_of(
    command: &Command,
) -> Option<(&FileLocation, Option<FileKey>, Option<NameVersion>)> {
    match command {
        Command::OpenFile { terms, file, location, .. } => {
            Some((location, Some(*file), terms.looked_up_at))
        }
        Command::BeginCreate { terms, location, target, .. } => {
            Some((location, *target, terms.looked_up_at))
        }
        Command::BeginRename { to, replace, looked_up_at, .. } => {
            Some((to, *replace, *looked_up_at))
        }
        Command::BeginRestore { step, looked_up_at } => {
            Some((&step.location, step.replace, Some(*looked_up_at)))
        }
        _ => None,
    }
}

/// Checks against the storage that a command has taken effect on the file that has its path now.
pub fn check_lookup(command: &Command, outcome: &Outcome, tree: &NameTree) -> Result<()> {
    let takes_effect = match outcome {
        Outcome::Granted(grant) => !grant.reattached,
        other => matches!(other, Outcome::Intent { .. } | Outcome::DutyStarted { .. }),
    };
    if takes_effect && let Some((location, Some(file), Some(_))) = lookup_of(command) {
        ensure!(tree.resolve(location) == Some(file), "{file} has lost the name {}", location.path);
    }
    Ok(())
}

/// The version right after the last change of each file and name.
#[derive(Default)]
pub struct NameChanges {
    /// Files that have lost a name, and directories whose delegation has ended.
    files: BTreeMap<FileKey, u64>,
    added_names: BTreeMap<NameKey, u64>,
}

impl NameChanges {
    pub fn is_outdated(&self, step: &LogTransition<'_>) -> bool {
        let Some((location, file, Some(version))) = lookup_of(step.command()) else { return false };
        let is_reserved = step.before.waits().any(|(number, wait)| {
            Some(number) == version.reservation
                && matches!((&wait.target, &wait.command), (WaitTarget::Lookup(_), Command::ReservePath { location: reserved, .. }) if reserved == location)
        });
        let added = self.added_names.get(&NameKey::of(location)).filter(|_| file.is_none());
        let changes =
            directories_above(location).chain(file).filter_map(|file| self.files.get(&file));
        !is_reserved && changes.chain(added).any(|changed_at| *changed_at > version.replicated)
    }

    pub fn check(&mut self, step: &LogTransition<'_>) -> Result<()> {
        let LogTransition { before, after, .. } = step;
        let version = after.name_version();
        if after.version() < since::LOOKUP_VALIDATION {
            ensure!(version.replicated == 0, "an old version records changes of names");
            return Ok(());
        }
        let mut changed: Vec<FileKey> = before.delegations().map(|(dir, _)| dir).collect();
        changed.retain(|dir| before.delegation(*dir).is_some() && after.delegation(*dir).is_none());
        if let Some(Command::DelegateTree { .. }) = step.successful_command() {
            // The tree continues the delegations in it.
            changed.clear();
        }
        if let Some(Command::NarrowDelegation { top, .. }) = step.successful_command() {
            changed = vec![*top];
        }
        if let Some(Command::EndDuty { duty, done: true }) = step.successful_command() {
            match before.duty(*duty).map(|record| &record.duty.kind) {
                Some(DutyKind::Delete { file, .. }) => changed.push(*file),
                Some(DutyKind::Rename { file, replace, link, .. }) => {
                    changed.extend(replace.iter().chain((!link).then_some(file)))
                }
                Some(DutyKind::CheckEmpty { .. } | DutyKind::Restore { .. }) | None => {}
            }
        }
        // A restore counts also if it has failed, and adds one change for its whole volume.
        let restore = restores::ended_by(step).map(|(restore, _)| restore);
        changed.extend(restore.into_iter().flat_map(RestoreStep::files));
        let earlier = before.name_version().replicated + u64::from(restore.is_some());
        let added = added_name(step).filter(|_| step.has_version(since::GUARDS));
        ensure!(version.replicated == earlier + changed.len() as u64 + u64::from(added.is_some()));
        self.files.extend(changed.into_iter().map(|file| (file, version.replicated)));
        self.added_names.extend(added.map(|name| (NameKey::of(name), version.replicated)));
        Ok(())
    }
}

/// The name that the storage step which the entry ends may have given to a file.
fn added_name<'a>(step: &LogTransition<'a>) -> Option<&'a FileLocation> {
    let intent = |id| step.before.intent(id).filter(|_| step.after.intent(id).is_none());
    match *step.command() {
        Command::GrantCreate { intent: id, .. } => {
            intent(id).filter(|intent| intent.target.is_none()).map(|intent| &intent.location)
        }
        Command::EndCreate { intent: id, .. }
        | Command::FailCreate { intent: id, untouched: false } => {
            intent(id).map(|intent| &intent.location)
        }
        Command::EndDuty { duty, .. } => {
            match &step.before.duty(duty).filter(|_| step.after.duty(duty).is_none())?.duty.kind {
                DutyKind::Rename { to, .. } => Some(to),
                DutyKind::Restore { step } => Some(&step.location),
                DutyKind::Delete { .. } | DutyKind::CheckEmpty { .. } => None,
            }
        }
        _ => None,
    }
}
