//! Decides a command on this node if that needs nothing from the log, and otherwise prepares it for the log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::{CreateOptions, FileKey, OpenId, ShareId};

use super::footprint::{CommandFootprint, FootprintResource};
use super::{DelegatedMachine, OPENS_MAX, PromiseUpdate};
use crate::command::{Command, DutyId, FileLocation, OpenDurability, OpenTerms, SubmitId};
use crate::outcome::{CommandRefusal, DutyKind, Outcome};
use crate::planted::{self, PlantedBug};
use crate::sometimes;
use crate::state::{
    ApplyResult, CommandEntry, DelegatedStep, DelegationScope, FileState, Open, PathLookup,
    TransientOpen,
};

/// Set in the sequence numbers of delegated commands, so that they differ from those of submits to the log.
const DELEGATED_SEQUENCE_BIT: u64 = 1 << 63;

/// Where a command was decided, or what must happen before it can be.
#[derive(Debug)]
pub enum CommandRoute {
    /// The command was decided under a delegation. The leases on the directories in `stale_listings` must be broken
    /// through the log before the client gets its response, and `promise_update` must be in the log.
    Decided {
        outcome: Outcome,
        stale_listings: BTreeSet<FileKey>,
        promise_update: Option<PromiseUpdate>,
    },
    /// The command has to be decided in the log. Its footprint is pinned until [`DelegatedMachine::unpin`].
    SubmitToLog(Command, CommandFootprint),
    /// The state of these files has to be recorded in the log first.
    RecordFirst(Command, BTreeSet<FileKey>),
    /// A file of the command is being recorded. Retry later.
    AwaitRecording(Command),
    /// A delegated storage step must end first. Retry later.
    AwaitStorageStep(Command),
    /// The command would have to wait for a storage step that was abandoned. It has no effect.
    Abandoned,
}

impl DelegatedMachine {
    /// Decides `command` under a delegation, or returns what the caller must do instead. The [`ApplyResult`] is present
    /// if it was decided here. `now` is on the boot clock.
    pub fn decide(
        &mut self,
        command: Command,
        now: Duration,
    ) -> (CommandRoute, Option<ApplyResult>) {
        let entry = self.next_entry(command);
        if self.ends_delegated_storage_step(&entry.command) {
            let step =
                self.delegated.try_apply_delegated(&self.replicated, self.applied_index, &entry);
            return self.commit_step(&entry.command, step, now);
        }
        let footprint = CommandFootprint::of(&entry.command, [&self.delegated, &self.replicated]);
        if self.has_outdated_lookup(&entry.command, &footprint) {
            sometimes!("node_refuses_an_outdated_lookup");
            let outcome = Outcome::Refused(CommandRefusal::PlaceChanged);
            return (
                CommandRoute::Decided {
                    outcome,
                    stale_listings: BTreeSet::new(),
                    promise_update: None,
                },
                None,
            );
        }
        let is_frozen = footprint.files().any(|file| self.is_frozen(file));
        let awaits_recording = planted::suppress(PlantedBug::DecidedWhileRecorded, is_frozen);
        if !awaits_recording && let Some(step) = self.try_step(&entry, &footprint) {
            for name in &footprint.names {
                self.record_use_at(&name.location, name.directory, now);
            }
            if let Command::BeginCreate { location, .. } = &entry.command {
                self.record_growth_at(location, now);
            }
            return self.commit_step(&entry.command, step, now);
        }
        (self.route_to_log(entry.command, footprint, awaits_recording), None)
    }

