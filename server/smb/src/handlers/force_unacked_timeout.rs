//! FSCTL_SMBTORTURE_FORCE_UNACKED_TIMEOUT: lets Samba's tests simulate a failed channel without a
//! packet filter. The request needs no session.

use holdfast_node::request::{ConnectionContext, HandlerResponse, HandlerResult};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::ioctl::{IoctlRequest, IoctlResponse};

/// Treats the connection as one on which nothing arrives.
pub async fn handle(context: ConnectionContext, request: IoctlRequest) -> HandlerResult {
    if !request.input.is_empty() {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    context.connection.unacked_timeout.force();
    let ctl_code = request.ctl_code;
    let file_id = request.file_id;
    Ok(HandlerResponse::success(IoctlResponse { ctl_code, file_id, ..IoctlResponse::default() }))
}
