//! What a node does when its stream to another node breaks.
//!
//! A leader expects that node's next renewal soon, or its restart if it owns a moving volume. A follower checks whether its leader is gone, and then starts an election
//! without waiting for a timeout. A wrong guess is safe: node leases and reads rest on a read index. It causes no election
//! either, because a pre-vote succeeds only if a majority has given the leader up.

use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{sleep, timeout};

use super::grantor::LeaseGrantor;
use super::timing::RENEWAL_INTERVAL;
use crate::raft::incarnations;
use crate::raft::log_health::LogHealth;
use crate::raft::network::LinkEvent;
use crate::raft::peers::roster::MemberRoster;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::raft::type_config::{TypeConfig, Vote};
use crate::raft::version_barrier;
use crate::{sometimes, task};

/// The host of a process that has ended refuses a connection within this time. A leader that is silent may only be slow.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);
/// Voters stand for election one after the other at this interval, so that they do not split the vote.
const CANDIDACY_INTERVAL: Duration = Duration::from_millis(15);
/// How often each voter stands before it leaves the election to Raft's timers.
const CANDIDACIES_MAX: usize = 8;

pub struct LostLinkWatcher {
    pub grantor: Arc<LeaseGrantor>,
    pub submitter: Arc<CommandSubmitter>,
    pub roster: Arc<MemberRoster>,
    pub log_health: Arc<LogHealth>,
}

impl LostLinkWatcher {
    pub async fn run(self, mut events: UnboundedReceiver<LinkEvent>) {
        let watcher = Arc::new(self);
        while let Some(LinkEvent::Lost { peer }) = events.recv().await {
            let state = watcher.submitter.replica.state();
            for (incarnation, _) in incarnations::all(&state)
                .filter(|(incarnation, _)| incarnation.node == NodeId(peer))
            {
                watcher.grantor.require_renewal_within(incarnation, RENEWAL_INTERVAL * 2);
                if state.moving_volumes().any(|volume| volume.phase_of(incarnation).is_some()) {
                    let watcher = Arc::clone(&watcher);
                    task::spawn(async move {
                        if watcher.is_refused_by(peer).await {
                            watcher.grantor.expect_restart(incarnation);
                        }
                    });
                }
            }
            let vote = watcher.submitter.raft.metrics().borrow_watched().vote;
            // The leader of an older release may grant node leases without asking its quorum.
            let may_elect_early = !version_barrier::is_closed(&state);
            if vote.committed && vote.leader_id.voted_for == peer && may_elect_early {
                let watcher = Arc::clone(&watcher);
                task::spawn(async move {
                    if let Err(error) = watcher.replace_leader_if_gone(vote).await {
                        tracing::debug!(%error, "cannot start an election: Raft has stopped");
                    }
                });
            }
        }
    }

    /// True if the peer's host runs, and its process does not.
    async fn is_refused_by(&self, peer: u64) -> bool {
        let Some(link) = self.submitter.links.get(peer) else { return false };
        matches!(timeout(REFUSAL_TIMEOUT, link.probe()).await, Ok(Err(_)))
    }

    async fn replace_leader_if_gone(&self, vote: Vote) -> Result<(), Fatal<TypeConfig>> {
        let CommandSubmitter { raft, replica, node, .. } = &*self.submitter;
        let leader = vote.leader_id.voted_for;
        // A device in the network can reset the streams of all followers at once, and they would be a majority.
        let is_refused = self.is_refused_by(leader).await;
        if !is_refused {
            return Ok(());
        }
        sometimes!("leader_refuses_connections");
        tracing::info!(leader, "the leader refuses connections: starting an election");
        // A transfer to any other node makes this one give up the leader's lease, and does nothing else.
        if raft
            .handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None))
            .await?
            .is_err()
        {
            return Ok(());
        }
        let mut candidates = self.roster.members();
        candidates.retain(|member| member.is_voter && member.node.0 != leader);
        for candidate in std::iter::repeat_n(&candidates, CANDIDACIES_MAX).flatten() {
            sleep(CANDIDACY_INTERVAL).await;
            // Raft's metrics show a vote only once it is saved. A node that stood meanwhile would depose the candidate for
            // which it has just voted, and could not win against that one's longer log.
            let has_voted = raft.with_raft_state(|state| *state.vote_ref()).await? != vote;
            if has_voted {
                break;
            }
            // An arbiter has no incarnation, and neither has a node that waits for its storage.
            let is_fit =
                replica.incarnation().is_some() && self.log_health.unfit_reason().is_none();
            let has_turn = candidate.node == *node;
            if has_turn && is_fit {
                let with_pre_vote = true;
                raft.trigger().elect(with_pre_vote).await?;
            }
        }
        Ok(())
    }
}
