//! ECHO ([MS-SMB2] 3.3.5.17).

use holdfast_node::request::{ConnectionContext, HandlerResponse, HandlerResult};
use holdfast_proto::msg::{EchoRequest, EchoResponse};

/// Serves an ECHO.
pub async fn handle(_context: ConnectionContext, _request: EchoRequest) -> HandlerResult {
    Ok(HandlerResponse::success(EchoResponse))
}
