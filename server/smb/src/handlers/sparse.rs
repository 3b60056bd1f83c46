//! Sparse files: FSCTL_SET_SPARSE, FSCTL_SET_ZERO_DATA and FSCTL_QUERY_ALLOCATED_RANGES ([MS-FSA]
//! 2.1.5.10.38, 2.1.5.10.39, 2.1.5.10.22).

use std::ops::Range;

use bytes::Bytes;
use holdfast_node::limits;
use holdfast_node::opens::gate::Io;
use holdfast_node::opens::{descriptors, gated_io};
use holdfast_node::request::{Failure, HandlerResult, RequestContext};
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
const ZERO_MAX: u64 = 64 << 20;

/// Marks a file as sparse, or removes the mark.
pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    let writes = AccessMask::WRITE_DATA | AccessMask::APPEND_DATA | AccessMask::WRITE_ATTRIBUTES;
    check(open, writes)?;
    let asked = SetSparse::decode(&request.input).map_err(|_| NtStatus::INVALID_PARAMETER)?;
    let file = descriptors::enter(&ctx.node, open, &Io::Other).await?;
    open.descriptor.note_listed();
    let mut done = file.set_sparse(asked.sparse).await;
    open.descriptor.note_changed(CompletionFilter::ATTRIBUTES);
    if open.stable_writes && done.is_ok() {
        done = file.sync().await;
    }
    file.leave().await?;
    done?;
    Ok(reply(open, request, Bytes::new()))
}

/// Lets a range of a file read as zeros.
pub(super) async fn zero(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    check(open, AccessMask::WRITE_DATA)?;
    let asked = SetZeroData::decode(&request.input).ok().and_then(SetZeroData::bytes);
    zero_range(ctx, open, asked.ok_or(NtStatus::INVALID_PARAMETER)?).await?;
    Ok(reply(open, request, Bytes::new()))
}

/// Lets a range of a file read as zeros, up to the file's end. Locks beyond the end do not matter.
pub(super) async fn zero_range(
    ctx: &RequestContext,
    open: &LocalOpen,
    mut left: Range<u64>,
) -> Result<(), Failure> {
    left.end = left.end.min(descriptors::look(&ctx.node, open).await?.len);
    while !left.is_empty() {
        let piece = left.start..left.end.min(left.start.saturating_add(ZERO_MAX));
        left.start = piece.end;
        let (file, broken) = gated_io::begin_io(ctx, open, &Io::Write(piece.clone())).await?;
        let mut done = held_times::keep(open, &*file, file.zero(piece)).await;
        if open.stable_writes && done.is_ok() {
            done = file.sync().await;
        }
        open.descriptor.note_change(open.stable_writes && done.is_ok());
        file.leave().await?;
        done?;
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
    check(open, AccessMask::READ_DATA)?;
    let asked = QueryAllocatedRanges::decode(&request.input).ok();
    let range = asked.and_then(|asked| asked.range.bytes()).ok_or(NtStatus::INVALID_PARAMETER)?;
    let room = request.max_output_response.min(limits::MAX_IO_SIZE) as usize / FILE_RANGE_SIZE;
    let file = descriptors::enter(&ctx.node, open, &Io::Other).await?;
    // One range more than fits shows whether the list is complete.
    let found = file.allocated_ranges(range, room + 1).await;
    file.leave().await?;
    let found = found?;
    let status = match found.len() {
        count if count <= room => NtStatus::SUCCESS,
        _ if room == 0 => return Err(NtStatus::BUFFER_TOO_SMALL.into()),
        _ => NtStatus::BUFFER_OVERFLOW,
    };
    let ranges = found.into_iter().take(room).map(FileRange::from).collect();
    Ok(reply(open, request, AllocatedRanges { ranges }.to_bytes()).with_status(status))
}

/// Checks that the open has any of these rights.
fn check(open: &LocalOpen, any: AccessMask) -> Result<(), NtStatus> {
    if open.directory {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if open.access.intersects(any) { Ok(()) } else { Err(NtStatus::ACCESS_DENIED) }
}
