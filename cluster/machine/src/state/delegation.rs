//! Delegations: directories in which one node decides alone, without entries in the log.
//!
//! A delegation names its directory by key and covers the names and files directly in it, so that it does not depend on
//! any path. No other node may open, create or rename anything there, or open the directory itself, until the holder has
//! returned it or its life has ended. Before version 9, a delegation covered the whole tree beneath its directory.
//!
//! Each file is decided in one place. Files that have a row in the replicated state are decided in the log, also by their
//! holder. The holder keeps the state of all others in memory, and records it before it submits a command about one of
//! them ([`crate::command::Command::RecordFiles`]).

use holdfast_proto::types::{FileKey, FoldedName, NodeId, VolumeId};

use super::{Beneath, FileState, NameKey, Open, State, WaitNumber, limits};
use crate::command::{Command, NodeLife, Place, SubmitId};
use crate::planted::{self, PlantedBug};
use crate::version::DELEGATION_BY_DIRECTORY;

/// A directory in which one node decides alone.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Delegation {
    pub holder: NodeLife,
    /// The place of the directory itself.
    pub place: Place,
    /// Sequence of the submit that asked for the delegation. Earlier submits of the holder may concern files that it
    /// decides about by now, and are refused.
    pub since: u64,
    /// The first of [`limits::DELEGATED_IDS`] ids of opens, intents and duties that the holder gives out.
    pub first_id: u64,
}

impl Delegation {
    /// True if `place` was reached through the same directories as the delegated one. If not, a rename of one of them
    /// would not recall the delegation.
    pub fn has_same_ancestors(&self, place: &Place) -> bool {
        match place.ancestors.split_last() {
            Some((parent, above)) => *parent == self.place.parent && above == self.place.ancestors,
            None => self.place.path.is_empty(),
        }
    }
}

/// The directories above a place, its own directory included.
fn above(place: &Place) -> impl Iterator<Item = FileKey> {
    place.ancestors.iter().copied().chain([place.parent])
}

/// True if `place` lies beneath `dir`.
pub fn is_beneath(place: &Place, dir: FileKey) -> bool {
    above(place).any(|above| above == dir)
}

impl State {
    /// Every delegated directory.
    pub fn delegations(&self) -> impl Iterator<Item = (FileKey, &Delegation)> {
        self.delegations.iter().map(|(dir, delegation)| (*dir, delegation))
    }

    /// The delegation of a directory.
    pub fn delegation(&self, dir: FileKey) -> Option<&Delegation> {
        self.delegations.get(&dir)
    }

    /// True if a delegation covers one directory, and not the tree beneath it.
    pub fn delegates_by_directory(&self) -> bool {
        self.version() >= DELEGATION_BY_DIRECTORY
    }

    /// The delegated directories that cover `place`, or are `file` itself.
    pub(crate) fn delegated_at(
        &self,
        place: &Place,
        file: Option<FileKey>,
    ) -> impl Iterator<Item = FileKey> {
        let (tree, directory) = match self.delegates_by_directory() {
            true => (None, Some(place.listed_in())),
            false => (Some(above(place)), None),
        };
        let covering = tree.into_iter().flatten().chain(directory).chain(file);
        covering.filter(|dir| self.delegations.contains_key(dir)).take(self.delegations_seen())
    }

    /// How many delegations a search finds. Entries before version 9 were decided by the first one alone.
    fn delegations_seen(&self) -> usize {
        if self.delegates_by_directory() { usize::MAX } else { 1 }
    }

    /// The holder of the delegation that covers `place`.
    pub(crate) fn holder_at(&self, place: &Place) -> Option<NodeLife> {
        let dir = self.delegated_at(place, None).next()?;
        self.delegation(dir).map(|delegation| delegation.holder)
    }

