//! Common parts of all rounds: the plan, the clients' tasks and the outcome.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::checkers::{Violation, ViolationKind, check_history};
use super::faults::Fault;
use super::history::{ClientEvent, OperationKind, WriteOutcome};
use super::measure::BlackoutMeasurements;
use super::results::{RoundResult, WorkCounts};
use super::workload::{CurrentStep, WorkloadClient, WorkloadState};
use super::{many_opens, round};
use crate::client::TestAccount;
use crate::cluster::TestCluster;
use crate::random::SeededRandom;

/// Everything that determines a round.
#[derive(Clone, Debug)]
pub struct RoundPlan {
    pub fault: Fault,
    pub number: u64,
    pub seed: u64,
    pub clients: u64,
    /// Number of handles that all clients together hold, for many-opens.
    pub opens: u64,
    /// Number of clients that hold them.
    pub holders: u64,
    pub account: TestAccount,
}

/// Outcome of a round.
pub struct RoundOutcome {
    pub result: RoundResult,
    pub description: String,
    pub violations: Vec<Violation>,
    /// All records of the history, to find out how a violation came about.
    pub history: String,
}

impl RoundPlan {
    /// Random choices of the client or part with the number `stream`.
    pub fn random(&self, stream: u64) -> SeededRandom {
        SeededRandom::from_parts(&[self.seed, self.fault.seed(), self.number, stream])
    }

    /// Runs the round. Errors become part of the outcome.
    pub async fn run(&self, cluster: &TestCluster) -> RoundOutcome {
        let addresses = (cluster.client_addresses(), cluster.is_floating());
        let clients = match self.fault {
            Fault::ManyOpens => many_opens::BYSTANDERS,
            _ => self.clients,
        };
        let round = format!("{}-{}", self.fault.name(), self.number);
        let workload = WorkloadState::new(self.account.clone(), addresses, clients, round);
        let mut state = RoundState {
            plan: self,
            cluster,
            workload: Arc::new(workload),
            measured: BlackoutMeasurements::default(),
            violations: Vec::new(),
            description: Vec::new(),
            steps: Vec::new(),
            lease_breaks: 0,
            fenced_incarnations: 0,
            refused_operations: 0,
            lost_changes: 0,
        };
        let result = match self.fault {
            Fault::ManyOpens => many_opens::play(&mut state).await,
            _ => round::play(&mut state).await,
        };
        if let Err(reason) = result {
            state.violations.push(Violation::new(ViolationKind::Stuck, reason.to_string()));
        }
        state.outcome()
    }
}

/// A round in progress.
pub struct RoundState<'a> {
    pub plan: &'a RoundPlan,
    pub cluster: &'a TestCluster,
    pub workload: Arc<WorkloadState>,
    pub measured: BlackoutMeasurements,
    pub violations: Vec<Violation>,
    /// What the fault did.
    pub description: Vec<String>,
    /// Current step of each client.
    pub steps: Vec<CurrentStep>,
    /// Lease breaks that clients received.
    pub lease_breaks: u64,
    /// Incarnations that were cut off from the storage.
    pub fenced_incarnations: u64,
    /// Storage operations that were refused because their incarnation was cut off.
    pub refused_operations: u64,
    /// Unsynced changes that were lost in power cuts.
    pub lost_changes: u64,
}

impl RoundState<'_> {
    /// Waits for all tasks. After `limit`, returns an error with `what` the clients do not do, and their
    /// current steps.
    pub async fn join_clients<T: Send + 'static>(
        &self,
        mut tasks: JoinSet<T>,
        limit: Duration,
        what: &str,
    ) -> anyhow::Result<Vec<T>> {
        let mut done = Vec::new();
        let deadline = Instant::now() + limit;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match timeout(remaining, tasks.join_next()).await {
                Ok(None) => return Ok(done),
                Ok(Some(Ok(one))) => done.push(one),
                Ok(Some(Err(error))) => bail!("a client failed: {error}"),
                Err(_) => {
                    bail!("{} clients do not {what}: {}", tasks.len(), self.steps());
                }
            }
        }
    }

    /// Current step of each client as text.
    pub fn steps(&self) -> String {
        let steps = self.steps.iter().enumerate();
        steps
            .map(|(client, step)| format!("{client} {}", step.lock()))
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Lets one client run `action` within a time limit.
    pub async fn run_client(
        &self,
        mut worker: WorkloadClient,
        limit: Duration,
        what: &str,
        action: impl AsyncFnOnce(&mut WorkloadClient),
    ) -> anyhow::Result<WorkloadClient> {
        match timeout(limit, action(&mut worker)).await {
            Ok(()) => Ok(worker),
            Err(_) => Err(anyhow!("the verifier cannot {what}: {}", self.steps())),
        }
    }

    fn outcome(mut self) -> RoundOutcome {
        self.violations.extend(self.workload.history.read(check_history));
        let mut violation_counts = BTreeMap::new();
        for violation in &self.violations {
            *violation_counts.entry(violation.kind).or_insert(0) += 1;
        }
        let mut counts = self.counts();
        counts.breaks = self.lease_breaks;
        counts.cuts = self.fenced_incarnations;
        counts.refused = self.refused_operations;
        counts.lost = self.lost_changes;
        let RoundPlan { fault, number, seed, .. } = *self.plan;
        let BlackoutMeasurements { affected, others, baseline, .. } = self.measured;
        let result = RoundResult {
            fault,
            number,
            seed,
            affected,
            others,
            baseline,
            violations: violation_counts,
            counts,
        };
        let mut history = self.workload.history.text();
        if let Ok(storage) = self.cluster.recording_storage() {
            history.push_str(&storage.operations_text(self.workload.history.started_at()));
        }
        RoundOutcome {
            result,
            description: self.description.join("; "),
            violations: self.violations,
            history,
        }
    }

    fn counts(&self) -> WorkCounts {
        let mut counts = WorkCounts::default();
        self.workload.history.read(|records| {
            for record in records {
                match &record.event {
                    ClientEvent::Answered { operation: OperationKind::Reclaim, .. } => {
                        counts.reclaimed += 1
                    }
                    ClientEvent::Opened { replayed, .. } => {
                        counts.creates += 1;
                        counts.replays += u64::from(*replayed);
                    }
                    ClientEvent::WriteEnded { end: WriteOutcome::Acknowledged, .. } => {
                        counts.writes += 1
                    }
                    ClientEvent::Locked { .. } => counts.locks += 1,
                    ClientEvent::ReadReturned { cached: true, .. } => counts.cached += 1,
                    _ => {}
                }
            }
        });
        counts
    }
}
