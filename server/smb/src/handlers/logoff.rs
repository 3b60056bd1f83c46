//! LOGOFF ([MS-SMB2] 3.3.5.6): the session ends; its durable opens stay for their client.

use holdfast_cluster::command::SessionEndReason;
use holdfast_node::opens::end::end_session;
use holdfast_node::request::{HandlerResponse, HandlerResult, SessionContext};
use holdfast_proto::msg::{LogoffRequest, LogoffResponse};

use super::session_steps;

/// Ends the session, and waits for the storage steps that its requests have begun.
pub async fn handle(context: SessionContext, _request: LogoffRequest) -> HandlerResult {
    let node = &context.node;
    end_session(node, &context.session, SessionEndReason::LogOff).await;
    session_steps::wait(node, node.clock.boot(), |step| step.session == context.session.id).await?;
    Ok(HandlerResponse::success(LogoffResponse))
}
