//! Apple's copy of a whole file: FSCTL_SRV_COPYCHUNK without chunks, after the create context AAPL.
//!
//! Named streams are opened and closed by the handlers of CREATE and CLOSE. Access checks, share
//! modes, leases and the audit log thus apply as if the client had copied each stream itself.

use std::sync::Arc;

use holdfast_node::caching::break_wait;
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::{self, FileGuard};
use holdfast_node::opens::{gated_io, syncs};
use holdfast_node::request::{CompoundOpenUse, RequestContext, RequestFailure, RequestInfo};
use holdfast_node::session::{LocalOpen, TreeConnect};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::SrvCopychunk;
use holdfast_proto::msg::create::ImpersonationLevel;
use holdfast_proto::msg::{CloseRequest, CreateContexts, CreateRequest};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, CreateOptions, FileAttributes, OplockLevel,
    ShareAccess,
};
use holdfast_vfs::{FileStat, SetTimes};

use super::server_copy::{copy_chunk, pieces};
use super::write::may_overwrite;
use super::{close, create, held_times, query_info};

/// Allocated ranges of the source that are looked up at once.
const RANGES_BATCH: usize = 256;
const OFFSET_MAX: u64 = i64::MAX as u64;

/// Copies data, named streams and metadata, and returns the size of the data. The target keeps its
/// security descriptor.
pub(super) async fn copy(
    ctx: &RequestContext,
    source: &LocalOpen,
    target: &LocalOpen,
) -> Result<u64, RequestFailure> {
    if !may_overwrite(target) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let is_stream = |open: &LocalOpen| open.state.lock().location.is_stream();
    if source.file == target.file || is_stream(source) || is_stream(target) {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let file = file_access::enter(&ctx.node, source, &IoKind::Other).await?;
    let streams = file.streams().await;
    file.leave().await?;
    // The first entry is the file's own data.
    for stream in streams?.iter().skip(1) {
        let from = StreamOpen::new(ctx, source, &stream.name, AccessMask::READ_DATA).await?;
        let copied = copy_stream(ctx, &from.open, target, &stream.name).await;
        copied.and(from.close().await)?;
    }
    let stat = copy_data(ctx, source, target).await?;
    if source.access.contains(AccessMask::READ_EA) && target.access.contains(AccessMask::WRITE_EA) {
        copy_extended_attributes(ctx, source, target).await?;
    }
    if target.access.contains(AccessMask::WRITE_ATTRIBUTES) {
        let file = file_access::enter(&ctx.node, target, &IoKind::Other).await?;
        let result = set_attributes_and_times(&file, &stat).await;
        target.descriptor.record_changes(CompletionFilter::ATTRIBUTES | CompletionFilter::CREATION);
        target.descriptor.record_data_change(false);
        file.leave().await?;
        result?;
    }
    if target.stable_writes {
        syncs::flush(&ctx.node, target).await?;
    }
    break_wait::break_directory_leases(&ctx.node, target).await?;
    Ok(stat.len)
}

async fn copy_stream(
    ctx: &RequestContext,
    source_stream: &LocalOpen,
    target: &LocalOpen,
    name: &str,
) -> Result<(), RequestFailure> {
    let to = StreamOpen::new(ctx, target, name, AccessMask::WRITE_DATA).await?;
    let copied = copy_data(ctx, source_stream, &to.open).await;
    copied.and(to.close().await)
}

/// Replaces the data of `target`, and returns the metadata of `source`. Holes of a sparse file stay
/// holes.
async fn copy_data(
    ctx: &RequestContext,
    source: &LocalOpen,
    target: &LocalOpen,
) -> Result<FileStat, RequestFailure> {
    let (file, _) = gated_io::begin_io(ctx, source, &IoKind::Read(0..OFFSET_MAX)).await?;
    let stat = file.stat().await;
    file.leave().await?;
    let stat = stat?;
    resize(ctx, target, 0).await?;
    if stat.attributes.contains(FileAttributes::SPARSE_FILE) {
        let file = file_access::enter(&ctx.node, target, &IoKind::Other).await?;
        let result = file.set_sparse(true).await;
        file.leave().await?;
        result?;
    }
    let mut position = 0;
    while position < stat.len {
        let file = file_access::enter(&ctx.node, source, &IoKind::Other).await?;
        let ranges = file.allocated_ranges(position..stat.len, RANGES_BATCH).await;
        file.leave().await?;
        let ranges = ranges?;
        position = ranges.last().map_or(stat.len, |last| last.end);
        for (offset, length) in ranges.into_iter().flat_map(pieces) {
            if ctx.pending.is_cancelled() {
                return Err(NtStatus::CANCELLED.into());
            }
            let chunk = SrvCopychunk { source_offset: offset, target_offset: offset, length };
            copy_chunk(ctx, source, target, &chunk).await?;
        }
    }
    resize(ctx, target, stat.len).await?;
    Ok(stat)
}

/// Sets the size, unless another open has locked any part of the file.
async fn resize(ctx: &RequestContext, open: &LocalOpen, size: u64) -> Result<(), RequestFailure> {
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Write(0..OFFSET_MAX)).await?;
    let result = held_times::preserve_during(open, &file, file.set_len(size)).await;
    open.descriptor.record_data_change(false);
    file.leave().await?;
    broken.wait_until_breaks_sent(ctx).await;
    Ok(result?)
}

