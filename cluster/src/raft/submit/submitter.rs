//! Sends commands and requests for read indexes from any node to the leader.
//!
//! A submit is sent under one [`SubmitId`] until the *local* replica has applied it, or time is up. The state ignores
//! repeats. The leader's reply only determines when to send it again.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::types::{Incarnation, NodeId};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, sleep_until};

use super::deferred_ends::DeferredEnds;
use super::proposer::{EntryProposer, ProposalResult};
use super::submit_limiter::SubmitLimiter;
use crate::command::{Command, SubmitId};
use crate::durations::DurationHistogram;
use crate::handle::{NodeLease, SubmitError};
use crate::outcome::{CommandRefusal, Outcome};
use crate::ports::Clock;
use crate::raft::network::{FrameBody, MAX_COMMAND_BYTES, PeerLinks, pb};
use crate::raft::replica::LocalReplica;
use crate::raft::storage::Raft;
use crate::raft::task_scope::TaskScope;
use crate::state::CommandEntry;
use crate::{encoding, gap, sometimes};

/// How long the leader's reply is awaited before the submit is sent again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(10);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(150);
/// How often a waiting submit checks whether another node leads now.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends commands to the leader.
pub struct CommandSubmitter {
    pub node: NodeId,
    pub raft: Raft,
    pub replica: Arc<LocalReplica>,
    pub proposer: EntryProposer,
    pub links: Arc<PeerLinks>,
    pub lease: Arc<NodeLease>,
    pub tasks: Arc<TaskScope>,
    pub sequence: AtomicU64,
    pub limiter: SubmitLimiter,
    pub deferred_ends: Arc<DeferredEnds>,
    /// Locked while the outcome of a [`Command::Delegate`] of this node is unknown.
    pub delegation_request_lock: tokio::sync::Mutex<()>,
    /// Set before this node asks the log to end its incarnation.
    pub is_leaving: AtomicBool,
    pub clock: Arc<dyn Clock>,
    /// How long commands of this node took until they were applied here.
    pub commit_latencies: Arc<DurationHistogram>,
}

impl CommandSubmitter {
    /// The next submit id of this incarnation. Before the join, it belongs to no incarnation.
    pub fn next_id(&self) -> SubmitId {
        let incarnation = self.replica.incarnation().map_or(Incarnation(0), |own| own.number);
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        SubmitId { node: self.node, incarnation, sequence }
    }

    /// Submits under the next id.
    ///
    /// # Errors
    /// No outcome within `limit`, or this incarnation has ended.
    pub async fn submit(&self, command: Command, limit: Duration) -> Result<Outcome, SubmitError> {
        let deadline = Instant::now() + limit;
        let _permit = tokio::select! {
            biased;
            permit = self.limiter.acquire(&command) => permit,
            () = self.tasks.closed() => return Err(SubmitError::Ended),
            () = sleep_until(deadline) => return Err(SubmitError::Unknown),
        };
        // Numbered only now, so that the submits under way have close numbers.
        let started_at = Instant::now();
        let remaining = deadline.saturating_duration_since(started_at);
        let command = self.deferred_ends.attach_to(command);
        let outcome = self.submit_as(self.next_id(), command, remaining).await;
        if outcome.is_ok() {
            self.commit_latencies.record(started_at.elapsed());
        }
        outcome
    }

