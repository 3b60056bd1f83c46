//! FileEndOfFileInformation, FileAllocationInformation and FileValidDataLengthInformation
//! ([MS-FSCC] 2.4.14, 2.4.4, 2.4.50).

use holdfast_node::opens::gate::Io;
use holdfast_node::opens::{descriptors, gated_io};
use holdfast_node::request::{Failure, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{
    FileAllocationInformation, FileEndOfFileInformation, FileValidDataLengthInformation,
};
use holdfast_proto::types::{AccessMask, FileAttributes};
use holdfast_vfs::{VfsFile, VfsResult};

use super::need;
use crate::handlers::held_times;

#[derive(Clone, Copy)]
enum Size {
    EndOfFile(u64),
    Allocation(u64),
}

pub(super) async fn set_end_of_file(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileEndOfFileInformation,
) -> Result<(), Failure> {
    set(ctx, open, Size::EndOfFile(read(information.end_of_file)?)).await
}

pub(super) async fn set_allocation(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileAllocationInformation,
) -> Result<(), Failure> {
    let mut size = read(information.allocation_size)?;
    if size > 0 {
        // [MS-FSA] 2.1.5.15.1: space is allocated in whole clusters, so data in the last one is
        // kept.
        let permit = ctx.node.gate.enter_to_look().await?;
        let cluster = ctx.tree.volume.statistics(ctx.node.issuer()).await?.block_size;
        drop(permit);
        size = size.next_multiple_of(u64::from(cluster.max(1)));
    }
    set(ctx, open, Size::Allocation(size)).await
}

/// [MS-FSA] 2.1.5.15.15. Programs set the length to spare the file system the writing of zeros. On
/// Linux, unwritten space reads as zeros without that work, so only the checks remain.
pub(super) async fn set_valid_data_length(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileValidDataLengthInformation,
) -> Result<(), Failure> {
    need(open, AccessMask::WRITE_DATA)?;
    // Only administrators have SeManageVolumePrivilege.
    if !ctx.session.token().is_administrator() {
        return Err(NtStatus::PRIVILEGE_NOT_HELD.into());
    }
    let length = read(information.valid_data_length)?;
    let stat = descriptors::look(&ctx.node, open).await?;
    if open.directory || stat.attributes.contains(FileAttributes::SPARSE_FILE) || length > stat.len
    {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    Ok(())
}

fn read(size: i64) -> Result<u64, NtStatus> {
    u64::try_from(size).map_err(|_| NtStatus::INVALID_PARAMETER)
}

async fn set(ctx: &RequestContext, open: &LocalOpen, size: Size) -> Result<(), Failure> {
    if open.directory {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    need(open, AccessMask::WRITE_DATA)?;
    let (file, broken) = gated_io::begin_io(ctx, open, &Io::Resize).await?;
    let change = carry_out(&*file, size, open.stable_writes);
    let done = held_times::keep(open, &*file, change).await;
    open.descriptor.note_change(open.stable_writes && done.is_ok());
    file.leave().await?;
    done?;
    broken.wait_until_breaks_sent(ctx).await;
    Ok(())
}

async fn carry_out(file: &dyn VfsFile, size: Size, stable: bool) -> VfsResult<()> {
    match size {
        Size::EndOfFile(length) => file.set_len(length).await?,
        Size::Allocation(length) => file.allocate(length).await?,
    }
    if stable {
        file.sync().await?;
    }
    Ok(())
}
