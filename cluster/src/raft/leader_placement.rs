//! Moves leadership to the node that the commands come from, which saves each of them a round trip.
//!
//! The node asks for itself, because only it knows whether its disk has been in trouble and whom it reaches.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_proto::types::NodeId;

use super::incarnations::{self, IncarnationStatus};
use super::leadership_transfer;
use super::log_health::LogHealth;
use super::membership::leadership_successors;
use super::network::{FrameBody, pb};
use super::peers::roster::MemberRoster;
use super::submit::submitter::CommandSubmitter;
use crate::state::ClusterState;
use crate::{shared_ticks, sometimes, version};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node does not ask for leadership after it was unfit to lead. A disk that was slow once is often slow again.
const ABSTENTION_AFTER_TROUBLE: Duration = Duration::from_secs(600);
/// How long the other nodes have to show that they can be reached.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Asks for leadership whenever this node is the source of most commands, and of at least `commands_min`. Never returns.
pub async fn attract_leadership(
    submitter: Arc<CommandSubmitter>,
    log_health: Arc<LogHealth>,
    commands_min: u64,
) {
    let shares = &submitter.replica.command_shares;
    loop {
        shared_ticks::sleep(CHECK_INTERVAL).await;
        let now = submitter.clock.boot();
        if log_health.unfit_reason().is_some() {
            shares.abstain_until(now + ABSTENTION_AFTER_TROUBLE);
        }
        // An older leader would take the request for a malformed message.
        if !shares.check_dominance(commands_min, now)
            || submitter.raft.as_leader().is_ok()
            || submitter.replica.state().version() < version::RELEASE_0_6
        {
            continue;
        }
        shares.record_request(now);
        if reaches_all_nodes(&submitter).await {
            submitter.notify_leader(FrameBody::LeadershipRequest(pb::LeadershipRequest {}));
        }
    }
}

/// A node that the new leader cannot reach would be fenced.
async fn reaches_all_nodes(submitter: &CommandSubmitter) -> bool {
    let is_reached = async |node: NodeId| {
        let Some(link) = submitter.links.get(node.0) else { return false };
        let query = FrameBody::ReadIndex(pb::ReadIndex { is_lease_query: true });
        link.call(query, PROBE_TIMEOUT).await.is_ok()
    };
    let others: Vec<NodeId> = incarnations::all(&submitter.replica.state())
        .filter(|(other, status)| {
            other.node != submitter.node && *status != IncarnationStatus::Ended
        })
        .map(|(other, _)| other.node)
        .collect();
    join_all(others.into_iter().map(&is_reached)).await.into_iter().all(|is_reached| is_reached)
}

/// Handles the request of `successor` on the leader.
pub async fn yield_leadership(
    submitter: &CommandSubmitter,
    roster: &MemberRoster,
    successor: NodeId,
) {
    let may_yield = {
        let state = submitter.replica.state();
        let successors = leadership_successors(&roster.members(), &state, submitter.node);
        successors.iter().any(|candidate| candidate.node == successor)
            && !has_suspect(&state)
            && !has_tree_watch(&state)
    };
    if !may_yield || submitter.raft.as_leader().is_err() {
        return;
    }
    sometimes!("leadership_follows_the_commands");
    tracing::info!(%successor, "handing leadership over to the node that most commands come from");
    submitter.replica.pacer.expedite(|follower| follower == successor);
    if let Err(fatal) = leadership_transfer::start_transfer(&submitter.raft, successor.0).await {
        tracing::debug!(%fatal, "cannot hand leadership over: Raft has stopped");
    }
}

/// A new leader would delay the fence of a suspected node, because it must wait for the leases of the earlier term.
fn has_suspect(state: &ClusterState) -> bool {
    incarnations::all(state)
        .any(|(_, status)| matches!(status, IncarnationStatus::Suspected { .. }))
}

/// A new term can lose the changes that nodes have forwarded, and the watch of a tree would then have to list it again.
fn has_tree_watch(state: &ClusterState) -> bool {
    state.tree_watches(state.files().map(|(file, _)| file)).next().is_some()
}
