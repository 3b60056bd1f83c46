//! Proposes entries on the leader. Each entry is stamped with elapsed leader time. Entries that wait are proposed in
//! one batch; those that come meanwhile wait for the next.
//!
//! Leader time is what this node's monotonic clock has counted since the last stamped entry, at most
//! [`LogTime::STEP_MAX_NANOS`] for each entry. A new leader counts from its own election. If a stamped entry is lost,
//! its time does not count, because deadlines are lower bounds.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::{WriteOption, WriteResult};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::command::NodeIncarnation;
use crate::log_time::LogTime;
use crate::observe::{self, NodeEvent};
use crate::ports::Clock;
use crate::raft::log_health::LogHealth;
use crate::raft::network::MAX_COMMAND_BYTES;
use crate::raft::node_lease::expiry::{GrantedLeases, ProposalAdmission};
use crate::raft::replica::LocalReplica;
use crate::raft::storage::Raft;
use crate::raft::type_config::{CommandBytes, TypeConfig};
use crate::state::CommandEntry;
use crate::task;
use crate::{encoding, sometimes};

/// Entries proposed at one time.
const BATCH_MAX: usize = 256;
/// The most entries that may wait to be proposed.
const QUEUE_MAX: usize = 16 * 1024;

/// How long entries are gathered at most while others are under way.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(10);
/// With fewer commands under way, the leader does not wait for more.
const LINGER_COMMANDS_MIN: usize = 3;
/// Timers are too coarse for a shorter wait.
const LINGER_MIN: Duration = Duration::from_micros(500);

/// The result of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposalResult {
    /// Committed, and applied on the leader, at this index.
    Committed(u64),
    /// The entry did not get into the log. `leader`: the node that seems to lead.
    Rejected { leader: Option<u64> },
    /// The result is unknown: the entry may be in the log, and may still be committed.
    Unknown,
}

/// Proposes entries while this node leads.
pub struct EntryProposer {
    queue: mpsc::Sender<QueuedProposal>,
    stopwatch: Arc<Mutex<LeaderStopwatch>>,
    clock: Arc<dyn Clock>,
}

struct QueuedProposal {
    entry: CommandEntry,
    result_sender: oneshot::Sender<ProposalResult>,
}

/// The proposer's task.
pub struct ProposerTask {
    raft: Raft,
    log_health: Arc<LogHealth>,
    granted_leases: Arc<GrantedLeases>,
    replica: Arc<LocalReplica>,
    proposals: mpsc::Receiver<QueuedProposal>,
    stopwatch: Arc<Mutex<LeaderStopwatch>>,
    clock: Arc<dyn Clock>,
}

impl EntryProposer {
    /// A proposer, and the task that must be driven.
    pub fn new(
        raft: Raft,
        log_health: Arc<LogHealth>,
        granted_leases: Arc<GrantedLeases>,
        replica: Arc<LocalReplica>,
        clock: Arc<dyn Clock>,
    ) -> (EntryProposer, ProposerTask) {
        let (queue, proposals) = mpsc::channel(QUEUE_MAX);
        let stopwatch = Arc::new(Mutex::new(LeaderStopwatch::default()));
        let task = ProposerTask {
            raft,
            log_health,
            granted_leases,
            replica,
            proposals,
            stopwatch: stopwatch.clone(),
            clock: clock.clone(),
        };
        (EntryProposer { queue, stopwatch, clock }, task)
    }

    /// Records that this node leads in `term`: the new leader's time begins.
    pub fn start_term(&self, term: u64) {
        self.stopwatch.lock().start_term(term, self.clock.boot());
    }

    /// Proposes an encoded entry, if this node leads. An entry that cannot be decoded is refused, because it would halt
    /// every node.
    pub async fn propose_encoded(&self, bytes: &[u8]) -> ProposalResult {
        if bytes.len() > MAX_COMMAND_BYTES {
            return ProposalResult::Rejected { leader: None };
        }
        match encoding::decode_entry(bytes) {
            Ok(entry) => self.propose(entry).await,
            Err(error) => {
                tracing::warn!(%error, "refused a command that cannot be decoded");
                ProposalResult::Rejected { leader: None }
            }
        }
    }

    /// Proposes an entry, if this node leads.
    pub async fn propose(&self, entry: CommandEntry) -> ProposalResult {
        let (result_sender, result) = oneshot::channel();
        if self.queue.try_send(QueuedProposal { entry, result_sender }).is_err() {
            return ProposalResult::Rejected { leader: None };
        }
        result.await.unwrap_or(ProposalResult::Unknown)
    }
}

