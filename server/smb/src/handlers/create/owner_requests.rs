//! Requests that a CREATE sends to the node that serves an open, which may be this node.

use holdfast_node::peers::open_owner;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseReply};
use holdfast_node::ports::PeerRequest;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_proto::NtStatus;

/// Requests the release of an open from its owner. An owner that does not reply is reported as
/// unresponsive, and the request then waits until that owner is fenced.
pub(super) async fn request_release(
    ctx: &RequestContext,
    bound_open: BoundOpen,
) -> Result<ReleaseReply, RequestFailure> {
    let request = PeerRequest::Release { open: bound_open.open, session: bound_open.session };
    send_to_owner(ctx, bound_open, request).await
}

/// Repeats a request until the owner of the open replies, its incarnation has ended, or the client
/// cancels the CREATE.
pub(super) async fn send_to_owner(
    ctx: &RequestContext,
    bound_open: BoundOpen,
    request: PeerRequest,
) -> Result<ReleaseReply, RequestFailure> {
    let on_wait = || ctx.pending.announce_wait();
    let reply = open_owner::request_release(&ctx.node, bound_open, request, on_wait);
    tokio::select! {
        biased;
        reply = reply => reply.ok_or(RequestFailure::NotReady),
        () = ctx.cancelled() => Err(NtStatus::CANCELLED.into()),
    }
}
