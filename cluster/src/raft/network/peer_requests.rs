//! Requests to one other node, which take another path if the direct one fails.
//!
//! Two nodes may lose the connection to each other while all others reach both. Neither is suspected then, so that a
//! caller would wait for ever. Requests may be repeated in any case (see [`crate::peer`]), so it does no harm if one
//! arrives twice.

use std::time::Duration;

use futures::FutureExt;
use futures::future::select_ok;
use tokio::time::{Instant, timeout};

use crate::raft::messages::MalformedMessage;
use crate::raft::network::{FrameBody, LinkError, PeerLinks, pb, request_timeout};

/// After this time without a reply, other nodes are asked to forward the request.
const FORWARD_AFTER: Duration = Duration::from_millis(150);

/// Why this node does not carry out the request of another one. The text is sent as the reply.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Malformed(#[from] MalformedMessage),
    /// A forwarded request got no reply.
    #[error(transparent)]
    Forwarding(#[from] LinkError),
    /// Raft has refused the request, or has stopped.
    #[error("{0}")]
    Raft(String),
    #[error("which incarnation?")]
    MissingIncarnation,
    #[error("there is no question")]
    NothingToForward,
    #[error("not a question")]
    NotARequest,
    #[error("no answer in time")]
    TimedOut,
}

/// Sends a request to a node, directly or through others that may reach it.
///
/// # Errors
/// No reply came in time, on any path.
pub async fn send(
    links: &PeerLinks,
    to: u64,
    request: pb::Ask,
    limit: Duration,
) -> Result<pb::Answer, LinkError> {
    let deadline = Instant::now() + limit;
    let mut direct = Box::pin(call(links, to, FrameBody::Ask(request.clone()), limit));
    let via_other_nodes = || {
        send_via_other_nodes(links, to, request, deadline.saturating_duration_since(Instant::now()))
    };
    match timeout(FORWARD_AFTER.min(limit), &mut direct).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(_)) => via_other_nodes().await,
        Err(_) => select_ok([direct, via_other_nodes().boxed()]).await.map(|(reply, _)| reply),
    }
}

/// Sends a request to a node only directly, because the reply is about the path to it, or the request is secret.
///
/// # Errors
/// No reply came in time.
pub async fn send_directly(
    links: &PeerLinks,
    to: u64,
    request: pb::Ask,
    limit: Duration,
) -> Result<pb::Answer, LinkError> {
    call(links, to, FrameBody::Ask(request), limit).await
}

/// Forwards a request of the node `from`.
///
/// # Errors
/// The request cannot be forwarded, or gets no reply.
pub async fn forward(
    links: &PeerLinks,
    from: u64,
    forwarded: pb::PassOn,
) -> Result<pb::Answer, RequestError> {
    let request = forwarded.ask.ok_or(RequestError::NothingToForward)?;
    let limit = request_timeout(&request);
    let request = pb::Ask { asked_by: from, ..request };
    Ok(call(links, forwarded.to, FrameBody::Ask(request), limit).await?)
}

/// Has all other nodes forward a request. The first reply counts.
async fn send_via_other_nodes(
    links: &PeerLinks,
    to: u64,
    request: pb::Ask,
    limit: Duration,
) -> Result<pb::Answer, LinkError> {
    let others = links.peers_except(to);
    if others.is_empty() {
        return Err(LinkError::TimedOut(to));
    }
    let forwarded = FrameBody::PassOn(pb::PassOn { to, ask: Some(request) });
    let calls =
        others.into_iter().map(|other| call(links, other, forwarded.clone(), limit).boxed());
    select_ok(calls).await.map(|(reply, _)| reply)
}

async fn call(
    links: &PeerLinks,
    to: u64,
    body: FrameBody,
    limit: Duration,
) -> Result<pb::Answer, LinkError> {
    let link = links.get(to).ok_or(LinkError::Unreachable(to, "it is not a member".to_owned()))?;
    match link.call(body, limit).await? {
        FrameBody::Answer(reply) => Ok(reply),
        _ => Err(LinkError::UnexpectedReply(to)),
    }
}
