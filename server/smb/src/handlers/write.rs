//! WRITE ([MS-SMB2] 3.3.5.13).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_node::caching::barrier;
use holdfast_node::change_notify;
use holdfast_node::gate::IoKind;
use holdfast_node::limits;
use holdfast_node::opens::{file_access, gated_io, syncs};
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::write::{Channel, WriteFlags, WriteRequest, WriteResponse};
use holdfast_proto::types::{AccessMask, CreateOptions, Dialect, ShareAccess};
use holdfast_vfs::VfsError;

use super::held_times;
use super::read::check_range;
use super::set_info::open_mode;

/// Offset that stands for the end of the file ([MS-FSA] 2.1.5.4).
pub(super) const END_OF_FILE_OFFSET: u64 = u64::MAX;

/// Maximum offset of the data in the message (3.3.5.13).
const DATA_OFFSET_MAX: u16 = 0x100;

/// When written data has to be on stable storage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteStability {
    /// Before the write returns.
    Immediate,
    /// Only after a later sync.
    Deferred,
}

/// Serves a WRITE to a file.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: WriteRequest,
) -> HandlerResult {
    let dialect = ctx.session.security.terms().dialect;
    check(&open, &request, dialect)?;
    if request.data.is_empty() {
        return write_nothing(&ctx, &open, request.offset).await;
    }
    let length = request.data.len() as u64;
    let write_through = flags_of(&request, dialect).contains(WriteFlags::WRITE_THROUGH);
    let stable = open.stable_writes;
    let stability = if stable { WriteStability::Immediate } else { WriteStability::Deferred };
    let written = write_or_append(&ctx, &open, request.offset, request.data, stability).await;
    change_notify::schedule_report(&ctx.node, &open);
    let offset = written?;
    if !stable
        && (write_through || open_mode::current_mode(&open).contains(CreateOptions::WRITE_THROUGH))
    {
        // This also syncs everything that was written before. That may take long, so locks and
        // leases do not wait for it.
        syncs::flush(&ctx.node, &open).await?;
    }
    open.state.lock().position = offset + length;
    let response = WriteResponse { count: length as u32, ..WriteResponse::default() };
    Ok(HandlerResponse::success(response))
}

/// [MS-FSA] 2.1.5.4: a write of no bytes succeeds before leases and locks are looked at, and changes nothing.
async fn write_nothing(ctx: &RequestContext, open: &LocalOpen, offset: u64) -> HandlerResult {
    if offset != END_OF_FILE_OFFSET {
        check_range(offset, 0)?;
    }
    // Only the open's owner may answer for it.
    let permit = ctx.node.gate.enter(open.open_ref, open.file, &IoKind::Other).await?;
    ctx.node.gate.leave(permit).await?;
    Ok(HandlerResponse::success(WriteResponse::default()))
}

