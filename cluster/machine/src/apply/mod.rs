//! How each command changes the state. Each command has a file of its own, and so has each helper that several commands
//! share.
//!
//! A command first checks its refusals in their order of precedence. Then it waits or changes the state. A change that
//! affects what a file or a name allows marks it. At the end of the entry, the requests that wait there are decided
//! again ([`settlement`]).

mod addresses;
mod admission;
mod settlement;
mod tables;
mod waiting;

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

use crate::change::Change;
use crate::command::{Command, NodeLife, SubmitId};
use crate::effect::Effect;
use crate::outcome::{Outcome, Refusal};
use crate::sometimes;
use crate::state::{Applied, NameKey, SortedLocks, State, Trace, WaitNumber, WaitOn};
use admission::Admission;

/// One entry being applied.
pub(crate) struct Transition<'a> {
    state: &'a mut State,
    index: u64,
    submit: SubmitId,
    effects: Vec<Effect>,
    changes: Vec<Change>,
    /// Files whose waiting requests are to be decided again.
    touched_files: BTreeSet<FileKey>,
    /// Names that are free again, with the requests that waited for them.
    freed_names: BTreeMap<NameKey, OrdSet<WaitNumber>>,
    /// Present if a node decides this alone: the entry is in no log.
    trace: Option<Trace>,
    /// The sorted locks of the file for which many ranges were tested last.
    sorted_locks: Option<(FileKey, SortedLocks)>,
}

/// The decision about a command that may wait.
#[expect(clippy::large_enum_variant, reason = "lives no longer than a call")]
enum Decided {
    Now(Outcome),
    Wait(WaitOn),
}

impl From<Refusal> for Decided {
    fn from(refusal: Refusal) -> Decided {
        Decided::Now(Outcome::Refused(refusal))
    }
}

/// The decision about a command that never waits.
type Verdict = Result<Outcome, Refusal>;

