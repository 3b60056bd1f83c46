//! What a service gets for one call: the arguments, the caller and the node.

use std::sync::Arc;

use holdfast_host::audit::{AuditEvent, AuditKind};
use holdfast_node::Node;
use holdfast_node::access::AccessToken;
use holdfast_node::request::PipeContext;
use holdfast_node::server_identity::ServerIdentity;
use holdfast_node::session::audit_mask;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::pdu::{AuthLevel, FaultStatus};
use holdfast_proto::types::FileTime;

use super::RpcContext;

/// The encoded results of a call, or the fault that the client gets instead.
pub type CallResult = Result<Vec<u8>, FaultStatus>;

/// A call on a pipe. It may take long: its future is never dropped, the client gets an interim
/// response, and only further requests for the same pipe wait.
pub struct PipeCall<'a> {
    pub node: &'a Arc<Node>,
    /// The SMB request that has completed the call, with its session and connection.
    pub request: &'a PipeContext,
    pub identity: ServerIdentity,
    /// Protection by an authenticated bind. That of the SMB session does not count.
    pub auth_level: AuthLevel,
    pub opnum: u16,
    /// The encoded arguments.
    pub stub: &'a [u8],
}

impl PipeCall<'_> {
    /// The user who makes the call.
    pub fn caller(&self) -> AccessToken<'_> {
        self.request.session.token()
    }

    /// Runs `query` on the current state of this node's replica.
    pub fn with_context<T>(&self, query: impl FnOnce(&RpcContext<'_>) -> T) -> T {
        let state = self.node.cluster.state();
        let wall = self.node.clock.wall();
        query(&RpcContext {
            state: &state,
            identity: &self.identity,
            caller: self.caller(),
            now: FileTime::from_unix(wall.as_secs() as i64, wall.subsec_nanos()),
            domain_names: state.domain().map(|_| &self.node.domain_names),
        })
    }

    /// Refuses the call and records that, unless an administrator makes it.
    pub fn require_administrator(&self, event: &'static str, share: &str) -> Result<(), NetStatus> {
        if self.caller().is_administrator() {
            return Ok(());
        }
        self.audit(AuditKind::Refusals, event, share, "the user is no administrator");
        Err(NetStatus::ACCESS_DENIED)
    }

    /// Records the call, if the cluster or the share audits this kind. `share` may be empty.
    pub fn audit(&self, kind: AuditKind, event: &'static str, share: &str, detail: &str) {
        audit(self.request, kind, event, share, detail);
    }
}

/// Records an event of a pipe's user; see [`PipeCall::audit`].
pub(super) fn audit(
    request: &PipeContext,
    kind: AuditKind,
    event: &'static str,
    share: &str,
    detail: &str,
) {
    let node = &request.node;
    let state = node.cluster.state();
    let is_enabled = match state.share_by_name(share) {
        Some(share) => audit_mask(&state, share) & kind.bit() != 0,
        None => kind.is_enabled(&state),
    };
    if is_enabled {
        node.audit.record(AuditEvent {
            kind,
            event,
            time: node.clock.wall(),
            user: request.session.user.clone(),
            client: request.connection.peer.clone(),
            share: share.to_owned(),
            path: String::new(),
            detail: detail.to_owned(),
        });
    }
}
