//! Tests each volume against another host when this node joins, and withholds it from clients while
//! the cluster does not let this node serve it ([`ClusterState::may_serve_volume`]).

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{join, join_all};
use holdfast_cluster::command::{ClusterCommand, CoherenceResult, Command};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ClusterState, NodeRecord, NodeStatus};
use holdfast_cluster::task;
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::coherence::{self, ExaminationScope, VolumeFitness};
use holdfast_node::Node;
use holdfast_node::coherence_status::describe_other_storage;
use holdfast_node::ports::SubmitError;
use holdfast_node::request::submit::submit_until_decided;

/// How often the replicated state is compared with what this node serves.
const POLL_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 50 });
/// Pause after a test or a submit that had no result.
const RETRY_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 3_000 });
/// Pause after a failed test. An administrator may change the storage's settings at any time.
const RETEST_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 30_000 });

/// Withholds the volumes that this node may not serve yet, and starts the task that tests all
/// volumes.
pub fn start(node: &Arc<Node>) -> JoinHandle<()> {
    start_with(node, Arc::new(PairExamination))
}

fn start_with(node: &Arc<Node>, test: Arc<dyn CoherenceTest>) -> JoinHandle<()> {
    let mut tasks = Vec::new();
    // No two hosts have a moving volume at once.
    let moving_volumes = node.storage_health.moving_volumes();
    for volume in
        node.storage_health.volumes().into_iter().filter(|id| !moving_volumes.contains(id))
    {
        let keeper = VolumeKeeper {
            node: Arc::clone(node),
            volume,
            test: Arc::clone(&test),
            last_result: Mutex::default(),
            is_storage_compared: AtomicBool::new(false),
        };
        keeper.enforce();
        tasks.push(async move {
            join(keeper.keep_enforcing(), keeper.keep_testing()).await;
        });
    }
    task::spawn(async move {
        join_all(tasks).await;
    })
}

/// The result of one test with one partner.
#[derive(Clone, PartialEq, Eq, Debug)]
enum CoherenceTestResult {
    Passed,
    /// The remedy, and what was wrong.
    Failed(String),
    /// The partner does not see this node's files at all.
    OtherStorage,
    /// Why the test could not be completed. This reveals nothing about the storage.
    Incomplete(String),
}

/// Why the log has not recorded a volume, or the result of its test.
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error("the other node has stopped serving the volume")]
    PartnerGone,
    #[error("the cluster did not record it: {0:?}")]
    UnexpectedOutcome(Box<Outcome>),
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// The test between this node and one on another host.
#[async_trait]
trait CoherenceTest: Send + Sync {
    async fn run(
        &self,
        node: &Node,
        volume: VolumeId,
        scope: ExaminationScope,
    ) -> CoherenceTestResult;
}

struct PairExamination;

#[async_trait]
impl CoherenceTest for PairExamination {
    async fn run(
        &self,
        node: &Node,
        volume: VolumeId,
        scope: ExaminationScope,
    ) -> CoherenceTestResult {
        let examination = match coherence::examine(node, volume, scope).await {
            Ok(examination) => examination,
            Err(error) => return CoherenceTestResult::Incomplete(error.to_string()),
        };
        if examination.has_other_storage() {
            return CoherenceTestResult::OtherStorage;
        }
        match coherence::fitness(&examination) {
            VolumeFitness::Fit => CoherenceTestResult::Passed,
            VolumeFitness::Unfit(why) => {
                // The remedy comes first, because the status shortens long reasons.
                CoherenceTestResult::Failed(format!(
                    "{}. Cause: {why}",
                    coherence::remedy(&examination)
                ))
            }
            VolumeFitness::Unknown => {
                let why =
                    coherence::first_step_error(&examination).unwrap_or("a node did not take part");
                CoherenceTestResult::Incomplete(why.to_owned())
            }
        }
    }
}

/// Tests and withholds one volume.
struct VolumeKeeper {
    node: Arc<Node>,
    volume: VolumeId,
    test: Arc<dyn CoherenceTest>,
    /// The newest result of this incarnation that counts. An incomplete test does not replace a
    /// complete one.
    last_result: Mutex<Option<CoherenceTestResult>>,
    /// [`VolumeKeeper::compare_storage`] has ended.
    is_storage_compared: AtomicBool,
}

