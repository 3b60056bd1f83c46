//! FSCTL_DUPLICATE_EXTENTS_TO_FILE ([MS-FSA] 2.1.5.10.4): makes a range of one file a range of
//! another without a copy, if the storage can share blocks.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_node::opens::gate::IoKind;
use holdfast_node::opens::{descriptors, gated_io};
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{DuplicateExtents, FsctlPayload};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, FileAttributes};
use holdfast_vfs::FileStat;

use super::held_times;
use super::ioctl::reply;

pub(super) async fn handle(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    if !ctx.tree.volume.supports_block_cloning() {
        return Err(NtStatus::INVALID_DEVICE_REQUEST.into());
    }
    let requested =
        DuplicateExtents::decode(&request.input).map_err(|_| NtStatus::BUFFER_TOO_SMALL)?;
    let cluster_size = u64::from(ctx.tree.volume.statistics(ctx.node.issuer()).await?.block_size);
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
    let from = descriptors::stat(&ctx.node, &source).await?;
    let to = descriptors::stat(&ctx.node, open).await?;
    let length = length(&requested, cluster_size, &from, &to)?;
    // Leases are broken, but byte-range locks do not prevent this, as seen with Windows.
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Resize).await?;
    let done = match descriptors::try_enter_nested(&ctx.node, &source, &IoKind::Other) {
        Ok(Some(from)) => {
            let start = requested.source_offset;
            let at = requested.target_offset;
            let share_blocks = file.copy_from(&*from, start, at, length);
            held_times::preserve_during(open, &file, share_blocks).await
        }
        Ok(None) | Err(_) => Ok(false),
    };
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
