//! What the delegations of a node cover, and when it returns them.
//!
//! A failed node blocks what it holds until it is fenced. A node therefore holds only what its clients are using right now.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::FileKey;

use super::footprint::{CommandFootprint, FootprintName, NameSource};
use super::{DelegatedMachine, TreePolicy};
use crate::command::{Command, FileLocation};
use crate::state::{Delegation, DelegationScope, is_beneath};

/// A delegation that no client of this node has used for this long is returned.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(2);
/// Idle delegations are looked for only so often, so that one entry returns many.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum backoff after a recall, as a multiple of the first.
const BACKOFF_FACTOR_MAX: u32 = 256;

/// How a node has lately used directories. All times are on the boot clock.
#[derive(Default)]
pub(super) struct DirectoryUsage {
    /// How long a delegation is not requested again after its first recall. Doubles with each further recall.
    first_backoff: Duration,
    /// When each directory was last used. Entries older than [`IDLE_MAX`] are removed.
    last_used_at: BTreeMap<FileKey, Duration>,
    next_idle_check_at: Duration,
    /// The delegations that are being returned. New commands under them go to the log.
    returning: BTreeMap<FileKey, DelegationScope>,
    backoffs: BTreeMap<(FileKey, DelegationScope), RecallBackoff>,
    /// Neither shared delegations nor claims are requested before this time.
    sharing_paused_until: Duration,
}

/// Keeps two nodes that share a directory or volume from passing its delegation back and forth.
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
        self.returning.contains_key(&dir)
    }

    pub fn is_backing_off(&self, dir: FileKey, scope: DelegationScope, now: Duration) -> bool {
        self.backoffs.get(&(dir, scope)).is_some_and(|backoff| now < backoff.until)
    }

    /// Postpones the next request for a delegation that is not available. Unlike a recall, this lengthens no later backoff.
    pub fn postpone(&mut self, dir: FileKey, scope: DelegationScope, now: Duration) {
        let until = now + self.first_backoff;
        let pause =
            self.backoffs.get(&(dir, scope)).map_or(Duration::ZERO, |backoff| backoff.pause);
        self.backoffs.insert((dir, scope), RecallBackoff { until, pause });
    }

    fn back_off(&mut self, dir: FileKey, scope: DelegationScope, now: Duration) {
        let earlier =
            self.backoffs.get(&(dir, scope)).filter(|it| it.until + self.backoff_max() > now);
        let doubled = earlier.map_or(Duration::ZERO, |backoff| backoff.pause * 2);
        let pause = doubled.clamp(self.first_backoff, self.backoff_max());
        self.backoffs.insert((dir, scope), RecallBackoff { until: now + pause, pause });
    }

    fn backoff_max(&self) -> Duration {
        self.first_backoff * BACKOFF_FACTOR_MAX
    }

    pub fn pause_sharing(&mut self, now: Duration) {
        self.sharing_paused_until = now + self.first_backoff;
    }

    pub fn is_sharing_paused(&self, now: Duration) -> bool {
        now < self.sharing_paused_until
    }

    pub fn was_used(&self, dir: FileKey) -> bool {
        self.last_used_at.contains_key(&dir)
    }

    /// Records a use of `dir`. Returns whether it was also used recently before.
    pub fn record_use(&mut self, dir: FileKey, now: Duration) -> bool {
        self.last_used_at.insert(dir, now).is_some()
    }

    /// Forgets old uses and backoffs. False if that is not due yet.
    fn expire_if_due(&mut self, now: Duration) -> bool {
        if now < self.next_idle_check_at {
            return false;
        }
        self.next_idle_check_at = now + IDLE_CHECK_INTERVAL;
        self.last_used_at.retain(|_, at| now < *at + IDLE_MAX);
        let backoff_max = self.backoff_max();
        self.backoffs.retain(|_, backoff| backoff.until + backoff_max > now);
        true
    }
}

impl DelegatedMachine {
    pub(super) fn own_delegations(&self) -> impl Iterator<Item = (FileKey, &Delegation)> {
        self.replicated.delegations().filter(|(_, it)| it.holder == self.incarnation)
    }

