//! Routes each command to the delegated state machine of this node or to the Raft log. If the log refuses a command
//! because a node holds the delegation of its directory, the delegation is recalled and the command is retried.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::claiming::{self, RETURN_REPLY_TIMEOUT};
use super::machine::{
    CommandFootprint, CommandRoute, CreateTarget, DelegatedMachine, PromiseUpdate, StepChanges,
};
use super::recording;
use crate::change::ForwardedChange;
use crate::command::{Command, NodeIncarnation, SubmitId};
use crate::handle::{Cluster, SubmitError};
use crate::outcome::{CommandRefusal, Outcome};
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::submit::read_batches::ReadIndexBatcher;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::sometimes;
use crate::state::{ClusterState, TransientOpen};
use crate::task;

/// Timeout of one recall request to the holder of a delegation, and the pause before the next request.
const RECALL_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RECALL_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// A holder that has not replied for this long is reported to the leader, which may have it fenced.
const HOLDER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// Routes the commands of one incarnation.
pub struct CommandRouter<'a> {
    pub incarnation: NodeIncarnation,
    /// Sends recalls to other nodes, and reports holders that do not reply.
    pub cluster: &'a dyn Cluster,
    pub submitter: &'a Arc<CommandSubmitter>,
    /// Lets transient opens that are checked at the same time share one read index of the leader.
    pub read_batcher: &'a ReadIndexBatcher,
}

