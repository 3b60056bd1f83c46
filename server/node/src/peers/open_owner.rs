//! Requests the release or the close of an open from the node that serves it.

use std::time::Duration;

use holdfast_cluster::command::{NodeIncarnation, OpenRef};
use holdfast_proto::types::SessionId;

use crate::limits;
use crate::peers::peer_silence::PeerSilenceTracker;
use crate::ports::{PeerReply, PeerRequest};
use crate::{Node, takeover};

/// An open that is still bound to a session somewhere.
#[derive(Clone, Copy)]
pub struct BoundOpen {
    pub open: OpenRef,
    pub owner: NodeIncarnation,
    pub session: SessionId,
}

/// Reply of the node that serves the open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReleaseReply {
    /// The open is released, or its node is fenced: submit the command again.
    Released,
    /// The client's connection to that node is alive.
    InUse,
}

/// Repeats `request` until the owner of the open gives a final reply, or no longer has the open. An
/// owner that does not reply is reported, and its fence is waited for. `None` if even that takes
/// too long.
///
/// A node that replies "not now" may be syncing data. It is waited for as long as a CREATE waits
/// for other clients. `on_wait` is called before each pause.
pub async fn request_release(
    node: &Node,
    bound: BoundOpen,
    request: PeerRequest,
    on_wait: impl Fn(),
) -> Option<ReleaseReply> {
    let started_at = node.clock.boot();
    // Time of the last answer.
    let mut last_reply_at = started_at;
    let mut silence = PeerSilenceTracker::new(node, bound.owner);
    loop {
        if !is_still_bound(node, &bound) {
            return Some(ReleaseReply::Released);
        }
        if node.cluster.state().has_ended(bound.owner) {
            takeover::end_lost_session(node, bound.session).await.ok()?;
            continue;
        }
        // The owner may be this node, whose storage may hang, too.
        match silence
            .request(node, request.clone(), limits::PEER_REPLY_TIMEOUT, "the end of an open")
            .await
        {
            Some(PeerReply::ConnectionAlive) => return Some(ReleaseReply::InUse),
            Some(PeerReply::Done) => return Some(ReleaseReply::Released),
            Some(_) => last_reply_at = node.clock.boot(),
            None => {}
        }
        let now = node.clock.boot();
        let wait_max = Duration::from_millis(node.cluster.state().timers().contender_wait_millis);
        if now.saturating_sub(last_reply_at) >= limits::NO_LEADER_TIMEOUT
            || now.saturating_sub(started_at) >= wait_max
        {
            return None;
        }
        on_wait();
        tokio::time::sleep(limits::PEER_RETRY_INTERVAL).await;
    }
}

/// False once the open has left its session.
fn is_still_bound(node: &Node, bound: &BoundOpen) -> bool {
    let state = node.cluster.state();
    let open = state.open(bound.open.open);
    open.and_then(|open| open.bound_to())
        .is_some_and(|(owner, session)| (owner, session) == (bound.owner, bound.session))
}