    /// Pins the footprint of a command for the log, unless delegated state is in its way.
    fn route_to_log(
        &mut self,
        command: Command,
        footprint: CommandFootprint,
        awaits_recording: bool,
    ) -> CommandRoute {
        let files = footprint.files().filter(|file| self.delegated.file(*file).is_some());
        let directories = footprint.parents().filter(|dir| self.is_delegated_directory(*dir));
        let delegated_files: BTreeSet<_> = files.chain(directories).collect();
        let is_in_storage_step = footprint.resources.iter().any(|it| self.is_in_storage_step(it))
            || footprint.names.iter().any(|name| self.is_beneath_storage_step(&name.location));
        let ignores_step =
            !delegated_files.is_empty() && planted::is(PlantedBug::RecordedDuringStep);
        if is_in_storage_step && self.are_storage_steps_abandoned {
            sometimes!("command_fails_with_an_abandoned_step");
            CommandRoute::Abandoned
        } else if is_in_storage_step && !ignores_step {
            sometimes!("command_waits_for_a_step_decided_alone");
            CommandRoute::AwaitStorageStep(command)
        } else if awaits_recording || footprint.parents().any(|dir| self.is_frozen(dir)) {
            CommandRoute::AwaitRecording(command)
        } else if !delegated_files.is_empty() {
            CommandRoute::RecordFirst(command, delegated_files)
        } else {
            if let Command::BeginRename { open, .. } = &command
                && footprint.names.iter().any(|name| name.directory.is_some())
            {
                self.record_directory_rename(open.open);
            }
            self.submitted_pins.add(&footprint);
            CommandRoute::SubmitToLog(command, footprint)
        }
    }

    /// Lets no further command wait for a storage step. The steps keep their directories from being returned, so no other node
    /// sees their state before it ends with this incarnation.
    pub fn abandon_storage_steps(&mut self) {
        self.are_storage_steps_abandoned = true;
    }

    /// Unpins the footprint of a command that the log has decided, or is certain to refuse.
    pub fn unpin(&mut self, footprint: &CommandFootprint) {
        self.submitted_pins.remove(footprint);
    }

    /// Whether a pinned command must wait for a delegated storage step before it is submitted.
    pub fn is_blocked_by_storage_step(&self, footprint: &CommandFootprint) -> bool {
        footprint.guarded_directory.is_some_and(|dir| self.delegated.has_storage_steps_in(dir))
    }

    fn next_entry(&mut self, command: Command) -> CommandEntry {
        self.sequence += 1;
        let submit = SubmitId {
            node: self.incarnation.node,
            incarnation: self.incarnation.number,
            sequence: DELEGATED_SEQUENCE_BIT | self.sequence,
        };
        CommandEntry { elapsed_nanos: 0, submit, command }
    }

    /// Whether a name on the path of `command` has changed since its lookup. The log knows nothing of delegated changes. A
    /// replay is exempt if its CreateGuid is in use: it gets its open, wherever the file is now.
    fn has_outdated_lookup(&self, command: &Command, footprint: &CommandFootprint) -> bool {
        let is_outdated = PathLookup::from_command(command).is_some_and(|lookup| {
            !lookup.is_reserved(&self.replicated)
                && (lookup.is_outdated_by_delegation(&self.delegated)
                    || lookup.is_outdated_by_log(&self.replicated))
        });
        let is_used_guid = |resource: &FootprintResource| match resource {
            FootprintResource::CreateGuid(guid) => [&self.delegated, &self.replicated]
                .iter()
                .any(|state| state.create_guid_uses(*guid).next().is_some()),
            _ => false,
        };
        is_outdated && !footprint.resources.iter().any(is_used_guid)
    }

    /// Whether `command` ends an intent or a duty that exists only in the delegated state. The log cannot decide such a
    /// command.
    pub fn ends_delegated_storage_step(&self, command: &Command) -> bool {
        match command {
            Command::GrantCreate { intent, .. }
            | Command::FailCreate { intent, .. }
            | Command::EndCreate { intent, .. } => self.delegated.intent(*intent).is_some(),
            Command::EndDuty { duty, .. } => self.delegated.duty(*duty).is_some(),
            _ => false,
        }
    }

