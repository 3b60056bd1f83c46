//! Open files as administrators see them: all opens in the cluster, whichever node serves them, and
//! those that wait for disconnected clients.

use std::sync::Arc;

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ClusterState, NodeStatus};
use holdfast_proto::types::{NodeId, OpenId};
use tracing::info;

use crate::Node;
use crate::limits;
use crate::peers::open_owner;
use crate::peers::open_owner::BoundOpen;
use crate::peers::peer_silence::PeerSilenceTracker;
use crate::ports::{PeerRequest, SubmitError};

/// How often closing is tried again because the client has moved the open to another node, or has
/// reconnected to it.
const CLOSE_ATTEMPTS_MAX: usize = 8;

/// Why an open was not closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseOpenError {
    /// There is no open with this number.
    NotFound,
    /// The client is disconnected, and this node has no incarnation with which to close the open: it is an arbiter.
    NoIncarnation,
    /// The cluster has not replied: the open may or may not be closed.
    OutcomeUnknown,
}

/// What [`recall_all_delegations`] does about a holder of a delegation that is suspected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SuspectedHolderPolicy {
    /// Waits until it is back or fenced.
    Await,
    /// Does not wait: the opens under its delegations stay invisible.
    Skip,
}

/// Recalls the delegations of all other nodes. Their holders record their opens in the log, so that
/// this node's state shows every open in the cluster.
pub async fn recall_all_delegations(
    node: &Node,
    suspected: SuspectedHolderPolicy,
) -> Result<(), SubmitError> {
    node.cluster.read_index().await?;
    let holders: Vec<_> =
        node.cluster.state().foreign_delegations(node.cluster.incarnation().node).collect();
    for (holder, dir) in holders {
        let request = PeerRequest::RecallDelegation { dir };
        let mut silence = PeerSilenceTracker::new(node, holder);
        let is_awaited = || {
            let state = node.cluster.state();
            state.is_delegated_to(dir, holder)
                && !(suspected == SuspectedHolderPolicy::Skip && is_suspected(&state, holder.node))
        };
        while is_awaited() {
            let description = "the return of a directory";
            if silence
                .request(node, request.clone(), limits::PEER_REPLY_TIMEOUT, description)
                .await
                .is_none()
            {
                tokio::time::sleep(limits::PEER_RETRY_INTERVAL).await;
            }
        }
    }
    Ok(())
}

/// True if a node has stopped replying, and is not fenced yet.
pub fn is_suspected(state: &ClusterState, node: NodeId) -> bool {
    state.node(node).is_some_and(|record| matches!(record.status, NodeStatus::Suspected { .. }))
}

/// Closes an open permanently, whichever node serves it. The client's handle becomes invalid, and
/// data that it has cached and not written is lost.
pub async fn close(node: &Arc<Node>, id: OpenId) -> Result<(), CloseOpenError> {
    recall_all_delegations(node, SuspectedHolderPolicy::Await)
        .await
        .map_err(|_| CloseOpenError::OutcomeUnknown)?;
    info!(open = %id, "closing an open for an administrator");
    for attempt in 0..CLOSE_ATTEMPTS_MAX {
        let state = node.cluster.state();
        let Some(record) = state.open(id) else {
            return if attempt == 0 { Err(CloseOpenError::NotFound) } else { Ok(()) };
        };
        let open = record.open_ref();
        match record.bound_to() {
            Some((owner, session)) => {
                let request = PeerRequest::CloseOpen { open, session };
                let reply = open_owner::request_release(
                    node,
                    BoundOpen { open, owner, session },
                    request,
                    || {},
                )
                .await;
                reply.ok_or(CloseOpenError::OutcomeUnknown)?;
                node.cluster.read_index().await.map_err(|_| CloseOpenError::OutcomeUnknown)?;
            }
            None => match node.cluster.submit(Command::CloseDisconnected { open }).await {
                Ok(Outcome::Refused(CommandRefusal::NodeGone)) => {
                    return Err(CloseOpenError::NoIncarnation);
                }
                // The client has reconnected.
                Ok(Outcome::Refused(_)) => {}
                Ok(_) => return Ok(()),
                Err(_) => return Err(CloseOpenError::OutcomeUnknown),
            },
        }
    }
    Err(CloseOpenError::OutcomeUnknown)
}
