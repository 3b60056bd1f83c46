//! Offloaded copies: FSCTL_OFFLOAD_READ and FSCTL_OFFLOAD_WRITE ([MS-FSA] 2.1.5.10.20, 2.1.5.10.21).
//!
//! Only volumes that clone blocks issue tokens. Elsewhere a token would cost a second copy, and
//! clients do better with FSCTL_SRV_COPYCHUNK. Every volume accepts tokens.

use std::ops::Range;
use std::time::Duration;

use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::FileGuard;
use holdfast_node::opens::{gated_io, syncs};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_node::{limits, offload_tokens};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{
    FsctlPayload, OffloadRead, OffloadReadOutput, OffloadToken, OffloadWrite, OffloadWriteOutput,
    RangeToken,
};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, FileAttributes};
use holdfast_proto::wire::DecodeError;
use holdfast_vfs::{FileKind, FileStat, VfsError, VfsFile};

use super::duplicate_extents::require_block_cloning;
use super::ioctl::reply;
use super::query_info::LOGICAL_SECTOR;
use super::read::check_range;
use super::server_copy::pieces;
use super::write::{WriteStability, write_or_append};
use super::{held_times, sparse};

const SECTOR: u64 = LOGICAL_SECTOR as u64;

/// Returns a token for the data that a range has now.
pub(super) async fn read(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    require_block_cloning(ctx)?;
    if !open.access.contains(AccessMask::READ_DATA) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let requested: OffloadRead = parse(request, OffloadReadOutput::SIZE)?;
    let range = served_range(requested.offset, requested.length)?;
    if range.is_empty() {
        let nothing = OffloadReadOutput {
            all_zero_beyond: false,
            transfer_length: 0,
            token: OffloadToken::Zero,
        };
        return Ok(reply(open, request, nothing.to_bytes()));
    }
    let lifetime = Duration::from_millis(requested.lifetime_millis.into());
    let (file, _) = gated_io::begin_io(ctx, open, &IoKind::Read(range.clone())).await?;
    let output = issue_token(ctx, &file, range, lifetime).await;
    file.leave().await?;
    Ok(reply(open, request, output?.to_bytes()))
}