    /// Applies `entry` to a copy of the delegated state. `None` if the log must decide the command.
    fn try_step(
        &self,
        entry: &CommandEntry,
        footprint: &CommandFootprint,
    ) -> Option<DelegatedStep> {
        // One step takes at most one id of each kind for each open.
        let has_ids = self.remaining_ids() > 2 * OPENS_MAX as u64;
        let is_exclusive = footprint.names.iter().all(|name| self.holds_exclusively(name));
        let is_delegated = has_ids
            && self.is_eligible(&entry.command, footprint)
            && (is_exclusive || self.is_covered_by_claim(footprint))
            && self.claim_to_recall(footprint).is_none()
            && !footprint.resources.iter().any(|resource| self.is_or_may_be_in_log(resource));
        if !is_delegated {
            return None;
        }
        let step = self.delegated.try_apply_delegated(&self.replicated, self.applied_index, entry);
        // A directory that is being opened in the log may get a lease before the storage step ends.
        let is_pinned = |dir| self.is_pinned(&FootprintResource::File(dir));
        let holds_names =
            || footprint.names.iter().all(|name| self.is_delegated_here(&name.location));
        let must_drop = step.needs_log
            || planted::suppress(PlantedBug::ClaimChangesDirectory, step.concerns_directory)
                && !holds_names()
            || !self.can_keep_promises(&step)
            || !step.written_files.is_subset(&footprint.files().collect())
            || step.begins_storage_step && footprint.parents().any(is_pinned);
        sometimes!("local_step_is_dropped", must_drop);
        (!must_drop).then_some(step)
    }

    /// Makes the result of `step` the delegated state.
    fn commit_step(
        &mut self,
        command: &Command,
        step: DelegatedStep,
        now: Duration,
    ) -> (CommandRoute, Option<ApplyResult>) {
        let DelegatedStep { state, result, written_files, stale_listings, .. } = step;
        self.delegated = Arc::new(state);
        sometimes!("command_is_decided_alone");
        for file in &written_files {
            self.schedule_recording(*file, now);
        }
        let promise_update = self.begin_promise_update(command, &written_files);
        (
            CommandRoute::Decided {
                outcome: result.outcome.clone(),
                stale_listings,
                promise_update,
            },
            Some(result),
        )
    }