    /// The exclusive delegation of a directory, if this node holds it and has not begun to return it.
    pub(super) fn active_delegation(&self, dir: FileKey) -> Option<&Delegation> {
        let delegation =
            self.replicated.delegation(dir).filter(|it| it.holder == self.incarnation)?;
        (!self.directory_usage.is_returning(dir)).then_some(delegation)
    }

    /// The active delegation that covers the name at `location`. A stream has that of its file. None for locations that are too large to
    /// be recorded, for those that were reached by another path than the delegation's, and in a directory that has yet to join its tree.
    pub(super) fn delegation_of_name(
        &self,
        location: &FileLocation,
    ) -> Option<(FileKey, &Delegation)> {
        if !location.fits_delegation() {
            return None;
        }
        if location.is_stream() {
            return self.delegation_of_name(&location.parent_location());
        }
        let (top, _) = self.replicated.delegation_at(location)?;
        let delegation = self.active_delegation(top)?;
        let is_parent_known = location.parent == top
            || delegation.is_whole_volume()
            || self.replicated.tree_of_member(location.parent) == Some(top);
        let is_covered = is_parent_known && delegation.covers_name(top, location);
        is_covered.then_some((top, delegation))
    }

    pub(super) fn is_delegated_here(&self, location: &FileLocation) -> bool {
        self.delegation_of_name(location).is_some()
    }

    /// The active delegation that covers the directory `dir` itself, and the names in it.
    pub(super) fn delegation_of_directory(
        &self,
        dir: FileKey,
        location: &FileLocation,
    ) -> Option<(FileKey, &Delegation)> {
        if self.replicated.delegation(dir).is_none() {
            return self
                .delegation_of_name(location)
                .filter(|(_, it)| it.scope == DelegationScope::Tree);
        }
        let fits = location.fits_delegation();
        Some((dir, self.active_delegation(dir).filter(|it| fits && it.location == *location)?))
    }

    /// Whether exclusive delegations keep other nodes away from what has this name. A directory depends on its content, so it
    /// needs its own delegation. An open that changes nothing needs no other: to change the name, a node must open the directory.
    pub(super) fn holds_exclusively(&self, name: &FootprintName) -> bool {
        let holds_name = self.is_delegated_here(&name.location);
        let Some(dir) = name.directory else { return holds_name };
        let holds_content = self.delegation_of_directory(dir, &name.location).is_some();
        holds_content && (holds_name || name.is_read_only)
    }

    /// Records a use of the delegations that cover a name, and the directory that may have it.
    pub(super) fn record_use_at(
        &mut self,
        location: &FileLocation,
        directory: Option<FileKey>,
        now: Duration,
    ) {
        let of_directory = directory.and_then(|dir| self.delegation_of_directory(dir, location));
        let used = [self.delegation_of_name(location), of_directory].map(|found| {
            // A new tree is held only while it grows. It would otherwise block directories that nobody has used for long.
            found
                .filter(|(_, it)| it.scope == DelegationScope::Directory || it.is_whole_volume())
                .map(|(top, _)| top)
        });
        let shared = self.replicated.shared_delegation(location.parent, self.incarnation);
        let shared = shared.filter(|_| directory.is_none()).map(|_| location.parent);
        for dir in used.into_iter().chain([shared]).flatten() {
            self.directory_usage.record_use(dir, now);
        }
    }

    /// Records that the delegation of a name is used to create it.
    pub(super) fn record_growth_at(&mut self, location: &FileLocation, now: Duration) {
        if let Some((top, _)) = self.delegation_of_name(location) {
            self.directory_usage.record_use(top, now);
        }
    }

    /// True if this node may hold whole volumes. Its loss must not block clients of other nodes in directories that it has not used.
    pub(super) fn is_alone(&self) -> bool {
        match self.tree_policy {
            TreePolicy::Never | TreePolicy::NewTrees => false,
            TreePolicy::VolumesIfAlone => !self.replicated.has_clients_beside(self.incarnation),
            TreePolicy::VolumesAlways => true,
        }
    }

    /// True if this node holds a volume that it has to return, because other nodes have clients now.
    pub fn must_return_volumes(&self) -> bool {
        self.volumes.iter().any(|root| !self.directory_usage.is_returning(*root))
            && !self.is_alone()
    }