/// Checks channel and data offset of a WRITE to a file or a pipe.
pub(crate) fn check_offset_and_channel(request: &WriteRequest) -> Result<(), NtStatus> {
    if request.channel != Channel::NONE || request.data_offset > DATA_OFFSET_MAX {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    Ok(())
}

/// The flags that the connection's dialect has (2.2.21). Others are ignored.
fn flags_of(request: &WriteRequest, dialect: Dialect) -> WriteFlags {
    match dialect {
        Dialect::SMB_2_0_2 => WriteFlags::NONE,
        Dialect::SMB_2_1 | Dialect::SMB_3_0 => request.flags.without(WriteFlags::WRITE_UNBUFFERED),
        _ => request.flags,
    }
}

fn check(open: &LocalOpen, request: &WriteRequest, dialect: Dialect) -> Result<(), NtStatus> {
    check_offset_and_channel(request)?;
    if request.data.len() > limits::MAX_IO_SIZE as usize {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    // 3.3.5.13: write-through needs an unbuffered WRITE. Before 3.0.2 there was no flag for that.
    let write_through = request.flags.contains(WriteFlags::WRITE_THROUGH);
    let unbuffered = request.flags.contains(WriteFlags::WRITE_UNBUFFERED) || open.is_unbuffered();
    if dialect >= Dialect::SMB_3_0_2 && write_through && !unbuffered {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    if open.directory {
        return Err(NtStatus::INVALID_DEVICE_REQUEST);
    }
    if !open.access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    Ok(())
}

/// Writes at the client's offset, which may be [`END_OF_FILE_OFFSET`]. Returns the offset that was
/// used.
pub(super) async fn write_or_append(
    ctx: &RequestContext,
    open: &LocalOpen,
    offset: u64,
    data: Bytes,
    stability: WriteStability,
) -> Result<u64, RequestFailure> {
    let stable = stability == WriteStability::Immediate;
    if offset == END_OF_FILE_OFFSET {
        return append(ctx, open, data, stable).await;
    }
    let end = check_range(offset, data.len() as u64)?;
    if may_overwrite(open) {
        write_range(ctx, open, offset..end, data, stable).await?;
        return Ok(offset);
    }
    loop {
        let len = file_access::stat(&ctx.node, open).await?.len;
        if len == offset {
            match append_at(ctx, open, offset..end, data.clone(), stable).await? {
                Some(offset) => return Ok(offset),
                None => continue,
            }
        }
        if len > offset && !preserves_existing_data(ctx, open, offset..end.min(len), &data).await? {
            return Err(NtStatus::ACCESS_DENIED.into());
        }
        write_range(ctx, open, offset..end, data, stable).await?;
        return Ok(offset);
    }
}

/// 3.3.5.13: whether the data changes nothing that exists, for a client that may only append. If
/// several appends are in flight, the later one may come first and leave zeros before it. A
/// repeated append finds its own data.
async fn preserves_existing_data(
    ctx: &RequestContext,
    open: &LocalOpen,
    existing_range: Range<u64>,
    data: &[u8],
) -> Result<bool, RequestFailure> {
    let start = existing_range.start;
    let length = (existing_range.end - existing_range.start) as u32;
    let (file, _) = gated_io::begin_io(ctx, open, &IoKind::Read(existing_range)).await?;
    let existing = file.read_at(start, length).await;
    file.leave().await?;
    Ok(existing?.iter().zip(data).all(|(existing, new)| *existing == 0 || existing == new))
}

/// False for an open that may only append.
pub(super) fn may_overwrite(open: &LocalOpen) -> bool {
    open.access.contains(AccessMask::WRITE_DATA)
}

/// Writes a range that was checked before.
async fn write_range(
    ctx: &RequestContext,
    open: &LocalOpen,
    range: Range<u64>,
    data: Bytes,
    stable: bool,
) -> Result<(), RequestFailure> {
    let offset = range.start;
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(range)).await?;
    let is_sole_writer = !open.share_access.contains(ShareAccess::WRITE);
    let write = match stable && open.is_unbuffered() && is_sole_writer {
        true => file.write_unbuffered(offset, data),
        false => file.write_at(offset, data, stable),
    };
    let written = held_times::preserve_during_write(open, &file, write).await;
    open.descriptor.record_data_change(stable && written.is_ok());
    file.leave().await?;
    written?;
    broken.wait_until_breaks_sent(ctx).await;
    Ok(())
}

/// Writes at the end of the file, and returns the offset. The end is determined after the gate has
/// let the bytes pass, so that simultaneous appends do not overlap.
async fn append(
    ctx: &RequestContext,
    open: &LocalOpen,
    data: Bytes,
    stable: bool,
) -> Result<u64, RequestFailure> {
    let mut locked_offset = None;
    loop {
        let offset = file_access::stat(&ctx.node, open).await?.len;
        if locked_offset.take() == Some(offset) {
            return Err(NtStatus::FILE_LOCK_CONFLICT.into());
        }
        let end = check_range(offset, data.len() as u64)?;
        match append_at(ctx, open, offset..end, data.clone(), stable).await {
            Ok(Some(offset)) => return Ok(offset),
            Ok(None) => {}
            // The conflict counts only if the end has not moved while the request waited. A change that the lock itself
            // still waits for can move it too.
            Err(RequestFailure::Status { status: NtStatus::FILE_LOCK_CONFLICT, .. }) => {
                Box::pin(barrier::wait_for_earlier_grants(ctx, open.file)).await?;
                locked_offset = Some(offset);
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Writes a range that begins at the end of the file. None if the end has moved.
async fn append_at(
    ctx: &RequestContext,
    open: &LocalOpen,
    range: Range<u64>,
    data: Bytes,
    stable: bool,
) -> Result<Option<u64>, RequestFailure> {
    let offset = range.start;
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(range)).await?;
    let written =
        held_times::preserve_during_write(open, &file, file.append_at(offset, data, stable)).await;
    open.descriptor.record_data_change(stable && written.is_ok());
    file.leave().await?;
    let offset = match written {
        Err(VfsError::EndMoved) => None,
        written => Some(written?),
    };
    broken.wait_until_breaks_sent(ctx).await;
    Ok(offset)
}
