//! Sends commands and requests for read indexes from any node to the leader.
//!
//! A submit is sent under one [`SubmitId`] until the *local* replica has applied it, or time is up. The state ignores
//! repeats. The leader's reply only determines when to send it again.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::types::{Incarnation, NodeId};
use openraft::ReadPolicy;
use tokio::time::{Instant, sleep, sleep_until};

use super::proposer::{Proposed, Proposer};
use super::submit_limiter::SubmitLimiter;
use crate::command::{Command, SubmitId};
use crate::durations::Durations;
use crate::handle::{NodeLease, SubmitError};
use crate::outcome::{Outcome, Refusal};
use crate::planted::{self, PlantedBug};
use crate::ports::Clock;
use crate::raft::Raft;
use crate::raft::network::{Body, Links, MAX_COMMAND_BYTES, pb};
use crate::raft::replica::Replica;
use crate::raft::shutdown::Shutdown;
use crate::state::Entry;
use crate::{encoding, gap, sometimes};

/// How long the leader's reply is awaited before the submit is sent again.
const ATTEMPT: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(150);
/// How often a waiting submit checks whether another node leads now.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends commands to the leader.
pub struct Submitter {
    pub node: NodeId,
    pub raft: Raft,
    pub replica: Arc<Replica>,
    pub proposer: Proposer,
    pub links: Arc<Links>,
    pub lease: Arc<NodeLease>,
    pub closing: Arc<Shutdown>,
    pub sequence: AtomicU64,
    pub turns: SubmitLimiter,
    /// Locked while the outcome of a [`Command::Delegate`] of this node is unknown.
    pub delegating: tokio::sync::Mutex<()>,
    pub clock: Arc<dyn Clock>,
    /// How long commands of this node took until they were applied here.
    pub commits: Arc<Durations>,
}

impl Submitter {
    /// The next submit id of this incarnation. Before the join, it belongs to no incarnation.
    pub fn next_id(&self) -> SubmitId {
        let incarnation = self.replica.life().map_or(Incarnation(0), |life| life.incarnation);
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        SubmitId { node: self.node, incarnation, sequence }
    }