impl VolumeKeeper {
    fn own_id(&self) -> NodeId {
        self.node.cluster.incarnation().node
    }

    /// True if the log records that this node has passed, in this incarnation or an earlier one.
    fn is_recorded_as_passed(&self, state: &ClusterState) -> bool {
        state.coherence_record(self.volume, self.own_id()).is_some_and(|record| record.passed)
    }

    async fn keep_enforcing(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            self.enforce();
        }
    }

    fn enforce(&self) {
        let state = self.node.cluster.state();
        let last_result = self.last_result.lock().clone();
        let has_permission = state.may_serve_volume(self.volume, self.own_id())
            || last_result == Some(CoherenceTestResult::Passed);
        let awaits_comparison = !self.is_storage_compared.load(Ordering::Relaxed)
            && !self.reachable_partners(&state).is_empty();
        let withheld_reason = if state.has_other_storage(self.volume, self.own_id()) {
            Some(describe_other_storage(self.volume))
        } else if !has_permission || awaits_comparison {
            Some(describe_withholding(self.volume, last_result.as_ref()))
        } else {
            None
        };
        let may_serve = withheld_reason.is_none();
        self.node.storage_health.set_withheld(self.volume, withheld_reason);
        let warning = match last_result {
            Some(CoherenceTestResult::Failed(why)) if may_serve => Some(why),
            Some(CoherenceTestResult::OtherStorage) if may_serve => {
                Some(describe_other_storage(self.volume))
            }
            _ => None,
        };
        self.node.coherence_status.set_failure(self.volume, warning);
    }

    async fn keep_testing(&self) {
        let mut schedule = TestSchedule::new(self, &self.node.cluster.state());
        loop {
            let state = self.node.cluster.state();
            schedule.update_from_state(self, &state);
            let is_reported = state.coherence_record(self.volume, self.own_id()).is_some();
            drop(state);
            if !is_reported {
                self.report_volume().await;
            } else if !self.is_storage_compared.load(Ordering::Relaxed) {
                self.compare_storage().await;
                self.is_storage_compared.store(true, Ordering::Relaxed);
                self.enforce();
            } else if schedule.due_at.is_some_and(|due_at| due_at <= Instant::now())
                && let Some((partner, result)) = self.test_and_confirm_reversal(&mut schedule).await
            {
                let result = self.record(partner, result).await;
                schedule.due_at = next_test(&result);
                self.store_result(partner, result);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The live nodes on other hosts that serve the volume.
    fn partners(&self, state: &ClusterState) -> Vec<NodeId> {
        let Some(own) = state.node(self.own_id()) else { return Vec::new() };
        let is_partner = |(id, record): &(NodeId, &NodeRecord)| {
            record.status == NodeStatus::Live
                && record.identity.boot_id != own.identity.boot_id
                && state.coherence_record(self.volume, *id).is_some()
                && state.may_serve_volume(self.volume, *id)
        };
        state.nodes().filter(is_partner).map(|(id, _)| id).collect()
    }

    /// The partners that reach their storage.
    fn reachable_partners(&self, state: &ClusterState) -> Vec<NodeId> {
        let mut partners = self.partners(state);
        partners
            .retain(|id| state.node(*id).is_some_and(|record| !record.has_outage_of(self.volume)));
        partners
    }

    /// True if a partner has clients on the volume, whose writes a copy would lack.
    fn is_served_by_partner(&self) -> bool {
        let state = self.node.cluster.state();
        let serves = |record: &NodeRecord| {
            record.volume_troubles.iter().all(|trouble| trouble.volume != self.volume)
        };
        self.partners(&state).into_iter().any(|id| state.node(id).is_some_and(serves))
    }

    /// Checks that a host that serves the volume sees this node's files. A success of an earlier incarnation lets this one serve
    /// without the whole test, but the host may have mounted a copy since.
    ///
    /// An incomplete comparison is repeated only while a partner serves. Otherwise nodes that restart together on a full volume,
    /// where no test can create its files, would all withhold it.
    async fn compare_storage(&self) {
        loop {
            for partner in self.reachable_partners(&self.node.cluster.state()) {
                match self.compare_with(partner).await {
                    None => {}
                    Some(CoherenceTestResult::Passed | CoherenceTestResult::Failed(_)) => return,
                    Some(result) => {
                        let result = self.record(partner, result).await;
                        let is_copy = result == CoherenceTestResult::OtherStorage;
                        self.store_result(partner, result);
                        if is_copy {
                            return;
                        }
                    }
                }
            }
            if !self.is_served_by_partner() {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Compares the storage with that of one partner; none if the partner or its storage is lost meanwhile.
    async fn compare_with(&self, partner: NodeId) -> Option<CoherenceTestResult> {
        let run = || self.test.run(&self.node, self.volume, ExaminationScope::Visibility(partner));
        let run_and_confirm = async {
            match run().await {
                CoherenceTestResult::OtherStorage => run().await,
                result => result,
            }
        };
        // The test waits for as long as the partner's storage does. That must not keep this node from serving.
        let outage = async {
            while self.reachable_partners(&self.node.cluster.state()).contains(&partner) {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            result = run_and_confirm => Some(result),
            () = outage => None,
        }
    }

    /// Runs the test; none if there is no partner. A result that reverses the previous one counts
    /// only if a second test confirms it, with another partner if there is one: a cache can be
    /// missed by chance, and a fault can be the partner's.
    async fn test_and_confirm_reversal(
        &self,
        schedule: &mut TestSchedule,
    ) -> Option<(NodeId, CoherenceTestResult)> {
        let (partner, result) = self.test_once(schedule).await?;
        let has_other_storage =
            self.node.cluster.state().has_other_storage(self.volume, self.own_id());
        let has_failed = matches!(
            *self.last_result.lock(),
            Some(CoherenceTestResult::Failed(_) | CoherenceTestResult::OtherStorage)
        );
        let is_reversal = match result {
            CoherenceTestResult::Passed => has_failed,
            CoherenceTestResult::Failed(_) => {
                self.is_recorded_as_passed(&self.node.cluster.state())
            }
            CoherenceTestResult::OtherStorage => !has_other_storage,
            CoherenceTestResult::Incomplete(_) => false,
        };
        if !is_reversal {
            return Some((partner, result));
        }
        info!(volume = self.volume.0, %partner, ?result, "repeating the coherence test");
        self.test_once(schedule).await
    }

    async fn test_once(
        &self,
        schedule: &mut TestSchedule,
    ) -> Option<(NodeId, CoherenceTestResult)> {
        let partners = self.partners(&self.node.cluster.state());
        let partner = *partners.get(schedule.tests_started.checked_rem(partners.len())?)?;
        schedule.tests_started += 1;
        let scope = ExaminationScope::Partner(partner);
        Some((partner, self.test.run(&self.node, self.volume, scope).await))
    }

    async fn submit(&self, result: Option<CoherenceResult>) -> Result<(), RecordError> {
        let command =
            Command::Cluster(ClusterCommand::RecordCoherence { volume: self.volume, result });
        let outcome =
            submit_until_decided(&self.node, command, "the result of a coherence test").await;
        match outcome.ok_or(SubmitError::Ended)? {
            Outcome::Done => Ok(()),
            Outcome::Refused(CommandRefusal::NotFound) => Err(RecordError::PartnerGone),
            outcome => Err(RecordError::UnexpectedOutcome(Box::new(outcome))),
        }
    }

    async fn report_volume(&self) {
        if let Err(error) = self.submit(None).await {
            let why = error.to_string();
            warn!(volume = self.volume.0, why, "cannot record that this node has the volume");
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes a result to the log if that changes something. One that the log
    /// refuses does not count.
    async fn record(&self, partner: NodeId, result: CoherenceTestResult) -> CoherenceTestResult {
        let passed = result == CoherenceTestResult::Passed;
        let state = self.node.cluster.state();
        let has_other_storage = result == CoherenceTestResult::OtherStorage;
        let is_recorded = passed == self.is_recorded_as_passed(&state)
            && has_other_storage == state.has_other_storage(self.volume, self.own_id());
        drop(state);
        if matches!(result, CoherenceTestResult::Incomplete(_)) || is_recorded {
            return result;
        }
        match self.submit(Some(CoherenceResult { partner, passed, has_other_storage })).await {
            Ok(()) => result,
            Err(error) => CoherenceTestResult::Incomplete(error.to_string()),
        }
    }

    /// Keeps a result for [`VolumeKeeper::enforce`], and logs it if it is new.
    fn store_result(&self, partner: NodeId, result: CoherenceTestResult) {
        let volume = self.volume.0;
        let mut last_result = self.last_result.lock();
        if last_result.as_ref() == Some(&result) {
            return;
        }
        match &result {
            CoherenceTestResult::Passed => info!(volume, %partner, "the coherence test has passed"),
            CoherenceTestResult::Failed(why) => {
                error!(volume, %partner, "the coherence test has failed: {why}")
            }
            CoherenceTestResult::OtherStorage => {
                error!(volume, %partner, "the coherence test has failed: {}", describe_other_storage(self.volume))
            }
            CoherenceTestResult::Incomplete(why) => {
                info!(volume, %partner, why, "the coherence test was not completed");
                if !matches!(*last_result, None | Some(CoherenceTestResult::Incomplete(_))) {
                    return;
                }
            }
        }
        *last_result = Some(result);
    }
}

/// When the next test of a volume runs, and with whom.
struct TestSchedule {
    /// None: only if something changes.
    due_at: Option<Instant>,
    /// Selects the partners in turn.
    tests_started: usize,
    /// What the log recorded at the last poll.
    was_passed: bool,
    had_other_storage: bool,
    was_unfit: bool,
}

impl TestSchedule {
    fn new(keeper: &VolumeKeeper, state: &ClusterState) -> TestSchedule {
        TestSchedule {
            due_at: Some(Instant::now()),
            tests_started: 0,
            was_passed: keeper.is_recorded_as_passed(state),
            had_other_storage: state.has_other_storage(keeper.volume, keeper.own_id()),
            was_unfit: state.unfit_volume(keeper.volume).is_some(),
        }
    }

    /// Takes over the results of other nodes' tests.
    fn update_from_state(&mut self, keeper: &VolumeKeeper, state: &ClusterState) {
        let is_passed = keeper.is_recorded_as_passed(state);
        if is_passed && !self.was_passed {
            // This node may have been the partner.
            *keeper.last_result.lock() = Some(CoherenceTestResult::Passed);
            self.due_at = None;
        }
        let has_other_storage = state.has_other_storage(keeper.volume, keeper.own_id());
        if self.had_other_storage && !has_other_storage {
            // An administrator may have adopted this node's storage.
            keeper
                .last_result
                .lock()
                .take_if(|result| *result == CoherenceTestResult::OtherStorage);
        }
        self.had_other_storage = has_other_storage;
        let is_unfit = state.unfit_volume(keeper.volume).is_some();
        if is_unfit != self.was_unfit {
            // "holdfast doctor" has come to another verdict.
            self.due_at = Some(Instant::now());
        }
        self.was_passed = is_passed;
        self.was_unfit = is_unfit;
    }
}

fn next_test(after: &CoherenceTestResult) -> Option<Instant> {
    match after {
        CoherenceTestResult::Passed => None,
        CoherenceTestResult::Failed(_) | CoherenceTestResult::OtherStorage => {
            Some(Instant::now() + RETEST_INTERVAL)
        }
        CoherenceTestResult::Incomplete(_) => Some(Instant::now() + RETRY_INTERVAL),
    }
}

fn describe_withholding(volume: VolumeId, last_result: Option<&CoherenceTestResult>) -> String {
    match last_result {
        Some(CoherenceTestResult::OtherStorage) => describe_other_storage(volume),
        Some(CoherenceTestResult::Failed(why)) => {
            format!("another host serves it, and the coherence test has failed: {why}")
        }
        Some(CoherenceTestResult::Incomplete(why)) => {
            format!("the coherence test with another host is being repeated: {why}")
        }
        Some(CoherenceTestResult::Passed) | None => {
            "the coherence test with another host has not finished yet".to_owned()
        }
    }
}
