//! Sparse files: FSCTL_SET_SPARSE, FSCTL_SET_ZERO_DATA and FSCTL_QUERY_ALLOCATED_RANGES ([MS-FSA]
//! 2.1.5.10.38, 2.1.5.10.39, 2.1.5.10.22).

use std::ops::Range;

use bytes::Bytes;
use holdfast_node::gate::IoKind;
use holdfast_node::limits;
use holdfast_node::opens::{file_access, gated_io};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::file_range::FILE_RANGE_SIZE;
use holdfast_proto::fsctl::{
    AllocatedRanges, FileRange, FsctlPayload, QueryAllocatedRanges, SetSparse, SetZeroData,
};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, CompletionFilter};

use super::held_times;
use super::ioctl::reply;

/// Maximum number of bytes that are zeroed at once ([MS-FSA] 2.1.5.10.39), so that other requests
/// for the file need not wait for the whole range.
const ZERO_CHUNK_MAX: u64 = 64 << 20;

/// Sets or clears the sparse attribute of a file.
pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    let writes = AccessMask::WRITE_DATA | AccessMask::APPEND_DATA | AccessMask::WRITE_ATTRIBUTES;
    check_access(open, writes)?;
    let requested = SetSparse::decode(&request.input).map_err(|_| NtStatus::INVALID_PARAMETER)?;
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    open.descriptor.mark_listing_stale();
    let mut result = file.set_sparse(requested.sparse).await;
    open.descriptor.record_changes(CompletionFilter::ATTRIBUTES);
    if open.stable_writes && result.is_ok() {
        result = file.sync().await;
    }
    file.leave().await?;
    result?;
    Ok(reply(open, request, Bytes::new()))
}

/// Lets a range of a file read as zeros.
pub(super) async fn zero(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    check_access(open, AccessMask::WRITE_DATA)?;
    let requested = SetZeroData::decode(&request.input).ok().and_then(SetZeroData::bytes);
    zero_range(ctx, open, requested.ok_or(NtStatus::INVALID_PARAMETER)?).await?;
    Ok(reply(open, request, Bytes::new()))
}

/// Lets a range of a file read as zeros, up to the file's end. Locks beyond the end do not matter.
pub(super) async fn zero_range(
    ctx: &RequestContext,
    open: &LocalOpen,
    mut remaining: Range<u64>,
) -> Result<(), RequestFailure> {
    remaining.end = remaining.end.min(file_access::stat(&ctx.node, open).await?.len);
    while !remaining.is_empty() {
        let piece =
            remaining.start..remaining.end.min(remaining.start.saturating_add(ZERO_CHUNK_MAX));
        remaining.start = piece.end;
        let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(piece.clone())).await?;
        let mut result = held_times::preserve_during(open, &file, file.zero_range(piece)).await;
        if open.stable_writes && result.is_ok() {
            result = file.sync().await;
        }
        open.descriptor.record_data_change(open.stable_writes && result.is_ok());
        file.leave().await?;
        result?;
        broken.wait_until_breaks_sent(ctx).await;
    }
    Ok(())
}

/// Returns which ranges of a file occupy space.
pub(super) async fn allocated_ranges(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    check_access(open, AccessMask::READ_DATA)?;
    let requested = QueryAllocatedRanges::decode(&request.input).ok();
    let range = requested
        .and_then(|requested| requested.range.bytes())
        .ok_or(NtStatus::INVALID_PARAMETER)?;
    let capacity = request.max_output_response.min(limits::MAX_IO_SIZE) as usize / FILE_RANGE_SIZE;
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    // One range more than fits shows whether the list is complete.
    let found = file.allocated_ranges(range, capacity + 1).await;
    file.leave().await?;
    let found = found?;
    let status = match found.len() {
        count if count <= capacity => NtStatus::SUCCESS,
        _ if capacity == 0 => return Err(NtStatus::BUFFER_TOO_SMALL.into()),
        _ => NtStatus::BUFFER_OVERFLOW,
    };
    let ranges = found.into_iter().take(capacity).map(FileRange::from).collect();
    Ok(reply(open, request, AllocatedRanges { ranges }.to_bytes()).with_status(status))
}

/// Checks that the open has any of these rights.
fn check_access(open: &LocalOpen, any_of: AccessMask) -> Result<(), NtStatus> {
    if open.directory {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if open.access.intersects(any_of) { Ok(()) } else { Err(NtStatus::ACCESS_DENIED) }
}
