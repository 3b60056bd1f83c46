//! The recent changes of names, by which the machine recognizes a command whose path lookup is out of date.
//!
//! A node resolves a path on the storage before it submits a command about the result. If a name has changed in between,
//! the command must have no effect: even an open that is closed again at once breaks leases and excludes other opens.

use holdfast_proto::types::FileKey;
use imbl::OrdMap;

use super::{ClusterState, NameDigest, WaitNumber, WaitTarget, guards_of_path};
use crate::command::{Command, FileLocation, NameVersion, SubmitId};
use crate::legacy::LegacyRule;

/// At least this many changes are remembered. An older lookup counts as out of date, unless its path is reserved.
const RETAINED_CHANGES: u64 = 1_024;

/// The recent changes of names in one state, numbered from 1.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct NameChangeHistory {
    pub count: u64,
    /// The number of the last change by which each file has lost a name.
    pub latest: OrdMap<FileKey, u64>,
    /// The number of the last change by which each name was given to a file.
    pub added: OrdMap<NameDigest, u64>,
}

impl NameChangeHistory {
    fn record(&mut self, file: FileKey) {
        self.latest.insert(file, self.count + 1);
        self.count_change();
    }

    fn record_added(&mut self, name: NameDigest) {
        self.added.insert(name, self.count + 1);
        self.count_change();
    }

    fn count_change(&mut self) {
        self.count += 1;
        if self.count.is_multiple_of(RETAINED_CHANGES) {
            let oldest = self.count - RETAINED_CHANGES;
            self.latest = changes_after(&self.latest, oldest);
            self.added = changes_after(&self.added, oldest);
        }
    }

    fn has_changed_since(&self, count: u64, lookup: &PathLookup<'_>) -> bool {
        let is_later = |number: Option<&u64>| number.is_some_and(|number| *number > count);
        let is_taken = || {
            lookup.target.is_none() && is_later(self.added.get(&NameDigest::of(lookup.location)))
        };
        count < self.count
            && (lookup.files().any(|file| is_later(self.latest.get(&file))) || is_taken())
    }
}

fn changes_after<K: Ord + Copy>(changes: &OrdMap<K, u64>, oldest: u64) -> OrdMap<K, u64> {
    changes
        .iter()
        .map(|(key, number)| (*key, *number))
        .filter(|(_, number)| *number > oldest)
        .collect()
}

/// What a command says about a path: the file that it led to or that there was none, and when that was.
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
            Command::BeginRestore { step, looked_up_at } => {
                (Some(*looked_up_at), &step.location, step.replace)
            }
            _ => return None,
        };
        PathLookup::new(version, location, target)
    }

    fn files(&self) -> impl Iterator<Item = FileKey> {
        self.location.enclosing_directories().chain(self.target)
    }

    /// The reservation under which the path was looked up, unless it has ended.
    pub(crate) fn reservation(&self, replicated: &ClusterState) -> Option<WaitNumber> {
        self.version.reservation.filter(|number| {
            replicated
                .waits
                .get(number)
                .is_some_and(|wait| matches!(wait.target, WaitTarget::Lookup(_)))
        })
    }

    /// True if a reservation has kept this path from changing since before the lookup. One for a path that was already out
    /// of date has not.
    pub fn is_reserved(&self, replicated: &ClusterState) -> bool {
        let wait = self.version.reservation.and_then(|number| replicated.waits.get(&number));
        wait.is_some_and(|wait| wait.target == WaitTarget::Lookup(guards_of_path(self.location)))
    }

    /// True if the log has changed a name on the path since.
    pub fn is_outdated_by_log(&self, replicated: &ClusterState) -> bool {
        self.is_outdated_by(replicated, self.version.replicated)
    }

    /// True if the node that has looked the path up has changed one of its names since, under a delegation.
    pub fn is_outdated_by_delegation(&self, delegated: &ClusterState) -> bool {
        self.is_outdated_by(delegated, self.version.delegated)
    }

    fn is_outdated_by(&self, state: &ClusterState, count: u64) -> bool {
        let history = &state.name_changes;
        // A node without delegations has emptied its own history, and its lookups name no count for that.
        let is_in_use = !history.latest.is_empty() || !history.added.is_empty();
        let is_forgotten = is_in_use && history.count.saturating_sub(count) > RETAINED_CHANGES;
        is_forgotten && !state.has_legacy_rule(LegacyRule::PartialValidation)
            || history.has_changed_since(count, self)
    }
}

impl Command {
    /// The version of the lookup on which the command rests. None for a kind of command that rests on none.
    pub(crate) fn looked_up_at_mut(&mut self) -> Option<&mut Option<NameVersion>> {
        match self {
            Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => {
                Some(&mut terms.looked_up_at)
            }
            Command::BeginRename { looked_up_at, .. } => Some(looked_up_at),
            _ => None,
        }
    }
}

impl ClusterState {
    /// What a node reads before it looks a path up.
    pub fn name_version(&self) -> NameVersion {
        NameVersion {
            replicated: self.name_changes.count,
            delegated: self.overlay.as_ref().map_or(0, |delegated| delegated.name_changes.count),
            reservation: None,
        }
    }

    /// Like [`Self::name_version`], for a lookup under the [`Command::ReservePath`] of `submit`. None until that has its turn,
    /// and after it has ended.
    pub fn reserved_name_version(&self, submit: SubmitId) -> Option<NameVersion> {
        let number = *self.indexes.waits.get(&submit)?;
        let is_granted = matches!(self.waits.get(&number)?.target, WaitTarget::Lookup(_));
        is_granted.then(|| NameVersion { reservation: Some(number), ..self.name_version() })
    }

    /// True if a name that a lookup at `version` has not found was given to a file since. Other changes leave it missing.
    pub fn is_name_added_since(&self, version: NameVersion, location: &FileLocation) -> bool {
        let name = NameDigest::of(location);
        self.layers().zip([version.replicated, version.delegated]).any(|(layer, count)| {
            layer.name_changes.added.get(&name).is_some_and(|number| *number > count)
        })
    }

    /// Records that `file` has lost a name, or that names in this directory may have changed outside the log.
    pub(crate) fn record_name_change(&mut self, file: FileKey) {
        if !self.has_legacy_rule(LegacyRule::LostNamesAreNotRecorded) {
            self.name_changes.record(file);
        }
    }

    /// Records that a storage step has given the name at `location` to a file, or may have.
    pub(crate) fn record_added_name(&mut self, location: &FileLocation) {
        if !self.has_legacy_rule(LegacyRule::PartialValidation) {
            self.name_changes.record_added(NameDigest::of(location));
        }
    }

    /// For a delegated state whose node holds no directory any more. The log has recorded the return of each as a change.
    pub fn forget_name_changes(&mut self) {
        self.name_changes.latest.clear();
        self.name_changes.added.clear();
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
