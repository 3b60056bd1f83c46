//! Decides a command on this node if that needs nothing from the log, and otherwise prepares it for the log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::{CreateOptions, FileKey, ShareId};

use super::footprint::{Footprint, Resource};
use super::{LocalMachine, OPENS_MAX};
use crate::command::{Command, Durability, DutyId, OpenTerms, SubmitId};
use crate::outcome::{DutyKind, Outcome};
use crate::planted::{self, PlantedBug};
use crate::sometimes;
use crate::state::{Applied, Entry, LocalStep, TransientOpen};

/// Distinguishes the submits that are decided here from those in the log.
const LOCAL_SEQUENCE: u64 = 1 << 63;

/// What becomes of a command.
#[derive(Debug)]
pub enum Decision {
    /// The command was decided here. The log must break the leases of `stale_listings` before its client hears of that.
    Here { outcome: Outcome, stale_listings: BTreeSet<FileKey> },
    /// The command has to be decided in the log. Its footprint is pinned until [`LocalMachine::unpin`].
    InLog(Command, Footprint),
    /// The state of these files has to be recorded in the log first.
    Record(Command, BTreeSet<FileKey>),
    /// A file of the command is on its way into the log. Decide again later.
    AwaitRecord(Command),
    /// A storage step that was decided here has to end first. Decide again later.
    AwaitStorage(Command),
}

impl LocalMachine {
    /// Decides a command, or tells where it has to be decided. `now`: time on the boot clock.
    pub fn decide(&mut self, command: Command, now: Duration) -> (Decision, Option<Applied>) {
        let entry = self.entry(command);
        if self.ends_own_storage_step(&entry.command) {
            let step = self.state.try_alone(&self.replicated, self.applied, &entry);
            return self.commit(step, now);
        }
        let footprint = Footprint::of(&entry.command, [&self.state, &self.replicated]);
        let is_recorded = footprint.files().any(|file| self.recording.contains(&file))
            && !planted::is(PlantedBug::DecidedWhileRecorded);
        if !is_recorded && let Some(step) = self.attempt(&entry, &footprint) {
            for dir in footprint.parents() {
                self.directories.note_use(dir, now);
            }
            return self.commit(step, now);
        }
        let command = entry.command;
        let files: BTreeSet<_> =
            footprint.files().filter(|file| self.state.file(*file).is_some()).collect();
        let is_in_step = footprint.resources.iter().any(|it| self.is_in_storage_step(it))
            && (files.is_empty() || !planted::is(PlantedBug::RecordedDuringStep));
        let decision = if is_in_step {
            sometimes!("command_waits_for_a_step_decided_alone");
            Decision::AwaitStorage(command)
        } else if is_recorded {
            Decision::AwaitRecord(command)
        } else if !files.is_empty() {
            Decision::Record(command, files)
        } else {
            self.submitted.add(&footprint);
            Decision::InLog(command, footprint)
        };
        (decision, None)
    }

    /// Ends the pins of a command that the log has decided, or will refuse.
    pub fn unpin(&mut self, footprint: &Footprint) {
        self.submitted.remove(footprint);
    }

    /// True while a storage step that was decided here keeps a pinned command from being submitted.
    pub fn holds_back(&self, footprint: &Footprint) -> bool {
        footprint.guarded_directory.is_some_and(|dir| self.state.has_steps_in(dir))
    }

    fn entry(&mut self, command: Command) -> Entry {
        self.sequence += 1;
        let submit = SubmitId {
            node: self.life.node,
            incarnation: self.life.incarnation,
            sequence: LOCAL_SEQUENCE | self.sequence,
        };
        Entry { elapsed_nanos: 0, submit, command }
    }

    /// True for the end of an intent or a duty that only this node knows.
    fn ends_own_storage_step(&self, command: &Command) -> bool {
        match command {
            Command::GrantCreate { intent, .. }
            | Command::FailCreate { intent, .. }
            | Command::EndCreate { intent, .. } => self.state.intent(*intent).is_some(),
            Command::EndDuty { duty, .. } => self.state.duty(*duty).is_some(),
            _ => false,
        }
    }

    /// The step that decides a command here. None if the log has to decide it.
    fn attempt(&self, entry: &Entry, footprint: &Footprint) -> Option<LocalStep> {
        // One step takes at most one id of each kind for each open.
        let has_ids = self.ids_left() > 2 * OPENS_MAX as u64;
        let is_own = has_ids
            && self.is_eligible(&entry.command, footprint)
            && footprint.parents().all(|dir| self.held(dir).is_some())
            && !footprint.resources.iter().any(|resource| self.is_in_log(resource));
        if !is_own {
            return None;
        }
        let step = self.state.try_alone(&self.replicated, self.applied, entry);
        // A directory that is being opened in the log may get a lease before the storage step ends.
        let is_pinned = |dir| self.is_pinned(&Resource::File(dir));
        let is_refused = step.needs_log
            || !step.written_files.is_subset(&footprint.files().collect())
            || step.begins_storage_step && footprint.parents().any(is_pinned);
        sometimes!("local_step_is_dropped", is_refused);
        (!is_refused).then_some(step)
    }

