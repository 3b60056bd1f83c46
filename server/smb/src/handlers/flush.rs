//! FLUSH ([MS-SMB2] 3.3.5.11).

use std::sync::Arc;

use holdfast_node::opens::syncs;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::flush::{FlushRequest, FlushResponse};
use holdfast_proto::types::AccessMask;

/// Serves a FLUSH of a file or directory.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    _request: FlushRequest,
) -> HandlerResult {
    if !open.access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    syncs::flush(&ctx.node, &open).await?;
    Ok(HandlerResponse::success(FlushResponse))
}
