//! Delegations, as in NFSv4: one node, the holder, decides about the files of a directory without entries in the log.
//!
//! A delegation names its directory by key and covers the names and files directly in it, so that it does not depend on
//! any path. No other node may open, create or rename anything there, or open the directory itself, until the holder
//! has returned the delegation or is fenced. A delegation of a [tree](super::tree_delegation) also covers all
//! directories beneath.
//!
//! Each file is in exactly one state. Files that have a row in the replicated state are decided in the log, also for
//! the holder. The holder keeps all others in its delegated state, in memory, and records a file in the log before it
//! submits a command about it ([`crate::command::Command::RecordFiles`]).

use holdfast_proto::types::{AccessMask, FileKey, FoldedName, NodeId, VolumeId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, FileState, NameKey, Open, SubtreeItem, WaitNumber, limits};
use crate::command::{ClusterCommand, Command, FileLocation, NodeIncarnation, SubmitId};
use crate::legacy::LegacyRule;

/// What a delegation covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DelegationScope {
    /// The directory itself, and the names and files directly in it.
    Directory,
    /// The directory with everything beneath it. The tree of a volume's root is the whole volume.
    Tree,
}

/// The right of one incarnation to decide about the files of a directory without the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Delegation {
    pub holder: NodeIncarnation,
    /// The location of the directory itself.
    pub location: FileLocation,
    /// Sequence of the submit that requested the delegation. Earlier submits of the holder may concern files that are
    /// in its delegated state by now, and are refused.
    pub request_sequence: u64,
    /// The first of [`limits::DELEGATED_IDS`] ids of opens, intents and duties that the holder allocates.
    pub first_id: u64,
    /// The log index of the grant of a shared delegation. None for an exclusive one.
    pub shared_since: Option<u64>,
    pub scope: DelegationScope,
}

impl Delegation {
    pub fn is_whole_volume(&self) -> bool {
        self.scope == DelegationScope::Tree && self.location.path.is_empty()
    }

    /// True if this delegation of `top` covers the name at `location`, which was reached by the delegation's own path.
    pub fn covers_name(&self, top: FileKey, location: &FileLocation) -> bool {
        let is_root = self.location.path.is_empty();
        let mut above = self.location.enclosing_directories().filter(|_| !is_root).chain([top]);
        let mut directories = location.enclosing_directories();
        let below = location.path.strip_prefix(&self.location.path);
        above.all(|dir| directories.next() == Some(dir))
            && (self.scope == DelegationScope::Tree || directories.next().is_none())
            && (is_root || below.is_some_and(|below| below.starts_with('/')))
    }

    /// True if `location` was reached through the same directories as the delegated one. If not, a rename of one of
    /// them would not recall the delegation.
    pub fn has_same_ancestors(&self, location: &FileLocation) -> bool {
        match location.ancestors.split_last() {
            Some((parent, ancestors)) => {
                *parent == self.location.parent && *ancestors == *self.location.ancestors
            }
            None => self.location.path.is_empty(),
        }
    }
}

/// True if `location` lies beneath `dir`.
pub fn is_beneath(location: &FileLocation, dir: FileKey) -> bool {
    location.enclosing_directories().any(|ancestor| ancestor == dir)
}

/// True if an open with this access can change neither its file nor the entry in its directory.
pub fn is_read_only(access: AccessMask) -> bool {
    (AccessMask::FILE_GENERIC_READ | AccessMask::EXECUTE).contains(access)
}

impl ClusterState {
    /// Every delegation, exclusive or shared.
    pub fn delegations(&self) -> impl Iterator<Item = (FileKey, &Delegation)> {
        let shared = self.shared_delegations.iter().map(|((dir, _), delegation)| (dir, delegation));
        self.delegations.iter().chain(shared).map(|(dir, delegation)| (*dir, delegation))
    }

    /// The exclusive delegation of a directory.
    pub fn delegation(&self, dir: FileKey) -> Option<&Delegation> {
        self.delegations.get(&dir)
    }

    /// The delegated directories that cover `location`, or are `file` itself.
    pub(crate) fn delegations_covering(
        &self,
        location: &FileLocation,
        file: Option<FileKey>,
    ) -> impl Iterator<Item = FileKey> {
        let directories = [location.listing_directory()].into_iter().chain(file);
        let covering = directories
            .clone()
            .filter(|dir| self.delegations.contains_key(dir))
            .chain(self.delegated_trees_above(location))
            .chain(directories.filter_map(|dir| self.tree_of_member(dir)));
        self.legacy_covering_tree_or(location, covering)
    }

