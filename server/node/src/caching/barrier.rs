//! The grant barrier, for grants that restrict the I/O of other opens: leases and byte-range locks.
//! The response with such a grant is sent only after every node with an open on the file has
//! applied it, and has drained the I/O that began before. A fenced node is not waited for.
//!
//! Each node checks reads and writes against its own replica, which may lag behind the log. Without
//! the barrier two healthy nodes would corrupt a client's cache, although nothing has failed.
//!
//! Invariant: no timeout lets a barrier pass, and none makes a request fail. Other clients may have been refused because of the
//! grant, so its request must not be answered as if it had never happened. Only a lease is given up: see [`wait_for_lease`].

use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::outcome::GrantBarrier;
use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::types::FileKey;

use crate::Node;
use crate::peers::peer_silence::PeerSilenceTracker;
use crate::ports::{PeerReply, PeerRequest};
use crate::request::{RequestContext, RequestFailure};

/// A lease is withdrawn if a node has neither replied nor been fenced for this long. A node that waits for its storage replies
/// "not now", and is waited for without a limit.
pub const WITHDRAW_LEASE_AFTER: Duration = Duration::from_secs(15);
/// Timeout of one request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the request is repeated after a timeout or [`PeerReply::NotNow`].
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Names the request in the warning about a node that does not reply.
const REQUEST_DESCRIPTION: &str = "the confirmation of a grant";

/// How the wait for the barrier of a lease has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum BarrierOutcome {
    Passed,
    /// The lease has to be withdrawn.
    NodeSilent,
}

/// Waits until every node of a grant's barrier has passed it. Fails only when the session has ended.
///
/// A CANCEL does not end the wait, which [MS-SMB2] 3.3.5.16 allows. Nor does the loss of one of several connections.
pub async fn wait(ctx: &RequestContext, barrier: &GrantBarrier) -> Result<(), RequestFailure> {
    gap::pass(Gap::GrantToBarrier).await;
    wait_without_limit(ctx, barrier).await
}

/// Like [`wait`], but gives up on a silent node. A server may always grant less caching, and a node that cannot be fenced would
/// otherwise keep clients with leases out of every directory that it has open.
pub async fn wait_for_lease(
    ctx: &RequestContext,
    barrier: &GrantBarrier,
) -> Result<BarrierOutcome, RequestFailure> {
    gap::pass(Gap::GrantToBarrier).await;
    while_session_lasts(ctx, wait_for_all_nodes(&ctx.node, barrier, WITHDRAW_LEASE_AFTER)).await
}

/// Waits until the other nodes that serve a directory have applied what this node has. They refuse CHANGE_NOTIFY for a pending
/// deletion by their replicas, because a watch would miss changes while it waits for a read index.
pub async fn wait_until_replicated(
    ctx: &RequestContext,
    file: FileKey,
) -> Result<(), RequestFailure> {
    let mut barrier = current_barrier(&ctx.node, file);
    barrier.nodes.retain(|other| *other != ctx.node.cluster.incarnation());
    wait_without_limit(ctx, &barrier).await
}

/// Waits until `nodes` have applied what this node has, or are fenced on the volume of `file`.
pub async fn wait_until_applied_by(
    ctx: &RequestContext,
    file: FileKey,
    nodes: impl IntoIterator<Item = NodeIncarnation>,
) -> Result<(), RequestFailure> {
    let index = ctx.node.cluster.applied_index();
    wait_without_limit(ctx, &GrantBarrier { file, index, nodes: nodes.into_iter().collect() }).await
}

/// Waits for the I/O that earlier grants on `file` may still be waiting for. A response that depends on such a grant
/// must not also depend on the size from before that I/O.
pub async fn wait_for_earlier_grants(
    ctx: &RequestContext,
    file: FileKey,
) -> Result<(), RequestFailure> {
    wait_without_limit(ctx, &current_barrier(&ctx.node, file)).await
}

/// True unless the log has recorded that every grant on the file has passed its barrier.
pub fn may_have_waiting_grants(node: &Node, file: FileKey) -> bool {
    let state = node.cluster.state();
    state.file(file).is_some_and(|file| file.opens().any(|open| !open.barrier_passed))
}

