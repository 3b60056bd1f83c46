//! Server-side copies ([MS-SMB2] 3.3.5.15.5, 3.3.5.15.6): a client names an open by its key, and
//! the server copies ranges of it to another open.

use std::ops::Range;
use std::sync::Arc;

use holdfast_node::gate::IoKind;
use holdfast_node::limits;
use holdfast_node::opens::{file_access, gated_io, syncs};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{
    CtlCode, FsctlPayload, SrvCopychunk, SrvCopychunkCopy, SrvCopychunkResponse,
    SrvRequestResumeKeyResponse,
};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, OpenId};

use super::ioctl::reply;
use super::write::{END_OF_FILE_OFFSET, WriteStability, may_overwrite, write_or_append};
use super::{held_times, whole_file_copy};

/// Returns the key of an open. It is the open's number in the cluster, so it is valid as long as
/// the open exists, whichever node serves it.
pub(super) fn resume_key(open: &LocalOpen, request: &IoctlRequest) -> HandlerResult {
    let mut response = SrvRequestResumeKeyResponse::default();
    response.resume_key[..8].copy_from_slice(&open.open_ref.open.0.to_le_bytes());
    let output = response.to_bytes();
    if output.len() > request.max_output_response as usize {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    Ok(reply(open, request, output))
}

/// The open with this key, if it belongs to the session.
fn source(ctx: &RequestContext, key: &[u8; 24]) -> Option<Arc<LocalOpen>> {
    let (number, rest) = key.split_first_chunk()?;
    rest.iter().all(|byte| *byte == 0).then_some(())?;
    let open = ctx.node.cluster.state().open(OpenId(u64::from_le_bytes(*number)))?.open_ref();
    ctx.session.file_open(open)
}

/// Copies ranges one after the other, and reports how much was copied.
pub(super) async fn copy(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    let respond = |status: NtStatus, response: SrvCopychunkResponse| {
        Ok(reply(open, request, response.to_bytes()).with_status(status))
    };
    if (request.max_output_response as usize) < SrvCopychunkResponse::default().to_bytes().len() {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let requested = SrvCopychunkCopy::decode(&request.input).ok().filter(is_within_limits);
    let Some(requested) = requested else {
        // The response contains the limits (3.3.5.15.6.2).
        let limits = SrvCopychunkResponse {
            chunks_written: limits::COPY_CHUNKS_MAX,
            chunk_bytes_written: limits::COPY_CHUNK_MAX,
            total_bytes_written: limits::COPY_MAX,
        };
        return respond(NtStatus::INVALID_PARAMETER, limits);
    };
    let source = source(ctx, &requested.source_key).ok_or(NtStatus::OBJECT_NAME_NOT_FOUND)?;
    check_access(&source, open, request.ctl_code)?;
    let mut response = SrvCopychunkResponse::default();
    if requested.chunks.is_empty() && ctx.session.has_negotiated_aapl() {
        let size = Box::pin(whole_file_copy::copy(ctx, &source, open)).await?;
        response.total_bytes_written = u32::try_from(size).unwrap_or(u32::MAX);
        return respond(NtStatus::SUCCESS, response);
    }
    let mut copied = Ok(());
    for chunk in &requested.chunks {
        copied = copy_chunk(ctx, &source, open, chunk).await;
        if copied.is_err() {
            break;
        }
        response.chunks_written += 1;
        response.total_bytes_written += chunk.length;
    }
    if open.stable_writes && response.chunks_written > 0 {
        syncs::flush(&ctx.node, open).await?;
    }
    match copied {
        Ok(()) => respond(NtStatus::SUCCESS, response),
        Err(RequestFailure::Status { status, .. }) => respond(status, response),
        Err(failure) => Err(failure),
    }
}

fn is_within_limits(requested: &SrvCopychunkCopy) -> bool {
    let fits = |chunk: &SrvCopychunk| {
        let target = chunk.target_offset;
        (1..=limits::COPY_CHUNK_MAX).contains(&chunk.length)
            && (i64::try_from(target).is_ok() || target == END_OF_FILE_OFFSET)
    };
    let total: u64 = requested.chunks.iter().map(|chunk| u64::from(chunk.length)).sum();
    requested.chunks.len() <= limits::COPY_CHUNKS_MAX as usize
        && requested.chunks.iter().all(fits)
        && total <= u64::from(limits::COPY_MAX)
}

fn check_access(source: &LocalOpen, open: &LocalOpen, code: CtlCode) -> Result<(), NtStatus> {
    if source.directory || open.directory {
        return Err(NtStatus::INVALID_DEVICE_REQUEST);
    }
    let reads = source.access.intersects(AccessMask::READ_DATA | AccessMask::EXECUTE);
    let writes = open.access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA);
    let may_read_target =
        code == CtlCode::SRV_COPYCHUNK_WRITE || open.access.contains(AccessMask::READ_DATA);
    if reads && writes && may_read_target { Ok(()) } else { Err(NtStatus::ACCESS_DENIED) }
}

/// Splits a long copy into offsets and lengths, so that locks and leases wait for no more than they
/// do for a WRITE.
pub(super) fn pieces(range: Range<u64>) -> impl Iterator<Item = (u64, u32)> {
    let end = range.end;
    let piece = move |offset: u64| (offset, (end - offset).min(limits::MAX_IO_SIZE.into()) as u32);
    range.step_by(limits::MAX_IO_SIZE as usize).map(piece)
}

/// Copies one range. It is reported as copied only if all of it was. The storage does the copy
/// itself if it can.
pub(super) async fn copy_chunk(
    ctx: &RequestContext,
    source: &LocalOpen,
    open: &LocalOpen,
    chunk: &SrvCopychunk,
) -> Result<(), RequestFailure> {
    let length = u64::from(chunk.length);
    let end = |offset: u64| {
        let end = offset.checked_add(length).filter(|end| i64::try_from(*end).is_ok());
        end.ok_or(NtStatus::INVALID_PARAMETER)
    };
    let range = chunk.source_offset..end(chunk.source_offset)?;
    let (from, _) = gated_io::begin_io(ctx, source, &IoKind::Read(range.clone())).await?;
    let stat = from.stat().await;
    from.leave().await?;
    if stat?.len < range.end {
        return Err(NtStatus::INVALID_VIEW_SIZE.into());
    }
    if chunk.target_offset != END_OF_FILE_OFFSET && may_overwrite(open) {
        let target = chunk.target_offset..end(chunk.target_offset)?;
        let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(target)).await?;
        let done =
            match file_access::try_enter_nested(&ctx.node, source, &IoKind::Read(range.clone())) {
                Ok(Some(from)) => {
                    let copy = file.copy_from(&*from, range.start, chunk.target_offset, length);
                    held_times::preserve_during(open, &file, copy).await
                }
                // The code below waits for the source, and reports its errors.
                Ok(None) | Err(_) => Ok(false),
            };
        open.descriptor.record_data_change(false);
        file.leave().await?;
        broken.wait_until_breaks_sent(ctx).await;
        if done? {
            return Ok(());
        }
    }
    let (from, _) = gated_io::begin_io(ctx, source, &IoKind::Read(range.clone())).await?;
    let data = from.read_at(range.start, chunk.length).await;
    from.leave().await?;
    let data = data?;
    if data.len() as u64 != length {
        return Err(NtStatus::INVALID_VIEW_SIZE.into());
    }
    write_or_append(ctx, open, chunk.target_offset, data, WriteStability::Deferred).await.map(drop)
}
