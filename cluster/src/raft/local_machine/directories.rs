//! Which directories a node asks for, and when it returns them.
//!
//! A lost node blocks its delegated directories until it is fenced. A node therefore holds only those in which its clients
//! are working right now.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::FileKey;

use super::LocalMachine;
use super::footprint::Footprint;
use crate::command::{Command, Place};
use crate::planted::{self, PlantedBug};
use crate::state::{Delegation, limits};

/// A directory in which no client of the node has worked for this long is returned.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// Pause between two requests for a directory.
const ASK_INTERVAL: Duration = Duration::from_millis(5);
/// How many times as long as at first a directory is not asked for, at most.
const BACKOFF_FACTOR_MAX: u32 = 256;

/// How a node has lately used directories. All times are on the boot clock.
#[derive(Default)]
pub(super) struct Directories {
    /// How long a directory is not asked for again after it was recalled. The pause doubles each time.
    first_backoff: Duration,
    /// The last use of each directory, until it is [`IDLE_MAX`] ago.
    used_at: BTreeMap<FileKey, Duration>,
    /// Directories that are being returned: the log decides everything new in them.
    returning: BTreeSet<FileKey>,
    backoffs: BTreeMap<FileKey, Backoff>,
    asked_at: Duration,
}

struct Backoff {
    until: Duration,
    pause: Duration,
}

impl Directories {
    pub fn new(first_backoff: Duration) -> Directories {
        Directories { first_backoff, ..Directories::default() }
    }

    /// Notes a use. Returns true if there was another one shortly before.
    pub fn note_use(&mut self, dir: FileKey, now: Duration) -> bool {
        self.used_at.insert(dir, now).is_some()
    }
}

impl LocalMachine {
    pub(super) fn own_delegations(&self) -> impl Iterator<Item = (FileKey, &Delegation)> {
        self.replicated.delegations().filter(|(_, it)| it.holder == self.life)
    }

    /// The delegation of a directory that this node holds and has not begun to return.
    pub(super) fn held(&self, dir: FileKey) -> Option<&Delegation> {
        let delegation = self.replicated.delegation(dir).filter(|it| it.holder == self.life)?;
        (!self.directories.returning.contains(&dir)).then_some(delegation)
    }

    /// True if this node may decide alone about a name.
    pub(super) fn holds(&self, place: &Place) -> bool {
        !place.is_stream()
            && place.bytes() <= limits::LOCAL_PLACE
            && self.held(place.parent).is_some_and(|it| it.has_same_ancestors(place))
    }

    /// Notes a CREATE that needed the log or its leader. Returns the directory to ask for, with its place. A single CREATE
    /// is not worth the two entries of a delegation.
    pub fn wanted(&mut self, command: &Command, now: Duration) -> Option<(FileKey, Place)> {
        let (Command::OpenFile { terms, place, directory: false, .. }
        | Command::BeginCreate { terms, place, directory: false, .. }) = command
        else {
            return None;
        };
        if place.is_stream() || !self.allows_terms(terms) || terms.durability.survives_node() {
            return None;
        }
        let dir = place.parent;
        let directories = &mut self.directories;
        let is_due = directories.note_use(dir, now)
            && now >= directories.asked_at + ASK_INTERVAL
            && directories.backoffs.get(&dir).is_none_or(|backoff| now >= backoff.until)
            && self.replicated.delegates_by_directory()
            && self.replicated.delegation(dir).is_none();
        if !is_due {
            return None;
        }
        directories.asked_at = now;
        let place = place.of_parent();
        self.replicated.can_delegate(self.life, dir, &place).then_some((dir, place))
    }

    /// A directory to ask for once more, because half of the ids that came with it are given out.
    pub fn to_renew(&self) -> Option<(FileKey, Place)> {
        if self.ids_left() > limits::DELEGATED_IDS / 2 {
            return None;
        }
        let mut held = self.own_delegations().filter(|(dir, _)| self.held(*dir).is_some());
        held.next().map(|(dir, delegation)| (dir, delegation.place.clone()))
    }

    /// Begins to return the directories that are not in use any more.
    pub fn begin_return_of_idle(&mut self, now: Duration) -> Vec<FileKey> {
        self.directories.used_at.retain(|_, at| now < *at + IDLE_MAX);
        let own = self.own_delegations().map(|(dir, _)| dir);
        let mut idle: Vec<_> =
            own.filter(|dir| !self.directories.used_at.contains_key(dir)).collect();
        idle.retain(|dir| self.begin_return(*dir));
        idle
    }

    /// Begins to return the directories in which the log may still apply a command whose outcome is unknown.
    pub fn begin_return_for(&mut self, footprint: &Footprint) -> Vec<FileKey> {
        let mut dirs = footprint.directories.clone();
        dirs.extend(footprint.guarded_directory);
        dirs.retain(|dir| self.held(*dir).is_some() && self.begin_return(*dir));
        dirs
    }

    /// Begins to return a directory. False if that was begun before.
    pub fn begin_return(&mut self, dir: FileKey) -> bool {
        self.directories.returning.insert(dir)
    }

    /// The files whose state has to be recorded before a directory is returned. None while a storage step is under way
    /// in it.
    pub fn to_return(&self, dir: FileKey) -> Option<BTreeSet<FileKey>> {
        let is_busy = self.state.has_steps_in(dir) && !planted::is(PlantedBug::ReturnedDuringStep);
        (!is_busy).then(|| self.state.open_files_in(dir))
    }

    /// Ends the return of a directory. If it is still in use, it is not asked for again for a while.
    pub fn returned(&mut self, dir: FileKey, now: Duration) {
        let Directories { first_backoff, used_at, returning, backoffs, .. } = &mut self.directories;
        returning.remove(&dir);
        let longest = *first_backoff * BACKOFF_FACTOR_MAX;
        backoffs.retain(|_, backoff| backoff.until + longest > now);
        if used_at.contains_key(&dir) {
            let doubled = backoffs.get(&dir).map(|backoff| (backoff.pause * 2).min(longest));
            let pause = doubled.unwrap_or(*first_backoff);
            backoffs.insert(dir, Backoff { until: now + pause, pause });
        }
    }
}