impl ProposerTask {
    /// Proposes queued entries until the node closes.
    pub async fn run(mut self, linger_max: Duration) {
        let mut last_batch_len = 0;
        let mut batch = Vec::with_capacity(BATCH_MAX);
        let batch_in_flight = Arc::new(Semaphore::new(1));
        loop {
            // Entries that come while the log is busy are proposed together, which costs all nodes much less.
            let proposed_at = Instant::now();
            let acquire = batch_in_flight.clone().acquire_owned();
            let permit = timeout(BATCH_DELAY_MAX, acquire).await.ok().and_then(Result::ok);
            // The clients of the last batch usually send their next commands soon. Waiting for them is worth no more than the
            // commit that it saves.
            let expected = (last_batch_len + self.proposals.len()).min(BATCH_MAX);
            let linger = proposed_at.elapsed().min(linger_max);
            let linger_until = Instant::now() + linger;
            if self.proposals.recv_many(&mut batch, BATCH_MAX).await == 0 {
                return;
            }
            if expected >= LINGER_COMMANDS_MIN && linger >= LINGER_MIN {
                self.gather(&mut batch, expected, linger_until).await;
            }
            last_batch_len = batch.len();
            let (proposals, without_space): (Vec<_>, Vec<_>) =
                batch.drain(..).partition(|proposal| {
                    self.log_health.has_space_for_command(&proposal.entry.command)
                });
            match self.raft.as_leader() {
                Ok(leader) => {
                    // The submitter repeats its request until there is space, or another leader.
                    reject(without_space, None);
                    let term = leader.term();
                    let now = self.clock.boot();
                    let mut admitted = Vec::with_capacity(proposals.len());
                    for candidate in proposals {
                        match self.granted_leases.admit_proposal(
                            term,
                            &candidate.entry.command,
                            now,
                        ) {
                            ProposalAdmission::Admitted => admitted.push(candidate),
                            ProposalAdmission::RetryAfter(wait) => reject_after(wait, candidate),
                        }
                    }
                    self.propose(term, admitted, permit).await;
                }
                Err(forward) => {
                    reject(without_space, forward.leader_id);
                    reject(proposals, forward.leader_id);
                }
            }
        }
    }

    async fn gather(
        &mut self,
        batch: &mut Vec<QueuedProposal>,
        expected: usize,
        deadline: Instant,
    ) {
        while batch.len() < expected && Instant::now() < deadline {
            let more = self.proposals.recv_many(batch, BATCH_MAX - batch.len());
            if !matches!(
                timeout(deadline.saturating_duration_since(Instant::now()), more).await,
                Ok(1..)
            ) {
                return;
            }
        }
    }

    async fn propose(
        &self,
        term: u64,
        proposals: Vec<QueuedProposal>,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        if proposals.is_empty() {
            return;
        }
        let mut commands = Vec::with_capacity(proposals.len());
        let mut result_senders = Vec::with_capacity(proposals.len());
        let mut reports = self.replica.report_buffer.reports_to_propose(term);
        for QueuedProposal { mut entry, result_sender } in proposals {
            result_senders.push(match GrantedLeases::fence_target(&entry.command) {
                Some(incarnation) => self.track_fence_result(term, incarnation, result_sender),
                None => result_sender,
            });
            entry.elapsed_nanos = self.stopwatch.lock().lap(term, self.clock.boot());
            observe::report(NodeEvent::EntryStamped { entry: &entry });
            let reports = std::mem::take(&mut reports);
            commands.push(CommandBytes(encoding::encode_entry_with_reports(&entry, &reports)));
        }
        match self.raft.client_write_many(commands, WriteOption::default()).await {
            Ok(results) => {
                task::spawn(async move {
                    send_results(results, result_senders).await;
                    drop(permit);
                });
            }
            Err(fatal) => {
                tracing::error!(%fatal, "Raft has stopped");
                for result_sender in result_senders {
                    let _ = result_sender.send(ProposalResult::Unknown);
                }
            }
        }
    }

    /// Wraps the sender of a result. If the result shows that `incarnation` has not ended, the incarnation may get
    /// leases again.
    fn track_fence_result(
        &self,
        term: u64,
        incarnation: NodeIncarnation,
        result_sender: oneshot::Sender<ProposalResult>,
    ) -> oneshot::Sender<ProposalResult> {
        let granted_leases = self.granted_leases.clone();
        let replica = self.replica.clone();
        let (sender, result) = oneshot::channel();
        task::spawn(async move {
            let Ok(result) = result.await else { return };
            if may_resume_grants(&replica, incarnation, result).await {
                granted_leases.record_fence_not_applied(term, incarnation);
            }
            // The proposer may have given up waiting.
            let _ = result_sender.send(result);
        });
        sender
    }
}