    /// Whether this kind of command may be decided under a delegation at all. Covers the guarantees that need the log
    /// but that the resulting state does not show; [`DelegatedStep::needs_log`] covers the others.
    fn is_eligible(&self, command: &Command, footprint: &CommandFootprint) -> bool {
        match command {
            Command::OpenFile { terms, file, directory: true, .. } => {
                self.is_wide()
                    && self.allows_create(terms)
                    && !terms.durability.survives_node()
                    && !self.may_have_entries_in_log(*file)
                    // The end of a step would have to break the lease, and only the log does that in the same entry.
                    && (terms.lease.is_none() || !self.delegated.has_storage_steps_in(*file))
            }
            Command::OpenFile { terms, file, location, directory: false } => {
                let is_claimed = || {
                    // A claim says nothing about the name, which other nodes look up without a recall.
                    let deletes = terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE);
                    self.holds_claim_at(*file, location)
                        && !planted::suppress(PlantedBug::ClaimDeletesOnClose, deletes)
                };
                // The step would be dropped, unless a delegated open is in its way.
                let is_futile = terms.durability.survives_node()
                    && self.delegated.file(*file).is_none()
                    && !planted::is(PlantedBug::PersistentDecidedAlone);
                !is_futile
                    && self.allows_create(terms)
                    && (self.is_delegated_here(location) || is_claimed())
            }
            Command::BeginCreate { terms, location, target: Some(_), directory, .. } => {
                !directory && self.allows_storage_step(terms, location)
            }
            Command::BeginCreate { terms, location, directory, staged, .. } => {
                // Other nodes must stay out of a new directory until its create has ended.
                let covers_content = || {
                    self.delegation_of_name(location)
                        .is_some_and(|(_, it)| it.scope == DelegationScope::Tree)
                };
                staged.is_none()
                    && self.may_create_without_log(terms, location)
                    && (!directory
                        || planted::assume(PlantedBug::DirectoryBornUndelegated, covers_content()))
            }
            Command::BeginRename { open, to, link, .. } => {
                let is_plain_file = |(_, file, open): (_, &FileState, &Open)| {
                    !file.is_directory() && self.may_change_names_on(open.share)
                };
                !link
                    && self.is_delegated_here(to)
                    && self.delegated.open_with_file(open.open).is_some_and(is_plain_file)
            }
            Command::SetDeletePending { open, .. } => {
                self.delegated.open(open.open).is_some_and(|open| self.may_delete_on(open.share))
            }
            Command::EndSession { .. }
            | Command::ReconnectOpen { .. }
            | Command::ReservePath { .. } => false,
            _ => footprint.files().any(|file| self.delegated.file(file).is_some()),
        }
    }

    /// Whether this node's delegations cover the creation of a file with these terms.
    pub fn may_create_without_log(&self, terms: &OpenTerms, location: &FileLocation) -> bool {
        self.allows_storage_step(terms, location) && self.may_change_names_on(terms.share)
    }

    /// Whether a CREATE may create or overwrite its file without the log. No deletion can be promised before the file exists.
    fn allows_storage_step(&self, terms: &OpenTerms, location: &FileLocation) -> bool {
        let needs_promise = terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
            && self.is_continuously_available(terms.share);
        self.allows_create(terms)
            && self.is_delegated_here(location)
            && !terms.durability.survives_node()
            && !needs_promise
    }

    /// Whether names on this share may change without the log. On a continuously available one, other nodes must make them
    /// stable if this node fails before its sync. Before version 23, they only do that for the steps in the log.
    fn may_change_names_on(&self, share: ShareId) -> bool {
        self.is_wide() || !self.is_continuously_available(share)
    }

    /// Whether a command or a record about a name in `dir` is on its way to the log.
    fn may_have_entries_in_log(&self, dir: FileKey) -> bool {
        self.is_pinned(&FootprintResource::Listing(dir))
            || self
                .recording
                .iter()
                .any(|file| self.directories_of(*file).any(|parent| parent == dir))
    }

    /// Whether a delegated step is creating or deleting the directory of `location`.
    fn is_beneath_storage_step(&self, location: &FileLocation) -> bool {
        self.delegated.is_guarded(location, location.parent)
    }

    /// Whether the terms, the limit of opens and the state of the session allow one more delegated open.
    pub(super) fn allows_create(&self, terms: &OpenTerms) -> bool {
        self.allows_terms(terms)
            && self.delegated.open_count() < OPENS_MAX
            && !self.is_pinned(&FootprintResource::Session(terms.session))
    }

    /// Whether a CREATE with these terms depends on no other node's state, and the settings of its share allow it to
    /// bypass the log.
    pub(super) fn allows_terms(&self, terms: &OpenTerms) -> bool {
        let has_hard_links = terms.has_hard_links && !planted::is(PlantedBug::SecondNameUnnoticed);
        let share = self.replicated.share(terms.share);
        let is_recorded_first = terms.durability != OpenDurability::None
            && share.is_some_and(|share| share.settings.record_durable_first);
        let must_log_deletion = terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
            && !self.may_delete_on(terms.share);
        !has_hard_links
            && !terms.replay
            && terms.app_instance.is_none()
            && !is_recorded_first
            && !must_log_deletion
    }

    pub(super) fn is_continuously_available(&self, share: ShareId) -> bool {
        self.replicated.share(share).is_some_and(|share| share.settings.continuously_available)
    }

    fn is_pinned(&self, resource: &FootprintResource) -> bool {
        self.submitted_pins.contains(resource) || self.waiting_pins.contains(resource)
    }

    /// Whether the replicated state has `resource`, or a pinned command may add it.
    pub(super) fn is_or_may_be_in_log(&self, resource: &FootprintResource) -> bool {
        let replicated = &self.replicated;
        self.is_pinned(resource)
            || match resource {
                FootprintResource::File(file) | FootprintResource::Listing(file) => {
                    replicated.file(*file).is_some() || replicated.has_dependents(*file)
                }
                FootprintResource::Name(name) => replicated.reservation(name).is_some(),
                FootprintResource::Lease(lease) => replicated.lease(*lease).is_some(),
                FootprintResource::CreateGuid(guid) => {
                    replicated.create_guid_uses(*guid).next().is_some()
                }
                // Sessions exist only in the log.
                FootprintResource::Session(_) => true,
            }
    }

    /// Whether a delegated intent or duty refers to `resource`.
    fn is_in_storage_step(&self, resource: &FootprintResource) -> bool {
        let mut terms = self.delegated.intents().map(|(_, intent)| &intent.terms);
        match resource {
            FootprintResource::File(file) | FootprintResource::Listing(file) => {
                self.has_storage_step_on(*file)
            }
            FootprintResource::Name(name) => self.delegated.reservation(name).is_some(),
            FootprintResource::Lease(id) => terms.any(|terms| {
                terms.client_guid == id.client_guid
                    && terms.lease.is_some_and(|lease| id.key == lease.key.into())
            }),
            FootprintResource::CreateGuid(guid) => {
                terms.any(|terms| terms.create_guid == Some(*guid))
            }
            FootprintResource::Session(session) => terms.any(|terms| terms.session == *session),
        }
    }

    /// Whether no other node can have changed what a transient open depends on: the file has a single name, and
    /// this node has claimed it or holds its directory. If so, counts as a use of that delegation.
    pub fn covers_transient_open(&mut self, open: TransientOpen<'_>, now: Duration) -> bool {
        // Other nodes need no recall for commands about opens that they have in the log.
        let is_claimed = || {
            self.holds_claim_at(open.file, open.location)
                && planted::assume(
                    PlantedBug::ClaimHidesLoggedOpens,
                    self.replicated.file(open.file).is_none(),
                )
        };
        let directory = open.directory.then_some(open.file);
        let holds_directory = || {
            self.is_wide()
                && directory
                    .is_some_and(|dir| self.delegation_of_directory(dir, open.location).is_some())
        };
        let is_delegated = !open.terms.has_hard_links
            && (self.is_delegated_here(open.location) || holds_directory() || is_claimed());
        if is_delegated {
            self.record_use_at(open.location, directory, now);
        }
        is_delegated
    }

    /// Whether no other node can rename or delete the file of `open` without a recall, provided that the file has a
    /// single name. If so, counts as a use of the delegation.
    pub fn covers_open(&mut self, open: OpenId, now: Duration) -> bool {
        let in_log = || {
            let file = self.replicated.file(self.replicated.file_of_open(open)?)?;
            // Another open may expire, or be closed by another node, and leave a pending deletion.
            let is_unshared =
                !file.is_directory() && file.open_count() == 1 && file.duty().is_none();
            let record = self.replicated.open(open)?;
            (is_unshared && self.is_delegated_here(&record.location)).then_some(record)
        };
        let Some(record) = self.delegated.open(open).or_else(in_log) else { return false };
        sometimes!("delegation_covers_an_open_in_the_log", self.delegated.open(open).is_none());
        self.record_use_at(&record.location.clone(), None, now);
        true
    }

    /// Whether CLOSE may be answered before the `EndDuty` of its deletion commits. No client may be able to observe the
    /// difference: this node holds the parent's delegation, no client has that directory open, and no open of it is in
    /// flight.
    pub fn may_respond_before_end_duty(&self, duty: DutyId) -> bool {
        let record = self.replicated.duty(duty);
        let Some(DutyKind::Delete { file, location, directory }) =
            record.map(|record| &record.duty.kind)
        else {
            return false;
        };
        // Without the delegation, another node could open the directory before the end, and cache the old listing.
        let is_holder = self.is_delegated_here(location);
        let is_open = self.replicated.file(location.parent).is_some();
        let is_being_opened = self.is_pinned(&FootprintResource::File(location.parent));
        let is_unobservable = planted::assume(PlantedBug::EndDeferredWithoutDelegation, is_holder)
            && !planted::suppress(PlantedBug::EndDeferredInOpenDirectory, is_open)
            && !planted::suppress(PlantedBug::EndDeferredBesideOpen, is_being_opened);
        // An open by another name would report the old number of links.
        let is_closed = self.replicated.file(*file).is_some_and(|file| file.open_count() == 0);
        !planted::suppress(PlantedBug::EndDeferredForDirectory, *directory)
            && planted::assume(PlantedBug::EndDeferredForOpenFile, is_closed)
            && (is_unobservable || planted::is(PlantedBug::DeletionEndsLaterEverywhere))
    }
}