    /// The exclusive delegation that covers `location`, with its directory.
    pub fn delegation_at(&self, location: &FileLocation) -> Option<(FileKey, &Delegation)> {
        let dir = self.delegations_covering(location, None).next()?;
        Some((dir, self.delegation(dir)?))
    }

    /// The holder of the delegation that covers `location`.
    pub fn delegation_holder_at(&self, location: &FileLocation) -> Option<NodeIncarnation> {
        self.delegation_at(location).map(|(_, delegation)| delegation.holder)
    }

    /// The log index at which a holder of an exclusive delegation was last lost, or 0. Its last changes of names may be
    /// visible without being stable.
    pub fn last_holder_loss(&self) -> u64 {
        self.last_holder_loss
    }

    /// A delegated directory that conflicts with `command`. The command is refused until that delegation is returned.
    pub fn conflicting_delegation(
        &self,
        submit_id: SubmitId,
        command: &Command,
    ) -> Option<FileKey> {
        if self.delegations.is_empty() && self.shared_delegations.is_empty() {
            return None;
        }
        let submitter = NodeIncarnation { node: submit_id.node, number: submit_id.incarnation };
        let conflicts = |dir: &FileKey| {
            self.delegation(*dir).is_some_and(|delegation| {
                delegation.holder != submitter || submit_id.sequence <= delegation.request_sequence
            })
        };
        let conflict_at = |location: &FileLocation, file: Option<FileKey>| {
            let shared = Some(location.listing_directory())
                .filter(|dir| self.may_have_unknown_claims(*dir, submitter));
            // The holder of a directory may have it open, and its streams depend on that.
            let is_stream = location.is_stream()
                && !self.has_legacy_rule(LegacyRule::StreamsIgnoreDirectoryHolder);
            let file = if is_stream { Some(location.parent) } else { file };
            self.delegations_covering(location, file).find(conflicts).or(shared)
        };
        match command {
            Command::OpenFile { location, file, .. } => conflict_at(location, Some(*file)),
            Command::BeginCreate { location, target, .. } => conflict_at(location, *target),
            Command::ReservePath { location, .. } => conflict_at(location, None),
            Command::ReconnectOpen { open, .. } => {
                conflict_at(&self.open(*open)?.location, self.file_of_open(*open))
            }
            Command::BeginRename { open, to, replace, .. } => {
                let file = self.file_of_open(open.open)?;
                // A delegation at or beneath the renamed directory: its holder would keep locations that are out of
                // date.
                let beneath_source = || {
                    // Saves the rename of a plain file a look at every delegation.
                    let is_plain_file = !self.file(file).is_some_and(FileState::is_directory)
                        && !self.has_legacy_rule(LegacyRule::FileRenameRecallsSubtree);
                    if is_plain_file {
                        return None;
                    }
                    let within = self.delegations_within(file).next().map(|(dir, _)| dir);
                    within.or_else(|| self.tree_with_moving_directory(open.open, to))
                };
                conflict_at(to, *replace)
                    .or_else(beneath_source)
                    .or_else(|| self.delegation_receiving_foreign_opens(submitter, file, to))
            }
            // The submitter's own delegations count, too: the log does not know their opens.
            Command::BeginRestore { step, .. } => conflict_at(&step.location, step.replace)
                .or_else(|| self.delegated_trees_above(&step.location).next())
                .or_else(|| {
                    Some(step.files().flat_map(|top| self.delegations_within(top)).next()?.0)
                }),
            Command::WatchTree { open } => {
                self.legacy_delegations_in_watch(open.open).find(conflicts)
            }
            Command::MoveSessions { sessions, to } => self.delegation_against_move(sessions, *to),
            Command::Cluster(command) => self.delegation_under_removed_share(command),
            _ => None,
        }
    }

