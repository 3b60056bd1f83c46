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
use openraft::raft::WriteResult;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::command::NodeLife;
use crate::log_time::LogTime;
use crate::ports::Clock;
use crate::raft::Raft;
use crate::raft::log_health::LogHealth;
use crate::raft::network::MAX_COMMAND_BYTES;
use crate::raft::node_lease::expiry::NodeLeaseExpiry;
use crate::raft::replica::Replica;
use crate::raft::storage::type_config::{CommandBytes, TypeConfig};
use crate::state::Entry;
use crate::{encoding, sometimes};

/// Entries proposed at one time.
const BATCH_MAX: usize = 256;
/// The most entries that may wait to be proposed.
const QUEUE_MAX: usize = 16 * 1024;

/// How long entries are gathered at most while others are under way.
const GATHER: Duration = Duration::from_millis(10);

/// The result of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Proposed {
    /// Committed, and applied on the leader, at this index.
    Committed(u64),
    /// The entry did not get into the log. `leader`: the node that seems to lead.
    NotTaken { leader: Option<u64> },
    /// The result is unknown: the entry may be in the log, and may still be committed.
    Lost,
}

/// Proposes entries while this node leads.
pub struct Proposer {
    queue: mpsc::Sender<Proposal>,
    stopwatch: Arc<Mutex<Stopwatch>>,
    clock: Arc<dyn Clock>,
}

struct Proposal {
    entry: Entry,
    answer: oneshot::Sender<Proposed>,
}

/// The proposer's task.
pub struct Stamping {
    raft: Raft,
    log: Arc<LogHealth>,
    granted: Arc<NodeLeaseExpiry>,
    replica: Arc<Replica>,
    proposals: mpsc::Receiver<Proposal>,
    stopwatch: Arc<Mutex<Stopwatch>>,
    clock: Arc<dyn Clock>,
}

impl Proposer {
    /// A proposer, and the task that must be driven.
    pub fn new(
        raft: Raft,
        log: Arc<LogHealth>,
        granted: Arc<NodeLeaseExpiry>,
        replica: Arc<Replica>,
        clock: Arc<dyn Clock>,
    ) -> (Proposer, Stamping) {
        let (queue, proposals) = mpsc::channel(QUEUE_MAX);
        let stopwatch = Arc::new(Mutex::new(Stopwatch::default()));
        let stamping = Stamping {
            raft,
            log,
            granted,
            replica,
            proposals,
            stopwatch: stopwatch.clone(),
            clock: clock.clone(),
        };
        (Proposer { queue, stopwatch, clock }, stamping)
    }

    /// Records that this node leads in `term`: the new leader's time begins.
    pub fn note_leading(&self, term: u64) {
        self.stopwatch.lock().begin(term, self.clock.boot());
    }

    /// Proposes an encoded entry, if this node leads. An entry that cannot be decoded is refused, because it would halt
    /// every node.
    pub async fn propose_encoded(&self, bytes: &[u8]) -> Proposed {
        if bytes.len() > MAX_COMMAND_BYTES {
            return Proposed::NotTaken { leader: None };
        }
        match encoding::decode_entry(bytes) {
            Ok(entry) => self.propose(entry).await,
            Err(error) => {
                tracing::warn!(%error, "refused a command that cannot be decoded");
                Proposed::NotTaken { leader: None }
            }
        }
    }

    /// Proposes an entry, if this node leads.
    pub async fn propose(&self, entry: Entry) -> Proposed {
        let (answer, proposed) = oneshot::channel();
        if self.queue.try_send(Proposal { entry, answer }).is_err() {
            return Proposed::NotTaken { leader: None };
        }
        proposed.await.unwrap_or(Proposed::Lost)
    }
}

impl Stamping {
    /// Proposes queued entries until the node closes.
    pub async fn run(mut self) {
        let mut batch = Vec::with_capacity(BATCH_MAX);
        let under_way = Arc::new(Semaphore::new(1));
        loop {
            // Entries that come while the log is busy are proposed together, which costs all nodes much less.
            let room = under_way.clone().acquire_owned();
            let turn = timeout(GATHER, room).await.ok().and_then(Result::ok);
            if self.proposals.recv_many(&mut batch, BATCH_MAX).await == 0 {
                return;
            }
            let (proposals, too_much): (Vec<_>, Vec<_>) =
                batch.drain(..).partition(|proposal| self.log.lets_pass(&proposal.entry.command));
            match self.raft.as_leader() {
                Ok(leader) => {
                    // The submitter repeats its request until there is room, or another leader.
                    refuse(too_much, None);
                    let term = leader.term();
                    let now = self.clock.boot();
                    let mut due = Vec::with_capacity(proposals.len());
                    for one in proposals {
                        match self.granted.wait_for(term, &one.entry.command, now) {
                            None => due.push(one),
                            Some(wait) => ask_again_after(wait, one),
                        }
                    }
                    self.propose(term, due, turn).await;
                }
                Err(forward) => {
                    refuse(too_much, forward.leader_id);
                    refuse(proposals, forward.leader_id);
                }
            }
        }
    }