    /// The delegations in whose way a command stands: their holders must return them before it can be decided.
    pub fn delegations_against(&self, who: SubmitId, command: &Command) -> Option<FileKey> {
        if self.delegations.is_empty() {
            return None;
        }
        let life = NodeLife { node: who.node, incarnation: who.incarnation };
        let is_others = |dir: &FileKey| {
            self.delegation(*dir).is_some_and(|it| it.holder != life || who.sequence <= it.since)
        };
        let reached =
            |place: &Place, file: Option<FileKey>| self.delegated_at(place, file).find(is_others);
        match command {
            Command::OpenFile { place, file, .. } => reached(place, Some(*file)),
            Command::BeginCreate { place, target, .. } => reached(place, *target),
            Command::ReconnectOpen { open, .. } => {
                reached(&self.open(*open)?.place, self.file_of(*open))
            }
            Command::BeginRename { open, to, replace, .. } => {
                let file = self.file_of(open.open)?;
                // The places that the holder knows would be out of date.
                let moved = || {
                    let is_ignored = planted::is(PlantedBug::OpenedAloneBeneathRename);
                    self.delegated_in(file).find(|_| !is_ignored)
                };
                // The file would take the opens of other nodes with it.
                let brings = || {
                    self.delegated_at(to, None)
                        .find(|_| !self.is_used_only_by(life, file, |_| true))
                };
                reached(to, *replace).or_else(moved).or_else(brings)
            }
            Command::WatchTree { open } => {
                let file = self.file_of(open.open)?;
                self.delegated_in(file).find(is_others)
            }
            Command::RemoveShare { name } => {
                let volume = self.share_by_name(name)?.settings.volume;
                self.delegations.keys().find(|dir| dir.volume == volume).copied()
            }
            _ => None,
        }
    }

    /// The directory of another life beneath which the open may lie that a client wants back. The log does not know a
    /// durable open yet that the holder has granted just now.
    pub fn delegation_that_may_hide(&self, from: NodeLife, command: &Command) -> Option<FileKey> {
        let Command::ReconnectOpen { share, path, .. } = command else { return None };
        let volume = self.share(*share)?.settings.volume;
        let is_above = |dir: &Place| {
            let depth = dir.path.split('/').filter(|name| !name.is_empty()).count();
            let end = path.match_indices('/').map(|(at, _)| at).nth(depth.wrapping_sub(1));
            depth == 0
                || end
                    .is_some_and(|end| FoldedName::new(&path[..end]) == FoldedName::new(&dir.path))
        };
        let mut others = self.delegations.iter().filter(|(_, it)| it.holder != from);
        others.find(|(dir, it)| dir.volume == volume && is_above(&it.place)).map(|(dir, _)| *dir)
    }

    /// The delegated directories that are `dir` or lie beneath it.
    fn delegated_in(&self, dir: FileKey) -> impl Iterator<Item = FileKey> {
        let inside =
            self.delegations().filter(move |(key, it)| *key == dir || is_beneath(&it.place, dir));
        inside.map(|(key, _)| key).take(self.delegations_seen())
    }

    /// True if `life` can decide alone in a directory: no other node has anything open or under way there, and none
    /// watches the tree above it.
    pub fn can_delegate(&self, life: NodeLife, dir: FileKey, place: &Place) -> bool {
        let known = match self.delegates_by_directory() {
            true => self.delegation(dir).map(|_| dir),
            false => self.delegated_at(place, Some(dir)).chain(self.delegated_in(dir)).next(),
        };
        let is_renewal = known == Some(dir) && self.delegations[&dir].holder == life;
        let has_room = self.delegations.len() < limits::DELEGATIONS;
        let is_covered = |what| self.is_covered_by(what, dir);
        self.counts(life)
            && (known.is_none() && has_room || is_renewal)
            // Another node may be about to open the directory that it has just made, or to move it.
            && self.reservation(&NameKey::of(place)).is_none()
            && !self.may_be_moved(dir, place)
            && !above(place).any(|above| self.is_tree_watched(above, life))
            && (planted::is(PlantedBug::DelegatedWhileUsed)
                || self.is_used_only_by(life, dir, is_covered))
            && !self.is_waited_for_by_others(life, dir)
    }

    /// True if a rename of the directory, or of one above it, may be waiting. A rename recalls delegations only when it
    /// is submitted.
    fn may_be_moved(&self, dir: FileKey, place: &Place) -> bool {
        let may_move = |dir| self.file(dir).is_some_and(FileState::may_move);
        self.delegates_by_directory()
            && above(place).chain([dir]).any(may_move)
            && !planted::is(PlantedBug::OpenedAloneBeneathRename)
    }

    /// True if a delegation of `dir` covers something that is beneath it.
    fn is_covered_by(&self, what: Beneath, dir: FileKey) -> bool {
        !self.delegates_by_directory() || self.is_listed_in(what, dir)
    }

    /// True if an open or a storage step concerns a name directly in `dir`.
    pub(super) fn is_listed_in(&self, what: Beneath, dir: FileKey) -> bool {
        let is_in = |place: &Place| place.listed_in() == dir;
        match what {
            Beneath::Open(id) => self.open(id).is_some_and(|open| is_in(&open.place)),
            Beneath::Intent(id) => self.intent(id).is_some_and(|intent| is_in(&intent.place)),
            Beneath::Duty(id) => self.duty(id).is_some_and(|it| it.places().into_iter().any(is_in)),
        }
    }