    /// A delegation on the volume of a share that `command` removes or renames.
    fn delegation_under_removed_share(&self, command: &ClusterCommand) -> Option<FileKey> {
        match command {
            ClusterCommand::ChangeSettings { part, parts, commands, .. }
                if parts.checked_sub(1) == Some(*part) =>
            {
                let staged = self.cluster.as_ref()?.staged_settings.iter().filter(|_| *part > 0);
                staged
                    .flat_map(|staged| &staged.commands)
                    .chain(commands)
                    .find_map(|command| self.delegation_under_removed_share(command))
            }
            ClusterCommand::RemoveShare { name } | ClusterCommand::RenameShare { name, .. } => {
                let volume = self.share_by_name(name)?.settings.volume;
                self.delegations().map(|(dir, _)| dir).find(|dir| dir.volume == volume)
            }
            _ => None,
        }
    }

    /// The top of the subtree in which `command` tolerates no delegation, if it is one that `blocking` belongs to.
    pub fn subtree_to_recall(&self, command: &Command, blocking: FileKey) -> Option<FileKey> {
        let (_, delegation) = self.delegations().find(|(dir, _)| *dir == blocking)?;
        let top = match command {
            Command::BeginRename { open, .. } => self.file_of_open(open.open)?,
            Command::BeginRestore { step, .. } => step.replace?,
            Command::Cluster(
                ClusterCommand::RemoveShare { .. }
                | ClusterCommand::RenameShare { .. }
                | ClusterCommand::ChangeSettings { .. },
            ) => delegation.location.volume_root().dir,
            _ => return None,
        };
        (top == blocking || is_beneath(&delegation.location, top)).then_some(top)
    }

    /// The delegation that covers `to`, if renaming `file` there would move opens of other nodes than `renamer` into it.
    pub(crate) fn delegation_receiving_foreign_opens(
        &self,
        renamer: NodeIncarnation,
        file: FileKey,
        to: &FileLocation,
    ) -> Option<FileKey> {
        self.delegations_covering(to, None).find(|_| !self.is_used_only_by(renamer, file, |_| true))
    }

    /// For a [`Command::ReconnectOpen`]: a directory above its path that is delegated to another incarnation than
    /// `requester`. The holder may have granted the durable open just now, and not recorded it in the log yet.
    pub fn delegation_hiding_open(
        &self,
        requester: NodeIncarnation,
        command: &Command,
    ) -> Option<FileKey> {
        let Command::ReconnectOpen { share, path, .. } = command else { return None };
        let volume = self.share(*share)?.settings.volume;
        let contains_path = |dir: &FileLocation| {
            let depth = dir.path.split('/').filter(|name| !name.is_empty()).count();
            let end = path.match_indices('/').map(|(at, _)| at).nth(depth.wrapping_sub(1));
            depth == 0
                || end
                    .is_some_and(|end| FoldedName::new(&path[..end]) == FoldedName::new(&dir.path))
        };
        let mut foreign =
            self.delegations().filter(|(_, delegation)| delegation.holder != requester);
        foreign
            .find(|(dir, delegation)| dir.volume == volume && contains_path(&delegation.location))
            .map(|(dir, _)| dir)
    }

    /// True if `dir` can be delegated to `candidate`, or its delegation renewed: no other node has an open, a storage
    /// step or a waiting request there.
    pub fn can_delegate(
        &self,
        candidate: NodeIncarnation,
        dir: FileKey,
        location: &FileLocation,
    ) -> bool {
        if let Some(is_possible) = self.legacy_can_delegate(candidate, dir, location) {
            return is_possible;
        }
        let is_available = match self.delegation(dir) {
            Some(delegation) => delegation.holder == candidate,
            None => self.has_room_for_delegation(),
        };
        let is_covered = |item| self.is_directly_in(item, dir);
        self.is_active(candidate)
            && is_available
            && !self.is_delegated_tree(dir)
            && !self.is_in_delegated_tree(dir, location)
            && !self.is_shared_with_others(dir, candidate)
            && self.is_location_stable(candidate, dir, location)
            && self.is_used_only_by(candidate, dir, is_covered)
            && !self.has_foreign_waiters(candidate, dir)
            && !self.has_incoming_foreign_opens(candidate, dir, is_covered)
    }

    pub(super) fn has_room_for_delegation(&self) -> bool {
        self.delegations.len() < limits::DELEGATIONS
    }

