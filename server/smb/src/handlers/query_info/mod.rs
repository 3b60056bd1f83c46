//! QUERY_INFO ([MS-SMB2] 3.3.5.20).

mod extended_attributes;
mod file;
mod filesystem;
mod link_count;
mod security;

use std::sync::Arc;

use bytes::Bytes;
pub(super) use file::client_path;
pub use file::needs_only_entry;
pub(super) use filesystem::{LOGICAL_SECTOR, serial_number};
use holdfast_node::gate::IoKind;
use holdfast_node::limits;
use holdfast_node::opens::file_access;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::{Fit, Information};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest, QueryInfoResponse};

/// The status, and the information as far as it fits into the client's buffer.
pub(super) struct QueryOutput {
    status: NtStatus,
    output: Bytes,
}

/// Serves a QUERY_INFO of a file or directory.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: QueryInfoRequest,
) -> HandlerResult {
    if request.output_buffer_length > limits::MAX_IO_SIZE {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let result = match needs_only_entry(&request) {
        true => file::query_entry(&ctx, &open, &request).await?,
        false => query_storage(&ctx, &open, &request).await?,
    };
    let response = QueryInfoResponse { output: result.output };
    Ok(HandlerResponse::success(response).with_status(result.status))
}

async fn query_storage(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let result = match request.info_type {
        InfoType::FILE => file::query_descriptor(open, &*file, request).await,
        InfoType::FILESYSTEM => filesystem::query(ctx, open, request).await,
        InfoType::SECURITY => security::query(ctx, open, &*file, request).await,
        // Quotas are not supported.
        InfoType::QUOTA => Err(NtStatus::NOT_SUPPORTED.into()),
        _ => Err(NtStatus::INVALID_PARAMETER.into()),
    };
    file.leave().await?;
    result
}

/// Encodes as much of the information as the client's buffer has room for (3.3.5.20.1).
fn encode_within_buffer(
    information: &impl Information,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    match information.fit(request.output_buffer_length as usize) {
        Fit::Whole(output) => Ok(QueryOutput { status: NtStatus::SUCCESS, output }),
        Fit::Cut(output) => Ok(QueryOutput { status: NtStatus::BUFFER_OVERFLOW, output }),
        Fit::TooSmall => Err(RequestFailure::info_length_mismatch()),
    }
}
