//! When a node requests the delegation of a directory, and when it returns it.
//!
//! A failed node blocks its delegated directories until it is fenced. A node therefore holds only those that its
//! clients are using right now.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::{CreateOptions, FileKey};

use super::DelegatedMachine;
use super::footprint::CommandFootprint;
use crate::command::{Command, FileLocation};
use crate::planted::{self, PlantedBug};
use crate::state::{Delegation, limits};
use crate::version::SHARED_DELEGATION;

/// A delegation that no client of this node has used for this long is returned.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// Minimum interval between two delegation requests of this node.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// The maximum backoff after a recall, as a multiple of the first.
const BACKOFF_FACTOR_MAX: u32 = 256;

/// How a node has lately used directories. All times are on the boot clock.
#[derive(Default)]
pub(super) struct DirectoryUsage {
    /// How long a delegation is not requested again after its first recall. Doubles with each further recall.
    first_backoff: Duration,
    /// When each directory was last used. Entries older than [`IDLE_MAX`] are removed.
    last_used_at: BTreeMap<FileKey, Duration>,
    /// Directories whose delegation is being returned. New commands in them go to the log.
    returning: BTreeSet<FileKey>,
    backoffs: BTreeMap<FileKey, RecallBackoff>,
    last_request_at: Duration,
    /// Neither shared delegations nor claims are requested before this time.
    sharing_paused_until: Duration,
}

/// Keeps two nodes that share a directory from passing its delegation back and forth.
struct RecallBackoff {
    /// No request is made before this time.
    until: Duration,
    /// The length of this backoff. The next one is twice as long.
    pause: Duration,
}

impl DirectoryUsage {
    pub fn new(first_backoff: Duration) -> DirectoryUsage {
        DirectoryUsage { first_backoff, ..DirectoryUsage::default() }
    }

    pub fn is_returning(&self, dir: FileKey) -> bool {
        self.returning.contains(&dir)
    }

    pub fn pause_sharing(&mut self, now: Duration) {
        self.sharing_paused_until = now + self.first_backoff;
    }

    pub fn is_sharing_paused(&self, now: Duration) -> bool {
        now < self.sharing_paused_until
    }

    /// Records a use of `dir`. Returns whether it was also used recently before.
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

    /// Whether `location` is covered by an active delegation of this node. Streams are not, nor locations that are too
    /// large to be recorded, nor those that were reached through other ancestors than the delegated directory.
    pub(super) fn is_delegated_here(&self, location: &FileLocation) -> bool {
        !location.is_stream()
            && location.approximate_size() <= limits::DELEGATED_LOCATION_BYTES
            && self
                .active_delegation(location.parent)
                .is_some_and(|it| it.has_same_ancestors(location))
    }

    /// Records a CREATE that needed the log or a read index, and returns the request for a delegation that is due: an
    /// exclusive one if possible. The first CREATE in a directory requests nothing: a delegation costs two log
    /// entries.
    pub fn delegation_to_request(&mut self, command: &Command, now: Duration) -> Option<Command> {
        let (Command::OpenFile { terms, location, directory: false, .. }
        | Command::BeginCreate { terms, location, directory: false, .. }) = command
        else {
            return None;
        };
        let may_bypass_log = self.allows_terms(terms) && !terms.durability.survives_node();
        // Even a deletion in the log is faster for the holder: see `may_respond_before_end_duty`.
        let deletes = terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE);
        if location.is_stream() || !(may_bypass_log || deletes) {
            return None;
        }
        let dir = location.parent;
        let usage = &mut self.directory_usage;
        let wants_exclusive = usage.backoffs.get(&dir).is_none_or(|backoff| now >= backoff.until);
        let wants_shared = matches!(command, Command::OpenFile { .. })
            && !deletes
            && self.replicated.version() >= SHARED_DELEGATION
            && !usage.is_sharing_paused(now)
            && self.replicated.shared_delegation(dir, self.incarnation).is_none();
        let is_due = usage.record_use(dir, now)
            && now >= usage.last_request_at + REQUEST_INTERVAL_MIN
            && (wants_exclusive || wants_shared)
            && self.replicated.delegates_by_directory()
            && self.replicated.delegation(dir).is_none();
        if !is_due {
            return None;
        }
        usage.last_request_at = now;
        let location = location.parent_location();
        if wants_exclusive && self.replicated.can_delegate(self.incarnation, dir, &location) {
            return Some(Command::Delegate { dir, location });
        }
        let can_share =
            wants_shared && self.replicated.can_delegate_shared(self.incarnation, dir, &location);
        can_share.then_some(Command::DelegateShared { dir, location })
    }

    /// A delegation to request again for a new range of ids, once half of the current range is allocated.
    pub fn delegation_to_renew(&self) -> Option<(FileKey, FileLocation)> {
        if self.remaining_ids() > limits::DELEGATED_IDS / 2 {
            return None;
        }
        let mut active =
            self.own_delegations().filter(|(dir, _)| self.active_delegation(*dir).is_some());
        active.next().map(|(dir, delegation)| (dir, delegation.location.clone()))
    }

    /// Marks the idle and the exhausted delegations as being returned, and lists them.
    pub fn start_returning_idle(&mut self, now: Duration) -> Vec<FileKey> {
        self.directory_usage.last_used_at.retain(|_, at| now < *at + IDLE_MAX);
        let is_exhausted = self.take_claim_exhaustion();
        let is_due = |(dir, delegation): &(FileKey, &Delegation)| {
            !self.directory_usage.last_used_at.contains_key(dir)
                || is_exhausted && delegation.shared_since.is_some()
        };
        let mut idle: Vec<_> = self.own_delegations().filter(is_due).map(|(dir, _)| dir).collect();
        idle.retain(|dir| self.start_returning(*dir));
        idle
    }

    /// Marks as being returned, and lists, the delegations that a command with this footprint and an unknown outcome
    /// may still affect.
    pub fn start_returning_for(&mut self, footprint: &CommandFootprint) -> Vec<FileKey> {
        let mut dirs = footprint.directories.clone();
        dirs.extend(footprint.guarded_directory);
        dirs.retain(|dir| self.active_delegation(*dir).is_some() && self.start_returning(*dir));
        dirs
    }

    /// Like [`Self::start_returning`], for a recall. A shared delegation must stay away until all holders have returned theirs.
    pub fn start_recall(&mut self, dir: FileKey, now: Duration) -> bool {
        if self.replicated.shared_delegation(dir, self.incarnation).is_some() {
            self.directory_usage.pause_sharing(now);
        }
        self.start_returning(dir)
    }

    /// Marks the delegation of `dir` as being returned. False if it was marked already.
    pub fn start_returning(&mut self, dir: FileKey) -> bool {
        self.directory_usage.returning.insert(dir)
    }

    /// The files that must be recorded before the delegation of `dir` is returned. `None` while a storage step is in
    /// progress in `dir`.
    pub fn files_to_record_for_return(&self, dir: FileKey) -> Option<BTreeSet<FileKey>> {
        let has_storage_steps = self.delegated.has_storage_steps_in(dir);
        if has_storage_steps && !planted::is(PlantedBug::ReturnedDuringStep) {
            return None;
        }
        Some(self.delegated.open_files_in(dir))
    }

    /// Completes the return of a delegation. If the directory is still in use here, it was recalled, so the next
    /// request backs off.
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
