//! What the requests of a Mac show about its reconnect. `docs/design/reconnects-of-macs.md` has the reasons.

use std::time::Duration;

use holdfast_node::framing::InboundRequest;
use holdfast_node::limits;
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::msg::{Message, NegotiateRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::ClientGuid;

use crate::handlers::session_steps::END_TIMEOUT;

/// How long a NEGOTIATE waits. The connection is then closed, and the Mac makes another one.
pub(super) const NEGOTIATE_WAIT_MAX: Duration = Duration::from_secs(4);
/// A Mac requests no credits, but can skip message ids before its logon.
pub(super) const NEGOTIATE_CREDITS: u16 = limits::CREDITS_MAX_UNAUTHENTICATED;

const MAC_CAPABILITIES: GlobalCapabilities = GlobalCapabilities::DFS
    .union(GlobalCapabilities::LEASING)
    .union(GlobalCapabilities::LARGE_MTU)
    .union(GlobalCapabilities::PERSISTENT_HANDLES)
    .union(GlobalCapabilities::DIRECTORY_LEASING)
    .union(GlobalCapabilities::ENCRYPTION);

// The wait must not shorten the logon, for which the Mac has only one try.
const _: () = assert!(
    NEGOTIATE_WAIT_MAX.as_secs() + END_TIMEOUT.as_secs() < limits::LOGON_TIME_MAX.as_secs()
);

/// The ClientGuid if this is the NEGOTIATE of a Mac's reconnect, which requests no credits and offers only the earlier dialect,
/// with the capabilities of [`MAC_CAPABILITIES`]. Another client that did the same would only wait here instead of at its logon.
pub(super) fn reconnecting_client(request: &InboundRequest) -> Option<ClientGuid> {
    if request.header.command != Opcode::NEGOTIATE || request.header.credits != 0 {
        return None;
    }
    let negotiate = NegotiateRequest::decode(&request.message).ok()?;
    let is_mac = negotiate.dialects.len() == 1 && negotiate.capabilities.contains(MAC_CAPABILITIES);
    is_mac.then_some(negotiate.client_guid)
}

/// False for a request that only a program causes. A Mac holds all of those until its reconnect is complete.
pub(super) fn may_belong_to_reconnect(request: &InboundRequest) -> bool {
    matches!(
        request.header.command,
        Opcode::NEGOTIATE
            | Opcode::SESSION_SETUP
            | Opcode::TREE_CONNECT
            | Opcode::IOCTL
            | Opcode::CREATE
            | Opcode::CLOSE
            | Opcode::OPLOCK_BREAK
    )
}
