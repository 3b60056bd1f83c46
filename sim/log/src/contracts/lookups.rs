//! A command has no effect if a name on its path has changed since its node looked it up (`docs/design/files.md`).

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{Command, FileLocation, NameVersion};
use holdfast_cluster::outcome::{DutyKind, Outcome};
use holdfast_proto::types::FileKey;

use super::LogTransition;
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

/// For each file that has lost a name, and each directory whose delegation has ended: the version right afterwards.
#[derive(Default)]
pub struct NameChanges(BTreeMap<FileKey, u64>);

impl NameChanges {
    pub fn is_outdated(&self, command: &Command) -> bool {
        let Some((location, file, Some(version))) = lookup_of(command) else { return false };
        let mut changes =
            directories_above(location).chain(file).filter_map(|file| self.0.get(&file));
        changes.any(|changed_at| *changed_at > version.replicated)
    }

    pub fn check(&mut self, step: &LogTransition<'_>) -> Result<()> {
        let LogTransition { before, after, .. } = step;
        ensure!(before.name_version().is_some() == step.has_version(since::LOOKUP_VALIDATION));
        let Some(version) = after.name_version() else { return Ok(()) };
        let mut changed: Vec<FileKey> = before.delegations().map(|(dir, _)| dir).collect();
        changed.retain(|dir| before.delegation(*dir).is_some() && after.delegation(*dir).is_none());
        if let Some(Command::EndDuty { duty, done: true }) = step.successful_command() {
            match before.duty(*duty).map(|record| &record.duty.kind) {
                Some(DutyKind::Delete { file, .. }) => changed.push(*file),
                Some(DutyKind::Rename { file, replace, link, .. }) => {
                    changed.extend(replace.iter().chain((!link).then_some(file)))
                }
                None => {}
            }
        }
        let earlier = before.name_version().map_or(0, |version| version.replicated);
        ensure!(version.replicated == earlier + changed.len() as u64);
        self.0.extend(changed.into_iter().map(|file| (file, version.replicated)));
        Ok(())
    }
}