    /// True if a covered storage step beneath `dir` concerns a file that other nodes than `candidate` have open. If it is a
    /// rename, their opens arrive there when it ends.
    pub(super) fn has_incoming_foreign_opens(
        &self,
        candidate: NodeIncarnation,
        dir: FileKey,
        is_covered: impl Fn(SubtreeItem) -> bool,
    ) -> bool {
        let brings_foreign_opens = |item| match item {
            SubtreeItem::Duty(id) if is_covered(item) => self
                .duty(id)
                .is_some_and(|record| !self.is_used_only_by(candidate, record.file(), |_| true)),
            _ => false,
        };
        self.subtree_items(dir).take(limits::DELEGATION_SCAN_ITEMS).any(brings_foreign_opens)
    }

    /// False if another node may be about to open the directory that it has just created, or to move it.
    pub(super) fn is_location_stable(
        &self,
        candidate: NodeIncarnation,
        dir: FileKey,
        location: &FileLocation,
    ) -> bool {
        let mut directories = location.enclosing_directories().chain([dir]);
        let may_move = directories.any(|dir| self.may_have_pending_rename(candidate, dir));
        self.reservation(&NameKey::of(location)).is_none() && !may_move
    }

    /// True if a rename of `dir` runs or waits: it recalls delegations only when it is submitted. Also true if another node than
    /// `candidate` may be recalling them for a rename, which new ones would starve. A node knows its own renames.
    fn may_have_pending_rename(&self, candidate: NodeIncarnation, dir: FileKey) -> bool {
        let Some(state) = self.file(dir) else { return false };
        let is_foreign_mover = |open: &Open| {
            open.access.contains(AccessMask::DELETE)
                && open.bound_to().is_none_or(|(server, _)| server != candidate)
        };
        state.duty().is_some()
            || state.may_be_deleted()
                && (state.opens().any(is_foreign_mover) || self.may_have_waiting_rename(dir))
    }

    /// True if a rename of `dir` waits, or if there are too many waiting requests to check.
    fn may_have_waiting_rename(&self, dir: FileKey) -> bool {
        let is_rename = |command: &Command| match command {
            Command::BeginRename { open, .. } => self.file_of_open(open.open) == Some(dir),
            _ => false,
        };
        let mut commands = self.waits().map(|(_, wait)| &wait.command);
        self.has_legacy_rule(LegacyRule::DeleteAccessBlocksDelegation)
            || commands.by_ref().take(limits::DELEGATION_SCAN_ITEMS).any(is_rename)
            || commands.next().is_some()
    }

    /// True if an open or a storage step concerns a name directly in `dir`.
    pub(super) fn is_directly_in(&self, item: SubtreeItem, dir: FileKey) -> bool {
        self.has_location(item, |location| location.listing_directory() == dir)
    }

    /// True if `is_in` holds for a location of an open or a storage step.
    pub(super) fn has_location(
        &self,
        item: SubtreeItem,
        is_in: impl Fn(&FileLocation) -> bool,
    ) -> bool {
        match item {
            SubtreeItem::Open(id) => self.open(id).is_some_and(|open| is_in(&open.location)),
            SubtreeItem::Intent(id) => {
                self.intent(id).is_some_and(|intent| is_in(&intent.location))
            }
            SubtreeItem::Duty(id) => {
                self.duty(id).is_some_and(|record| record.locations().into_iter().any(is_in))
            }
        }
    }

    /// True if [`Self::find_foreign_use`] finds nothing. False if there is too much beneath `dir` to check.
    pub(crate) fn is_used_only_by(
        &self,
        incarnation: NodeIncarnation,
        dir: FileKey,
        is_relevant: impl Fn(SubtreeItem) -> bool,
    ) -> bool {
        let exceeds_scan_limit =
            self.subtree_items(dir).nth(limits::DELEGATION_SCAN_ITEMS).is_some();
        !exceeds_scan_limit && self.find_foreign_use(incarnation, dir, is_relevant).is_none()
    }