    /// Submits under the next id.
    ///
    /// # Errors
    /// No outcome within `limit`, or this incarnation has ended.
    pub async fn submit(&self, command: Command, limit: Duration) -> Result<Outcome, SubmitError> {
        let deadline = Instant::now() + limit;
        let _turn = tokio::select! {
            biased;
            turn = self.turns.take(&command) => turn,
            () = self.closing.closed() => return Err(SubmitError::Ended),
            () = sleep_until(deadline) => return Err(SubmitError::Unknown),
        };
        // Numbered only now, so that the submits under way have close numbers.
        let begun = Instant::now();
        let left = deadline.saturating_duration_since(begun);
        let outcome = self.submit_as(self.next_id(), command, left).await;
        if outcome.is_ok() {
            self.commits.note(begun.elapsed());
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
        // If this replica knows that a version has begun, every later proposal comes after that in the log.
        if !command.is_known_in(self.replica.state().version()) {
            return Ok(Outcome::Refused(Refusal::OldVersion));
        }
        let entry = Entry { elapsed_nanos: 0, submit: id, command };
        let bytes = encoding::encode_entry(&entry);
        // Room for the stamp that the leader adds.
        if bytes.len() + 16 > MAX_COMMAND_BYTES {
            return Ok(Outcome::Refused(Refusal::InsufficientResources));
        }
        let mut expected = self.replica.expect(id);
        let mut passes = self.replica.passes();
        let mut pause = PAUSE_MIN;
        loop {
            if self.lease.is_fenced() || self.closing.is_closed() {
                return Err(SubmitError::Ended);
            }
            let round = async {
                match self.propose(&bytes, deadline).await {
                    Proposed::Committed(_) => {
                        pause = PAUSE_MIN;
                        // The submit must be sent again only if a snapshot replaces its entry here.
                        tokio::select! {
                            biased;
                            now = self.replica.passed_again(passes) => {
                                passes = now;
                                sometimes!("snapshot_passes_over_a_submit");
                                sometimes!(
                                    "snapshot_taken_in_during_a_reclaim",
                                    matches!(entry.command, Command::ReconnectOpen { .. })
                                );
                            }
                            () = sleep(ATTEMPT) => {}
                        }
                    }
                    Proposed::NotTaken { .. } | Proposed::Lost => {
                        sleep(pause).await;
                        pause = (pause * 2).min(PAUSE_MAX);
                    }
                }
            };
            tokio::select! {
                biased;
                outcome = &mut expected.outcome => {
                    gap::after_reply(&entry.command).await;
                    // The sender lives in the replica, which this borrows.
                    return outcome.map_err(|_| SubmitError::Ended);
                }
                () = self.closing.closed() => return Err(SubmitError::Ended),
                () = sleep_until(deadline) => return Err(SubmitError::Unknown),
                () = round => {}
            }
        }
    }

    async fn propose(&self, bytes: &Bytes, deadline: Instant) -> Proposed {
        let asked = self
            .ask_leader(
                deadline,
                async |bytes: Bytes| self.proposer.propose_encoded(&bytes).await,
                bytes.clone(),
                Body::Submit(pb::Submit { entry: bytes.clone() }),
            )
            .await;
        match asked {
            Some(Answer::Own(proposed)) => proposed,
            Some(Answer::Peer(Body::Submitted(pb::Submitted { index, .. }))) if index > 0 => {
                Proposed::Committed(index)
            }
            _ => Proposed::Lost,
        }
    }

    /// Returns once the replica has applied the leader's read index.
    ///
    /// # Errors
    /// No leader has replied within `limit`, or this incarnation has ended.
    pub async fn read_index(&self, limit: Duration) -> Result<(), SubmitError> {
        let deadline = Instant::now() + limit;
        let mut pause = PAUSE_MIN;
        loop {
            if self.lease.is_fenced() || self.closing.is_closed() {
                return Err(SubmitError::Ended);
            }
            let asked = self
                .ask_leader(
                    deadline,
                    async |()| self.own_read_index().await,
                    (),
                    Body::ReadIndex(pb::ReadIndex {}),
                )
                .await;
            let index = match asked {
                Some(Answer::Own(Some(_))) if planted::is(PlantedBug::ReadIndexNotAwaited) => {
                    return Ok(());
                }
                Some(Answer::Own(index)) => index,
                Some(Answer::Peer(Body::ReadAt(at))) if at.index > 0 => Some(at.index),
                _ => None,
            };
            if let Some(index) = index {
                return before(deadline, self.replica.wait_applied(index)).await;
            }
            if Instant::now() + pause >= deadline {
                return Err(SubmitError::Unknown);
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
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
    pub async fn ask_leader<I, T>(
        &self,
        deadline: Instant,
        own: impl AsyncFnOnce(I) -> T,
        input: I,
        body: Body,
    ) -> Option<Answer<T>> {
        let leader = self.raft.current_leader().await?;
        let until = deadline.min(Instant::now() + ATTEMPT);
        let asked = async {
            if leader == self.node.0 {
                let answer = own(input).await;
                gap::after_reply(&body).await;
                return Some(Answer::Own(answer));
            }
            let link = self.links.get(leader)?;
            let limit = until.saturating_duration_since(Instant::now());
            match link.call(body, limit).await {
                Ok(answer) => Some(Answer::Peer(answer)),
                Err(error) => {
                    tracing::debug!(%error, "the leader did not reply to a request");
                    None
                }
            }
        };
        tokio::select! {
            biased;
            answer = asked => answer,
            () = self.leader_moved(leader) => {
                sometimes!("another_node_leads_before_the_answer");
                None
            }
            () = sleep_until(until) => None,
        }
    }

    /// Resolves when a node other than `leader` leads.
    async fn leader_moved(&self, leader: u64) {
        loop {
            sleep(LEADER_POLL_INTERVAL).await;
            if self.raft.current_leader().await.is_some_and(|now| now != leader) {
                return;
            }
        }
    }
}

/// The reply of this node or of a peer.
pub enum Answer<T> {
    Own(T),
    Peer(Body),
}

async fn before(deadline: Instant, wait: impl Future<Output = ()>) -> Result<(), SubmitError> {
    tokio::select! {
        biased;
        () = wait => Ok(()),
        () = sleep_until(deadline) => Err(SubmitError::Unknown),
    }
}