    fn commit(&mut self, step: LocalStep, now: Duration) -> (Decision, Option<Applied>) {
        let LocalStep { state, applied, written_files, stale_listings, .. } = step;
        self.state = Arc::new(state);
        sometimes!("command_is_decided_alone");
        for file in written_files {
            self.late_records.note(file, self.state.file(file), now);
        }
        (Decision::Here { outcome: applied.outcome.clone(), stale_listings }, Some(applied))
    }

    /// True if a command promises nothing that only the log can keep, as far as the state after it would not show that.
    fn is_eligible(&self, command: &Command, footprint: &Footprint) -> bool {
        let is_on_available_share =
            |open| self.state.open(open).is_none_or(|open| self.promises_names(open.share));
        match command {
            Command::OpenFile { terms, place, directory, .. } => {
                !directory && self.allows_create(terms) && self.holds(place)
            }
            Command::BeginCreate { terms, place, target, directory } => {
                !directory
                    && self.allows_create(terms)
                    && self.holds(place)
                    && !terms.durability.survives_node()
                    && (target.is_some() || !self.promises_names(terms.share))
            }
            Command::BeginRename { open, to, link, .. } => {
                !link && self.holds(to) && !is_on_available_share(open.open)
            }
            Command::SetDeletePending { open, .. } => !is_on_available_share(open.open),
            Command::EndSession { .. } | Command::ReconnectOpen { .. } => false,
            _ => footprint.files().any(|file| self.state.file(file).is_some()),
        }
    }

    fn allows_create(&self, terms: &OpenTerms) -> bool {
        self.allows_terms(terms)
            && self.state.open_count() < OPENS_MAX
            && !self.is_pinned(&Resource::Session(terms.session))
    }

    /// True for a CREATE that does not depend on what other nodes know, and that its share lets one node decide.
    pub(super) fn allows_terms(&self, terms: &OpenTerms) -> bool {
        let is_linked = terms.linked && !planted::is(PlantedBug::SecondNameUnnoticed);
        let share = self.replicated.share(terms.share);
        let is_recorded_first = terms.durability != Durability::None
            && share.is_some_and(|share| share.settings.record_durable_first);
        let promises_deletion = terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
            && self.promises_names(terms.share);
        !is_linked
            && !terms.replay
            && terms.app_instance.is_none()
            && !is_recorded_first
            && !promises_deletion
    }

    /// True if changes of names survive any failure on this share. A node may fail after a name has appeared and before
    /// it is stable. Another node then has to make it stable, and finds that task only in the log.
    fn promises_names(&self, share: ShareId) -> bool {
        self.replicated.share(share).is_some_and(|share| share.settings.continuously_available)
    }

    fn is_pinned(&self, resource: &Resource) -> bool {
        self.submitted.contains(resource) || self.waiting.contains(resource)
    }

    /// True if the log has a resource, or may get it.
    fn is_in_log(&self, resource: &Resource) -> bool {
        let log = &self.replicated;
        self.is_pinned(resource)
            || match resource {
                // Streams are beneath their file.
                Resource::File(file) => {
                    log.file(*file).is_some() || log.beneath(*file).next().is_some()
                }
                Resource::Name(name) => log.reservation(name).is_some(),
                Resource::Lease(lease) => log.lease(*lease).is_some(),
                Resource::CreateGuid(guid) => log.create_guid_uses(*guid).next().is_some(),
                Resource::Session(_) => true,
            }
    }

    /// True while an intent or a duty that was decided here has a resource.
    fn is_in_storage_step(&self, resource: &Resource) -> bool {
        let mut terms = self.state.intents().map(|(_, intent)| &intent.terms);
        match resource {
            Resource::File(file) => self.is_busy(*file),
            Resource::Name(name) => self.state.reservation(name).is_some(),
            Resource::Lease(id) => terms.any(|terms| {
                terms.client_guid == id.client_guid
                    && terms.lease.is_some_and(|lease| id.key == lease.key.into())
            }),
            Resource::CreateGuid(guid) => terms.any(|terms| terms.create_guid == Some(*guid)),
            Resource::Session(session) => terms.any(|terms| terms.session == *session),
        }
    }

    /// True if no other node can have changed what a transient open depends on: its file has one name, in a directory that
    /// this node holds.
    pub fn holds_file_of(&mut self, open: TransientOpen<'_>, now: Duration) -> bool {
        let is_held = !open.terms.linked && self.holds(open.place);
        if is_held {
            self.directories.note_use(open.place.parent, now);
        }
        is_held
    }

    /// True if no client can tell whether the log has recorded the end of a deletion that the storage has carried out. No
    /// client may have the directory open then, and no other node may be about to let one open it.
    pub fn may_end_later(&self, duty: DutyId) -> bool {
        let record = self.replicated.duty(duty);
        let Some(DutyKind::Delete { file, place, directory: false }) =
            record.map(|record| &record.duty.kind)
        else {
            return false;
        };
        let is_unobserved = self.holds(place)
            && self.replicated.file(place.parent).is_none()
            && !self.is_pinned(&Resource::File(place.parent));
        !place.is_stream()
            && self.replicated.file(*file).is_some_and(|file| file.open_count() == 0)
            && (is_unobserved || planted::is(PlantedBug::DeletionEndsLaterEverywhere))
    }
}