    /// An open, intent or duty of another incarnation beneath `dir` for which `is_relevant` is true, or such an open of
    /// `dir` itself.
    fn find_foreign_use(
        &self,
        incarnation: NodeIncarnation,
        dir: FileKey,
        is_relevant: impl Fn(SubtreeItem) -> bool,
    ) -> Option<SubtreeItem> {
        let is_foreign =
            |open: &Open| open.bound_to().is_some_and(|(server, _)| server != incarnation);
        let mut items = self
            .subtree_items(dir)
            .take(limits::DELEGATION_SCAN_ITEMS)
            .filter(|item| is_relevant(*item));
        let foreign_item = items.find(|item| match item {
            SubtreeItem::Open(open) => self.open(*open).is_some_and(is_foreign),
            SubtreeItem::Intent(id) => {
                self.intent(*id).is_some_and(|intent| intent.owner != incarnation)
            }
            SubtreeItem::Duty(id) => {
                self.duty(*id).is_some_and(|record| record.owner != incarnation)
            }
        });
        let foreign_directory_open =
            || self.file(dir)?.opens().find(|open| is_foreign(open)).map(|open| open.id);
        foreign_item.or_else(|| foreign_directory_open().map(SubtreeItem::Open))
    }

    /// True if a request of another incarnation waits for something beneath `dir`, or if there are too many waiting
    /// requests to check. Such a request could be decided while the directory is delegated.
    pub(crate) fn has_foreign_waiters(&self, incarnation: NodeIncarnation, dir: FileKey) -> bool {
        let mut waits = self.waits();
        let concerns = |command: &Command| match command {
            Command::OpenFile { location, file, .. } => is_beneath(location, dir) || *file == dir,
            Command::BeginCreate { location, .. }
            | Command::BeginRename { to: location, .. }
            | Command::ReservePath { location, .. } => is_beneath(location, dir),
            Command::ReconnectOpen { open, .. } => {
                self.open(*open).is_some_and(|open| is_beneath(&open.location, dir))
            }
            // Other waiting requests belong to an open, which `find_foreign_use` checks.
            _ => false,
        };
        let has_foreign_waiter =
            waits.by_ref().take(limits::DELEGATION_SCAN_ITEMS).any(|(_, wait)| {
                let submitter =
                    NodeIncarnation { node: wait.submit.node, number: wait.submit.incarnation };
                submitter != incarnation && concerns(&wait.command)
            });
        let unscanned: Option<(WaitNumber, _)> = waits.next();
        has_foreign_waiter || unscanned.is_some()
    }

    /// The volumes with directories that are delegated to an incarnation, which may have opens there that the log does
    /// not show.
    pub(crate) fn volumes_delegated_to(
        &self,
        incarnation: NodeIncarnation,
    ) -> impl Iterator<Item = VolumeId> {
        self.delegations()
            .filter(move |(_, delegation)| delegation.holder == incarnation)
            .map(|(dir, _)| dir.volume)
    }

    /// The holder and the directory of each delegation that `except` does not hold.
    pub fn foreign_delegations(
        &self,
        except: NodeId,
    ) -> impl Iterator<Item = (NodeIncarnation, FileKey)> {
        self.delegations()
            .filter(move |(_, delegation)| delegation.holder.node != except)
            .map(|(dir, delegation)| (delegation.holder, dir))
    }

    fn is_read_only_directory_open(&self, item: SubtreeItem) -> bool {
        let SubtreeItem::Open(id) = item else { return false };
        self.open_with_file(id)
            .is_some_and(|(_, file, open)| file.is_directory() && is_read_only(open.access))
    }

    /// Checks that holders are not fenced, and that no other node uses their directories. Also checks that delegated
    /// trees contain no other delegation.
    pub(crate) fn check_delegations(&self) -> Result<(), InvariantViolation> {
        for (dir, delegation) in self.delegations() {
            let holder = delegation.holder;
            if self.is_fenced_on(holder, dir.volume) {
                return Err(violation!("{dir} is delegated to {holder:?}, which is fenced"));
            }
            let mut trees_above = self.delegated_trees_above(&delegation.location);
            if let Some(tree) = trees_above.find(|tree| *tree != dir) {
                return Err(violation!(
                    "{dir} is delegated, and so is the tree of {tree} above it"
                ));
            }
            let is_covered = |item| match delegation.scope {
                DelegationScope::Tree => true,
                // The holder of a subdirectory may have recorded such an open.
                DelegationScope::Directory => {
                    self.is_directly_in(item, dir) && !self.is_read_only_directory_open(item)
                }
            };
            if delegation.shared_since.is_none()
                && let Some(item) = self.find_foreign_use(holder, dir, is_covered)
            {
                return Err(violation!(
                    "{dir} is delegated to {holder:?}, and another node has {item:?}"
                ));
            }
        }
        Ok(())
    }
}
