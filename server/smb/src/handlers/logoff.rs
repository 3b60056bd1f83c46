//! LOGOFF ([MS-SMB2] 3.3.5.6): the session ends; its durable opens stay for their client.

use holdfast_cluster::command::SessionEndReason;
use holdfast_node::request::{HandlerResponse, HandlerResult, SessionContext};
use holdfast_node::session::end_session;
use holdfast_proto::msg::{LogoffRequest, LogoffResponse};

/// Ends the session.
pub async fn handle(context: SessionContext, _request: LogoffRequest) -> HandlerResult {
    end_session(&context.node, &context.session, SessionEndReason::LogOff).await;
    Ok(HandlerResponse::success(LogoffResponse))
}
