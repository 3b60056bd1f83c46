//! Asks the node that serves an open to release or to close it.

use std::time::Duration;

use holdfast_cluster::command::{NodeLife, OpenRef};
use holdfast_proto::types::SessionId;

use crate::Node;
use crate::limits;
use crate::peers::peer_silence::PeerSilence;
use crate::ports::{PeerReply, PeerRequest};

/// An open that is still bound to a session somewhere.
#[derive(Clone, Copy)]
pub struct BoundOpen {
    pub open: OpenRef,
    pub owner: NodeLife,
    pub session: SessionId,
}

/// Answer of the node that serves the open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReleaseAnswer {
    /// The open is released, or its node is fenced: submit the command again.
    Free,
    /// The client's connection to that node is alive.
    InUse,
}

/// Asks the node that serves an open until it has answered, or is known to have ended. A node that
/// does not answer is reported, and its fence is waited for; none if even that takes too long.
///
/// A node that answers "not now" may be syncing data. It is waited for as long as a CREATE waits
/// for other clients. `waits` is called before each pause.
pub async fn request_release(
    node: &Node,
    asked: BoundOpen,
    request: PeerRequest,
    waits: impl Fn(),
) -> Option<ReleaseAnswer> {
    let begun = node.clock.boot();
    // Time of the last answer.
    let mut heard = begun;
    let mut silence = PeerSilence::new(node, asked.owner);
    loop {
        if !still_bound(node, &asked) {
            return Some(ReleaseAnswer::Free);
        }
        // This node is asked in the same way: its storage may hang, too.
        match silence.ask(node, request.clone(), limits::PEER_ANSWER, "the end of an open").await {
            Some(PeerReply::ConnectionAlive) => return Some(ReleaseAnswer::InUse),
            Some(PeerReply::Done) => return Some(ReleaseAnswer::Free),
            Some(PeerReply::NotNow | PeerReply::Examined(_)) => heard = node.clock.boot(),
            None => {}
        }
        let now = node.clock.boot();
        let longest = Duration::from_millis(node.cluster.state().timers().contender_wait_millis);
        if now.saturating_sub(heard) >= limits::NOT_READY_HOLD
            || now.saturating_sub(begun) >= longest
        {
            return None;
        }
        waits();
        tokio::time::sleep(limits::PEER_ASK_AGAIN).await;
    }
}

fn still_bound(node: &Node, asked: &BoundOpen) -> bool {
    let state = node.cluster.state();
    let open = state.open(asked.open.open);
    open.and_then(|open| open.bound_to())
        .is_some_and(|(owner, session)| (owner, session) == (asked.owner, asked.session))
        && !state.is_taken_early(asked.owner)
}
