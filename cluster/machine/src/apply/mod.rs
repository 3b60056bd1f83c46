//! How each command changes the state. Each command has a file of its own, and so has each helper that several commands
//! share.
//!
//! A command first waits for its guards ([`guard_waits`]), so no rule meets a storage step that concerns it. Its rule then checks the
//! refusals in their order of precedence, and waits for clients or changes the state. A change that affects what a file allows marks
//! it as dirty. At the end of the entry, the requests that wait there are decided again ([`wait_resolution`]).

mod addresses;
mod admission;
mod cluster_command;
mod guard_waits;
mod tables;
mod volumes;
mod wait_resolution;
mod waiting;

mod after_steps;
mod cancel_wait;
pub mod cluster;
pub mod delegations;
pub mod leases;
pub mod locks;
pub mod names;
pub mod nodes;
pub mod opens;
pub mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use holdfast_proto::types::FileKey;
use imbl::OrdSet;

use crate::change::DirectoryChange;
use crate::command::{ClusterCommand, Command, NodeIncarnation, SubmitId};
use crate::effect::Effect;
use crate::outcome::{CommandRefusal, Outcome};
use crate::state::{
    ApplyResult, ClusterState, GuardUser, NameKey, SortedLocks, WaitNumber, WaitTarget, WriteSet,
};
use crate::version::RELEASE_0_5;
use crate::{inconsistency, invariant, sometimes};
use admission::EntryAdmission;

/// One entry being applied.
pub(crate) struct StateTransition<'a> {
    pub(crate) state: &'a mut ClusterState,
    /// The log index of the entry.
    index: u64,
    submit: SubmitId,
    effects: Vec<Effect>,
    changes: Vec<DirectoryChange>,
    /// Files whose waiting requests are to be decided again.
    dirty_files: BTreeSet<FileKey>,
    /// Names that are free again, with the requests that waited for them.
    pub(crate) freed_names: BTreeMap<NameKey, OrdSet<WaitNumber>>,
    /// Closing opens and requests whose guards may be free now.
    woken: BTreeSet<GuardUser>,
    /// Present during a delegated step, whose entry is in no log.
    write_set: Option<WriteSet>,
    /// The sorted locks of the file for which many ranges were tested last.
    sorted_locks: Option<(FileKey, SortedLocks)>,
}

/// The decision about a command that may wait.
#[expect(clippy::large_enum_variant, reason = "lives no longer than a call")]
pub(crate) enum CommandDecision {
    Now(Outcome),
    Wait(WaitTarget),
}

impl From<CommandRefusal> for CommandDecision {
    fn from(refusal: CommandRefusal) -> CommandDecision {
        CommandDecision::Now(Outcome::Refused(refusal))
    }
}

/// The decision about a command that never waits.
type CommandResult = Result<Outcome, CommandRefusal>;