    /// Marks as being returned, and lists, the delegations that are idle or exhausted, and volumes that others may need.
    pub fn start_returning_idle(&mut self, now: Duration) -> Vec<FileKey> {
        let mut due = if self.must_return_volumes() { self.volumes.clone() } else { Vec::new() };
        let is_exhausted = self.take_claim_exhaustion();
        if self.directory_usage.expire_if_due(now) || is_exhausted {
            self.requests.expire(now);
            let is_due = |(dir, delegation): &(FileKey, &Delegation)| {
                !self.directory_usage.was_used(*dir)
                    || is_exhausted && delegation.shared_since.is_some()
            };
            due.extend(self.own_delegations().filter(is_due).map(|(dir, _)| dir));
        }
        due.retain(|dir| self.start_returning(*dir));
        due
    }

    /// Marks as being returned, and lists, the delegations that a command with this footprint and an unknown outcome
    /// may still affect.
    pub fn start_returning_for(&mut self, footprint: &CommandFootprint) -> Vec<FileKey> {
        let named = footprint.names.iter().filter(|name| name.source == NameSource::Command);
        let covering = named.filter_map(|name| self.replicated.delegation_at(&name.location));
        let mut dirs = Vec::from_iter(covering.map(|(top, _)| top));
        dirs.extend(footprint.named_files.iter().chain(&footprint.guarded_directory));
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

    /// Marks as being returned, and lists, the delegations of `top` and beneath it. New ones would starve the command that waits.
    pub fn start_subtree_recall(&mut self, top: FileKey, now: Duration) -> Vec<FileKey> {
        self.requests.bar_subtree(top, now);
        let within =
            self.own_delegations().filter(|(dir, it)| *dir == top || is_beneath(&it.location, top));
        let mut dirs = Vec::from_iter(within.map(|(dir, _)| dir));
        dirs.retain(|dir| self.start_recall(*dir, now));
        dirs
    }

    /// For a tree whose return waits for storage steps: the command that keeps only the parts that are in use, and those of these
    /// parts that it has marked as being returned. None if that would free nothing.
    pub fn start_narrowing(&mut self, top: FileKey) -> Option<(Command, Vec<FileKey>)> {
        if self.scope_of(top) != DelegationScope::Tree || self.requests.is_pending(top) {
            return None;
        }
        let (directories, trees) = self.delegated.used_parts_of_tree(top)?;
        let mut marked = Vec::from_iter(directories.iter().chain(&trees).map(|it| it.dir));
        let command = Command::NarrowDelegation { top, directories, trees };
        marked.retain(|dir| self.start_returning(*dir));
        Some((command, marked))
    }

    /// Marks the delegation of `dir` as being returned. False if it was marked already.
    pub fn start_returning(&mut self, dir: FileKey) -> bool {
        let scope = self.scope_of(dir);
        let is_marked = self.directory_usage.is_returning(dir);
        // A tree that was narrowed meanwhile must still back off as a tree.
        let marked_scope = self.directory_usage.returning.entry(dir).or_insert(scope);
        *marked_scope = scope.max(*marked_scope);
        !is_marked
    }

    fn scope_of(&self, dir: FileKey) -> DelegationScope {
        self.replicated
            .delegation(dir)
            .map_or(DelegationScope::Directory, |delegation| delegation.scope)
    }

    /// The files that must be recorded before the delegation of `dir` is returned. `None` while a storage step is in
    /// progress under it, or a request may still widen it.
    pub fn files_to_record_for_return(&self, dir: FileKey) -> Option<BTreeSet<FileKey>> {
        if self.requests.is_pending(dir) {
            return None;
        }
        self.delegated.files_under_delegation(dir, self.scope_of(dir))
    }

    /// True if [`crate::command::Command::ReturnDelegations`] can return the delegation, together with others.
    pub fn may_return_in_batch(&self, dir: FileKey) -> bool {
        self.files_to_record_for_return(dir).is_some_and(|files| files.is_empty())
    }

    /// Completes the return of a delegation. If it is still in use here, it was recalled, so the next request backs off.
    pub fn finish_return(&mut self, dir: FileKey, now: Duration) {
        let usage = &mut self.directory_usage;
        if let Some(scope) = usage.returning.remove(&dir)
            && usage.was_used(dir)
        {
            usage.back_off(dir, scope, now);
        }
    }
}
