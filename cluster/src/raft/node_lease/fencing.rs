//! Fencing of other incarnations, on every node. When an incarnation joins, this node prepares to fence it and watches
//! for the exit of its process. It fences the incarnation and submits the proof when that process exits, or when a
//! suspicion names this node as the fencer.
//!
//! All work is derived from the replicated state, not from effects, so a missed notification loses nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::command::{ClusterCommand, Command, FenceProof, NodeIdentity, NodeIncarnation};
use crate::handle::SubmitError;
use crate::outcome::Outcome;
use crate::ports::{Clock, FenceError, Fencer};
use crate::raft::incarnations;
use crate::raft::incarnations::IncarnationStatus;
use crate::raft::peers::successors::{PeerProcess, Successors};
use crate::raft::submit::submitter::CommandSubmitter;
use crate::shared_ticks;
use crate::state::ClusterState;
use crate::task;

/// How often the state is checked even without a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a fencer failed for the first time.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The maximum backoff after repeated failures. Shorter than [`super::timing::FENCER_TIMEOUT`].
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(1600);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches the other incarnations, and fences them.
pub struct FencingService {
    pub submitter: Arc<CommandSubmitter>,
    /// Obtains the proofs: kills a process of this host, or runs the configured fence method.
    pub fencer: Arc<dyn Fencer>,
    pub clock: Arc<dyn Clock>,
    tasks: Mutex<BTreeMap<NodeIncarnation, IncarnationTasks>>,
    /// For each incarnation, the attempts of this node that were recorded as in progress and have not failed. Locked
    /// while a [`FencingStatus`] is submitted, so that the log sees the changes in order.
    attempts_in_progress: tokio::sync::Mutex<BTreeMap<NodeIncarnation, usize>>,
    successors: Successors,
}

/// The tasks that this node runs for one other incarnation.
struct IncarnationTasks {
    /// Waits for the exit of the process, and then fences the incarnation.
    exit_watcher: JoinHandle<()>,
    /// Fences the incarnation while this node is its named fencer.
    fence_task: Option<JoinHandle<()>>,
}

/// Why this node fences an incarnation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FenceTrigger {
    /// A suspicion names this node as the fencer. Fencing stops if the suspicion is cleared or names another node.
    NamedAsFencer,
    /// This host has observed the exit of the process. Fencing continues until the incarnation has ended in the log.
    ProcessExited,
}

/// What a fencer records in the log about its attempts on one incarnation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FencingStatus {
    /// The incarnation may lose access to a volume at any moment, so it gets no node lease.
    InProgress,
    /// All attempts of this fencer have failed, so they no longer keep the incarnation from getting a node lease.
    Failed,
}

impl FencingService {
    /// Creates the service. [`Self::run`] starts its tasks.
    pub fn new(
        submitter: Arc<CommandSubmitter>,
        fencer: Arc<dyn Fencer>,
        clock: Arc<dyn Clock>,
    ) -> Arc<FencingService> {
        let tasks = Mutex::default();
        let attempts_in_progress = Default::default();
        let successors = Successors::default();
        Arc::new(FencingService {
            submitter,
            fencer,
            clock,
            tasks,
            attempts_in_progress,
            successors,
        })
    }

    /// Records which process of a node has connected.
    pub fn record_process(&self, node: NodeId, process: PeerProcess) {
        self.successors.record(node, process);
    }