impl<'a> StateTransition<'a> {
    pub(crate) fn new(
        state: &'a mut ClusterState,
        index: u64,
        submit: SubmitId,
    ) -> StateTransition<'a> {
        StateTransition {
            state,
            index,
            submit,
            effects: Vec::new(),
            changes: Vec::new(),
            dirty_files: BTreeSet::new(),
            freed_names: BTreeMap::new(),
            woken: BTreeSet::new(),
            write_set: None,
            sorted_locks: None,
        }
    }

    /// Carries the command out, unless it was carried out before.
    pub(crate) fn run(&mut self, command: &Command) -> ApplyResult {
        let outcome = match self.admit(command) {
            EntryAdmission::Repeat(outcome) => outcome.as_ref().clone(),
            EntryAdmission::Refuse(refusal) => Outcome::Refused(refusal),
            EntryAdmission::Execute => {
                let outcome = self.execute(command);
                if command.is_administrative() || command.is_internal() {
                    self.settle_volumes();
                    self.settle_unsynced_opens();
                }
                self.record_outcome(command, &outcome);
                self.resolve_waits();
                outcome
            }
        };
        ApplyResult { outcome, effects: take(&mut self.effects), changes: take(&mut self.changes) }
    }

    /// Executes the command as a delegated step, and returns what it has written.
    pub(crate) fn run_delegated(mut self, command: &Command) -> (ApplyResult, WriteSet) {
        self.write_set = Some(WriteSet::default());
        let applied = self.run(command);
        (applied, self.write_set.unwrap_or_default())
    }

    fn execute(&mut self, command: &Command) -> Outcome {
        // The programs before version 24 proposed only what their active version had.
        if !command.is_supported_in(self.state.version().max(RELEASE_0_5)) {
            return Outcome::Refused(CommandRefusal::OldVersion);
        }
        if self.state.conflicting_delegation(self.submit, command).is_some() {
            sometimes!("command_meets_a_delegation");
            return Outcome::Refused(CommandRefusal::Delegated);
        }
        let (command, number) = self.take_place_of_reservation(command);
        match self.decide_waitable(self.submit, number, &command) {
            Some(CommandDecision::Now(outcome)) => outcome,
            Some(CommandDecision::Wait(wait_target)) => {
                self.begin_wait(&command, number, wait_target)
            }
            None => self.execute_immediate(&command).unwrap_or_else(Outcome::Refused),
        }
    }

    /// Decides commands that may wait: when they are submitted, and again whenever what they wait for has changed.
    /// `None` for all others. `number` is the command's place among the waiting requests, if it has one.
    fn decide_waitable(
        &mut self,
        submit_id: SubmitId,
        number: Option<WaitNumber>,
        command: &Command,
    ) -> Option<CommandDecision> {
        if let Command::BeginRestore { .. } = command {
            return None;
        }
        if let Some(wait_target) = self.check_guards(command, number) {
            let check = self.check_may_wait(submit_id, command);
            return Some(
                check.map_or_else(CommandDecision::from, |()| CommandDecision::Wait(wait_target)),
            );
        }
        let decision = match command {
            Command::OpenFile { terms, file, location, directory } => {
                self.open_file(submit_id, terms, *file, location, *directory)
            }
            Command::BeginCreate {
                terms,
                location,
                target: None,
                directory: false,
                staged: Some(staged),
            } => self.begin_staged_create(submit_id, terms, location, *staged),
            Command::BeginCreate { staged: Some(_), .. } => CommandRefusal::InvalidParameter.into(),
            Command::BeginCreate { terms, location, target, directory, staged: None } => {
                self.begin_create(submit_id, terms, location, *target, *directory)
            }
            Command::ReconnectOpen { .. } => self.reconnect_open(submit_id, command),
            Command::BreakForIo { open } => self.break_for_io(submit_id, *open),
            Command::BreakHandles { open } => self.break_handles_for_security(submit_id, *open),
            Command::Lock { open, ranges, fail_immediately, sequence } => {
                self.lock(submit_id, *open, ranges, *fail_immediately, *sequence)
            }
            Command::SetDeletePending { open, pending, empty_at } => {
                self.set_delete_pending(submit_id, *open, *pending, *empty_at)
            }
            Command::BeginRename { .. } => self.begin_rename(submit_id, command),
            Command::ReservePath { .. } => self.reserve_path(submit_id, command),
            _ => return None,
        };
        Some(decision)
    }

    /// Carries out commands that never wait.
    #[expect(clippy::too_many_lines, reason = "one match, a line or two for each command")]
    fn execute_immediate(&mut self, command: &Command) -> CommandResult {
        match command {
            Command::Cluster(command) => self.execute_cluster_command(command),
            Command::Tick => self.tick(),
            Command::LogOn { .. } => self.log_on(command),
            Command::EndSession { session, reason } => self.end_session(*session, *reason),
            Command::GrantCreate { intent, file, action, location } => {
                self.grant_create(*intent, *file, *action, location)
            }
            Command::FailCreate { intent, untouched } => self.fail_create(*intent, *untouched),
            Command::EndCreate { intent, file } => self.end_create(*intent, *file),
            Command::ReleaseOpen { open } => self.release_open(*open),
            Command::CloseOpen { open, abandoned, empty_at, unchanged, changed } => {
                self.close_open(*open, *abandoned, *empty_at, *unchanged, *changed)
            }
            Command::CloseDisconnected { open } => self.close_disconnected(*open),
            Command::ReportChanges { opens } => self.report_changes(opens),
            Command::CloseOpens { session, opens } => self.close_opens(*session, opens),
            Command::GrantBarrierPassed { open } => self.grant_barrier_passed(*open),
            Command::RecordOpenUsed { open } => self.record_open_used(*open),
            Command::AdoptCreateGuid { open, session, create_guid } => {
                self.adopt_create_guid(*open, *session, *create_guid)
            }
            Command::MakeResilient { open, timeout_millis } => {
                self.make_resilient(*open, *timeout_millis)
            }
            Command::SetPosition { open, position, mode } => {
                self.set_position(*open, *position, *mode)
            }
            Command::BreakListing { open } => self.break_listing(*open),
            Command::BreakDirectoryLeases { dir } => self.break_directory_leases(*dir),
            Command::BreakSent { incarnation, client_guid, key, instance, epoch } => {
                self.break_sent(*incarnation, *client_guid, *key, *instance, *epoch)
            }
            Command::AckLeaseBreak { client_guid, key, state } => {
                self.ack_lease_break(*client_guid, *key, *state)
            }
            Command::AckOplockBreak { open, level } => self.ack_oplock_break(*open, *level),
            Command::WithdrawLease { client_guid, key, instance, state } => {
                self.withdraw_lease(*client_guid, *key, *instance, *state)
            }
            Command::Unlock { open, ranges, sequence } => self.unlock(*open, ranges, *sequence),
            Command::WithdrawLock { open, ranges, sequence } => {
                self.withdraw_lock(*open, ranges, *sequence)
            }
            Command::CancelWait { wait } => self.cancel_wait(*wait),
            Command::BeginRestore { step, .. } => self.begin_restore(command, step),
            Command::EndDuty { duty, done } => self.end_duty(*duty, *done),
            Command::Delegate { dir, location } => self.delegate(*dir, location),
            Command::RecordFiles { files, returned_directory } => {
                self.record_files(files, *returned_directory)
            }
            Command::EndLostSessions { session } => self.end_lost_sessions(*session),
            Command::BeginTakeover { session, opens } => self.begin_takeover(*session, opens),
            Command::EndTakeover { reclaimed, unclaimed } => {
                self.end_takeover(reclaimed, unclaimed)
            }
            Command::RecordSyncs { stable, lost } => self.record_syncs(stable, lost),
            Command::SuspendSessions { sessions } => self.suspend_sessions(sessions),
            Command::MoveSessions { sessions, to } => self.move_sessions(sessions, *to),
            Command::ResumeWait { wait, place } => self.resume_wait(*wait, *place),
            Command::AfterSteps { intents, duties, command } => {
                self.after_steps(intents, duties, command)
            }
            Command::DelegateShared { dir, location } => self.delegate_shared(*dir, location),
            Command::DelegateTree { dir, location } => self.delegate_tree(*dir, location),
            Command::DelegateDirectories { directories } => self.delegate_directories(directories),
            Command::ReturnDelegations { directories } => self.return_delegations(directories),
            Command::NarrowDelegation { top, directories, trees } => {
                self.narrow_delegation(*top, directories, trees)
            }
            Command::PromiseDeletions { files, withdrawn } => {
                self.promise_deletions(files, withdrawn)
            }
            Command::WatchTree { open } => self.watch_tree(*open),
            Command::RecordSearchPosition { open, pattern, last_name } => {
                self.record_search_position(*open, pattern, last_name)
            }
            Command::OpenFile { .. }
            | Command::BeginCreate { .. }
            | Command::ReconnectOpen { .. }
            | Command::BreakForIo { .. }
            | Command::BreakHandles { .. }
            | Command::Lock { .. }
            | Command::SetDeletePending { .. }
            | Command::ReservePath { .. }
            | Command::BeginRename { .. } => {
                inconsistency::report("a command that may wait was not decided");
                Err(CommandRefusal::InvalidParameter)
            }
        }
    }

    /// The incarnation that submitted this entry.
    pub(crate) fn submitter(&self) -> NodeIncarnation {
        submitter_of(self.submit)
    }

    fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }
}

/// The incarnation that a submit belongs to.
fn submitter_of(submit: SubmitId) -> NodeIncarnation {
    NodeIncarnation { node: submit.node, number: submit.incarnation }
}