/// Whether an incarnation may get leases again after its end was proposed: the entry was refused, or did not get into
/// the log. If the incarnation is being cut off, the state itself prevents further leases.
async fn may_resume_grants(
    replica: &LocalReplica,
    incarnation: NodeIncarnation,
    result: ProposalResult,
) -> bool {
    match result {
        ProposalResult::Committed(index) => {
            replica.wait_applied(index).await;
            replica.state().is_active(incarnation)
        }
        ProposalResult::Rejected { .. } => true,
        ProposalResult::Unknown => false,
    }
}

type WriteResults = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

/// Sends each result to its proposer. The results come in order.
async fn send_results(results: WriteResults, result_senders: Vec<oneshot::Sender<ProposalResult>>) {
    // The results end early when Raft stops.
    let mut results = results.fuse();
    for result_sender in result_senders {
        let result = match results.next().await {
            Some(Ok(Ok(written))) => ProposalResult::Committed(written.log_id.index()),
            // Only this error says that there is no entry.
            Some(Ok(Err(ClientWriteError::ForwardToLeader(forward)))) => {
                tracing::debug!(%forward, "a command was not proposed: this node does not lead");
                ProposalResult::Rejected { leader: forward.leader_id }
            }
            Some(Ok(Err(error))) => {
                tracing::debug!(%error, "a proposed command may be lost");
                ProposalResult::Unknown
            }
            Some(Err(_)) | None => ProposalResult::Unknown,
        };
        // The proposer may have given up waiting.
        let _ = result_sender.send(result);
    }
}

/// Refuses an end that was proposed too early, but only when it would be accepted. Its fencer then submits it again.
fn reject_after(wait: Duration, proposal: QueuedProposal) {
    task::spawn(async move {
        sleep(wait).await;
        reject(vec![proposal], None);
    });
}

fn reject(proposals: Vec<QueuedProposal>, leader: Option<u64>) {
    for proposal in proposals {
        let _ = proposal.result_sender.send(ProposalResult::Rejected { leader });
    }
}

/// Measures leader time.
#[derive(Default)]
struct LeaderStopwatch {
    term: u64,
    last: Duration,
}

impl LeaderStopwatch {
    fn start_term(&mut self, term: u64, now: Duration) {
        if self.term != term {
            self.term = term;
            self.last = now;
        }
    }

    fn lap(&mut self, term: u64, now: Duration) -> u64 {
        self.start_term(term, now);
        let elapsed = now.saturating_sub(self.last).as_nanos();
        self.last = self.last.max(now);
        sometimes!("leader_time_stands_still", elapsed > u128::from(LogTime::STEP_MAX_NANOS));
        u64::try_from(elapsed).unwrap_or(u64::MAX).min(LogTime::STEP_MAX_NANOS)
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use holdfast_proto::types::{Incarnation, NodeId};
    use openraft::errors::ForwardToLeader;

    use super::*;

    #[tokio::test]
    async fn an_end_that_may_be_in_the_log_is_not_withdrawn() {
        let forward = ForwardToLeader::<TypeConfig>::empty();
        let errors = [
            ClientWriteError::ForwardToLeader(forward.clone()),
            ClientWriteError::LogEntryDiscarded(forward),
        ];
        let results: WriteResults = stream::iter(errors.map(|error| Ok(Err(error)))).boxed();
        let (result_senders, receivers): (Vec<_>, Vec<_>) =
            (0..3).map(|_| oneshot::channel()).unzip();
        send_results(results, result_senders).await;
        let (replica, _effects) = LocalReplica::new(NodeId(1));
        let incarnation = NodeIncarnation { node: NodeId(2), number: Incarnation(5) };
        let mut resumes = Vec::new();
        for receiver in receivers {
            resumes.push(may_resume_grants(&replica, incarnation, receiver.await.unwrap()).await);
        }
        assert_eq!(
            resumes,
            [true, false, false],
            "never appended, discarded, and Raft has stopped"
        );
    }

    #[test]
    fn a_new_term_begins_at_zero_and_no_step_is_too_large() {
        let at = Duration::from_millis;
        let mut stopwatch = LeaderStopwatch::default();
        assert_eq!(stopwatch.lap(1, at(1000)), 0);
        assert_eq!(stopwatch.lap(1, at(1010)), 10_000_000);
        assert_eq!(stopwatch.lap(1, at(9000)), LogTime::STEP_MAX_NANOS);
        assert_eq!(stopwatch.lap(1, at(8000)), 0);
        assert_eq!(stopwatch.lap(1, at(9001)), 1_000_000);
        assert_eq!(stopwatch.lap(3, at(9400)), 0);
    }
}
