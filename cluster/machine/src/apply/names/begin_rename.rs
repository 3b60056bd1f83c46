//! Begins a rename ([MS-FSA] 2.1.5.15.11): both names are reserved until it is carried out on the storage.

use holdfast_proto::types::{AccessMask, LeaseState};

use super::directory_move::MovedOpens;
use crate::apply::*;
use crate::command::FileLocation;

use crate::legacy::LegacyRule;
use crate::outcome::{Duty, DutyKind};
use crate::state::{
    Contender, FileState, Open, PathLookup, ShareMode, SubtreeItem, excess_path_bytes,
};

impl StateTransition<'_> {
    pub(in crate::apply) fn begin_rename(
        &mut self,
        submit_id: SubmitId,
        command: &Command,
    ) -> CommandDecision {
        let Command::BeginRename { open, to, replace, hidden_location, link, .. } = command else {
            inconsistency::report("another command is taken for a rename");
            return CommandRefusal::InvalidParameter.into();
        };
        let replace = *replace;
        let hidden_location = hidden_location.as_ref();
        let link = *link;
        let (file, open_record) = match self.owned_open_with_file(*open, submitter_of(submit_id)) {
            Ok((file, _, record)) => (file, record.clone()),
            Err(refusal) => return refusal.into(),
        };
        if open_record.location == *to {
            sometimes!("rename_sent_again_after_it_was_done");
            let blocker = self.state.legacy_wait(|steps| steps.for_own_name(to));
            return blocker.map_or(CommandDecision::Now(Outcome::Done), CommandDecision::Wait);
        }
        if let Err(refusal) = self.check_rename(&open_record, file, command) {
            return refusal.into();
        }
        if self.needs_late_recall(submitter_of(submit_id), file, to) {
            return CommandRefusal::PlaceChanged.into();
        }
        let target = replace.filter(|target| *target != file);
        let replaced_open_file = target.filter(|_| hidden_location.is_some());
        if let Some(wait_target) =
            self.rename_blocker(&open_record.location, to, file, replaced_open_file)
        {
            return CommandDecision::Wait(wait_target);
        }
        if !to.is_stream()
            && let Some(decision) = self.resolve_target_directory_conflicts(to.parent, file)
        {
            return decision;
        }
        let moved = (!link).then_some(file);
        let moved_opens = self.moved_opens(&open_record, file, command);
        if let Err(refusal) = self.check_moved_locations(&moved_opens, &open_record, file, to) {
            return refusal.into();
        }
        if let Some(decision) = self.break_handles_for_rename(
            command,
            &open_record,
            moved,
            &moved_opens,
            target,
            replaced_open_file,
        ) {
            return decision;
        }
        if let Some(decision) =
            replaced_open_file.and_then(|target| self.resolve_replacement_conflicts(target, to))
        {
            return decision;
        }
        if let Some(decision) =
            self.recheck_deletions(command, (file, &open_record), to, target, replaced_open_file)
        {
            return decision;
        }
        let duty = self.begin_rename_duty(
            submitter_of(submit_id),
            (file, &open_record),
            to,
            target,
            (hidden_location, link),
        );
        self.record_duty_session(duty.id, open_record.bound_to().map(|(_, session)| session));
        self.begin_directory_move(&moved_opens);
        CommandDecision::Now(Outcome::DutyStarted { duty })
    }

    /// A rename closes opens whose clients cannot be reached. That may begin a deletion, which comes first, or mark a name
    /// for deletion while other opens remain. `None`: neither concerns the rename.
    fn recheck_deletions(
        &self,
        command: &Command,
        (file, open): (FileKey, &Open),
        to: &FileLocation,
        target: Option<FileKey>,
        replaced_open_file: Option<FileKey>,
    ) -> Option<CommandDecision> {
        let blocker = self.recheck_guards(|| self.state.guards_of_command(command));
        if let Some(blocker) =
            blocker.or_else(|| self.rename_blocker(&open.location, to, file, replaced_open_file))
        {
            return Some(CommandDecision::Wait(blocker));
        }
        let is_delete_pending = self.state.is_delete_pending_at(file, &open.location)
            || self.state.delete_pending(to.parent)
            || target.is_some_and(|target| self.state.is_delete_pending_at(target, to));
        (is_delete_pending && !self.state.has_legacy_rule(LegacyRule::RenameIgnoresLateDeletion))
            .then(|| CommandRefusal::DeletePending.into())
    }

    /// True if the rename would move opens of other nodes into a delegation, because either has come while it waited. Only
    /// a new submit recalls the delegation.
    fn needs_late_recall(
        &self,
        renamer: NodeIncarnation,
        file: FileKey,
        to: &FileLocation,
    ) -> bool {
        !self.state.has_legacy_rule(LegacyRule::DelegationAdmitsIncomingOpens)
            && self.state.delegation_receiving_foreign_opens(renamer, file, to).is_some()
    }

    /// Creates the duty that moves the file. A file that is replaced needs a hidden location only if it is open.
    fn begin_rename_duty(
        &mut self,
        owner: NodeIncarnation,
        (file, open_record): (FileKey, &Open),
        to: &FileLocation,
        target: Option<FileKey>,
        (hidden_location, link): (Option<&FileLocation>, bool),
    ) -> Duty {
        let name = NameKey::of(to);
        let replaced = target.and_then(|target| self.state.file(target));
        let hidden_location =
            hidden_location.filter(|_| replaced.is_some_and(|state| state.is_open_by(&name)));
        let directory = self.state.file(file).is_some_and(FileState::is_directory);
        let state = self.file_mut(file);
        *state.exempt_lease = state.parent_lease(open_record);
        let share = open_record.share;
        let from = open_record.location.clone();
        self.begin_duty(owner, file, |id| {
            let numbered = |location: &FileLocation| {
                let path = format!("{}{:x}", location.path, id.0);
                FileLocation { path, ..location.clone() }
            };
            let to = to.clone();
            let hidden_location = hidden_location.map(numbered);
            let kind = DutyKind::Rename {
                file,
                from,
                to,
                replace: target,
                directory,
                hidden_location,
                link,
            };
            Duty { id, share, kind, recycle: None }
        })
    }

    /// The takeover of an open that the rename concerns. Its node may not have the file open yet.
    fn rename_blocker(
        &self,
        from: &FileLocation,
        to: &FileLocation,
        file: FileKey,
        replaced_open_file: Option<FileKey>,
    ) -> Option<WaitTarget> {
        let taken_over = || {
            replaced_open_file
                .filter(|file| self.state.takeover_of(*file).is_some())
                .or_else(|| self.state.takeover_beneath(file))
        };
        self.state
            .legacy_wait(|steps| steps.for_rename(from, to, [Some(file), replaced_open_file]))
            .or_else(|| taken_over().map(WaitTarget::File))
    }

    /// Checks the opens of the file that loses its name. They stay without a name, or prevent the rename. `None`: none
    /// prevents it.
    fn resolve_replacement_conflicts(
        &mut self,
        target: FileKey,
        to: &FileLocation,
    ) -> Option<CommandDecision> {
        self.resolve_share_conflicts(target, |state| {
            let reachable = |lease| state.is_lease_reachable(lease);
            let resolution =
                state.file(target)?.resolve_replacement_conflicts(&NameKey::of(to), &reachable);
            sometimes!("open_file_keeps_its_name_from_a_rename", resolution.refusal.is_some());
            Some(resolution)
        })
    }

    fn check_rename(
        &self,
        open: &Open,
        file: FileKey,
        command: &Command,
    ) -> Result<(), CommandRefusal> {
        let Command::BeginRename { to, replace, replace_if_exists, hidden_location, link, .. } =
            command
        else {
            return Err(CommandRefusal::InvalidParameter);
        };
        Self::check_location(to)?;
        hidden_location.iter().try_for_each(Self::check_location)?;
        let may_move = *link || open.access.contains(AccessMask::DELETE);
        if !may_move || open.location.path.is_empty() {
            return Err(CommandRefusal::AccessDenied);
        }
        if self.is_outdated(PathLookup::from_command(command)) {
            return Err(CommandRefusal::PlaceChanged);
        }
        if to.path.is_empty() || to.parent == file || to.ancestors.contains(&file) {
            return Err(CommandRefusal::InvalidParameter);
        }
        if self.state.is_delete_pending_at(file, &open.location)
            || self.state.delete_pending(to.parent)
        {
            return Err(CommandRefusal::DeletePending);
        }
        // All opens of the file get the new path.
        let opens = self.state.file(file).map_or(0, FileState::open_count) as u64;
        let added_bytes = opens * excess_path_bytes(to.approximate_size());
        let session = open.bound_to().map(|(_, session)| session);
        if session
            .is_some_and(|session| !self.state.indexes.path_quota.has_room(session, added_bytes))
        {
            return Err(CommandRefusal::InsufficientResources);
        }
        if let Some(target) = replace.filter(|target| *target != file) {
            if !*replace_if_exists {
                return Err(CommandRefusal::ObjectNameCollision);
            }
            if self.state.is_delete_pending_at(target, to) {
                return Err(CommandRefusal::DeletePending);
            }
        }
        Ok(())
    }

    /// Checks the directory that gets the name, as if it were opened for a moment. `None`: nothing prevents the rename.
    fn resolve_target_directory_conflicts(
        &mut self,
        dir: FileKey,
        file: FileKey,
    ) -> Option<CommandDecision> {
        let directory = self.state.file(file).is_some_and(FileState::is_directory);
        let mode = ShareMode::of_rename_destination(directory);
        let contender = Contender { lease: None, mode, overwrites: false, is_apple_client: false };
        self.resolve_share_conflicts(dir, |state| state.open_conflicts(dir, &contender))
    }

    /// Breaks the cached handles that the rename concerns. These are handles of the file that moves, of the file that
    /// is replaced unless it is `replaced_open_file`, and of everything beneath both except `moved_opens`. `None` once
    /// nothing prevents the rename any more.
    fn break_handles_for_rename(
        &mut self,
        command: &Command,
        open: &Open,
        moved: Option<FileKey>,
        moved_opens: &MovedOpens,
        target: Option<FileKey>,
        replaced_open_file: Option<FileKey>,
    ) -> Option<CommandDecision> {
        let is_by_name = self.opens_by_name(&open.location);
        if let Some(file) = moved
            && self.break_handles(file, open.lease_id(), &is_by_name)
        {
            sometimes!("rename_waits_for_a_handle_lease");
            return Some(CommandDecision::Wait(WaitTarget::File(file)));
        }
        let mut blocking_files: Vec<FileKey> = target.into_iter().collect();
        blocking_files.retain(|target| Some(*target) != replaced_open_file);
        let items_beneath = |state: &ClusterState| -> Vec<SubtreeItem> {
            let both = [moved, target].into_iter().flatten();
            let is_moved = |item: &SubtreeItem| match item {
                SubtreeItem::Open(id) => moved_opens.contains(id),
                SubtreeItem::Intent(_) | SubtreeItem::Duty(_) => false,
            };
            both.flat_map(|above| state.subtree_items(above))
                .filter(|item| !is_moved(item))
                .collect()
        };
        let stays_behind = |other: &Open| !moved_opens.contains(&other.id);
        let items = items_beneath(self.state);
        if let Some(decision) = self.state.legacy_decide_steps_beneath(&items, &stays_behind) {
            return Some(decision);
        }
        blocking_files.extend(self.state.files_of_opens(&items));
        // One file may have thousands of these opens.
        let mut seen = BTreeSet::new();
        blocking_files.retain(|file| seen.insert(*file));
        // If a lease cannot be broken, the rename is refused, and then no other lease is broken either.
        if blocking_files.iter().any(|file| self.state.has_unbreakable_open(*file, &stays_behind)) {
            return Some(CommandRefusal::AccessDenied.into());
        }
        let mut wait = None;
        for other in blocking_files {
            if self.break_handles(other, None, &stays_behind) {
                wait = wait.or(Some(CommandDecision::Wait(WaitTarget::File(other))));
            }
        }
        if wait.is_none() && !items_beneath(self.state).is_empty() {
            // What is left may be the deletion that a closed open has begun.
            let blocker = self.recheck_guards(|| self.state.guards_of_command(command));
            return Some(
                blocker.map_or(CommandRefusal::AccessDenied.into(), CommandDecision::Wait),
            );
        }
        wait
    }
}

impl ClusterState {
    /// True if an open of the file stays whatever is broken: one without a handle lease, or a persistent one whose
    /// client is disconnected. Only opens count for which `concerns` is true.
    pub(crate) fn has_unbreakable_open(
        &self,
        file: FileKey,
        concerns: &dyn Fn(&Open) -> bool,
    ) -> bool {
        self.file(file).is_some_and(|state| {
            state.opens().filter(|open| concerns(open)).any(|open| {
                let cached = open
                    .lease_id()
                    .and_then(|lease| state.lease(lease))
                    .is_some_and(|lease| lease.state.contains(LeaseState::HANDLE));
                !cached || open.is_disconnected() && open.is_persistent()
            })
        })
    }

    /// The file of each open among `items`.
    pub(crate) fn files_of_opens(&self, items: &[SubtreeItem]) -> impl Iterator<Item = FileKey> {
        items.iter().filter_map(|item| match item {
            SubtreeItem::Open(open) => self.file_of_open(*open),
            SubtreeItem::Intent(_) | SubtreeItem::Duty(_) => None,
        })
    }
}