impl CommandRouter<'_> {
    /// Decides a command under a delegation of this node if possible, and otherwise submits it to the log. The timeout
    /// `limit` restarts after each wait for a storage step, a recording or a recall: a slow disk must not fail the
    /// command.
    pub async fn decide(
        &self,
        mut command: Command,
        limit: Duration,
    ) -> Result<Outcome, SubmitError> {
        if let Some(create) = CreateTarget::of(&command) {
            self.await_delegation(create, limit).await?;
        }
        self.claim_if_useful(&command).await;
        self.forward_changes_before(&command, limit).await?;
        let mut deadline = Instant::now() + limit;
        let replica = &self.submitter.replica;
        // After a recording, the log has the file, which would hide why it was recorded.
        let mut recording_reason = None;
        loop {
            // Created before the decision, so that an end in between is not missed.
            let work_ended = replica.delegated_work_ended.notified();
            let now = self.submitter.clock.boot();
            command = match replica.decide(command, now) {
                CommandRoute::Decided { outcome, stale_listings, promise_update } => {
                    self.submitter.start_forwarding();
                    if promise_update.is_some() || !stale_listings.is_empty() {
                        Box::pin(self.complete_in_log(stale_listings, promise_update, limit))
                            .await?;
                    }
                    return Ok(outcome);
                }
                CommandRoute::AwaitRecording(command) => {
                    // A recording needs a leader, like the command itself.
                    let remaining = deadline.saturating_duration_since(Instant::now());
                    let recorded = Box::pin(timeout(remaining, self.unless_ended(work_ended)));
                    recorded.await.map_err(|_| SubmitError::Unknown)??;
                    command
                }
                CommandRoute::AwaitStorageStep(command) => {
                    Box::pin(self.unless_ended(work_ended)).await?;
                    deadline = Instant::now() + limit;
                    command
                }
                CommandRoute::Abandoned => return Err(SubmitError::Ended),
                CommandRoute::RecordFirst(command, files, reason) => {
                    recording_reason.get_or_insert(reason);
                    self.record_files(files).await?;
                    deadline = Instant::now() + limit;
                    command
                }
                CommandRoute::SubmitToLog(command, footprint, reason) => {
                    replica.routes.count_logged(recording_reason.unwrap_or(reason));
                    let pin = FootprintPin { submitter: self.submitter, footprint };
                    if self.remove_obstacles(&pin, limit).await? {
                        deadline = Instant::now() + limit;
                    }
                    let remaining = deadline.saturating_duration_since(Instant::now());
                    let log_outcome =
                        Box::pin(self.submitter.submit(command.clone(), remaining)).await?;
                    pin.release();
                    let blocking_delegation = self.blocking_delegation(&command, &log_outcome);
                    if blocking_delegation.is_none()
                        && log_outcome != Outcome::Refused(CommandRefusal::Delegated)
                    {
                        self.request_delegation_if_due(&command, Some(&log_outcome));
                        return Ok(log_outcome);
                    }
                    if let Some(dir) = blocking_delegation {
                        Box::pin(self.recall_subtree(&command, dir)).await;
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

    /// Forwards the changes of the delegated storage step that `command` ends, if a client watches their tree. Also holds
    /// `command` back while too many changes are queued.
    async fn forward_changes_before(
        &self,
        command: &Command,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        let replica = &self.submitter.replica;
        let notified_index = replica.applied_index();
        let of_step = replica
            .with_delegated(|machine| machine.take_step_changes(command, notified_index))
            .flatten();
        if of_step.is_none() && !replica.outbox.is_full() {
            return Ok(());
        }
        sometimes!("delegated_step_is_forwarded", of_step.is_some());
        let StepChanges { changes, watched_here } = of_step.unwrap_or_default();
        let changes =
            changes.into_iter().map(|change| ForwardedChange { change, staged_intent: None });
        Box::pin(self.submitter.forward_changes(changes, watched_here, limit)).await
    }

    /// Waits for the changes that must precede a pinned command, and for the storage steps that are in its way. Recalls the claims
    /// that are in its way. True if there were steps or claims.
    async fn remove_obstacles(
        &self,
        pin: &FootprintPin<'_>,
        limit: Duration,
    ) -> Result<bool, SubmitError> {
        let has_queued_changes = !self.submitter.replica.outbox.is_drained();
        if has_queued_changes {
            let forwarded = Box::pin(timeout(limit, self.submitter.wait_until_forwarded()));
            forwarded.await.map_err(|_| SubmitError::Unknown)??;
        }
        let mut has_waited = pin.is_blocked_by_storage_step();
        if has_waited {
            Box::pin(self.unless_ended(pin.wait_for_storage_steps())).await?;
        }
        while let Some((file, holder)) = pin.claim_to_recall() {
            Box::pin(self.recall_claim(file, holder, limit)).await?;
            has_waited = true;
        }
        Ok(has_waited)
    }

    /// Requests a delegation that is likely to serve this CREATE and further ones, and waits for the outcome.
    pub async fn await_delegation(
        &self,
        create: CreateTarget<'_>,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        let replica = &self.submitter.replica;
        let now = self.submitter.clock.boot();
        if replica.request_delegations(|machine| machine.request_before(create, now)) != Some(true)
        {
            return Ok(());
        }
        sometimes!("create_waits_for_its_delegation");
        let answered = async {
            replica
                .wait_for_delegated(|machine| {
                    (!machine.is_awaiting_delegation(create)).then_some(())
                })
                .await;
        };
        // A delegation needs a leader, like the command itself.
        Box::pin(timeout(limit, self.unless_ended(answered)))
            .await
            .map_err(|_| SubmitError::Unknown)?
    }

    /// Submits what has to precede the response to a delegated decision. Each entry has its own task, so it continues if the
    /// caller is cancelled.
    async fn complete_in_log(
        &self,
        stale_listings: BTreeSet<FileKey>,
        promise_update: Option<PromiseUpdate>,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        let updating = promise_update.map(|update| {
            let submitter = Arc::clone(self.submitter);
            task::spawn(async move { recording::update_promises(&submitter, update).await })
        });
        for dir in stale_listings {
            self.break_directory_leases(dir, limit).await?;
        }
        let Some(updating) = updating else { return Ok(()) };
        timeout(limit, updating)
            .await
            .map_err(|_| SubmitError::Unknown)?
            .map_err(|_| SubmitError::Ended)?
    }

    /// The directory to recall after an outcome. A reconnect that finds no open may have missed one that another node has not
    /// recorded yet.
    fn blocking_delegation(&self, command: &Command, outcome: &Outcome) -> Option<FileKey> {
        match outcome {
            Outcome::Refused(CommandRefusal::Delegated) => self.conflicting_delegation(command),
            Outcome::Refused(CommandRefusal::ObjectNameNotFound) => {
                self.submitter.replica.state().delegation_hiding_open(self.incarnation, command)
            }
            _ => None,
        }
    }

    async fn claim_if_useful(&self, command: &Command) {
        if claiming::claim_if_useful(self.cluster, self.submitter, command).await {
            // The other nodes may have left the directory.
            self.request_delegation_if_due(command, None);
        }
    }

    /// Waits for `event`, and fails if this incarnation ends first.
    async fn unless_ended(&self, event: impl Future<Output = ()>) -> Result<(), SubmitError> {
        tokio::select! {
            biased;
            () = self.submitter.tasks.closed() => Err(SubmitError::Ended),
            () = self.submitter.lease.wait_until_fenced() => Err(SubmitError::Ended),
            () = event => Ok(()),
        }
    }

    /// Submits a break of the leases on `dir`. Needed when a delegated storage step has made the cached listings of the
    /// lease holders stale. Runs in its own task, so it continues if the caller is cancelled.
    async fn break_directory_leases(
        &self,
        dir: FileKey,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        sometimes!("step_decided_alone_breaks_a_directory_lease");
        let submitter = Arc::clone(self.submitter);
        let breaking = task::spawn(async move {
            recording::record_files(&submitter, BTreeSet::from([dir])).await?;
            loop {
                match submitter.submit(Command::BreakDirectoryLeases { dir }, limit).await {
                    Err(SubmitError::Unknown) => {}
                    result => return result.map(drop),
                }
            }
        });
        breaking.await.map_err(|_| SubmitError::Ended)?
    }

    /// Whether `command` may be served as a transient open, which is recorded nowhere. Unless this node holds the
    /// delegation of the directory, the check needs a linearizable read: another node may just have marked the file for
    /// deletion.
    pub async fn check_transient_open(
        &self,
        command: &Command,
        limit: Duration,
    ) -> Result<bool, SubmitError> {
        let Some(open) = TransientOpen::from_command(command) else { return Ok(false) };
        let is_allowed = || self.submitter.replica.state().allows_transient(self.incarnation, open);
        // A read index is cheaper than passing a claim back and forth.
        if self
            .submitter
            .replica
            .delegated_satisfies(|machine| machine.foreign_claimants(open.file).next().is_none())
        {
            self.claim_if_useful(command).await;
        }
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
        let read_index = Box::pin(self.read_batcher.join(self.submitter.read_index(limit)));
        timeout(limit, read_index).await.map_err(|_| SubmitError::Unknown)??;
        // A look at the attributes of a directory is no work in it.
        if !open.directory {
            self.request_delegation_if_due(command, None);
        }
        let is_allowed = is_allowed();
        sometimes!("transient_open_was_allowed_only_by_an_old_state", !is_allowed);
        Ok(is_allowed)
    }

    /// Records delegated files in the log. Runs in its own task, so it continues if the caller is cancelled.
    async fn record_files(&self, files: BTreeSet<FileKey>) -> Result<(), SubmitError> {
        let submitter = Arc::clone(self.submitter);
        let task = task::spawn(async move { recording::record_files(&submitter, files).await });
        task.await.map_err(|_| SubmitError::Ended)?
    }

    /// The directory whose holder must return it before the command can be decided.
    fn conflicting_delegation(&self, command: &Command) -> Option<FileKey> {
        let NodeIncarnation { node, number } = self.incarnation;
        // The next submit of this command is later than every delegation that this node knows of.
        let submit_id = SubmitId { node, incarnation: number, sequence: u64::MAX };
        self.submitter.replica.state().conflicting_delegation(submit_id, command)
    }

    /// If `command` needs a whole subtree, has the holders of `blocking` begin to return all that they hold there.
    async fn recall_subtree(&self, command: &Command, blocking: FileKey) {
        let state = self.submitter.replica.state();
        let Some(top) = state.subtree_to_recall(command, blocking) else { return };
        let holders = Vec::from_iter(state.delegation_holders(blocking));
        drop(state);
        for holder in holders {
            sometimes!("subtree_is_recalled");
            // The recall of `blocking` follows in any case, and deals with a holder that does not reply.
            let _ = self
                .cluster
                .request_peer(
                    holder.node,
                    PeerRequest::RecallSubtree { top },
                    RECALL_REQUEST_TIMEOUT,
                )
                .await;
        }
    }

    /// Recalls the delegations of `dir`, and waits until their holders have returned them.
    async fn recall(&self, dir: FileKey, limit: Duration) -> Result<(), SubmitError> {
        let holders: Vec<_> = self.submitter.replica.state().delegation_holders(dir).collect();
        for holder in holders {
            sometimes!("delegated_directory_is_recalled");
            let scope = || self.submitter.replica.state().delegation(dir).map(|it| it.scope);
            let recalled_scope = scope();
            // What is left of a narrowed tree may not be in the command's way.
            let is_held = || {
                self.submitter.replica.state().is_delegated_to(dir, holder)
                    && scope() == recalled_scope
            };
            self.request_return(holder, PeerRequest::RecallDelegation { dir }, is_held, limit)
                .await?;
        }
        Ok(())
    }

    /// Recalls the claim of a pinned file.
    async fn recall_claim(
        &self,
        file: FileKey,
        holder: NodeIncarnation,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        let replica = &self.submitter.replica;
        let is_held = || {
            replica.delegated_satisfies(|machine| {
                machine.foreign_claimants(file).any(|claimant| claimant == holder)
            })
        };
        self.request_return(holder, PeerRequest::RecallClaim { file }, is_held, limit).await?;
        replica.with_delegated(|machine| machine.forget_claim(file, holder));
        Ok(())
    }

    /// Repeats a recall until it is done or needless. Fails with [`SubmitError::Unknown`] if the holder has not replied for
    /// `limit`.
    async fn request_return(
        &self,
        holder: NodeIncarnation,
        request: PeerRequest,
        is_held: impl Fn() -> bool,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        let mut last_reply_at = Instant::now();
        while is_held() {
            let pending_reply =
                self.cluster.request_peer(holder.node, request.clone(), RECALL_REQUEST_TIMEOUT);
            let reply = tokio::select! {
                biased;
                reply = pending_reply => reply,
                () = sleep_until(last_reply_at + limit) => return Err(SubmitError::Unknown),
                () = self.submitter.tasks.closed() => return Err(SubmitError::Ended),
            };
            match reply {
                Ok(PeerReply::Done) => return Ok(()),
                // The holder is alive, and needs more time.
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

    /// Requests a delegation for further commands like `command`, if one is due. `command` itself does not wait for it.
    fn request_delegation_if_due(&self, command: &Command, log_outcome: Option<&Outcome>) {
        let now = self.submitter.clock.boot();
        self.submitter.replica.request_delegations(|machine| {
            log_outcome.into_iter().for_each(|outcome| machine.record_outcome(outcome, now));
            machine.request_after(command, now);
        });
    }

    /// Handles a recall: returns the delegation of `dir`. After [`RETURN_REPLY_TIMEOUT`] this fails with
    /// [`SubmitError::Unknown`] while the return continues in the background, because a holder that does not reply
    /// would be fenced.
    pub async fn return_with_timeout(&self, dir: FileKey) -> Result<(), SubmitError> {
        let returning = timeout(RETURN_REPLY_TIMEOUT, self.return_and_wait(dir));
        returning.await.map_err(|_| SubmitError::Unknown)?
    }

    /// Returns the delegation of `dir`, or waits for the return that another task has started.
    async fn return_and_wait(&self, dir: FileKey) -> Result<(), SubmitError> {
        let is_returned = |state: &ClusterState| !state.is_delegated_to(dir, self.incarnation);
        if is_returned(&self.submitter.replica.state()) {
            return Ok(());
        }
        if self
            .submitter
            .replica
            .delegated_satisfies(|machine| machine.start_recall(dir, self.submitter.clock.boot()))
        {
            let submitter = Arc::clone(self.submitter);
            let returning =
                task::spawn(async move { recording::return_delegation(&submitter, dir).await });
            return returning.await.map_err(|_| SubmitError::Ended)?;
        }
        self.cluster.wait_for_state(is_returned).await;
        Ok(())
    }
}

/// Keeps the footprint of a command pinned while its submit is in flight, so that the delegated state machine decides
/// nothing about the same resources.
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

    async fn wait_for_storage_steps(&self) {
        let replica = &self.submitter.replica;
        let is_free =
            |machine: &DelegatedMachine| !machine.is_blocked_by_storage_step(&self.footprint);
        replica.wait_for_delegated(|machine| is_free(machine).then_some(())).await;
    }

    fn claim_to_recall(&self) -> Option<(FileKey, NodeIncarnation)> {
        self.submitter.replica.with_delegated(|machine| machine.claim_to_recall(&self.footprint))?
    }

    /// Unpins the footprint. Call this only when the outcome of the command is known.
    fn release(mut self) {
        let footprint = std::mem::take(&mut self.footprint);
        if !footprint.is_empty() {
            self.submitter.replica.with_delegated(|machine| machine.unpin(&footprint));
        }
    }
}

impl Drop for FootprintPin<'_> {
    /// Without a known outcome, the command may still be applied at any later time. This node therefore returns the
    /// affected delegations before it unpins: the log refuses submits that are older than the next delegation.
    fn drop(&mut self) {
        let footprint = std::mem::take(&mut self.footprint);
        if footprint.is_empty() {
            return;
        }
        self.submitter.replica.with_delegated(|machine| machine.record_unknown_outcome(&footprint));
        let submitter = Arc::clone(self.submitter);
        task::spawn(async move {
            // Wait for a delegation request that is in flight: it may be older than the command.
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
