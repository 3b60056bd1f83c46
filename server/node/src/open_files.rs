//! Open files as administrators see them: all opens in the cluster, whichever node serves them, and
//! those that wait for clients that are away.

use std::sync::Arc;

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::state::{NodeStatus, State};
use holdfast_proto::types::{NodeId, OpenId};
use tracing::info;

use crate::Node;
use crate::limits;
use crate::peers::open_owner;
use crate::peers::open_owner::BoundOpen;
use crate::peers::peer_silence::PeerSilence;
use crate::ports::{PeerRequest, SubmitError};

/// How often closing is tried again because the client has moved the open to another node, or has
/// reconnected to it.
const TRIES: usize = 8;

/// Why an open was not closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotClosed {
    /// There is no open with this number.
    Gone,
    /// The client is away, and closing such an open needs a newer version on every node.
    OldVersion,
    /// The cluster has not replied: the open may or may not be closed.
    Unknown,
}

/// What [`gather`] does about a holder of a delegation that does not answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SuspectedHolders {
    /// Waits until it is back or fenced.
    Await,
    /// Leaves out what it has decided alone.
    Skip,
}

/// Has all nodes record what they have decided alone, so that the replicated state shows every open in the cluster.
pub async fn gather(node: &Node, suspected: SuspectedHolders) -> Result<(), SubmitError> {
    node.cluster.read_index().await?;
    let holders: Vec<_> = node.cluster.state().holders_except(node.cluster.life().node).collect();
    for (holder, dir) in holders {
        let request = PeerRequest::GiveBack { dir };
        let mut silence = PeerSilence::new(node, holder);
        let is_awaited = || {
            let state = node.cluster.state();
            state.delegation(dir).is_some_and(|delegation| delegation.holder == holder)
                && !(suspected == SuspectedHolders::Skip && is_suspected(&state, holder.node))
        };
        while is_awaited() {
            let what = "the return of a directory";
            if silence.ask(node, request.clone(), limits::PEER_ANSWER, what).await.is_none() {
                tokio::time::sleep(limits::PEER_ASK_AGAIN).await;
            }
        }
    }
    Ok(())
}

/// True if a node has stopped answering, and is not fenced yet.
pub fn is_suspected(state: &State, node: NodeId) -> bool {
    state.node(node).is_some_and(|record| matches!(record.status, NodeStatus::Suspected { .. }))
}

/// Closes an open for good, whichever node serves it. The client's handle becomes invalid, and data
/// that it has cached and not written is lost.
pub async fn close(node: &Arc<Node>, id: OpenId) -> Result<(), NotClosed> {
    gather(node, SuspectedHolders::Await).await.map_err(|_| NotClosed::Unknown)?;
    info!(open = %id, "closing an open for an administrator");
    for turn in 0..TRIES {
        let state = node.cluster.state();
        let Some(found) = state.open(id) else {
            return if turn == 0 { Err(NotClosed::Gone) } else { Ok(()) };
        };
        let open = found.open_ref();
        match found.bound_to() {
            Some((owner, session)) => {
                let request = PeerRequest::CloseOpen { open, session };
                let asked = open_owner::request_release(
                    node,
                    BoundOpen { open, owner, session },
                    request,
                    || {},
                )
                .await;
                asked.ok_or(NotClosed::Unknown)?;
                node.cluster.read_index().await.map_err(|_| NotClosed::Unknown)?;
            }
            None => match node.cluster.submit(Command::CloseDisconnected { open }).await {
                Ok(Outcome::Refused(Refusal::OldVersion)) => return Err(NotClosed::OldVersion),
                // The client has reconnected.
                Ok(Outcome::Refused(_)) => {}
                Ok(_) => return Ok(()),
                Err(_) => return Err(NotClosed::Unknown),
            },
        }
    }
    Err(NotClosed::Unknown)
}
