//! TREE_DISCONNECT ([MS-SMB2] 3.3.5.8): closes all opens of a tree connect, even persistent ones.

use std::sync::Arc;

use holdfast_cluster::command::OpenRef;
use holdfast_node::Node;
use holdfast_node::active_work::WorkItem;
use holdfast_node::opens::end::end_tree;
use holdfast_node::request::{HandlerResponse, HandlerResult, PipeContext, RequestContext};
use holdfast_node::session::Session;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{TreeDisconnectRequest, TreeDisconnectResponse};

use super::session_steps;

/// Ends a tree connect to a share of files, and waits for the closes and storage steps that its requests have begun.
pub async fn handle(context: RequestContext, _request: TreeDisconnectRequest) -> HandlerResult {
    let node = &context.node;
    let response = end(node, &context.session, context.tree.id).await?;
    wait_for_closes(&context).await;
    session_steps::wait(node, node.clock.boot(), |step| {
        step.session == context.session.id && step.share == context.tree.share
    })
    .await?;
    Ok(response)
}

/// Ends a tree connect to IPC$.
pub async fn handle_ipc(context: PipeContext, _request: TreeDisconnectRequest) -> HandlerResult {
    end(&context.node, &context.session, context.tree).await
}

async fn end(node: &Arc<Node>, session: &Arc<Session>, tree: u32) -> HandlerResult {
    match end_tree(node, session, tree).await {
        true => Ok(HandlerResponse::success(TreeDisconnectResponse)),
        // Another TREE_DISCONNECT came first.
        false => Err(NtStatus::NETWORK_NAME_DELETED.into()),
    }
}

/// Waits for the CLOSE requests in progress on the share. Their opens have left the session's table, so the end of the
/// tree connect misses them, but they exclude other opens until the cluster has decided.
async fn wait_for_closes(context: &RequestContext) {
    let state = context.node.cluster.state();
    let closing: Vec<OpenRef> = state
        .session_opens(context.session.id)
        .filter_map(|id| state.open(id))
        .filter(|open| open.share == context.tree.share)
        .map(|open| open.open_ref())
        .filter(|open| context.session.file_open(*open).is_none())
        .collect();
    drop(state);
    for open in closing {
        drop(context.node.active_work.claim(WorkItem::Open(open)).await);
    }
}