async fn issue_token(
    ctx: &RequestContext,
    file: &FileGuard<'_>,
    range: Range<u64>,
    lifetime: Duration,
) -> Result<OffloadReadOutput, RequestFailure> {
    let unsupported = NtStatus::OFFLOAD_READ_FILE_NOT_SUPPORTED;
    let stat = file.stat().await?;
    let existing = existing_part(&range, &stat, unsupported)?;
    match offload_tokens::issue(&ctx.node, &ctx.session.sid, &**file, file, existing, lifetime)
        .await
    {
        Ok(token) => Ok(OffloadReadOutput {
            all_zero_beyond: range.end > stat.len,
            transfer_length: token.length.next_multiple_of(SECTOR),
            token: OffloadToken::Range(token),
        }),
        Err(VfsError::NotSupported | VfsError::ReadOnly) => Err(unsupported.into()),
        Err(VfsError::NoSpace | VfsError::QuotaExceeded) => {
            Err(NtStatus::INSUFFICIENT_RESOURCES.into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Writes the data of a token, up to the end of the file.
pub(super) async fn write(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    if !open.access.contains(AccessMask::WRITE_DATA) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let requested: OffloadWrite = parse(request, OffloadWriteOutput::SIZE)?;
    let range = served_range(requested.offset, requested.length)?;
    if !requested.transfer_offset.is_multiple_of(SECTOR) {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    if range.is_empty() {
        return Ok(reply(open, request, OffloadWriteOutput { length_written: 0 }.to_bytes()));
    }
    // A lock anywhere in the range refuses the request before its first piece is written.
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(range.clone())).await?;
    let stat = file.stat().await;
    file.leave().await?;
    broken.wait_until_breaks_sent(ctx).await;
    let target = written_part(&range, stat?, &requested)?;
    let written = match &requested.token {
        OffloadToken::Zero => {
            sparse::zero_range(ctx, open, target.clone()).await?;
            target.end - target.start
        }
        OffloadToken::Range(token) => {
            write_token(ctx, open, target, token, requested.transfer_offset).await?
        }
        OffloadToken::Foreign => return Err(NtStatus::INVALID_TOKEN.into()),
    };
    let output = OffloadWriteOutput { length_written: written.next_multiple_of(SECTOR) };
    Ok(reply(open, request, output.to_bytes()))
}

/// The part of a range that a token may fill. An empty file grows to the token's data: [MS-FSA] demands END_OF_FILE,
/// but Microsoft's test of storage for Hyper-V relies on the copy.
fn written_part(
    range: &Range<u64>,
    mut stat: FileStat,
    requested: &OffloadWrite,
) -> Result<Range<u64>, NtStatus> {
    if let OffloadToken::Range(token) = &requested.token
        && stat.len == 0
        && range.start == 0
    {
        stat.len = token.length.saturating_sub(requested.transfer_offset);
    }
    existing_part(range, &stat, NtStatus::OFFLOAD_WRITE_FILE_NOT_SUPPORTED)
}

/// Fills `target` as far as the token's data reaches, and returns the number of bytes.
async fn write_token(
    ctx: &RequestContext,
    open: &LocalOpen,
    target: Range<u64>,
    token: &RangeToken,
    transfer_offset: u64,
) -> Result<u64, RequestFailure> {
    let permit = ctx.node.gate.enter_for_lookup().await?;
    let clone = offload_tokens::redeem(&ctx.node, &ctx.session.sid, token, &permit).await?;
    drop(permit);
    let clone = clone.ok_or(NtStatus::INVALID_TOKEN)?;
    if transfer_offset >= token.length {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let length = (token.length - transfer_offset).min(target.end - target.start);
    for (done, piece_length) in pieces(0..length) {
        let from = token.offset + transfer_offset + done;
        copy_piece(ctx, open, &*clone, from, target.start + done, piece_length).await?;
    }
    let data_end = target.start + length;
    let padding = data_end..data_end.next_multiple_of(SECTOR).min(target.end);
    if !padding.is_empty() {
        match sparse::zero_range(ctx, open, padding.clone()).await {
            // The zeros complete the sector that was just written, so they can be written like its data.
            Err(RequestFailure::Status { status: NtStatus::NOT_SUPPORTED, .. }) => {
                let zeros = vec![0; (padding.end - padding.start) as usize].into();
                write_or_append(ctx, open, padding.start, zeros, WriteStability::Deferred).await?;
            }
            result => result?,
        }
    }
    if open.stable_writes {
        syncs::flush(&ctx.node, open).await?;
    }
    Ok(length)
}

async fn copy_piece(
    ctx: &RequestContext,
    open: &LocalOpen,
    clone: &dyn VfsFile,
    from: u64,
    to: u64,
    length: u32,
) -> Result<(), RequestFailure> {
    let target = to..to + u64::from(length);
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(target)).await?;
    let copy = file.copy_from(clone, from, to, length.into());
    let is_copied = held_times::preserve_during(open, &file, copy).await;
    open.descriptor.record_data_change(false);
    file.leave().await?;
    broken.wait_until_breaks_sent(ctx).await;
    if is_copied? {
        return Ok(());
    }
    // The target is a stream, or on another file system.
    let permit = ctx.node.gate.enter_for_lookup().await?;
    let data = clone.read_at(from, length).await?;
    drop(permit);
    if data.len() != length as usize {
        return Err(NtStatus::INVALID_TOKEN.into());
    }
    write_or_append(ctx, open, to, data, WriteStability::Deferred).await.map(drop)
}

fn parse<P: FsctlPayload>(request: &IoctlRequest, output_size: u32) -> Result<P, NtStatus> {
    if request.max_output_response < output_size {
        return Err(NtStatus::BUFFER_TOO_SMALL);
    }
    P::decode(&request.input).map_err(|error| match error {
        DecodeError::Truncated => NtStatus::BUFFER_TOO_SMALL,
        _ => NtStatus::INVALID_PARAMETER,
    })
}

/// Checks a requested range, and shortens it to what one request serves.
fn served_range(offset: u64, length: u64) -> Result<Range<u64>, NtStatus> {
    check_range(offset, length)?;
    if !offset.is_multiple_of(SECTOR) || !length.is_multiple_of(SECTOR) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    Ok(offset..offset + length.min(limits::OFFLOAD_LENGTH_MAX))
}

/// The part of a range before the end of the file. Directories and sparse files are `unsupported`.
fn existing_part(
    range: &Range<u64>,
    stat: &FileStat,
    unsupported: NtStatus,
) -> Result<Range<u64>, NtStatus> {
    if stat.kind != FileKind::File || stat.attributes.contains(FileAttributes::SPARSE_FILE) {
        return Err(unsupported);
    }
    if range.start >= stat.len {
        return Err(NtStatus::END_OF_FILE);
    }
    Ok(range.start..range.end.min(stat.len))
}
