//! Resolves a split vote at once, instead of after an election timeout.
//!
//! Two candidates of one term each get the other's request for a vote. The one with the longer log, or else with the lower id,
//! stands again. The other one waits, so that they do not split the next vote too. If one of them has a majority after all,
//! its voters refuse the pre-vote, or the cluster has one needless election. The first election of a cluster is left to Raft's
//! timers, because no client waits for it.

use std::cmp::Reverse;

use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};

use crate::raft::storage::Raft;
use crate::raft::type_config::{NodeId, TypeConfig};
use crate::sometimes;

/// Decides another node's request for a vote, and stands for election again if that breaks a tie with it.
///
/// # Errors
/// Raft has stopped.
pub async fn vote(
    raft: &Raft,
    request: VoteRequest<TypeConfig>,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let response = raft.vote(request.clone()).await?;
    if breaks_tie(*raft.node_id(), &request, &response) {
        sometimes!("split_vote_is_repeated_at_once");
        let with_pre_vote = true;
        raft.trigger().elect(with_pre_vote).await?;
    }
    Ok(response)
}

/// True if this node stands in the same term as the sender of `request`, and goes first. `response` is this node's.
fn breaks_tie(
    own_id: NodeId,
    request: &VoteRequest<TypeConfig>,
    response: &VoteResponse<TypeConfig>,
) -> bool {
    let own_vote = response.vote.leader_id;
    let rival = request.vote.leader_id;
    let is_candidate = own_vote.voted_for == own_id && !response.vote.committed;
    let own_rank = (response.last_log_id, Reverse(own_id));
    let rival_rank = (request.last_log_id, Reverse(rival.voted_for));
    let has_had_leader = response.last_log_id.is_some_and(|last| last.leader_id.term > 0);
    is_candidate && own_vote.term == rival.term && own_rank > rival_rank && has_had_leader
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::type_config::{LogId, Vote};

    /// Whether node 2, with this vote and a log that ends at index 10, stands again after a request.
    fn stands_again(own_vote: Vote, rival: Vote, rival_index: u64) -> bool {
        let log_end = |index| Some(LogId::new_term_index(4, index));
        let request = VoteRequest::new(rival, log_end(rival_index));
        breaks_tie(2, &request, &VoteResponse::new(own_vote, log_end(10), false))
    }

    #[test]
    fn the_longer_log_goes_first_and_then_the_lower_id() {
        let candidacy = Vote::new(5, 2);
        assert!(stands_again(candidacy, Vote::new(5, 3), 10));
        assert!(!stands_again(candidacy, Vote::new(5, 1), 10));
        assert!(stands_again(candidacy, Vote::new(5, 1), 9));
        assert!(!stands_again(candidacy, Vote::new(5, 3), 11));
    }

    #[test]
    fn only_a_candidate_of_the_same_term_stands_again() {
        let rival = Vote::new(5, 3);
        assert!(!stands_again(Vote::new(6, 2), rival, 10), "the request is outdated");
        assert!(!stands_again(Vote::new(5, 1), rival, 10), "it has voted for a third node");
        assert!(!stands_again(Vote::new_committed(5, 2), rival, 10), "it leads");
    }
}