    async fn propose(
        &self,
        term: u64,
        proposals: Vec<Proposal>,
        turn: Option<OwnedSemaphorePermit>,
    ) {
        if proposals.is_empty() {
            return;
        }
        let mut commands = Vec::with_capacity(proposals.len());
        let mut answers = Vec::with_capacity(proposals.len());
        for Proposal { mut entry, answer } in proposals {
            answers.push(match NodeLeaseExpiry::marked_by(&entry.command) {
                Some(life) => self.see_end(term, life, answer),
                None => answer,
            });
            entry.elapsed_nanos = self.stopwatch.lock().lap(term, self.clock.boot());
            commands.push(CommandBytes(encoding::encode_entry(&entry)));
        }
        match self.raft.client_write_many(commands).await {
            Ok(results) => {
                tokio::spawn(async move {
                    pass_on(results, answers).await;
                    drop(turn);
                });
            }
            Err(fatal) => {
                tracing::error!(%fatal, "Raft has stopped");
                for answer in answers {
                    let _ = answer.send(Proposed::Lost);
                }
            }
        }
    }

    /// Wraps the sender of a result. If the result shows that `life` has not ended, the life may get leases again.
    fn see_end(
        &self,
        term: u64,
        life: NodeLife,
        answer: oneshot::Sender<Proposed>,
    ) -> oneshot::Sender<Proposed> {
        let granted = self.granted.clone();
        let replica = self.replica.clone();
        let (told, proposed) = oneshot::channel();
        tokio::spawn(async move {
            let Ok(proposed) = proposed.await else { return };
            if goes_on(&replica, life, proposed).await {
                granted.go_on(term, life);
            }
            // The proposer may have given up waiting.
            let _ = answer.send(proposed);
        });
        told
    }
}

/// Whether a life may get leases again after its end was proposed: the entry was refused, or did not get into the log.
/// If the life is being cut off, the state itself prevents further leases.
async fn goes_on(replica: &Replica, life: NodeLife, proposed: Proposed) -> bool {
    match proposed {
        Proposed::Committed(index) => {
            replica.wait_applied(index).await;
            replica.state().counts(life)
        }
        Proposed::NotTaken { .. } => true,
        Proposed::Lost => false,
    }
}

type WriteResults = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

/// Sends each result to its proposer. The results come in order.
async fn pass_on(results: WriteResults, answers: Vec<oneshot::Sender<Proposed>>) {
    // The results end early when Raft stops.
    let mut results = results.fuse();
    for answer in answers {
        let proposed = match results.next().await {
            Some(Ok(Ok(written))) => Proposed::Committed(written.log_id.index()),
            // Only this error says that there is no entry.
            Some(Ok(Err(ClientWriteError::ForwardToLeader(forward)))) => {
                tracing::debug!(%forward, "a command was not proposed: this node does not lead");
                Proposed::NotTaken { leader: forward.leader_id }
            }
            Some(Ok(Err(error))) => {
                tracing::debug!(%error, "a proposed command may be lost");
                Proposed::Lost
            }
            Some(Err(_)) | None => Proposed::Lost,
        };
        // The proposer may have given up waiting.
        let _ = answer.send(proposed);
    }
}

/// Refuses an end that was proposed too early, but only when it would be accepted. Its fencer then submits it again.
fn ask_again_after(wait: Duration, proposal: Proposal) {
    tokio::spawn(async move {
        sleep(wait).await;
        refuse(vec![proposal], None);
    });
}

fn refuse(proposals: Vec<Proposal>, leader: Option<u64>) {
    for proposal in proposals {
        let _ = proposal.answer.send(Proposed::NotTaken { leader });
    }
}

/// Measures leader time.
#[derive(Default)]
struct Stopwatch {
    term: u64,
    last: Duration,
}

impl Stopwatch {
    fn begin(&mut self, term: u64, now: Duration) {
        if self.term != term {
            self.term = term;
            self.last = now;
        }
    }

    fn lap(&mut self, term: u64, now: Duration) -> u64 {
        self.begin(term, now);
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
        let (answers, told): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        pass_on(results, answers).await;
        let (replica, _effects) = Replica::new(NodeId(1));
        let life = NodeLife { node: NodeId(2), incarnation: Incarnation(5) };
        let mut go_on = Vec::new();
        for told in told {
            go_on.push(goes_on(&replica, life, told.await.unwrap()).await);
        }
        assert_eq!(go_on, [true, false, false], "never appended, discarded, and Raft has stopped");
    }

    #[test]
    fn a_new_term_begins_at_zero_and_no_step_is_too_large() {
        let at = Duration::from_millis;
        let mut stopwatch = Stopwatch::default();
        assert_eq!(stopwatch.lap(1, at(1000)), 0);
        assert_eq!(stopwatch.lap(1, at(1010)), 10_000_000);
        assert_eq!(stopwatch.lap(1, at(9000)), LogTime::STEP_MAX_NANOS);
        assert_eq!(stopwatch.lap(1, at(8000)), 0);
        assert_eq!(stopwatch.lap(1, at(9001)), 1_000_000);
        assert_eq!(stopwatch.lap(3, at(9400)), 0);
    }
}
