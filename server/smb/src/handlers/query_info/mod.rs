//! QUERY_INFO ([MS-SMB2] 3.3.5.20).

mod extended_attributes;
mod file;
mod filesystem;
mod security;

use std::sync::Arc;

use bytes::Bytes;
pub use file::is_answered_by_entry;
pub(super) use filesystem::serial_number;
use holdfast_node::limits;
use holdfast_node::opens::descriptors;
use holdfast_node::opens::gate::Io;
use holdfast_node::request::{Failure, HandlerResult, Reply, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::{Fit, Information};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest, QueryInfoResponse};

/// The status, and the information as far as it fits into the client's buffer.
pub(super) struct Answer {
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
    let answer = match open.entry.as_ref().filter(|_| is_answered_by_entry(&request)) {
        Some(entry) => {
            let stat = descriptors::look(&ctx.node, &open).await?;
            file::answer_from_entry(&ctx, &open, stat, entry.ea_size, &request).await?
        }
        None => answer_from_storage(&ctx, &open, &request).await?,
    };
    let response = QueryInfoResponse { output: answer.output };
    Ok(Reply::success(response).with_status(answer.status))
}

async fn answer_from_storage(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &QueryInfoRequest,
) -> Result<Answer, Failure> {
    let file = descriptors::enter(&ctx.node, open, &Io::Other).await?;
    let answer = match request.info_type {
        InfoType::FILE => file::answer(ctx, open, &*file, request).await,
        InfoType::FILESYSTEM => filesystem::answer(ctx, open, request).await,
        InfoType::SECURITY => security::answer(open, &*file, request).await,
        // Quotas are not supported.
        InfoType::QUOTA => Err(NtStatus::NOT_SUPPORTED.into()),
        _ => Err(NtStatus::INVALID_PARAMETER.into()),
    };
    file.leave().await?;
    answer
}

/// Encodes as much of the information as the client's buffer has room for (3.3.5.20.1).
fn fit(information: &impl Information, request: &QueryInfoRequest) -> Result<Answer, Failure> {
    match information.fit(request.output_buffer_length as usize) {
        Fit::Whole(output) => Ok(Answer { status: NtStatus::SUCCESS, output }),
        Fit::Cut(output) => Ok(Answer { status: NtStatus::BUFFER_OVERFLOW, output }),
        Fit::TooSmall => Err(Failure::info_length_mismatch()),
    }
}
