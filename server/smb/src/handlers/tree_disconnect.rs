//! TREE_DISCONNECT ([MS-SMB2] 3.3.5.8): closes all opens of a tree connect, even persistent ones.

use std::sync::Arc;

use holdfast_node::Node;
use holdfast_node::request::{HandlerResponse, HandlerResult, PipeContext, RequestContext};
use holdfast_node::session::{Session, end_tree};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{TreeDisconnectRequest, TreeDisconnectResponse};

/// Ends a tree connect to a share of files.
pub async fn handle(context: RequestContext, _request: TreeDisconnectRequest) -> HandlerResult {
    end(&context.node, &context.session, context.tree.id).await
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
