//! FSCTL_DUPLICATE_EXTENTS_TO_FILE and its extended form ([MS-FSA] 2.1.5.10.4, 2.1.5.10.5): makes a
//! range of one file a range of another without a copy, if the storage can share blocks.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::{self, FileGuard};
use holdfast_node::opens::gated_io::{self, PendingBreaks};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CtlCode, DuplicateExtents, DuplicateExtentsEx, FsctlPayload};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, FileAttributes};
use holdfast_proto::wire::DecodeError;
use holdfast_vfs::FileStat;

use super::held_times;
use super::ioctl::reply;

/// How often the source is opened. Its descriptor can be evicted while the target waits at the gate.
const SOURCE_OPEN_ATTEMPTS: usize = 8;

pub(super) async fn handle(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    require_block_cloning(ctx)?;
    let DuplicateExtentsEx { extents: requested, source_atomic } = parse(request)?;
    let cluster_size = u64::from(cluster_size(ctx).await?);
    if [requested.source_offset, requested.target_offset]
        .iter()
        .any(|offset| offset % cluster_size != 0)
    {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    if requested.byte_count == 0 {
        return Ok(reply(open, request, Bytes::new()));
    }
    let source = source(ctx, &requested).ok_or(NtStatus::INVALID_HANDLE)?;
    check_access(&source, open)?;
    let from = file_access::stat(&ctx.node, &source).await?;
    let to = file_access::stat(&ctx.node, open).await?;
    let length = length(&requested, cluster_size, &from, &to)?;
    let (file, source_file, broken) = enter_both(ctx, &source, open).await?;
    let DuplicateExtents { source_offset, target_offset, .. } = requested;
    let share_blocks = match source_atomic {
        true => file.copy_from_or_undo(&*source_file, source_offset, target_offset, length),
        false => file.copy_from(&*source_file, source_offset, target_offset, length),
    };
    let done = held_times::preserve_during(open, &file, share_blocks).await;
    drop(source_file);
    open.descriptor.record_data_change(false);
    let synced = if open.stable_writes { file.sync().await } else { Ok(()) };
    file.leave().await?;
    broken.wait_until_breaks_sent(ctx).await;
    if !done? {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    synced?;
    Ok(reply(open, request, Bytes::new()))
}

/// Refuses a control that exists only on volumes that can share blocks.
pub(super) fn require_block_cloning(ctx: &RequestContext) -> Result<(), NtStatus> {
    match ctx.tree.volume.supports_block_cloning() {
        true => Ok(()),
        false => Err(NtStatus::INVALID_DEVICE_REQUEST),
    }
}

/// The unit in which the volume shares blocks, in bytes.
pub(super) async fn cluster_size(ctx: &RequestContext) -> Result<u32, RequestFailure> {
    Ok(ctx.namespace().await?.statistics(ctx.node.issuer()).await?.block_size)
}

fn parse(request: &IoctlRequest) -> Result<DuplicateExtentsEx, NtStatus> {
    if request.ctl_code == CtlCode::DUPLICATE_EXTENTS_TO_FILE {
        let extents =
            DuplicateExtents::decode(&request.input).map_err(|_| NtStatus::BUFFER_TOO_SMALL)?;
        return Ok(DuplicateExtentsEx { extents, source_atomic: false });
    }
    DuplicateExtentsEx::decode(&request.input).map_err(|error| match error {
        DecodeError::Length => NtStatus::NOT_SUPPORTED,
        // [MS-SMB2] 3.3.5.15.18.
        _ => NtStatus::INVALID_PARAMETER,
    })
}

/// Passes the gate for the target and the source, and returns their files in that order. Leases are
/// broken, but byte-range locks do not prevent a clone, as seen with Windows.
async fn enter_both<'a>(
    ctx: &'a RequestContext,
    source: &'a LocalOpen,
    target: &'a LocalOpen,
) -> Result<(FileGuard<'a>, FileGuard<'a>, PendingBreaks), RequestFailure> {
    for _ in 0..SOURCE_OPEN_ATTEMPTS {
        // A source that was never read has no descriptor yet, and a nested entry cannot open one.
        file_access::enter(&ctx.node, source, &IoKind::Other).await?.leave().await?;
        let (file, broken) = gated_io::begin_io(ctx, target, &IoKind::Resize).await?;
        if let Some(source_file) = file_access::try_enter_nested(&ctx.node, source, &IoKind::Other)?
        {
            return Ok((file, source_file, broken));
        }
        file.leave().await?;
        broken.wait_until_breaks_sent(ctx).await;
    }
    Err(NtStatus::INSUFFICIENT_RESOURCES.into())
}

/// The open that the client names, if it belongs to the session.
fn source(ctx: &RequestContext, requested: &DuplicateExtents) -> Option<Arc<LocalOpen>> {
    let id = holdfast_proto::types::OpenId(requested.source.persistent);
    let open: OpenRef = ctx.node.cluster.state().open(id)?.open_ref();
    ctx.session.file_open(open).filter(|open| open.volatile == requested.source.volatile)
}

fn check_access(source: &LocalOpen, open: &LocalOpen) -> Result<(), NtStatus> {
    if source.directory || open.directory {
        return Err(NtStatus::NOT_SUPPORTED);
    }
    if !open.access.contains(AccessMask::WRITE_DATA) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    if !source.access.contains(AccessMask::READ_DATA) || source.file.volume != open.file.volume {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    Ok(())
}

/// Number of bytes to share. No file may grow, overlap itself, or get holes unless it is sparse.
/// The last cluster of a file counts as a whole ([MS-FSCC] 2.3.8), but Linux needs the number of
/// bytes in it.
fn length(
    requested: &DuplicateExtents,
    cluster_size: u64,
    from: &FileStat,
    to: &FileStat,
) -> Result<u64, NtStatus> {
    let end = requested.source_offset.checked_add(requested.byte_count);
    if !requested.byte_count.is_multiple_of(cluster_size) && end != Some(from.len) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let length = requested.byte_count.min(from.len.saturating_sub(requested.source_offset));
    let is_within = |offset: u64, stat: &FileStat| {
        let allocated = stat.len.next_multiple_of(cluster_size);
        offset.checked_add(requested.byte_count).is_some_and(|end| end <= allocated)
            && offset + length <= stat.len
    };
    let are_disjoint =
        requested.source_offset.abs_diff(requested.target_offset) >= requested.byte_count;
    let sparse = |stat: &FileStat| stat.attributes.contains(FileAttributes::SPARSE_FILE);
    let fits = is_within(requested.source_offset, from)
        && is_within(requested.target_offset, to)
        && (from.key != to.key || are_disjoint)
        && (!sparse(from) || sparse(to));
    if fits { Ok(length) } else { Err(NtStatus::NOT_SUPPORTED) }
}