async fn copy_extended_attributes(
    ctx: &RequestContext,
    source: &LocalOpen,
    target: &LocalOpen,
) -> Result<(), RequestFailure> {
    let file = file_access::enter(&ctx.node, source, &IoKind::Other).await?;
    let attributes = file.extended_attributes().await;
    file.leave().await?;
    for (name, value) in attributes? {
        let file = file_access::enter(&ctx.node, target, &IoKind::Other).await?;
        let result = file.set_extended_attribute(&name, value).await;
        target.descriptor.record_changes(CompletionFilter::EA);
        file.leave().await?;
        result?;
    }
    Ok(())
}

async fn set_attributes_and_times(
    file: &FileGuard<'_>,
    source: &FileStat,
) -> Result<(), RequestFailure> {
    file.set_attributes(source.attributes | FileAttributes::ARCHIVE).await?;
    file.wait_for_node_lease().await?;
    let times = SetTimes {
        creation: Some(source.times.creation),
        write: Some(source.times.write),
        ..SetTimes::default()
    };
    Ok(file.set_times(times).await?)
}

/// An open of a named stream that the server has made in the client's session.
#[must_use = "the open has to be closed"]
struct StreamOpen {
    ctx: RequestContext,
    open: Arc<LocalOpen>,
}

impl StreamOpen {
    /// Opens the stream `name` of the file of `base`. A stream to be written is created if it is
    /// missing.
    async fn new(
        ctx: &RequestContext,
        base: &LocalOpen,
        name: &str,
        access: AccessMask,
    ) -> Result<StreamOpen, RequestFailure> {
        let Some(TreeConnect::Disk(tree)) = ctx.session.tree(base.tree) else {
            return Err(NtStatus::NETWORK_NAME_DELETED.into());
        };
        if base.root != tree.root.path {
            // The file is a previous version, to which no path of the share leads.
            return Err(NtStatus::NOT_SUPPORTED.into());
        }
        let info = RequestInfo {
            replay: false,
            dfs_operation: false,
            open_use: CompoundOpenUse::Other,
            ..ctx.info
        };
        let ctx = RequestContext { tree, info, ..ctx.clone() };
        // The file may have been renamed through another node.
        ctx.node.cluster.read_index().await?;
        let request = CreateRequest {
            security_flags: 0,
            requested_oplock_level: OplockLevel::NONE,
            impersonation_level: ImpersonationLevel::IMPERSONATION,
            desired_access: access,
            file_attributes: FileAttributes::NONE,
            share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
            create_disposition: match access.contains(AccessMask::WRITE_DATA) {
                true => CreateDisposition::OPEN_IF,
                false => CreateDisposition::OPEN,
            },
            create_options: base.create_options
                & (CreateOptions::OPEN_FOR_BACKUP_INTENT | CreateOptions::OPEN_REPARSE_POINT),
            name: query_info::client_path(&ctx, base) + name,
            contexts: CreateContexts::default(),
        };
        let granted = create::handle(ctx.clone(), request).await?.about_open;
        let open =
            granted.and_then(|open| ctx.session.file_open(open)).ok_or(NtStatus::FILE_CLOSED)?;
        // No response gives this open out, so nothing must wait for one.
        ctx.node.break_sender.allow_breaks(&open);
        let belongs_to_base = open.state.lock().location.parent == base.file;
        let stream = StreamOpen { ctx, open };
        if !belongs_to_base {
            stream.close().await?;
            return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
        }
        Ok(stream)
    }

    /// Makes written data stable, and closes the open.
    async fn close(self) -> Result<(), RequestFailure> {
        close::handle(self.ctx, self.open, CloseRequest::default()).await.map(drop)
    }
}
