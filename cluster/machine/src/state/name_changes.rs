//! The files that have lost a name lately, by which the machine recognizes a command whose path lookup is out of date.
//!
//! A node resolves a path on the storage before it submits a command about the result. If the name has changed in between,
//! the command must have no effect: even an open that is closed again at once breaks leases and excludes other opens.

use holdfast_proto::types::FileKey;
use imbl::OrdMap;

use super::ClusterState;
use crate::command::{Command, FileLocation, NameVersion};
use crate::planted::{self, PlantedBug};
use crate::version::LOOKUP_VALIDATION;

/// At least this many changes are remembered. A lookup that is older is not refused for that, because it could starve on slow
/// storage. Its node still notices the change when it opens the file.
const RETAINED_CHANGES: u64 = 1_024;

/// The recent changes of names in one state, numbered from 1.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct NameChangeHistory {
    pub count: u64,
    /// The number of the last change of each file.
    pub latest: OrdMap<FileKey, u64>,
}

impl NameChangeHistory {
    fn record(&mut self, file: FileKey) {
        self.count += 1;
        self.latest.insert(file, self.count);
        if self.count.is_multiple_of(RETAINED_CHANGES) {
            let oldest = self.count - RETAINED_CHANGES;
            let retained = self.latest.iter().filter(|(_, number)| **number > oldest);
            self.latest = retained.map(|(file, number)| (*file, *number)).collect();
        }
    }

    fn has_changed_since(&self, count: u64, lookup: &PathLookup<'_>) -> bool {
        count < self.count
            && lookup.files().any(|file| self.latest.get(&file).is_some_and(|last| *last > count))
    }
}

/// What a command says about a path: the file that it led to, and when that was.
pub struct PathLookup<'c> {
    version: NameVersion,
    location: &'c FileLocation,
    target: Option<FileKey>,
}

impl<'c> PathLookup<'c> {
    /// None without a version, which the commands of older programs lack.
    pub(crate) fn new(
        version: Option<NameVersion>,
        location: &'c FileLocation,
        target: Option<FileKey>,
    ) -> Option<PathLookup<'c>> {
        Some(PathLookup { version: version?, location, target })
    }

    /// None for commands that rest on no lookup.
    pub fn from_command(command: &'c Command) -> Option<PathLookup<'c>> {
        let (version, location, target) = match command {
            Command::OpenFile { terms, file, location, .. } => {
                (terms.looked_up_at, location, Some(*file))
            }
            Command::BeginCreate { terms, location, target, .. } => {
                (terms.looked_up_at, location, *target)
            }
            Command::BeginRename { looked_up_at, to, replace, .. } => (*looked_up_at, to, *replace),
            _ => return None,
        };
        PathLookup::new(version, location, target)
    }

    fn files(&self) -> impl Iterator<Item = FileKey> {
        let directories = self.location.ancestors.iter().copied().chain([self.location.parent]);
        directories.chain(self.target)
    }

    /// True if the log has changed a name on the path since.
    pub fn is_outdated_by_log(&self, replicated: &ClusterState) -> bool {
        replicated.name_changes.has_changed_since(self.version.replicated, self)
    }

    /// True if the node that has looked the path up has changed one of its names since, under a delegation.
    pub fn is_outdated_by_delegation(&self, delegated: &ClusterState) -> bool {
        delegated.name_changes.has_changed_since(self.version.delegated, self)
    }
}

impl ClusterState {
    /// What a node reads before it looks a path up. None until every node supports it.
    pub fn name_version(&self) -> Option<NameVersion> {
        (self.version() >= LOOKUP_VALIDATION).then(|| NameVersion {
            replicated: self.name_changes.count,
            delegated: self.overlay.as_ref().map_or(0, |delegated| delegated.name_changes.count),
        })
    }

    /// Records that `file` has lost a name, or that names in this directory may have changed outside the log.
    pub(crate) fn record_name_change(&mut self, file: FileKey) {
        if self.version() >= LOOKUP_VALIDATION && !planted::is(PlantedBug::OutdatedLookupAccepted) {
            self.name_changes.record(file);
        }
    }

    /// For a delegated state whose node holds no directory any more. The log has recorded the return of each as a change.
    pub fn forget_name_changes(&mut self) {
        self.name_changes.latest.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(number: u64) -> FileKey {
        FileKey { file: number.into(), ..FileKey::default() }
    }

    #[test]
    fn the_history_is_bounded_and_keeps_the_latest_changes() {
        let mut history = NameChangeHistory::default();
        for number in 1..=5 * RETAINED_CHANGES {
            history.record(file(number));
            assert!((history.latest.len() as u64) < 2 * RETAINED_CHANGES);
            let oldest = number.saturating_sub(RETAINED_CHANGES) + 1;
            assert_eq!(history.latest.get(&file(oldest)), Some(&oldest));
        }
    }
}
