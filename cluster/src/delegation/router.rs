//! Finds out where a command is decided: by this node alone, or in the log. Has other nodes return directories that stand
//! in its way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::machine::{CommandFootprint, CommandRoute};
use super::recording;
use crate::command::{Command, FileLocation, NodeIncarnation, SubmitId};
use crate::handle::{Cluster, SubmitError};
use crate::outcome::{CommandRefusal, Outcome};
use crate::peer::{PeerReply, PeerRequest};
use crate::planted::{self, PlantedBug};
use crate::raft::submit::read_batches::ReadIndexBatcher;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::shared_ticks;
use crate::sometimes;
use crate::state::TransientOpen;

/// First and longest pause before a command is tried again that waits for a record or a storage step.
const RETRY_PAUSE: Duration = Duration::from_millis(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(32);
/// Timeout of one request to the holder of a directory, and the pause before the next.
const RECALL_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RECALL_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long a holder works on a return before it replies that it needs more time.
const RETURN_REPLY_TIMEOUT: Duration = Duration::from_millis(250);
/// A holder that has not answered for this long is reported as stuck.
const HOLDER_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long one attempt to ask for a directory may take.
const DELEGATE_SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often late records are made.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
/// How often it is checked whether directories are unused.
const IDLE_MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// Routes the commands of one incarnation.
pub struct CommandRouter<'a> {
    pub incarnation: NodeIncarnation,
    /// Sends recalls to other nodes, and reports holders that do not reply.
    pub cluster: &'a dyn Cluster,
    pub submitter: &'a Arc<CommandSubmitter>,
    pub read_batcher: &'a ReadIndexBatcher,
}

