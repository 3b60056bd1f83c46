//! Every node's part in fencing other nodes. A node prepares when an incarnation joins, and notices when one ends by
//! itself. It submits the proof when the state names it as the fencer.
//!
//! Due work is derived only from the state. A node that missed an effect therefore still finds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::command::{Command, FenceProof, NodeIdentity, NodeIncarnation};
use crate::handle::SubmitError;
use crate::outcome::Outcome;
use crate::planted::{self, PlantedBug};
use crate::ports::{Clock, FenceError, Fencer};
use crate::raft::incarnations;
use crate::raft::incarnations::IncarnationStatus;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::shared_ticks;
use crate::state::ClusterState;

/// How often the state is checked even without a notification.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a fencer failed for the first time.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The longest pause after repeated failures: shorter than the time that a named fencer has.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(1600);
/// How long a node whose host has booted since may take to prove that, before others cut its earlier life off.
const SELF_FENCE_TIMEOUT: Duration = Duration::from_secs(30);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches the other incarnations, and fences them.
pub struct FencingService {
    pub submitter: Arc<CommandSubmitter>,
    pub fencer: Arc<dyn Fencer>,
    pub clock: Arc<dyn Clock>,
    tasks: Mutex<BTreeMap<NodeIncarnation, IncarnationTasks>>,
    /// The number of attempts to cut a life off that are under way, as recorded in the log. Locked while that record is
    /// written.
    attempts_in_progress: tokio::sync::Mutex<BTreeMap<NodeIncarnation, usize>>,
    /// The last boot id that each node reported for its host.
    boot_ids: Mutex<BTreeMap<NodeId, String>>,
}

struct IncarnationTasks {
    /// Waits until the incarnation ends by itself.
    exit_watcher: JoinHandle<()>,
    /// Fences the incarnation, and submits the proof.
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
    /// Watches no incarnation yet.
    pub fn new(
        submitter: Arc<CommandSubmitter>,
        fencer: Arc<dyn Fencer>,
        clock: Arc<dyn Clock>,
    ) -> Arc<FencingService> {
        let tasks = Mutex::default();
        let attempts_in_progress = Default::default();
        let boot_ids = Mutex::default();
        Arc::new(FencingService { submitter, fencer, clock, tasks, attempts_in_progress, boot_ids })
    }

    /// Records the boot id of the host on which a node runs.
    pub fn record_boot_id(&self, node: NodeId, boot_id: String) {
        self.boot_ids.lock().insert(node, boot_id);
    }