    fn is_tree_watched(&self, dir: FileKey, except: NodeLife) -> bool {
        let others = |open: &Open| open.bound_to().is_some_and(|(life, _)| life != except);
        self.file(dir)
            .is_some_and(|state| state.opens().any(|open| open.watches_tree && others(open)))
    }

    fn is_used_only_by(
        &self,
        life: NodeLife,
        dir: FileKey,
        counts: impl Fn(Beneath) -> bool,
    ) -> bool {
        let has_more = self.beneath(dir).nth(limits::DELEGATED_ROWS).is_some();
        !has_more && self.used_by_others(life, dir, counts).is_none()
    }

    /// Something beneath a directory that `counts` and that another node has open or under way, or its open of the
    /// directory itself.
    fn used_by_others(
        &self,
        life: NodeLife,
        dir: FileKey,
        counts: impl Fn(Beneath) -> bool,
    ) -> Option<Beneath> {
        let others = |open: &Open| open.bound_to().is_some_and(|(bound, _)| bound != life);
        let mut inside =
            self.beneath(dir).take(limits::DELEGATED_ROWS).filter(|what| counts(*what));
        let found = inside.find(|what| match what {
            Beneath::Open(open) => self.open(*open).is_some_and(others),
            Beneath::Intent(id) => self.intent(*id).is_some_and(|intent| intent.owner != life),
            Beneath::Duty(id) => self.duty(*id).is_some_and(|record| record.owner != life),
        });
        let itself = || self.file(dir)?.opens().find(|open| others(open)).map(|it| it.id);
        found.or_else(|| itself().map(Beneath::Open))
    }

    /// True if a request of another node waits for something beneath the directory. It could be decided while the
    /// directory is delegated.
    fn is_waited_for_by_others(&self, life: NodeLife, dir: FileKey) -> bool {
        let mut waits = self.waits();
        let concerns = |command: &Command| match command {
            Command::OpenFile { place, file, .. } => is_beneath(place, dir) || *file == dir,
            Command::BeginCreate { place, .. } | Command::BeginRename { to: place, .. } => {
                is_beneath(place, dir)
            }
            Command::ReconnectOpen { open, .. } => {
                self.open(*open).is_some_and(|open| is_beneath(&open.place, dir))
            }
            // Such a request concerns an open, whose node was checked.
            _ => false,
        };
        let found = waits.by_ref().take(limits::DELEGATED_ROWS).any(|(_, wait)| {
            let by = NodeLife { node: wait.submit.node, incarnation: wait.submit.incarnation };
            by != life && concerns(&wait.command)
        });
        let rest: Option<(WaitNumber, _)> = waits.next();
        found || rest.is_some()
    }

    /// The volumes with directories that are delegated to a life. It may have files open there that the log does not
    /// show.
    pub(crate) fn volumes_delegated_to(&self, life: NodeLife) -> impl Iterator<Item = VolumeId> {
        self.delegations().filter(move |(_, it)| it.holder == life).map(|(dir, _)| dir.volume)
    }

    /// The nodes other than `except` to which directories are delegated, each with one of these.
    pub fn holders_except(&self, except: NodeId) -> impl Iterator<Item = (NodeLife, FileKey)> {
        self.delegations()
            .filter(move |(_, it)| it.holder.node != except)
            .map(|(dir, it)| (it.holder, dir))
    }

    /// Checks that delegations do not overlap, that their holders live, and that no other node uses them.
    pub(crate) fn check_delegations(&self) -> Result<(), String> {
        for (dir, delegation) in self.delegations() {
            let holder = delegation.holder;
            let above = self.delegated_at(&delegation.place, None).next();
            if !self.delegates_by_directory() && above.is_some_and(|above| above != dir) {
                return Err(format!("{dir} and {above:?} are delegated, and overlap"));
            }
            if self.is_cut_off(holder, dir.volume) {
                return Err(format!("{dir} is delegated to {holder:?}, which is cut off"));
            }
            if let Some(what) =
                self.used_by_others(holder, dir, |what| self.is_covered_by(what, dir))
            {
                return Err(format!(
                    "{dir} is delegated to {holder:?}, and another node has {what:?}"
                ));
            }
        }
        Ok(())
    }
}
