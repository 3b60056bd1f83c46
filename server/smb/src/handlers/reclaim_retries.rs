//! Replaces the statuses that make a client give up opens which it could still reclaim, a moment later or through another node.

use holdfast_node::connection::Connection;
use holdfast_node::request::{RequestFailure, SessionContext};
use holdfast_proto::NtStatus;
use holdfast_proto::types::ShareId;

use super::reclaim_hold::unreclaimed_opens;

/// True if the request has met a limit, and its client would not try again. Linux does, but Windows only after the statuses that
/// [MS-SMB2] 3.3.4.4 has for "not ready".
pub(super) fn gives_up_at_limit(connection: &Connection, failure: &RequestFailure) -> bool {
    *failure == NtStatus::INSUFFICIENT_RESOURCES.into() && !connection.is_linux_client()
}

/// What a client is told if an existing share cannot be opened.
pub(super) fn tree_connect_failure(
    context: &SessionContext,
    share: ShareId,
    failure: RequestFailure,
) -> RequestFailure {
    let gives_up = failure == NtStatus::BAD_NETWORK_NAME.into()
        || gives_up_at_limit(&context.connection, &failure);
    match gives_up && !unreclaimed_opens(context, &context.node.cluster.state(), share).is_empty() {
        true => NtStatus::SHARE_UNAVAILABLE.into(),
        false => failure,
    }
}