    /// Runs until the node closes.
    pub async fn run(self: Arc<Self>) {
        loop {
            let state = self.submitter.replica.state();
            self.reconcile_tasks(&state);
            tokio::select! {
                biased;
                () = self.submitter.replica.incarnations_changed() => {}
                () = shared_ticks::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Ends all of its tasks.
    pub fn close(&self) {
        for (_, incarnation_tasks) in std::mem::take(&mut *self.tasks.lock()) {
            incarnation_tasks.abort();
        }
    }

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
                IncarnationTasks { exit_watcher: tokio::spawn(exit_watcher), fence_task: None }
            });
            let is_idle = incarnation_tasks.fence_task.as_ref().is_none_or(JoinHandle::is_finished);
            if status == (IncarnationStatus::Suspected { fencer: own_id }) && is_idle {
                let fence_task = self.clone().fence_all_groups(
                    incarnation,
                    identity.clone(),
                    FenceTrigger::NamedAsFencer,
                );
                incarnation_tasks.fence_task = Some(tokio::spawn(fence_task));
            }
        }
    }

    async fn fence_after_exit(
        self: Arc<Self>,
        incarnation: NodeIncarnation,
        identity: NodeIdentity,
    ) {
        self.fencer.wait_for_exit(incarnation, &identity).await;
        tracing::warn!(life = ?incarnation, "the process of a node has ended");
        self.fence_all_groups(incarnation, identity, FenceTrigger::ProcessExited).await;
    }

    /// Fences a life until there is a proof in the log, or none is needed any more. Groups of volumes that have proofs
    /// of their own are fenced at the same time. A fencer that hangs therefore delays only its own volumes.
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

    /// Returns when the log has a proof that the life can do nothing on these volumes any more.
    async fn wait_until_fenced(&self, incarnation: NodeIncarnation, volumes: &[VolumeId]) {
        let has_unfenced_volume = |state: &ClusterState| {
            volumes.iter().any(|volume| !state.is_fenced_on(incarnation, *volume))
        };
        // Without volumes, everything is fenced at once, and the whole task ends with the life.
        while volumes.is_empty() || has_unfenced_volume(&self.submitter.replica.state()) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn fence_group(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
        trigger: FenceTrigger,
    ) {
        let is_named_fencer = trigger == FenceTrigger::NamedAsFencer;
        let mut pause = RETRY_PAUSE;
        let started_at = Instant::now();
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
            // If this node is cut off itself, its state may be old, and the other life may have responded since. A node
            // without a lease therefore fences no other.
            if !self.submitter.lease.is_valid_at(self.clock.boot()) {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            // A life that is cut off and does not notice it must not get leases again.
            let must_record_attempt = self.fencer.may_leave_running(identity, volumes);
            if must_record_attempt
                && started_at.elapsed() < SELF_FENCE_TIMEOUT
                && self.has_rebooted(incarnation, identity)
            {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            if must_record_attempt && !self.record_attempt_started(incarnation).await {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let result = self.fencer.fence(incarnation, identity, volumes).await;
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

    /// True if the node has connected from another boot of its host since. It will prove by itself that its earlier
    /// life is over, and a command that turns hosts off would hit the new life.
    fn has_rebooted(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) -> bool {
        let boot_ids = self.boot_ids.lock();
        let reported = boot_ids.get(&incarnation.node).filter(|reported| !reported.is_empty());
        reported.is_some_and(|reported| *reported != identity.boot_id)
    }

    /// Records in the log that a life is about to be cut off from some of its volumes. True if that has succeeded.
    async fn record_attempt_started(&self, incarnation: NodeIncarnation) -> bool {
        let mut attempts_in_progress = self.attempts_in_progress.lock().await;
        let is_recorded = self.submit_fencing_status(incarnation, FencingStatus::InProgress).await;
        if is_recorded {
            *attempts_in_progress.entry(incarnation).or_default() += 1;
        }
        is_recorded
    }

    /// Called when an attempt to cut a life off has failed. Records this in the log only if no other attempt is under
    /// way or has succeeded. A life with a lease must be able to use all of its volumes.
    async fn record_attempt_failed(&self, incarnation: NodeIncarnation) {
        let mut attempts_in_progress = self.attempts_in_progress.lock().await;
        let remaining = attempts_in_progress.entry(incarnation).or_default();
        *remaining = remaining.saturating_sub(1);
        let all_attempts_failed = *remaining == 0;
        let records_failure =
            all_attempts_failed || planted::is(PlantedBug::FailedFenceForgetsOthers);
        // The loop is bounded: its task is aborted when the incarnation ends.
        while records_failure
            && !self.submit_fencing_status(incarnation, FencingStatus::Failed).await
        {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Records in the log that a life is being cut off, or that this has failed. True if that has succeeded.
    async fn submit_fencing_status(
        &self,
        incarnation: NodeIncarnation,
        status: FencingStatus,
    ) -> bool {
        let in_progress = status == FencingStatus::InProgress;
        let fencer = self.submitter.node;
        let command = Command::RecordFencing { incarnation, fencer, in_progress };
        self.submitter.submit(command, SUBMIT_TIMEOUT).await == Ok(Outcome::Done)
    }

    /// Submits a proof, even if another fencer was named meanwhile. False: it was refused.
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
            let command = Command::FenceNode { incarnation, proof, volumes };
            match self.submitter.submit(command, SUBMIT_TIMEOUT).await {
                Ok(outcome) => {
                    tracing::warn!(life = ?incarnation, ?outcome, "submitted the proof that a node is fenced");
                    return outcome == Outcome::Done;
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
