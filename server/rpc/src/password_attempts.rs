//! Limits how fast the old password can be guessed in password changes.
//!
//! Every live node counts an attempt before the password is checked, and each can refuse it. So
//! neither parallel calls, nor other nodes, nor the loss of a node give further attempts.

use futures::future::join_all;
use holdfast_node::Node;
use holdfast_proto::NtStatus;
use holdfast_proto::pb::doctor::{self as pb, reply, request};

use super::peer_calls;

/// Has every live node count an attempt. The old password may be checked only if this succeeds.
pub async fn reserve(node: &Node, user: &str) -> Result<(), NtStatus> {
    let attempt =
        pb::PasswordAttempt { user: user.to_owned(), index: node.cluster.applied_index() };
    if !count(node, &attempt).await {
        return Err(NtStatus::ACCOUNT_LOCKED_OUT);
    }
    let send = |peer| peer_calls::send(node, peer, request::Kind::PasswordAttempt(attempt.clone()));
    let replies = join_all(peer_calls::live_peers(node).into_iter().map(send)).await;
    replies.into_iter().try_for_each(|reply| match reply {
        Some(reply::Kind::PasswordAttemptAdmitted(true)) => Ok(()),
        Some(reply::Kind::PasswordAttemptAdmitted(false)) => Err(NtStatus::ACCOUNT_LOCKED_OUT),
        _ => Err(NtStatus::IO_TIMEOUT),
    })
}

/// Counts an attempt on this node. False if it is refused.
pub async fn count(node: &Node, attempt: &pb::PasswordAttempt) -> bool {
    node.cluster.wait_applied(attempt.index).await;
    node.cluster.state().user_by_name(&attempt.user).is_some_and(|user| {
        node.password_attempts.admit(user.rid, user.settings.nt_hash, node.clock.boot())
    })
}