    /// Runs until the node closes.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.reconcile_tasks(&self.submitter.replica.state());
            tokio::select! {
                biased;
                () = self.submitter.replica.incarnations_changed() => {}
                () = shared_ticks::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Aborts all tasks.
    pub fn close(&self) {
        for (_, incarnation_tasks) in std::mem::take(&mut *self.tasks.lock()) {
            incarnation_tasks.abort();
        }
    }

    /// Starts the tasks that `state` requires, and aborts those of incarnations that have ended.
    fn reconcile_tasks(self: &Arc<Self>, state: &ClusterState) {
        let own_id = self.submitter.node;
        let mut tasks = self.tasks.lock();
        tasks.retain(|incarnation, incarnation_tasks| {
            let is_needed = incarnations::is_live_or_suspected(state, *incarnation);
            if !is_needed {
                incarnation_tasks.abort();
            }
            is_needed
        });
        if let Ok(mut attempts_in_progress) = self.attempts_in_progress.try_lock() {
            attempts_in_progress
                .retain(|incarnation, _| incarnations::is_live_or_suspected(state, *incarnation));
        }
        for (incarnation, status) in incarnations::all(state) {
            if incarnation.node == own_id || status == IncarnationStatus::Ended {
                continue;
            }
            let Some(identity) = incarnations::identity(state, incarnation) else { continue };
            let incarnation_tasks = tasks.entry(incarnation).or_insert_with(|| {
                self.fencer.prepare(incarnation, identity);
                let exit_watcher = self.clone().fence_after_exit(incarnation, identity.clone());
                IncarnationTasks { exit_watcher: task::spawn(exit_watcher), fence_task: None }
            });
            let is_idle = incarnation_tasks.fence_task.as_ref().is_none_or(JoinHandle::is_finished);
            if status == (IncarnationStatus::Suspected { fencer: own_id }) && is_idle {
                let fence_task = self.clone().fence_all_groups(
                    incarnation,
                    identity.clone(),
                    FenceTrigger::NamedAsFencer,
                );
                incarnation_tasks.fence_task = Some(task::spawn(fence_task));
            }
        }
    }

    async fn fence_after_exit(
        self: Arc<Self>,
        incarnation: NodeIncarnation,
        identity: NodeIdentity,
    ) {
        self.fencer.wait_for_exit(incarnation, &identity).await;
        tracing::warn!(node = incarnation.node.0, "the process of a node has exited");
        self.fence_all_groups(incarnation, identity, FenceTrigger::ProcessExited).await;
    }

    /// Fences an incarnation until the log has a proof, or none is needed any more. Groups of volumes with separate
    /// proofs are fenced concurrently, so a fencer that hangs delays only its own volumes.
    async fn fence_all_groups(
        self: Arc<Self>,
        incarnation: NodeIncarnation,
        identity: NodeIdentity,
        trigger: FenceTrigger,
    ) {
        let groups =
            self.fencer.volume_groups(&self.submitter.replica.state().volumes_used_by(incarnation));
        let this = &*self;
        let identity = &identity;
        let group_fences: FuturesUnordered<_> = groups
            .iter()
            .map(|volumes| async move {
                tokio::select! {
                    biased;
                    () = this.wait_until_fenced(incarnation, volumes) => {}
                    () = this.fence_group(incarnation, identity, volumes, trigger) => {}
                }
            })
            .collect();
        group_fences.collect::<()>().await;
    }

    /// Returns when the replicated state shows the incarnation as fenced on all of `volumes`.
    async fn wait_until_fenced(&self, incarnation: NodeIncarnation, volumes: &[VolumeId]) {
        let has_unfenced_volume = |state: &ClusterState| {
            volumes.iter().any(|volume| !state.is_fenced_on(incarnation, *volume))
        };
        // An empty group stands for the whole incarnation. Its task is aborted when the incarnation ends.
        while volumes.is_empty() || has_unfenced_volume(&self.submitter.replica.state()) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fences the incarnation on one group of volumes, with retries, until a proof is accepted or `trigger` no longer
    /// applies.
    async fn fence_group(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
        trigger: FenceTrigger,
    ) {
        let is_named_fencer = trigger == FenceTrigger::NamedAsFencer;
        let mut pause = RETRY_PAUSE;
        loop {
            match incarnations::status(&self.submitter.replica.state(), incarnation) {
                Some(IncarnationStatus::Suspected { fencer })
                    if is_named_fencer && fencer != self.submitter.node =>
                {
                    return;
                }
                Some(IncarnationStatus::Live) if is_named_fencer => return,
                Some(IncarnationStatus::Ended) | None => return,
                Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. }) => {}
            }
            // A node without a valid lease fences no other: it may be partitioned, and its state may show a suspicion
            // that has been cleared since.
            if !self.submitter.lease.is_valid_at(self.clock.boot()) {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            // If the process may survive the fence, the log must record the attempt first, so that the incarnation gets
            // no further lease.
            let must_record_attempt = self.fencer.may_leave_running(identity, volumes);
            let yields_to_restart =
                must_record_attempt && self.fencer.is_restart_a_proof(identity, volumes);
            if must_record_attempt
                && self.successors.is_awaited(incarnation, identity, yields_to_restart)
            {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            if must_record_attempt && !self.record_attempt_started(incarnation).await {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let result = tokio::select! {
                biased;
                // The attempt stays in the log as in progress, because it may have had its effect already.
                () = self.successors.wait_for_restart(incarnation, identity), if yields_to_restart => continue,
                result = self.fencer.fence(incarnation, identity, volumes) => result,
            };
            if must_record_attempt && result.is_err() {
                self.record_attempt_failed(incarnation).await;
            }
            match result {
                Ok(proof) => {
                    if self.submit_proof(incarnation, proof, volumes).await {
                        return;
                    }
                }
                Err(error @ FenceError::Unsupported(..)) => {
                    tracing::warn!(%error, "another node has to fence the lost node");
                    return;
                }
                Err(error @ FenceError::NoProof(..)) => tracing::warn!(
                    %error,
                    "the lost node is not fenced yet: trying again"
                ),
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Records in the log that the incarnation is about to lose access to volumes. Returns whether that was committed.
    async fn record_attempt_started(&self, incarnation: NodeIncarnation) -> bool {
        let mut attempts_in_progress = self.attempts_in_progress.lock().await;
        let is_recorded = self.submit_fencing_status(incarnation, FencingStatus::InProgress).await;
        if is_recorded {
            *attempts_in_progress.entry(incarnation).or_default() += 1;
        }
        is_recorded
    }

    /// Counts a failed attempt. The failure is recorded in the log only if no other attempt is in progress or has
    /// succeeded: it lets the incarnation get leases again, and a node with a lease must be able to use all of its
    /// volumes.
    async fn record_attempt_failed(&self, incarnation: NodeIncarnation) {
        let mut attempts_in_progress = self.attempts_in_progress.lock().await;
        let remaining = attempts_in_progress.entry(incarnation).or_default();
        *remaining = remaining.saturating_sub(1);
        let all_attempts_failed = *remaining == 0;
        // The loop is bounded: its task is aborted when the incarnation ends.
        while all_attempts_failed
            && !self.submit_fencing_status(incarnation, FencingStatus::Failed).await
        {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Submits `status` once. Returns whether it was committed and accepted.
    async fn submit_fencing_status(
        &self,
        incarnation: NodeIncarnation,
        status: FencingStatus,
    ) -> bool {
        let in_progress = status == FencingStatus::InProgress;
        let fencer = self.submitter.node;
        let command =
            Command::Cluster(ClusterCommand::RecordFencing { incarnation, fencer, in_progress });
        self.submitter.submit(command, SUBMIT_TIMEOUT).await == Ok(Outcome::Done)
    }

    /// Submits a proof until its outcome is known, even if another fencer was named meanwhile. Returns false if the
    /// proof was refused and fencing must be retried, and true if it was accepted or this node's own incarnation has
    /// ended.
    async fn submit_proof(
        &self,
        incarnation: NodeIncarnation,
        proof: FenceProof,
        volumes: &[VolumeId],
    ) -> bool {
        let volumes = proof.covered_volumes(volumes);
        loop {
            let proof = proof.clone();
            let volumes = volumes.clone();
            let command =
                Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes });
            match self.submitter.submit(command, SUBMIT_TIMEOUT).await {
                Ok(outcome) => {
                    let node = incarnation.node.0;
                    if outcome == Outcome::Done {
                        tracing::warn!(node, "the cluster has recorded that a node is fenced");
                        return true;
                    }
                    tracing::warn!(node, why = ?outcome, "the cluster has not accepted the fencing of a node");
                    return false;
                }
                Err(SubmitError::Unknown) => {}
                Err(SubmitError::Ended) => return true,
            }
        }
    }
}

impl IncarnationTasks {
    fn abort(&self) {
        self.exit_watcher.abort();
        if let Some(fence_task) = &self.fence_task {
            fence_task.abort();
        }
    }
}
