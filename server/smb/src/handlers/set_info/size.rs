//! FileEndOfFileInformation, FileAllocationInformation and FileValidDataLengthInformation
//! ([MS-FSCC] 2.4.14, 2.4.4, 2.4.50).

use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::{self, FileGuard};
use holdfast_node::opens::gated_io;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{
    FileAllocationInformation, FileEndOfFileInformation, FileValidDataLengthInformation,
};
use holdfast_proto::types::{AccessMask, FileAttributes, Privileges};
use holdfast_vfs::{SetTimes, VfsFile, VfsResult};

use super::require_access;
use crate::handlers::held_times;

#[derive(Clone, Copy)]
enum SizeChange {
    EndOfFile(u64),
    Allocation(u64),
}

pub(super) async fn set_end_of_file(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileEndOfFileInformation,
) -> Result<(), RequestFailure> {
    set(ctx, open, SizeChange::EndOfFile(to_unsigned(information.end_of_file)?)).await
}

pub(super) async fn set_allocation(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileAllocationInformation,
) -> Result<(), RequestFailure> {
    let mut size = to_unsigned(information.allocation_size)?;
    if size > 0 {
        // [MS-FSA] 2.1.5.15.1: space is allocated in whole clusters, so data in the last one is
        // kept.
        let cluster_size = ctx.namespace().await?.statistics(ctx.node.issuer()).await?.block_size;
        size = size.next_multiple_of(u64::from(cluster_size.max(1)));
    }
    set(ctx, open, SizeChange::Allocation(size)).await
}

/// [MS-FSA] 2.1.5.15.15. Programs set the length to spare the file system the writing of zeros. On
/// Linux, unwritten space reads as zeros without that work, so only the checks remain.
pub(super) async fn set_valid_data_length(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileValidDataLengthInformation,
) -> Result<(), RequestFailure> {
    require_access(open, AccessMask::WRITE_DATA)?;
    if !ctx.session.token().has_privilege(Privileges::MANAGE_VOLUME) {
        return Err(NtStatus::PRIVILEGE_NOT_HELD.into());
    }
    let length = to_unsigned(information.valid_data_length)?;
    let stat = file_access::stat(&ctx.node, open).await?;
    if open.directory || stat.attributes.contains(FileAttributes::SPARSE_FILE) || length > stat.len
    {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    Ok(())
}

fn to_unsigned(size: i64) -> Result<u64, NtStatus> {
    u64::try_from(size).map_err(|_| NtStatus::INVALID_PARAMETER)
}

async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    size: SizeChange,
) -> Result<(), RequestFailure> {
    if open.directory {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    require_access(open, AccessMask::WRITE_DATA)?;
    let (file, broken) = gated_io::begin_io(ctx, open, &IoKind::Resize).await?;
    let result = apply_unless_unchanged(open, &file, size).await;
    file.leave().await?;
    result?;
    broken.wait_until_breaks_sent(ctx).await;
    Ok(())
}

/// [MS-FSA] 2.1.5.15.5: the size that the file has already changes nothing, not even its times.
async fn apply_unless_unchanged(
    open: &LocalOpen,
    file: &FileGuard<'_>,
    size: SizeChange,
) -> VfsResult<()> {
    if let SizeChange::EndOfFile(length) = size {
        let is_unchanged = file.stat().await?.len == length;
        held_times::wait_for_node_lease(file).await?;
        if is_unchanged {
            // The request may repeat one that has set the size, and was cut off before its sync.
            return if open.stable_writes { file.sync().await } else { Ok(()) };
        }
    }
    let change = apply(&**file, size, open.stable_writes);
    let result = held_times::preserve_during(open, file, change).await;
    open.descriptor.record_data_change(open.stable_writes && result.is_ok());
    result
}

async fn apply(file: &dyn VfsFile, size: SizeChange, stable: bool) -> VfsResult<()> {
    match size {
        SizeChange::EndOfFile(length) => file.set_len(length).await?,
        SizeChange::Allocation(length) => {
            file.allocate(length).await?;
            // [MS-FSA] 2.1.5.15.1: ChangeTime advances even if the size is the same.
            file.set_times(SetTimes::default()).await?;
        }
    }
    if stable {
        file.sync().await?;
    }
    Ok(())
}