/// Precedes a refusal that a lock or an open of `file` has caused. That grant takes effect only after the I/O for which its barrier
/// waits, so the refused client must not find the file as it was before. A CANCEL ends the wait: the request has had no effect.
pub async fn wait_before_refusal(
    ctx: &RequestContext,
    file: FileKey,
) -> Result<(), RequestFailure> {
    if !may_have_waiting_grants(&ctx.node, file) {
        return Ok(());
    }
    tokio::select! {
        biased;
        passed = wait_for_earlier_grants(ctx, file) => passed,
        () = ctx.cancelled() => Err(NtStatus::CANCELLED.into()),
    }
}

/// Waits until every node that is not fenced on the volume of `file` has applied what this node has.
pub(crate) async fn wait_until_applied_everywhere(node: &Node, file: FileKey) {
    let state = node.cluster.state();
    let others = state.nodes().map(|(id, record)| record.node_incarnation(id));
    let nodes = others.filter(|other| *other != node.cluster.incarnation()).collect();
    drop(state);
    let barrier = GrantBarrier { file, index: node.cluster.applied_index(), nodes };
    // Without a limit, no node counts as silent.
    let _ = wait_for_all_nodes(node, &barrier, Duration::MAX).await;
}

/// The barrier of a grant on `file` by the last entry that this node has applied.
fn current_barrier(node: &Node, file: FileKey) -> GrantBarrier {
    let nodes = node.cluster.state().nodes_with_opens(file);
    GrantBarrier { file, index: node.cluster.applied_index(), nodes }
}

async fn wait_without_limit(
    ctx: &RequestContext,
    barrier: &GrantBarrier,
) -> Result<(), RequestFailure> {
    while_session_lasts(ctx, wait_for_all_nodes(&ctx.node, barrier, Duration::MAX)).await.map(drop)
}

async fn while_session_lasts<T>(
    ctx: &RequestContext,
    wait: impl Future<Output = T>,
) -> Result<T, RequestFailure> {
    tokio::select! {
        biased;
        outcome = wait => Ok(outcome),
        // A status would say that the request has had no effect.
        () = ctx.session.wait_ended() => Err(RequestFailure::Disconnect("a session has ended during a grant")),
    }
}

/// Waits until each node has confirmed the barrier, is fenced on the volume of its file, or has been silent for `silence_max`.
pub async fn wait_for_all_nodes(
    node: &Node,
    barrier: &GrantBarrier,
    silence_max: Duration,
) -> BarrierOutcome {
    let waits = barrier.nodes.iter().map(|peer| wait_for_node(node, *peer, barrier, silence_max));
    match join_all(waits).await.contains(&BarrierOutcome::NodeSilent) {
        true => BarrierOutcome::NodeSilent,
        false => BarrierOutcome::Passed,
    }
}

async fn wait_for_node(
    node: &Node,
    peer: NodeIncarnation,
    barrier: &GrantBarrier,
    silence_max: Duration,
) -> BarrierOutcome {
    if peer == node.cluster.incarnation() {
        // The grant comes from this node's own replica, which has therefore applied it.
        node.gate.drain_file(barrier.file).await;
        return BarrierOutcome::Passed;
    }
    let request = PeerRequest::Barrier { file: barrier.file, index: barrier.index };
    let is_fenced = || node.cluster.state().is_fenced_on(peer, barrier.file.volume);
    let mut silence = PeerSilenceTracker::new(node, peer);
    let mut last_reply_at = node.clock.boot();
    while !is_fenced() {
        match silence.request(node, request.clone(), REQUEST_TIMEOUT, REQUEST_DESCRIPTION).await {
            Some(PeerReply::Done) => return BarrierOutcome::Passed,
            Some(_) => last_reply_at = node.clock.boot(),
            None if node.clock.boot().saturating_sub(last_reply_at) >= silence_max => {
                return BarrierOutcome::NodeSilent;
            }
            None => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    sometimes!("barrier_ends_with_a_fence");
    BarrierOutcome::Passed
}