impl CommandRouter<'_> {
    /// Decides a command here, or submits it to the log. Time in which a node is busy with its storage does not count
    /// towards `limit`.
    pub async fn decide(
        &self,
        mut command: Command,
        limit: Duration,
    ) -> Result<Outcome, SubmitError> {
        let mut deadline = Instant::now() + limit;
        let mut pause = RETRY_PAUSE;
        loop {
            let now = self.submitter.clock.boot();
            command = match self.submitter.replica.decide(command, now) {
                CommandRoute::Decided { outcome, stale_listings } => {
                    for dir in stale_listings {
                        Box::pin(self.break_directory_leases(dir, limit)).await?;
                    }
                    return Ok(outcome);
                }
                CommandRoute::AwaitRecording(command) => {
                    self.back_off(&mut pause).await?;
                    command
                }
                CommandRoute::AwaitStorageStep(command) => {
                    self.back_off(&mut pause).await?;
                    deadline = Instant::now() + limit;
                    command
                }
                CommandRoute::RecordFirst(command, files) => {
                    self.record_files(files).await?;
                    deadline = Instant::now() + limit;
                    command
                }
                CommandRoute::SubmitToLog(command, footprint) => {
                    let pin = FootprintPin { submitter: self.submitter, footprint };
                    while pin.is_blocked_by_storage_step() {
                        self.back_off(&mut pause).await?;
                        deadline = Instant::now() + limit;
                    }
                    let remaining = deadline.saturating_duration_since(Instant::now());
                    let log_outcome =
                        Box::pin(self.submitter.submit(command.clone(), remaining)).await?;
                    pin.release();
                    let blocking_delegation = match log_outcome {
                        Outcome::Refused(CommandRefusal::Delegated) => {
                            self.conflicting_delegation(&command)
                        }
                        Outcome::Refused(CommandRefusal::ObjectNameNotFound) => self
                            .submitter
                            .replica
                            .state()
                            .delegation_hiding_open(self.incarnation, &command),
                        _ => None,
                    };
                    if blocking_delegation.is_none()
                        && log_outcome != Outcome::Refused(CommandRefusal::Delegated)
                    {
                        self.request_delegation_if_due(&command);
                        return Ok(log_outcome);
                    }
                    if let Some(dir) = blocking_delegation {
                        Box::pin(self.recall(dir, limit)).await?;
                        deadline = Instant::now() + limit;
                    }
                    command
                }
            };
            if Instant::now() >= deadline {
                return Err(SubmitError::Unknown);
            }
        }
    }

    /// Sleeps, and doubles the next pause.
    async fn back_off(&self, pause: &mut Duration) -> Result<(), SubmitError> {
        if self.submitter.tasks.is_closed() || self.submitter.lease.is_fenced() {
            return Err(SubmitError::Ended);
        }
        sleep(*pause).await;
        *pause = (*pause * 2).min(RETRY_PAUSE_MAX);
        Ok(())
    }

    /// Has the log break the leases of a directory, after a storage step there has not ended as their clients expect.
    /// Goes on even if the request is dropped.
    async fn break_directory_leases(
        &self,
        dir: FileKey,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        sometimes!("step_decided_alone_breaks_a_directory_lease");
        let submitter = Arc::clone(self.submitter);
        let breaking = tokio::spawn(async move {
            loop {
                match submitter.submit(Command::BreakDirectoryLeases { dir }, limit).await {
                    Err(SubmitError::Unknown) => {}
                    result => return result.map(drop),
                }
            }
        });
        breaking.await.map_err(|_| SubmitError::Ended)?
    }

    /// Finds out whether an open can be served without being recorded. Outside the directories of this node, that needs
    /// the leader's read index: another node may just have marked the file for deletion.
    pub async fn check_transient_open(
        &self,
        command: &Command,
        limit: Duration,
    ) -> Result<bool, SubmitError> {
        let Some(open) = TransientOpen::from_command(command) else { return Ok(false) };
        let is_allowed = || self.submitter.replica.state().allows_transient(self.incarnation, open);
        let now = self.submitter.clock.boot();
        if self
            .submitter
            .replica
            .delegated_satisfies(|machine| machine.covers_transient_open(open, now))
        {
            return Ok(is_allowed());
        }
        if !is_allowed() {
            return Ok(false);
        }
        if !planted::is(PlantedBug::TransientOpenOnOldState) {
            let read_index = Box::pin(self.read_batcher.join(self.submitter.read_index(limit)));
            timeout(limit, read_index).await.map_err(|_| SubmitError::Unknown)??;
        }
        self.request_delegation_if_due(command);
        let is_allowed = is_allowed();
        sometimes!("transient_open_was_allowed_only_by_an_old_state", !is_allowed);
        Ok(is_allowed)
    }

    /// Records files in the log. Goes on even if the request is dropped.
    async fn record_files(&self, files: BTreeSet<FileKey>) -> Result<(), SubmitError> {
        let submitter = Arc::clone(self.submitter);
        let task = tokio::spawn(async move { recording::record_files(&submitter, files).await });
        task.await.map_err(|_| SubmitError::Ended)?
    }

    /// The directory whose holder must return it before the command can be decided.
    fn conflicting_delegation(&self, command: &Command) -> Option<FileKey> {
        let NodeIncarnation { node, number } = self.incarnation;
        // The next submit of this command is later than every delegation that this node knows of.
        let submit_id = SubmitId { node, incarnation: number, sequence: u64::MAX };
        self.submitter.replica.state().conflicting_delegation(submit_id, command)
    }

    /// Has the holder of a directory return it. Gives up if the holder has not replied for `limit`.
    async fn recall(&self, dir: FileKey, limit: Duration) -> Result<(), SubmitError> {
        let holder = self.submitter.replica.state().delegation(dir).map(|it| it.holder);
        let Some(holder) = holder else { return Ok(()) };
        sometimes!("delegated_directory_is_recalled");
        let mut last_reply_at = Instant::now();
        let is_delegated = || {
            let state = self.submitter.replica.state();
            state.delegation(dir).is_some_and(|it| it.holder == holder)
        };
        while is_delegated() {
            let request = PeerRequest::RecallDelegation { dir };
            let pending_reply =
                self.cluster.request_peer(holder.node, request, RECALL_REQUEST_TIMEOUT);
            let reply = tokio::select! {
                biased;
                reply = pending_reply => reply,
                () = sleep_until(last_reply_at + limit) => return Err(SubmitError::Unknown),
                () = self.submitter.tasks.closed() => return Err(SubmitError::Ended),
            };
            match reply {
                Ok(PeerReply::Done) => return Ok(()),
                Ok(_) => last_reply_at = Instant::now(),
                Err(_) if last_reply_at.elapsed() >= HOLDER_SILENCE_MAX => {
                    self.cluster.report_stuck(holder)
                }
                Err(_) => {}
            }
            sleep(RECALL_RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Asks for the directory in which a client of this node works alone. The command that shows this is decided already.
    fn request_delegation_if_due(&self, command: &Command) {
        let now = self.submitter.clock.boot();
        let candidate = self
            .submitter
            .replica
            .with_delegated(|machine| machine.delegation_to_request(command, now));
        if let Some((dir, location)) = candidate.flatten() {
            let submitter = Arc::clone(self.submitter);
            tokio::spawn(async move { acquire_delegation(&submitter, dir, location).await });
        }
    }

    /// Returns a directory that another node needs. If that takes long, the result is unknown and the return goes on: a
    /// node that does not reply would be fenced.
    pub async fn return_with_timeout(&self, dir: FileKey) -> Result<(), SubmitError> {
        let returning = timeout(RETURN_REPLY_TIMEOUT, self.return_and_wait(dir));
        returning.await.map_err(|_| SubmitError::Unknown)?
    }

    async fn return_and_wait(&self, dir: FileKey) -> Result<(), SubmitError> {
        let is_delegated = || {
            let state = self.submitter.replica.state();
            state.delegation(dir).is_some_and(|it| it.holder == self.incarnation)
        };
        if !is_delegated() {
            return Ok(());
        }
        if self.submitter.replica.delegated_satisfies(|machine| machine.start_returning(dir)) {
            let submitter = Arc::clone(self.submitter);
            let returning =
                tokio::spawn(async move { recording::return_delegation(&submitter, dir).await });
            return returning.await.map_err(|_| SubmitError::Ended)?;
        }
        while is_delegated() {
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }
}

/// Makes late records, asks for further ids, and returns unused directories.
pub async fn run_maintenance(submitter: Arc<CommandSubmitter>) {
    loop {
        if !submitter.replica.delegated_satisfies(|machine| !machine.is_unused()) {
            // Without anything to decide about, there is nothing to do but to return directories.
            let _ =
                timeout(IDLE_MAINTENANCE_INTERVAL, submitter.replica.delegated_decision()).await;
        }
        shared_ticks::sleep(MAINTENANCE_INTERVAL).await;
        let now = submitter.clock.boot();
        let due = submitter.replica.with_delegated(|machine| machine.due_for_recording(now));
        if let Some(files) = due.filter(|files| !files.is_empty()) {
            sometimes!("durable_open_is_recorded_late");
            let submitter = Arc::clone(&submitter);
            // If this life has ended, nothing needs to be recorded or returned.
            tokio::spawn(async move { recording::record_files(&submitter, files).await });
        }
        let idle = submitter.replica.with_delegated(|machine| machine.start_returning_idle(now));
        for dir in idle.unwrap_or_default() {
            sometimes!("idle_directory_is_returned");
            let submitter = Arc::clone(&submitter);
            tokio::spawn(async move { recording::return_delegation(&submitter, dir).await });
        }
        let renewal = submitter.replica.with_delegated(|machine| machine.delegation_to_renew());
        if let Some((dir, location)) = renewal.flatten() {
            let submitter = Arc::clone(&submitter);
            tokio::spawn(async move { acquire_delegation(&submitter, dir, location).await });
        }
    }
}

/// Asks the log for a directory, unless such a request is under way. Without the directory, commands go on being decided
/// in the log. The request is repeated until its outcome is known, because [`FootprintPin`] relies on that.
async fn acquire_delegation(submitter: &CommandSubmitter, dir: FileKey, location: FileLocation) {
    let Ok(_guard) = submitter.delegation_request_lock.try_lock() else { return };
    let id = submitter.next_id();
    let command = Command::Delegate { dir, location };
    loop {
        let result = submitter.submit_as(id, command.clone(), DELEGATE_SUBMIT_TIMEOUT).await;
        if result != Err(SubmitError::Unknown) {
            tracing::debug!(%dir, decided = ?result, "asked to decide alone in a directory");
            return;
        }
    }
}

/// Keeps the footprint of a command pinned while it is on its way to the log.
struct FootprintPin<'a> {
    submitter: &'a Arc<CommandSubmitter>,
    footprint: CommandFootprint,
}

impl FootprintPin<'_> {
    fn is_blocked_by_storage_step(&self) -> bool {
        !self.footprint.is_empty()
            && self
                .submitter
                .replica
                .delegated_satisfies(|machine| machine.is_blocked_by_storage_step(&self.footprint))
    }

    /// The command's outcome is known.
    fn release(mut self) {
        let footprint = std::mem::take(&mut self.footprint);
        if !footprint.is_empty() {
            self.submitter.replica.with_delegated(|machine| machine.unpin(&footprint));
        }
    }
}

impl Drop for FootprintPin<'_> {
    /// Without an outcome, the command may be applied at any time. This node therefore returns its directories: the log
    /// refuses submits that are older than the next delegation.
    fn drop(&mut self) {
        let footprint = std::mem::take(&mut self.footprint);
        if footprint.is_empty() {
            return;
        }
        let submitter = Arc::clone(self.submitter);
        tokio::spawn(async move {
            // A request for the directory that is under way may be older than the command.
            drop(submitter.delegation_request_lock.lock().await);
            let directories =
                submitter.replica.with_delegated(|machine| machine.start_returning_for(&footprint));
            for dir in directories.unwrap_or_default() {
                sometimes!("delegation_ends_because_an_outcome_is_unknown");
                if recording::return_delegation(&submitter, dir).await.is_err() {
                    return;
                }
            }
            submitter.replica.with_delegated(|machine| machine.unpin(&footprint));
        });
    }
}
