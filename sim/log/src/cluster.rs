//! Nodes that route commands to their delegated machines or to the log, as `cluster/src/delegation/router.rs` does.
//!
//! Where a real node would wait and try again, the command is dropped. Replicas never lag, and claims, recalls and
//! records take no time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use fastrand::Rng;
use holdfast_cluster::command::{Command, LocatedDirectory, NodeIncarnation};
use holdfast_cluster::delegated_machine::{
    ClaimResult, CommandFootprint, CommandRoute, CreateTarget, DelegatedMachine, DelegationPolicy,
    Recording, TreePolicy,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::state::{ClusterState, CommandEntry, TransientOpen};
use holdfast_proto::types::FileKey;

use crate::contracts::{ContractChecker, LogTransition, is_withheld};
use crate::delegated_decisions;
use crate::log::{ReplicatedLog, submitter_of};
use crate::random::RandomChoice;
use crate::tree::NameTree;

const DELEGATION_BACKOFF: Duration = Duration::from_millis(10);
/// The time that one command takes by the clocks of the nodes.
const COMMAND_TIME: Duration = Duration::from_millis(5);
const TICK_NANOS: u64 = 500_000_000;

/// When a command that goes to the log is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    Immediate,
    Delayed,
}

#[derive(PartialEq, Eq)]
enum RecordResult {
    Recorded,
    /// One of the files has a storage step.
    Postponed,
}

pub enum TranscriptLine {
    Entry(CommandEntry, Outcome),
    /// The submitter has refused the command, because its version is not active.
    Withheld(CommandEntry),
    DelegatedStep(NodeIncarnation, Command, Outcome),
}

impl fmt::Display for TranscriptLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TranscriptLine::Entry(entry, outcome) => {
                write!(f, "{:?} {:?} -> {outcome:?}", entry.submit, entry.command)
            }
            TranscriptLine::Withheld(entry) => write!(f, "withheld {:?}", entry.command),
            TranscriptLine::DelegatedStep(node, command, outcome) => {
                write!(f, "delegated to {node:?} {command:?} -> {outcome:?}")
            }
        }
    }
}

pub struct LogCluster {
    pub log: ReplicatedLog,
    pub tree: NameTree,
    pub transcript: Vec<TranscriptLine>,
    contracts: Option<ContractChecker>,
    /// None if nodes have no delegated machines.
    delegation: Option<TreePolicy>,
    pub machines: BTreeMap<NodeIncarnation, DelegatedMachine>,
    pub in_flight: Vec<(CommandEntry, CommandFootprint)>,
    now: Duration,
    random: Rng,
}

impl LogCluster {
    pub fn new(random: Rng, delegation: Option<TreePolicy>) -> LogCluster {
        LogCluster {
            log: ReplicatedLog::default(),
            tree: NameTree::default(),
            transcript: Vec::new(),
            contracts: Some(ContractChecker::default()),
            delegation,
            machines: BTreeMap::new(),
            in_flight: Vec::new(),
            now: Duration::ZERO,
            random,
        }
    }

    pub fn without_contracts(self) -> LogCluster {
        LogCluster { contracts: None, ..self }
    }

    /// What a node sees: the log, and its own delegated state.
    pub fn view_of(&self, node: NodeIncarnation) -> Arc<ClusterState> {
        self.machines
            .get(&node)
            .map_or_else(|| self.log.state.clone(), DelegatedMachine::merged_state)
    }

    pub fn route(
        &mut self,
        node: NodeIncarnation,
        command: Command,
        delivery: Delivery,
    ) -> Result<()> {
        self.now += COMMAND_TIME;
        if let Some((create, machine)) =
            CreateTarget::of(&command).zip(self.machines.get_mut(&node))
        {
            machine.request_before(create, self.now);
            self.submit_requests(node)?;
        }
        self.claim_if_useful(node, &command);
        self.check_transient_open(node, &command)?;
        let before = self.view_of(node);
        let Some(machine) = self.machines.get_mut(&node) else {
            return self.submit(node, command, CommandFootprint::default(), delivery);
        };
        match machine.decide(command.clone(), self.now).0 {
            CommandRoute::Decided { outcome, stale_listings, promise_update } => {
                self.transcript.push(TranscriptLine::DelegatedStep(
                    node,
                    command.clone(),
                    outcome.clone(),
                ));
                delegated_decisions::check_decision(&before, node, &command, &outcome, &self.tree)?;
                if let Some(update) = promise_update {
                    let entry = self.log.new_entry(node, update.command.clone());
                    ensure!(self.apply(&entry)? == Outcome::Done, "a promise is refused");
                    self.machine(node).finish_promise_update(&update);
                }
                self.check_delegated_states()?;
                stale_listings.into_iter().try_for_each(|dir| {
                    self.route(node, Command::BreakDirectoryLeases { dir }, Delivery::Immediate)
                })
            }
            CommandRoute::RecordFirst(command, files, _) => {
                match self.record(node, &files, None)? {
                    RecordResult::Recorded => self.route(node, command, delivery),
                    RecordResult::Postponed => {
                        delegated_decisions::check_wait(&before, &self.log.state)
                    }
                }
            }
            CommandRoute::SubmitToLog(_, footprint, _)
                if machine.is_blocked_by_storage_step(&footprint) =>
            {
                machine.unpin(&footprint);
                delegated_decisions::check_wait(&before, &self.log.state)
            }
            CommandRoute::SubmitToLog(command, footprint, _) => {
                delegated_decisions::check_submit(&before, &self.log.state, &command)?;
                self.recall_claims(node, &footprint)?;
                self.submit(node, command, footprint, delivery)
            }
            CommandRoute::AwaitStorageStep(_) => {
                delegated_decisions::check_wait(&before, &self.log.state)
            }
            route @ (CommandRoute::AwaitRecording(_) | CommandRoute::Abandoned) => {
                anyhow::bail!(
                    "nothing is being recorded or was abandoned, but a command gets {route:?}"
                )
            }
        }
    }

