//! Which directories a node asks for, and when it returns them.
//!
//! A lost node blocks its delegated directories until it is fenced. A node therefore holds only those in which its clients
//! are working right now.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::FileKey;

use super::DelegatedMachine;
use super::footprint::CommandFootprint;
use crate::command::{Command, FileLocation};
use crate::planted::{self, PlantedBug};
use crate::state::{Delegation, limits};

/// A directory in which no client of the node has worked for this long is returned.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// Pause between two requests for a directory.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// How many times as long as at first a directory is not asked for, at most.
const BACKOFF_FACTOR_MAX: u32 = 256;

/// How a node has lately used directories. All times are on the boot clock.
#[derive(Default)]
pub(super) struct DirectoryUsage {
    /// How long a directory is not asked for again after it was recalled. The pause doubles each time.
    first_backoff: Duration,
    /// The last use of each directory, until it is [`IDLE_MAX`] ago.
    last_used_at: BTreeMap<FileKey, Duration>,
    /// Directories that are being returned: the log decides everything new in them.
    returning: BTreeSet<FileKey>,
    backoffs: BTreeMap<FileKey, RecallBackoff>,
    last_request_at: Duration,
}

struct RecallBackoff {
    until: Duration,
    pause: Duration,
}

impl DirectoryUsage {
    pub fn new(first_backoff: Duration) -> DirectoryUsage {
        DirectoryUsage { first_backoff, ..DirectoryUsage::default() }
    }

    /// Notes a use. Returns true if there was another one shortly before.
    pub fn record_use(&mut self, dir: FileKey, now: Duration) -> bool {
        self.last_used_at.insert(dir, now).is_some()
    }
}

impl DelegatedMachine {
    pub(super) fn own_delegations(&self) -> impl Iterator<Item = (FileKey, &Delegation)> {
        self.replicated.delegations().filter(|(_, it)| it.holder == self.incarnation)
    }

    /// The delegation of a directory that this node holds and has not begun to return.
    pub(super) fn active_delegation(&self, dir: FileKey) -> Option<&Delegation> {
        let delegation =
            self.replicated.delegation(dir).filter(|it| it.holder == self.incarnation)?;
        (!self.directory_usage.returning.contains(&dir)).then_some(delegation)
    }

    /// True if this node may decide alone about a name.
    pub(super) fn is_delegated_here(&self, location: &FileLocation) -> bool {
        !location.is_stream()
            && location.approximate_size() <= limits::DELEGATED_LOCATION_BYTES
            && self
                .active_delegation(location.parent)
                .is_some_and(|it| it.has_same_ancestors(location))
    }

    /// Notes a CREATE that needed the log or its leader. Returns the directory to ask for, with its place. A single CREATE
    /// is not worth the two entries of a delegation.
    pub fn delegation_to_request(
        &mut self,
        command: &Command,
        now: Duration,
    ) -> Option<(FileKey, FileLocation)> {
        let (Command::OpenFile { terms, location, directory: false, .. }
        | Command::BeginCreate { terms, location, directory: false, .. }) = command
        else {
            return None;
        };
        if location.is_stream() || !self.allows_terms(terms) || terms.durability.survives_node() {
            return None;
        }
        let dir = location.parent;
        let usage = &mut self.directory_usage;
        let is_due = usage.record_use(dir, now)
            && now >= usage.last_request_at + REQUEST_INTERVAL_MIN
            && usage.backoffs.get(&dir).is_none_or(|backoff| now >= backoff.until)
            && self.replicated.delegates_by_directory()
            && self.replicated.delegation(dir).is_none();
        if !is_due {
            return None;
        }
        usage.last_request_at = now;
        let location = location.parent_location();
        self.replicated.can_delegate(self.incarnation, dir, &location).then_some((dir, location))
    }

    /// A directory to ask for once more, because half of the ids that came with it are given out.
    pub fn delegation_to_renew(&self) -> Option<(FileKey, FileLocation)> {
        if self.remaining_ids() > limits::DELEGATED_IDS / 2 {
            return None;
        }
        let mut active =
            self.own_delegations().filter(|(dir, _)| self.active_delegation(*dir).is_some());
        active.next().map(|(dir, delegation)| (dir, delegation.location.clone()))
    }

    /// Begins to return the directories that are not in use any more.
    pub fn start_returning_idle(&mut self, now: Duration) -> Vec<FileKey> {
        self.directory_usage.last_used_at.retain(|_, at| now < *at + IDLE_MAX);
        let own = self.own_delegations().map(|(dir, _)| dir);
        let mut idle: Vec<_> =
            own.filter(|dir| !self.directory_usage.last_used_at.contains_key(dir)).collect();
        idle.retain(|dir| self.start_returning(*dir));
        idle
    }

    /// Begins to return the directories in which the log may still apply a command whose outcome is unknown.
    pub fn start_returning_for(&mut self, footprint: &CommandFootprint) -> Vec<FileKey> {
        let mut dirs = footprint.directories.clone();
        dirs.extend(footprint.guarded_directory);
        dirs.retain(|dir| self.active_delegation(*dir).is_some() && self.start_returning(*dir));
        dirs
    }

    /// Begins to return a directory. False if that was begun before.
    pub fn start_returning(&mut self, dir: FileKey) -> bool {
        self.directory_usage.returning.insert(dir)
    }

    /// The files whose state has to be recorded before a directory is returned. None while a storage step is under way
    /// in it.
    pub fn files_to_record_for_return(&self, dir: FileKey) -> Option<BTreeSet<FileKey>> {
        let has_storage_steps = self.delegated.has_storage_steps_in(dir);
        if has_storage_steps && !planted::is(PlantedBug::ReturnedDuringStep) {
            return None;
        }
        Some(self.delegated.open_files_in(dir))
    }

    /// Ends the return of a directory. If it is still in use, it is not asked for again for a while.
    pub fn finish_return(&mut self, dir: FileKey, now: Duration) {
        let DirectoryUsage { first_backoff, last_used_at, returning, backoffs, .. } =
            &mut self.directory_usage;
        returning.remove(&dir);
        let pause_max = *first_backoff * BACKOFF_FACTOR_MAX;
        backoffs.retain(|_, backoff| backoff.until + pause_max > now);
        if last_used_at.contains_key(&dir) {
            let doubled = backoffs.get(&dir).map(|backoff| (backoff.pause * 2).min(pause_max));
            let pause = doubled.unwrap_or(*first_backoff);
            backoffs.insert(dir, RecallBackoff { until: now + pause, pause });
        }
    }
}
