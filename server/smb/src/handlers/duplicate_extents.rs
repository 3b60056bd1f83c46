//! FSCTL_DUPLICATE_EXTENTS_TO_FILE ([MS-FSA] 2.1.5.10.4): makes a range of one file a range of
//! another without a copy, if the storage can share blocks.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_node::opens::gate::Io;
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
    if !ctx.tree.volume.shares_blocks() {
        return Err(NtStatus::INVALID_DEVICE_REQUEST.into());
    }
    let asked = DuplicateExtents::decode(&request.input).map_err(|_| NtStatus::BUFFER_TOO_SMALL)?;
    let cluster = u64::from(ctx.tree.volume.statistics(ctx.node.issuer()).await?.block_size);
    if [asked.source_offset, asked.target_offset].iter().any(|offset| offset % cluster != 0) {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    if asked.byte_count == 0 {
        return Ok(reply(open, request, Bytes::new()));
    }
    let source = source(ctx, &asked).ok_or(NtStatus::INVALID_HANDLE)?;
    check_access(&source, open)?;
    let from = descriptors::look(&ctx.node, &source).await?;
    let to = descriptors::look(&ctx.node, open).await?;
    let length = length(&asked, cluster, &from, &to)?;
    // Leases are broken, but byte-range locks do not prevent this, as seen with Windows.
    let (file, broken) = gated_io::begin_io(ctx, open, &Io::Resize).await?;
    let done = match descriptors::enter_beside(&ctx.node, &source, &Io::Other) {
        Ok(Some(from)) => {
            let start = asked.source_offset;
            let at = asked.target_offset;
            let share = file.copy_from(&*from, start, at, length);
            held_times::keep(open, &*file, share).await
        }
        Ok(None) | Err(_) => Ok(false),
    };
    open.descriptor.note_change(false);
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
fn source(ctx: &RequestContext, asked: &DuplicateExtents) -> Option<Arc<LocalOpen>> {
    let id = holdfast_proto::types::OpenId(asked.source.persistent);
    let open: OpenRef = ctx.node.cluster.state().open(id)?.open_ref();
    ctx.session.file_open(open).filter(|open| open.volatile == asked.source.volatile)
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
    asked: &DuplicateExtents,
    cluster: u64,
    from: &FileStat,
    to: &FileStat,
) -> Result<u64, NtStatus> {
    let end = asked.source_offset.checked_add(asked.byte_count);
    if !asked.byte_count.is_multiple_of(cluster) && end != Some(from.len) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let length = asked.byte_count.min(from.len.saturating_sub(asked.source_offset));
    let ends = |offset: u64, stat: &FileStat| {
        let room = stat.len.next_multiple_of(cluster);
        offset.checked_add(asked.byte_count).is_some_and(|end| end <= room)
            && offset + length <= stat.len
    };
    let apart = asked.source_offset.abs_diff(asked.target_offset) >= asked.byte_count;
    let sparse = |stat: &FileStat| stat.attributes.contains(FileAttributes::SPARSE_FILE);
    let fits = ends(asked.source_offset, from)
        && ends(asked.target_offset, to)
        && (from.key != to.key || apart)
        && (!sparse(from) || sparse(to));
    if fits { Ok(length) } else { Err(NtStatus::NOT_SUPPORTED) }
}