    /// Applies one of the submits that are in flight.
    pub fn deliver_any(&mut self) -> Result<()> {
        let Some(position) = self.random.any_of(0..self.in_flight.len()) else { return Ok(()) };
        let (entry, footprint) = self.in_flight.remove(position);
        self.deliver(&entry, &footprint)
    }

    /// Lets a client of `node` list one of the directories that it has open.
    pub fn list_any(&mut self, node: NodeIncarnation) -> Result<()> {
        let view = self.view_of(node);
        let opens = view.opens().filter(|(file, open)| {
            self.tree.is_directory(*file)
                && open.bound_to().is_some_and(|(server, _)| server == node)
        });
        let Some(((dir, open), machine)) =
            self.random.any_of(opens).zip(self.machines.get_mut(&node))
        else {
            return Ok(());
        };
        let listed = LocatedDirectory { dir, location: open.location.clone() };
        machine.record_listing(&listed, &self.tree.subdirectories(dir), self.now);
        self.submit_requests(node)
    }

    /// Applies one of the last entries again, as after the loss of a leader.
    pub fn repeat_any(&mut self) -> Result<()> {
        match self.random.any_of(self.transcript.iter().rev().take(20)) {
            Some(TranscriptLine::Entry(entry, _) | TranscriptLine::Withheld(entry)) => {
                self.apply(&entry.clone()).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Records the files that are due, and returns idle directories.
    pub fn run_maintenance(&mut self, node: NodeIncarnation) -> Result<()> {
        let Some(machine) = self.machines.get_mut(&node) else { return Ok(()) };
        let due = machine.due_for_recording(self.now);
        let idle = machine.start_returning_idle(self.now);
        if !due.is_empty() {
            self.record(node, &due, None)?;
        }
        let (unused, used): (Vec<_>, _) =
            idle.into_iter().partition(|dir| self.machine(node).may_return_in_batch(*dir));
        if !unused.is_empty() {
            let entry = self
                .log
                .new_entry(node, Command::ReturnDelegations { directories: unused.clone() });
            self.apply(&entry)?;
            let now = self.now;
            unused.into_iter().for_each(|dir| self.machine(node).finish_return(dir, now));
        }
        used.into_iter().try_for_each(|dir| self.try_return(node, dir))
    }

    fn submit_requests(&mut self, node: NodeIncarnation) -> Result<()> {
        while let Some(request) =
            self.machines.get_mut(&node).and_then(DelegatedMachine::next_request)
        {
            let delivery = self.random.vary(Delivery::Immediate, 30, &[Delivery::Delayed]);
            self.submit(node, request, CommandFootprint::default(), delivery)?;
        }
        Ok(())
    }

    fn submit(
        &mut self,
        node: NodeIncarnation,
        command: Command,
        footprint: CommandFootprint,
        delivery: Delivery,
    ) -> Result<()> {
        let elapsed_nanos = if command == Command::Tick { TICK_NANOS } else { 0 };
        let entry = CommandEntry { elapsed_nanos, ..self.log.new_entry(node, command) };
        match delivery {
            Delivery::Immediate => self.deliver(&entry, &footprint)?,
            Delivery::Delayed => self.in_flight.push((entry, footprint)),
        }
        Ok(())
    }

    fn deliver(&mut self, entry: &CommandEntry, footprint: &CommandFootprint) -> Result<()> {
        let outcome = self.apply(entry)?;
        let node = submitter_of(entry.submit);
        let Some(machine) = self.machines.get_mut(&node) else { return Ok(()) };
        machine.unpin(footprint);
        if outcome == Outcome::Refused(CommandRefusal::Delegated) {
            let dir = self.log.state.conflicting_delegation(entry.submit, &entry.command);
            return dir.map_or(Ok(()), |dir| self.recall(dir));
        }
        machine.finish_request(&entry.command, self.now);
        machine.record_outcome(&outcome, self.now);
        machine.request_after(&entry.command, self.now);
        self.submit_requests(node)
    }

    fn apply(&mut self, entry: &CommandEntry) -> Result<Outcome> {
        if is_withheld(&entry.command, self.log.state.version()) {
            self.transcript.push(TranscriptLine::Withheld(entry.clone()));
            return Ok(Outcome::Refused(CommandRefusal::OldVersion));
        }
        let before = self.log.state.clone();
        let result = self.log.apply(entry);
        self.transcript.push(TranscriptLine::Entry(entry.clone(), result.outcome.clone()));
        let ReplicatedLog { state: after, index, .. } = &self.log;
        let transition =
            LogTransition { before: &before, after, index: *index, entry, result: &result };
        if let Some(contracts) = &mut self.contracts {
            contracts.check(&transition, &self.tree)?;
        }
        self.machines.retain(|node, _| after.is_active(*node));
        for machine in self.machines.values_mut() {
            machine.update_replicated(after.clone(), *index);
        }
        if let Some(trees) = self.delegation
            && matches!(result.outcome, Outcome::Joined { .. })
        {
            let policy = DelegationPolicy { backoff: DELEGATION_BACKOFF, trees };
            let node = self.log.incarnation_of(entry.submit.node);
            let start = || DelegatedMachine::new(node, policy, after.clone(), *index);
            self.machines.entry(node).or_insert_with(start);
        }
        // A record is complete only when its node has forgotten the files.
        if !matches!(entry.command, Command::RecordFiles { .. }) {
            self.check_delegated_states()?;
        }
        Ok(result.outcome)
    }

    fn views(&self) -> Vec<(NodeIncarnation, Arc<ClusterState>)> {
        self.machines.iter().map(|(node, machine)| (*node, machine.merged_state())).collect()
    }

    fn check_delegated_states(&self) -> Result<()> {
        delegated_decisions::check_states(&self.log.state, &self.views())
    }

    fn check_transient_open(&mut self, node: NodeIncarnation, command: &Command) -> Result<()> {
        let Some((open, machine)) =
            TransientOpen::from_command(command).zip(self.machines.get_mut(&node))
        else {
            return Ok(());
        };
        match machine.covers_transient_open(open, self.now) {
            true => delegated_decisions::check_unshared(&self.views(), node, open),
            false => Ok(()),
        }
    }

    fn machine(&mut self, node: NodeIncarnation) -> &mut DelegatedMachine {
        self.machines.get_mut(&node).expect("each active node has a delegated machine")
    }

    fn record(
        &mut self,
        node: NodeIncarnation,
        keys: &BTreeSet<FileKey>,
        returned_directory: Option<FileKey>,
    ) -> Result<RecordResult> {
        let Some(Recording { keys, files }) = self.machine(node).try_begin_recording(keys) else {
            return Ok(RecordResult::Postponed);
        };
        let entry = self.log.new_entry(node, Command::RecordFiles { files, returned_directory });
        self.apply(&entry)?;
        self.machine(node).finish_recording(&keys);
        self.check_delegated_states().map(|()| RecordResult::Recorded)
    }

    fn recall(&mut self, dir: FileKey) -> Result<()> {
        for holder in Vec::from_iter(self.log.state.delegation_holders(dir)) {
            if let Some(machine) = self.machines.get_mut(&holder) {
                machine.start_recall(dir, self.now);
                self.try_return(holder, dir)?;
            }
        }
        Ok(())
    }

    /// If a storage step is in progress, the next recall tries again.
    fn try_return(&mut self, holder: NodeIncarnation, dir: FileKey) -> Result<()> {
        let now = self.now;
        let is_stalled = self.machine(holder).files_to_record_for_return(dir).is_none();
        if is_stalled && let Some((command, parts)) = self.machine(holder).start_narrowing(dir) {
            let entry = self.log.new_entry(holder, command);
            self.apply(&entry)?;
            parts.into_iter().try_for_each(|part| self.try_return(holder, part))?;
        }
        if let Some(files) = self.machine(holder).files_to_record_for_return(dir)
            && self.record(holder, &files, Some(dir))? == RecordResult::Recorded
        {
            self.machine(holder).finish_return(dir, now);
        }
        Ok(())
    }

    fn claim_if_useful(&mut self, node: NodeIncarnation, command: &Command) {
        let now = self.now;
        let machine = self.machines.get_mut(&node);
        let Some(attempt) = machine.and_then(|machine| machine.begin_claim(command, now)) else {
            return;
        };
        let PeerRequest::ClaimFile { file, dir, delegation_index } = attempt.request() else {
            unreachable!("an attempt asks for a claim")
        };
        let mut result = ClaimResult::Granted;
        for peer in &attempt.peers {
            let reply = self.machine(*peer).answer_claim(node, file, dir, delegation_index);
            if !matches!(reply, PeerReply::ClaimGranted { .. }) {
                result = ClaimResult::InUse;
            }
        }
        self.machine(node).finish_claim(&attempt, result, now);
    }

    fn recall_claims(&mut self, node: NodeIncarnation, footprint: &CommandFootprint) -> Result<()> {
        while let Some((file, holder)) = self.machine(node).claim_to_recall(footprint) {
            if self.machines.get_mut(&holder).is_some_and(|machine| machine.release_claim(file)) {
                self.record(holder, &BTreeSet::from([file]), None)?;
            }
            self.machine(node).forget_claim(file, holder);
        }
        Ok(())
    }
}