impl<'a> Transition<'a> {
    pub(crate) fn new(state: &'a mut State, index: u64, submit: SubmitId) -> Transition<'a> {
        Transition {
            state,
            index,
            submit,
            effects: Vec::new(),
            changes: Vec::new(),
            touched_files: BTreeSet::new(),
            freed_names: BTreeMap::new(),
            trace: None,
            sorted_locks: None,
        }
    }

    /// Carries the command out, unless it was carried out before.
    pub(crate) fn run(&mut self, command: &Command) -> Applied {
        let outcome = match self.admit(command) {
            Admission::Repeat(outcome) => outcome.as_ref().clone(),
            Admission::Refuse(refusal) => Outcome::Refused(refusal),
            Admission::Carry => {
                let outcome = self.carry_out(command);
                self.remember(command, &outcome);
                self.settle();
                outcome
            }
        };
        Applied { outcome, effects: take(&mut self.effects), changes: take(&mut self.changes) }
    }

    /// Carries the command out for a node that decides alone, and traces what it touches.
    pub(crate) fn run_alone(mut self, command: &Command) -> (Applied, Trace) {
        self.trace = Some(Trace::default());
        let applied = self.run(command);
        (applied, self.trace.unwrap_or_default())
    }

    fn carry_out(&mut self, command: &Command) -> Outcome {
        if !command.is_known_in(self.state.version()) {
            return Outcome::Refused(Refusal::OldVersion);
        }
        if self.state.delegations_against(self.submit, command).is_some() {
            sometimes!("command_meets_a_delegation");
            return Outcome::Refused(Refusal::Delegated);
        }
        match self.decide(self.submit, command) {
            Some(Decided::Now(outcome)) => outcome,
            Some(Decided::Wait(on)) => self.begin_wait(command, on),
            None => self.change(command).unwrap_or_else(Outcome::Refused),
        }
    }

    /// Decides commands that may wait: when they are submitted, and again whenever what they wait for has changed.
    /// `None` for all others.
    fn decide(&mut self, who: SubmitId, command: &Command) -> Option<Decided> {
        let decided = match command {
            Command::OpenFile { terms, file, place, directory } => {
                self.open_file(who, terms, *file, place, *directory)
            }
            Command::BeginCreate { terms, place, target, directory } => {
                self.begin_create(who, terms, place, *target, *directory)
            }
            Command::ReconnectOpen { .. } => self.reconnect_open(who, command),
            Command::BreakForIo { open } => self.break_for_io(who, *open),
            Command::Lock { open, ranges, fail_immediately, sequence } => {
                self.lock(who, *open, ranges, *fail_immediately, *sequence)
            }
            Command::SetDeletePending { open, pending } => {
                self.set_delete_pending(who, *open, *pending)
            }
            Command::BeginRename { .. } => self.begin_rename(who, command),
            _ => return None,
        };
        Some(decided)
    }

    /// Carries out commands that never wait.
    #[expect(clippy::too_many_lines, reason = "one match, a line or two for each command")]
    fn change(&mut self, command: &Command) -> Verdict {
        match command {
            Command::Tick => self.tick(),
            Command::FoundCluster { cluster_id, server_guid, name, timers } => {
                self.found_cluster(*cluster_id, *server_guid, name, *timers)
            }
            Command::BeginVersion { version } => self.begin_version(*version),
            Command::JoinNode { node, identity, proof } => self.join_node(*node, identity, proof),
            Command::LeaveNode { life } => self.leave_node(*life),
            Command::RemoveNode { node } => self.remove_node(*node),
            Command::SuspectNode { life, fencer } => self.suspect_node(*life, *fencer),
            Command::NoteFencing { life, fencer, under_way } => {
                self.note_fencing(*life, *fencer, *under_way)
            }
            Command::ClearSuspicion { life } => self.clear_suspicion(*life),
            Command::FenceNode { life, proof, volumes } => self.fence_node(*life, proof, volumes),
            Command::PutShare { settings, replace } => self.put_share(settings, *replace),
            Command::RemoveShare { name } => self.remove_share(name),
            Command::PutUser { settings, replace } => self.put_user(settings, *replace),
            Command::RemoveUser { name } => self.remove_user(name),
            Command::ChangeShareAccess { share, entries, removed, opened } => {
                self.change_share_access(share, entries, removed, *opened)
            }
            Command::SetAudit { share, kinds } => self.set_audit(share.as_deref(), *kinds),
            Command::ImportUsers { users, replace } => self.import_users(users, *replace),
            Command::PutGroup { name } => self.put_group(name),
            Command::RemoveGroup { name } => self.remove_group(name),
            Command::ChangeMembers { group, added, removed } => {
                self.change_members(group, added, removed)
            }
            Command::ImportShare { settings, entries, audit, replace } => {
                self.import_share(settings, entries, *audit, *replace)
            }
            Command::ImportGroup { name, sid } => self.import_group(name, sid),
            Command::SetEncryption { required, accept_unencrypted } => {
                self.set_encryption(*required, *accept_unencrypted)
            }
            Command::SetDomain { settings } => self.set_domain(settings.as_ref()),
            Command::JudgeVolume { volume, unfit } => self.judge_volume(*volume, unfit.as_deref()),
            Command::RecordCoherence { volume, result } => self.record_coherence(*volume, *result),
            Command::ReportVolumes { troubles } => self.report_volumes(troubles),
            Command::MarkVolume { volume, mark, replace } => {
                self.mark_volume(*volume, *mark, *replace)
            }
            Command::AddAddress { address } => self.add_address(*address),
            Command::RemoveAddress { address } => self.remove_address(*address),
            Command::MoveAddress { address, to } => self.move_address(*address, *to),
            Command::SpreadAddresses => self.spread_addresses(),
            Command::CarryAddresses { life, carries } => self.carry_addresses(*life, *carries),
            Command::ReleaseAddress { life, address } => self.release_address(*life, *address),
            Command::ClientsTold { life, address } => self.clients_told(*life, *address),
            Command::RecordAuthenticator { time, digest, now } => {
                self.record_authenticator(*time, *digest, *now)
            }
            Command::LogOn { .. } => self.log_on(command),
            Command::EndSession { session, how } => self.end_session(*session, *how),
            Command::GrantCreate { intent, file, action, place } => {
                self.grant_create(*intent, *file, *action, place)
            }
            Command::FailCreate { intent, untouched } => self.fail_create(*intent, *untouched),
            Command::EndCreate { intent, file } => self.end_create(*intent, *file),
            Command::ReleaseOpen { open } => self.release_open(*open),
            Command::CloseOpen { open, abandoned, unchanged, changed } => {
                self.close_open(*open, *abandoned, *unchanged, *changed)
            }
            Command::CloseDisconnected { open } => self.close_disconnected(*open),
            Command::NoteChanges { opens } => self.note_changes(opens),
            Command::CloseOpens { session, opens } => self.close_opens(*session, opens),
            Command::GrantEffective { open } => self.grant_effective(*open),
            Command::NoteUse { open } => self.note_use(*open),
            Command::MakeResilient { open, timeout_millis } => {
                self.make_resilient(*open, *timeout_millis)
            }
            Command::SetPosition { open, position, mode } => {
                self.set_position(*open, *position, *mode)
            }
            Command::BreakListing { open } => self.break_listing(*open),
            Command::BreakDirectoryLeases { dir } => self.break_directory_leases(*dir),
            Command::BreakSent { life, client_guid, key, epoch } => {
                self.break_sent(*life, *client_guid, *key, *epoch)
            }
            Command::AckLeaseBreak { client_guid, key, state } => {
                self.ack_lease_break(*client_guid, *key, *state)
            }
            Command::AckOplockBreak { open, level } => self.ack_oplock_break(*open, *level),
            Command::WithdrawLease { client_guid, key, state } => {
                self.withdraw_lease(*client_guid, *key, *state)
            }
            Command::Unlock { open, ranges, sequence } => self.unlock(*open, ranges, *sequence),
            Command::WithdrawLock { open, ranges, sequence } => {
                self.withdraw_lock(*open, ranges, *sequence)
            }
            Command::CancelWait { wait } => self.cancel_wait(*wait),
            Command::EndDuty { duty, done } => self.end_duty(*duty, *done),
            Command::Delegate { dir, place } => self.delegate(*dir, place),
            Command::RecordFiles { files, returned } => self.record_files(files, *returned),
            Command::WatchTree { open } => self.watch_tree(*open),
            Command::NoteSearch { open, pattern, last_name } => {
                self.note_search(*open, pattern, last_name)
            }
            Command::OpenFile { .. }
            | Command::BeginCreate { .. }
            | Command::ReconnectOpen { .. }
            | Command::BreakForIo { .. }
            | Command::Lock { .. }
            | Command::SetDeletePending { .. }
            | Command::BeginRename { .. } => unreachable!("decided before"),
        }
    }

    /// The life that submitted this entry.
    fn submitter(&self) -> NodeLife {
        life_of(self.submit)
    }

    fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }
}

/// The life that a submit belongs to.
fn life_of(submit: SubmitId) -> NodeLife {
    NodeLife { node: submit.node, incarnation: submit.incarnation }
}