    /// Submits under `id`.
    ///
    /// # Errors
    /// No outcome within `limit`, or this incarnation has ended.
    pub async fn submit_as(
        &self,
        id: SubmitId,
        command: Command,
        limit: Duration,
    ) -> Result<Outcome, SubmitError> {
        let deadline = Instant::now() + limit;
        // If this replica knows that a version is active, every later proposal comes after that in the log.
        if !command.is_supported_in(self.replica.state().version()) {
            return Ok(Outcome::Refused(CommandRefusal::OldVersion));
        }
        let entry = CommandEntry { elapsed_nanos: 0, submit: id, command };
        let bytes = encoding::encode_entry(&entry);
        // Space for the stamp that the leader adds.
        if bytes.len() + 16 > MAX_COMMAND_BYTES {
            return Ok(Outcome::Refused(CommandRefusal::InsufficientResources));
        }
        let mut pending = self.replica.register_submit(id);
        let mut snapshots_installed = self.replica.snapshots_installed();
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            if self.lease.is_fenced() || self.tasks.is_closed() {
                return Err(SubmitError::Ended);
            }
            let attempt = async {
                let had_leader = self.current_leader().is_some();
                match self.propose(&entry, &bytes, deadline).await {
                    ProposalResult::Committed(_) => {
                        pause = RETRY_PAUSE_MIN;
                        // The submit must be sent again only if a snapshot replaces its entry here.
                        tokio::select! {
                            biased;
                            now = self.replica.wait_for_snapshot_after(snapshots_installed) => {
                                snapshots_installed = now;
                                sometimes!("snapshot_passes_over_a_submit");
                                sometimes!(
                                    "snapshot_taken_in_during_a_reclaim",
                                    matches!(entry.command, Command::ReconnectOpen { .. })
                                );
                            }
                            () = sleep(ATTEMPT_TIMEOUT) => {}
                        }
                    }
                    ProposalResult::Rejected { .. } | ProposalResult::Unknown => {
                        self.pause_unless_leader_changes(pause, had_leader).await;
                        pause = (pause * 2).min(RETRY_PAUSE_MAX);
                    }
                }
            };
            tokio::select! {
                biased;
                outcome = &mut pending.outcome => {
                    gap::after_reply(entry.command.as_named()).await;
                    // The sender lives in the replica, which this borrows.
                    return outcome.map_err(|_| SubmitError::Ended);
                }
                () = self.tasks.closed() => return Err(SubmitError::Ended),
                () = sleep_until(deadline) => return Err(SubmitError::Unknown),
                () = attempt => {}
            }
        }
    }

    async fn propose(
        &self,
        entry: &CommandEntry,
        bytes: &Bytes,
        deadline: Instant,
    ) -> ProposalResult {
        let reply = self
            .call_leader(
                deadline,
                async |()| self.proposer.propose(entry.clone()).await,
                (),
                FrameBody::Submit(pb::Submit { entry: bytes.clone() }),
            )
            .await;
        match reply {
            Some(LeaderReply::Local(result)) => result,
            Some(LeaderReply::Remote(FrameBody::Submitted(pb::Submitted { index, .. })))
                if index > 0 =>
            {
                ProposalResult::Committed(index)
            }
            _ => ProposalResult::Unknown,
        }
    }

    /// Returns once the replica has applied the leader's read index.
    ///
    /// # Errors
    /// No leader has replied within `limit`, or this incarnation has ended.
    pub async fn read_index(&self, limit: Duration) -> Result<(), SubmitError> {
        let deadline = Instant::now() + limit;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            if self.lease.is_fenced() || self.tasks.is_closed() {
                return Err(SubmitError::Ended);
            }
            let had_leader = self.current_leader().is_some();
            let reply = self
                .call_leader(
                    deadline,
                    async |()| self.own_read_index().await,
                    (),
                    FrameBody::ReadIndex(pb::ReadIndex::default()),
                )
                .await;
            let index = match reply {
                Some(LeaderReply::Local(index)) => index,
                Some(LeaderReply::Remote(FrameBody::ReadAt(at))) if at.index > 0 => Some(at.index),
                _ => None,
            };
            if let Some(index) = index {
                return with_deadline(deadline, self.replica.wait_applied(index)).await;
            }
            if Instant::now() + pause >= deadline {
                return Err(SubmitError::Unknown);
            }
            self.pause_unless_leader_changes(pause, had_leader).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Asks the leader for the appends that it holds back. A request for a read index has that effect. If it is lost, they
    /// come after the replication delay.
    pub fn request_catch_up(&self) {
        self.notify_leader(FrameBody::ReadIndex(pb::ReadIndex::default()));
    }

    /// Sends a request to the leader, if that is another node, and ignores the reply.
    pub fn notify_leader(&self, body: FrameBody) {
        if let Some(link) = self.current_leader().and_then(|id| self.links.get(id)) {
            link.send_one_way(body);
        }
    }

    /// The read index, if this node leads and a quorum still follows it.
    pub async fn own_read_index(&self) -> Option<u64> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Some(linearizer.read_log_id().index()),
            Err(error) => {
                tracing::debug!(%error, "cannot confirm that this node still leads");
                None
            }
        }
    }

    /// Sends a request to the leader, which may be this node. None: no node leads, the leader has not replied, or
    /// another node leads by now.
    pub async fn call_leader<I, T>(
        &self,
        deadline: Instant,
        handle_locally: impl AsyncFnOnce(I) -> T,
        input: I,
        body: FrameBody,
    ) -> Option<LeaderReply<T>> {
        let leader = self.current_leader()?;
        let attempt_deadline = deadline.min(Instant::now() + ATTEMPT_TIMEOUT);
        let call = async {
            if leader == self.node.0 {
                let reply = handle_locally(input).await;
                gap::after_reply(&body).await;
                return Some(LeaderReply::Local(reply));
            }
            let link = self.links.get(leader)?;
            let limit = attempt_deadline.saturating_duration_since(Instant::now());
            match link.call(body, limit).await {
                Ok(reply) => Some(LeaderReply::Remote(reply)),
                Err(error) => {
                    tracing::debug!(%error, "the leader did not reply to a request");
                    None
                }
            }
        };
        tokio::select! {
            biased;
            reply = call => reply,
            () = self.wait_for_other_leader(leader) => {
                sometimes!("another_node_leads_before_the_answer");
                None
            }
            () = sleep_until(attempt_deadline) => None,
        }
    }

    /// The leader in the metrics that [`Self::pause_unless_leader_changes`] watches. Raft updates its other metrics later,
    /// so a task on another thread could wake up and still find the old leader there.
    fn current_leader(&self) -> Option<u64> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    /// Pauses after a failed attempt. If that had no leader, one that was elected meanwhile counts as a change.
    async fn pause_unless_leader_changes(&self, pause: Duration, had_leader: bool) {
        let mut metrics = self.raft.server_metrics();
        let leader = metrics.borrow_watched().current_leader.filter(|_| had_leader);
        let change = async {
            while metrics.borrow_watched().current_leader == leader {
                metrics.changed().await.ok()?;
            }
            Some(())
        };
        tokio::select! {
            biased;
            Some(()) = change => {}
            () = sleep(pause) => {}
        }
    }

    /// Resolves when a node other than `leader` leads.
    async fn wait_for_other_leader(&self, leader: u64) {
        loop {
            sleep(LEADER_POLL_INTERVAL).await;
            if self.current_leader().is_some_and(|now| now != leader) {
                return;
            }
        }
    }
}

/// The reply of this node or of a peer.
pub enum LeaderReply<T> {
    Local(T),
    Remote(FrameBody),
}

async fn with_deadline(
    deadline: Instant,
    wait: impl Future<Output = ()>,
) -> Result<(), SubmitError> {
    tokio::select! {
        biased;
        () = wait => Ok(()),
        () = sleep_until(deadline) => Err(SubmitError::Unknown),
    }
}
