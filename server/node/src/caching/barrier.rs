//! The grant barrier, for grants that restrict the I/O of other opens: leases and byte-range locks.
//! The response with such a grant is sent only after every node with an open on the file has
//! applied it, and has drained the I/O that began before. A fenced node is not waited for.
//!
//! Each node checks reads and writes against its own replica, which may lag behind the log. Without
//! the barrier two healthy nodes would corrupt a client's cache, although nothing has failed.

use std::pin::pin;
use std::time::Duration;

use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::outcome::GrantBarrier;
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::sometimes;
use holdfast_proto::types::FileKey;
use tokio::time::{Instant, timeout};

use crate::open_files::is_suspected;
use crate::peers::peer_silence::PeerSilenceTracker;
use crate::ports::{PeerReply, PeerRequest};
use crate::{Node, storage_health};

/// A grant is withdrawn if a node has neither replied nor been fenced for this long. A node that
/// waits for its storage replies "not now", and is waited for without a limit.
pub const WITHDRAW_AFTER: Duration = Duration::from_secs(15);
/// Timeout of one request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the request is repeated after a timeout or [`PeerReply::NotNow`].
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Names the request in the warning about a node that does not reply.
const REQUEST_DESCRIPTION: &str = "the confirmation of a grant";

/// The barrier was not passed: the grant has to be withdrawn.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("another node did not confirm the grant in time")]
pub struct BarrierTimeout;

/// Waits until every node of a grant's barrier has passed it. Fails if one is silent for [`WITHDRAW_AFTER`].
///
/// A CANCEL does not end the wait, which [MS-SMB2] 3.3.5.16 allows. Other clients may have been refused because of the
/// grant, so its request must not be answered as if it had never happened.
pub async fn wait(node: &Node, barrier: &GrantBarrier) -> Result<(), BarrierTimeout> {
    gap::pass(Gap::GrantToBarrier).await;
    wait_for_all_nodes(node, barrier).await
}

/// Waits until the other nodes that serve a directory have applied what this node has. They refuse CHANGE_NOTIFY for a pending
/// deletion by their replicas, because a watch would miss changes while it waits for a read index.
/// A node that stays silent is not waited for any longer: the change cannot be undone.
pub async fn wait_until_replicated(node: &Node, file: FileKey) {
    let mut nodes = node.cluster.state().nodes_with_opens(file);
    nodes.retain(|other| *other != node.cluster.incarnation());
    let barrier = GrantBarrier { file, index: node.cluster.applied_index(), nodes };
    if let Err(error) = wait_for_all_nodes(node, &barrier).await {
        tracing::warn!(%file, %error, "another node may not report a pending deletion correctly yet");
    }
}

/// Waits for the I/O that earlier grants on `file` may still be waiting for. A response that depends on such a grant
/// must not also depend on the size from before that I/O. A node that stays silent is not waited for any longer.
pub async fn wait_for_earlier_grants(node: &Node, file: FileKey) {
    let nodes = node.cluster.state().nodes_with_opens(file);
    let barrier = GrantBarrier { file, index: node.cluster.applied_index(), nodes };
    if let Err(error) = wait_for_all_nodes(node, &barrier).await {
        tracing::warn!(%file, %error, "responding although earlier writes to the file may not have ended");
    }
}

async fn wait_for_all_nodes(node: &Node, barrier: &GrantBarrier) -> Result<(), BarrierTimeout> {
    if planted::is(PlantedBug::NoGrantBarrier) {
        return Ok(());
    }
    let confirmations: FuturesUnordered<_> =
        barrier.nodes.iter().map(|peer| wait_for_node(node, *peer, barrier)).collect();
    confirmations.try_collect::<Vec<()>>().await.map(drop)
}

/// Waits for this node's own operations. The grant comes from its own replica, which has therefore
/// applied it.
async fn wait_for_own_node(node: &Node, barrier: &GrantBarrier) -> Result<(), BarrierTimeout> {
    let mut drained = pin!(node.gate.drain_file(barrier.file));
    while timeout(REQUEST_TIMEOUT, &mut drained).await.is_err() {
        // A stall ends by itself, or with the client's connection. Only a hung call is a reason to
        // refuse.
        if !storage_health::should_peers_keep_waiting(node)
            && !node.storage_health.is_slow(node.clock.boot())
        {
            return Err(BarrierTimeout);
        }
    }
    Ok(())
}

/// Waits until `peer` has confirmed the barrier, or is fenced on the volume of the file.
async fn wait_for_node(
    node: &Node,
    peer: NodeIncarnation,
    barrier: &GrantBarrier,
) -> Result<(), BarrierTimeout> {
    if peer == node.cluster.incarnation() {
        return wait_for_own_node(node, barrier).await;
    }
    let request = PeerRequest::Barrier { file: barrier.file, index: barrier.index };
    let is_fenced = || {
        let state = node.cluster.state();
        if planted::is(PlantedBug::GrantSkipsSuspected) && is_suspected(&state, peer.node) {
            return true;
        }
        state.is_fenced_on(peer, barrier.file.volume)
    };
    let mut silence = PeerSilenceTracker::new(node, peer);
    let mut last_reply_at = Instant::now();
    while !is_fenced() {
        match silence.request(node, request.clone(), REQUEST_TIMEOUT, REQUEST_DESCRIPTION).await {
            Some(PeerReply::Done) => return Ok(()),
            Some(_) => last_reply_at = Instant::now(),
            None if last_reply_at.elapsed() >= WITHDRAW_AFTER => {
                return Err(BarrierTimeout);
            }
            None => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    sometimes!("barrier_ends_with_a_fence");
    Ok(())
}
