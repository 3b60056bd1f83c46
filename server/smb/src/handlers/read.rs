//! READ ([MS-SMB2] 3.3.5.12).

use std::sync::Arc;

use holdfast_node::gate::IoKind;
use holdfast_node::limits;
use holdfast_node::opens::gated_io;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::read::{Channel, ReadRequest, ReadResponse};
use holdfast_proto::types::AccessMask;

/// Serves a READ of a file.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: ReadRequest,
) -> HandlerResult {
    let end = check(&open, &request)?;
    let (file, _) = gated_io::begin_io(&ctx, &open, &IoKind::Read(request.offset..end)).await?;
    let read = match open.is_unbuffered() {
        true => file.read_unbuffered(request.offset, request.length).await,
        false => file.read_at(request.offset, request.length).await,
    };
    file.leave().await?;
    let data = read?;
    if (data.is_empty() && request.length > 0) || data.len() < request.minimum_count as usize {
        return Err(NtStatus::END_OF_FILE.into());
    }
    open.state.lock().position = request.offset + data.len() as u64;
    let response = ReadResponse { data, ..ReadResponse::default() };
    Ok(HandlerResponse::success(response))
}

/// Checks a READ, and returns the end of its range.
fn check(open: &LocalOpen, request: &ReadRequest) -> Result<u64, NtStatus> {
    if request.length > limits::MAX_IO_SIZE || request.channel != Channel::NONE {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if open.directory {
        return Err(NtStatus::INVALID_DEVICE_REQUEST);
    }
    if !open.access.intersects(AccessMask::READ_DATA | AccessMask::EXECUTE) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    check_range(request.offset, u64::from(request.length))
}

/// Returns the end of a range. The storage uses signed offsets, which limit it.
///
/// NTFS refuses unbuffered I/O that is not aligned to sectors ([MS-FSA] 2.1.5.3). Here it is
/// accepted: Linux clients open with NO_INTERMEDIATE_BUFFERING for O_DIRECT, send such ranges, and
/// lose the data if they are refused.
pub(super) fn check_range(offset: u64, length: u64) -> Result<u64, NtStatus> {
    let end = offset.checked_add(length).filter(|end| *end <= i64::MAX as u64);
    end.ok_or(NtStatus::INVALID_PARAMETER)
}
