//! Decides a command on this node if that needs nothing from the log, and otherwise prepares it for the log.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_proto::types::{FileKey, OpenId};

use super::footprint::{CommandFootprint, FootprintResource};
use super::log_reason::LogReason::{self, *};
use super::{DelegatedMachine, OPENS_MAX, PromiseUpdate};
use crate::command::{Command, DutyId, FileLocation, SubmitId};
use crate::outcome::{CommandRefusal, DutyKind, Outcome};
use crate::require;
use crate::sometimes;
use crate::state::{
    ApplyResult, CommandEntry, DelegatedStep, NameHolder, PathLookup, TransientOpen,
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
    SubmitToLog(Command, CommandFootprint, LogReason),
    /// The state of these files has to be recorded in the log first.
    RecordFirst(Command, BTreeSet<FileKey>, LogReason),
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
        let awaits_recording = footprint.files().any(|file| self.is_frozen(file));
        let tried = match awaits_recording {
            true => Err(LogReason::StateInLog),
            false => self.try_step(&entry, &footprint),
        };
        let step = match tried {
            Ok(step) => step,
            Err(reason) => {
                return (
                    self.route_to_log(entry.command, footprint, awaits_recording, reason),
                    None,
                );
            }
        };
        for name in &footprint.names {
            self.record_use_at(&name.location, name.directory, now);
        }
        if let Command::BeginCreate { location, .. } = &entry.command {
            self.record_growth_at(location, now);
        }
        self.commit_step(&entry.command, step, now)
    }

    /// Pins the footprint of a command for the log, unless delegated state is in its way.
    fn route_to_log(
        &mut self,
        command: Command,
        footprint: CommandFootprint,
        awaits_recording: bool,
        reason: LogReason,
    ) -> CommandRoute {
        let files = footprint
            .files()
            .filter(|file| self.delegated.file(*file).is_some() || self.has_streams_here(*file));
        let directories = footprint.parents().filter(|dir| self.is_delegated_directory(*dir));
        let delegated_files: BTreeSet<_> = files.chain(directories).collect();
        let is_in_storage_step = footprint.resources.iter().any(|it| self.is_in_storage_step(it))
            || footprint.names.iter().any(|name| self.is_beneath_storage_step(&name.location));
        if is_in_storage_step && self.are_storage_steps_abandoned {
            sometimes!("command_fails_with_an_abandoned_step");
            CommandRoute::Abandoned
        } else if is_in_storage_step {
            sometimes!("command_waits_for_a_step_decided_alone");
            CommandRoute::AwaitStorageStep(command)
        } else if awaits_recording || footprint.parents().any(|dir| self.is_frozen(dir)) {
            CommandRoute::AwaitRecording(command)
        } else if !delegated_files.is_empty() {
            CommandRoute::RecordFirst(command, delegated_files, reason)
        } else {
            if let Command::BeginRename { open, .. } = &command
                && footprint.names.iter().any(|name| name.directory.is_some())
            {
                self.record_directory_rename(open.open);
            }
            self.submitted_pins.add(&footprint);
            CommandRoute::SubmitToLog(command, footprint, reason)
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

    pub(super) fn next_entry(&mut self, command: Command) -> CommandEntry {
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
        self.delegated_step_ended_by(command).is_some()
    }

    pub(super) fn delegated_step_ended_by(&self, command: &Command) -> Option<NameHolder> {
        let step = match command {
            Command::GrantCreate { intent, .. }
            | Command::FailCreate { intent, .. }
            | Command::EndCreate { intent, .. } => NameHolder::Intent(*intent),
            Command::EndDuty { duty, .. } => NameHolder::Duty(*duty),
            _ => return None,
        };
        self.delegated.has_storage_step(step).then_some(step)
    }

    /// Applies `entry` to a copy of the delegated state, unless the log must decide the command.
    fn try_step(
        &self,
        entry: &CommandEntry,
        footprint: &CommandFootprint,
    ) -> Result<DelegatedStep, LogReason> {
        self.check_command(&entry.command, footprint)?;
        let is_exclusive = footprint.names.iter().all(|name| self.holds_exclusively(name));
        require!(is_exclusive || self.is_covered_by_claim(footprint), NotDelegated);
        require!(self.claim_to_recall(footprint).is_none(), NotDelegated);
        require!(!footprint.resources.iter().any(|it| self.is_or_may_be_in_log(it)), StateInLog);
        // One step takes at most one id of each kind for each open.
        require!(self.remaining_ids() > 2 * OPENS_MAX as u64, Limit);
        let step = self.delegated.try_apply_delegated(&self.replicated, self.applied_index, entry);
        let checked = self.check_step(&step, footprint);
        sometimes!("local_step_is_dropped", checked.is_err());
        checked.map(|()| step)
    }

    /// Whether the result of a tried command may stay outside the log.
    fn check_step(
        &self,
        step: &DelegatedStep,
        footprint: &CommandFootprint,
    ) -> Result<(), LogReason> {
        require!(!step.needs_log, SharedState);
        let holds_names =
            || footprint.names.iter().all(|name| self.is_delegated_here(&name.location));
        require!(!step.concerns_directory || holds_names(), NotDelegated);
        require!(self.can_keep_promises(step), Deletion);
        require!(step.written_files.is_subset(&footprint.files().collect()), SharedState);
        // A directory that is being opened in the log may get a lease before the storage step ends.
        let is_pinned = |dir| self.is_pinned(&FootprintResource::File(dir));
        require!(!step.begins_storage_step || !footprint.parents().any(is_pinned), StateInLog);
        Ok(())
    }

    /// Makes the result of `step` the delegated state.
    fn commit_step(
        &mut self,
        command: &Command,
        step: DelegatedStep,
        now: Duration,
    ) -> (CommandRoute, Option<ApplyResult>) {
        let DelegatedStep { state, result, written_files, stale_listings, .. } = step;
        self.delegated = state;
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

    /// Whether a delegated step is creating or deleting the directory of `location`.
    fn is_beneath_storage_step(&self, location: &FileLocation) -> bool {
        self.delegated.is_guarded(location, location.parent)
    }

    pub(super) fn is_pinned(&self, resource: &FootprintResource) -> bool {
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
                && self.replicated.file(open.file).is_none()
        };
        let directory = open.directory.then_some(open.file);
        let holds_directory = || {
            directory.is_some_and(|dir| self.delegation_of_directory(dir, open.location).is_some())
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
            // The file of a stream may have such opens, too.
            let is_covered =
                !record.location.is_stream() && self.is_delegated_here(&record.location);
            (is_unshared && is_covered).then_some(record)
        };
        let Some(record) = self.delegated.open(open).or_else(in_log) else { return false };
        sometimes!("delegation_covers_an_open_in_the_log", self.delegated.open(open).is_none());
        self.record_use_at(&record.location.clone(), None, now);
        true
    }

    /// Whether CLOSE may be answered before the `EndDuty` of its deletion commits. No client may be able to observe the
    /// difference: this node holds the parent's delegation, no client has that directory open or watches a tree around it,
    /// and no open of it is in flight.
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
        // A later change of another holder could reach the watch before the end.
        let is_watched = self.replicated.is_in_watched_tree(location);
        let is_unobservable = is_holder && !is_open && !is_being_opened && !is_watched;
        // An open by another name would report the old number of links.
        let is_closed = self.replicated.file(*file).is_some_and(|file| file.open_count() == 0);
        !*directory && !location.is_stream() && is_closed && is_unobservable
    }
}
