//! CLOSE and QUERY_INFO with the FileId of a persistent open that its client has not reclaimed.
//!
//! Linux repeats these requests on a new connection with their old FileId. [MS-SMB2] 3.3.5.10 and 3.3.5.20 have them refused.
//! A program then gets EBADF, or the file stays blocked until the open's timeout, because the client has forgotten it.

use std::future::ready;
use std::sync::Arc;

use holdfast_cluster::command::{Command, LeaseRequest};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{CloseRequest, FileId, QueryInfoRequest};
use holdfast_proto::types::OpenId;

use super::plan::ResponseOptions;
use super::{reconnect, register_open};
use crate::handlers::{close, query_info};

/// Reclaims the open and closes it, so that the log checks the client's right, and the close has all its usual effects.
pub async fn close(ctx: RequestContext, file_id: FileId, request: CloseRequest) -> HandlerResult {
    let id = find(&ctx, file_id).await?;
    let command = || ready(reconnect_command(&ctx, id).ok_or(NtStatus::FILE_CLOSED.into()));
    let open = match reconnect::reclaim(&ctx, id, command, ResponseOptions::default()).await {
        Ok((_, Some(open))) => open,
        // The open has ended meanwhile, or another request has reclaimed it.
        Ok((_, None)) | Err(RequestFailure::Status { .. }) => {
            return Err(NtStatus::FILE_CLOSED.into());
        }
        Err(failure) => return Err(failure),
    };
    sometimes!("unreclaimed_open_is_closed");
    close::handle(ctx, open, request).await
}

/// Answers through a transient open with the same access. The persistent open keeps waiting for its client.
pub async fn query(
    ctx: RequestContext,
    file_id: FileId,
    request: QueryInfoRequest,
) -> HandlerResult {
    let id = find(&ctx, file_id).await?;
    let grant = ctx.node.cluster.state().transient_view_of(id, ctx.node.next_transient_number());
    let view = register_open::new_local_open(&ctx, &grant.ok_or(NtStatus::FILE_CLOSED)?);
    sometimes!("unreclaimed_open_is_queried");
    query_info::handle(ctx, Arc::new(LocalOpen { stands_for: Some(id), ..view }), request).await
}

/// The open, if it is one of this client, user and share that waited for its reclaim when the request arrived.
async fn find(ctx: &RequestContext, file_id: FileId) -> Result<OpenId, RequestFailure> {
    let id = OpenId(file_id.persistent);
    // This replica has the open, because it has applied the logon that followed it.
    let at_arrival = ctx
        .node
        .cluster
        .state()
        .open(id)
        .filter(|open| open.is_persistent() && is_own(ctx, open))
        .map(Open::open_ref);
    if at_arrival.is_some_and(|open| ctx.session.file_open(open).is_none()) {
        // The client may have reclaimed it on another node, or lost that connection, a moment ago.
        ctx.node.cluster.read_index().await?;
        let state = ctx.node.cluster.state();
        let is_elsewhere =
            |open: &Open| open.bound_to().is_some_and(|(_, session)| session != ctx.session.id);
        if state.open(id).is_some_and(|open| is_own(ctx, open) && !is_elsewhere(open)) {
            return Ok(id);
        }
    }
    Err(NtStatus::FILE_CLOSED.into())
}

fn is_own(ctx: &RequestContext, open: &Open) -> bool {
    open.client_guid == ctx.session.client_guid
        && *open.owner == ctx.session.sid
        && open.share == ctx.tree.share
}

/// True for an open of this client, user and share that no reconnect has returned to it yet.
pub(super) fn awaits_reclaim(ctx: &RequestContext, state: &ClusterState, open: &Open) -> bool {
    is_own(ctx, open)
        && state.is_unreclaimed_by(open, ctx.session.id)
        && ctx.session.file_open(open.open_ref()).is_none()
}

/// The reconnect that the client would have sent.
fn reconnect_command(ctx: &RequestContext, id: OpenId) -> Option<Command> {
    let state = ctx.node.cluster.state();
    let open = state.open(id).filter(|open| awaits_reclaim(ctx, &state, open))?;
    let held = open.lease_id().and_then(|lease| state.lease(lease));
    let lease = open.lease_key.zip(held).map(|(key, (_, held))| LeaseRequest {
        key,
        state: held.state,
        parent_key: None,
        epoch: held.epoch,
        version: held.version,
    });
    Some(Command::ReconnectOpen {
        open: id,
        session: ctx.session.id,
        client_guid: ctx.session.client_guid,
        owner: ctx.session.sid.clone(),
        share: ctx.tree.share,
        create_guid: open.create_guid,
        persistent: true,
        lease,
        path: open.location.path.clone(),
        channel_sequence: ctx.info.channel_sequence,
    })
}
