//! The integrity controls ([MS-FSA] 2.1.5.10.10, 2.1.5.10.33, 2.1.5.10.34).
//!
//! ReFS clones blocks only between files with the same integrity setting, so programs copy the
//! setting first, and give up if they cannot. Volumes that clone blocks therefore store it. Checksums
//! are up to the storage: attributes report integrity only where it has them.

use bytes::Bytes;
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::{self, FileGuard};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::integrity::CHECKSUM_ENFORCEMENT_OFF;
use holdfast_proto::fsctl::{
    ChecksumAlgorithm, CtlCode, FsctlPayload, IntegrityInformation, IntegritySetting,
    SetIntegrityEx,
};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, CompletionFilter};

use super::duplicate_extents::{cluster_size, require_block_cloning};
use super::ioctl::reply;

/// Returns the setting of a file or directory, and the unit of cloning. Needs no access right.
pub(super) async fn get(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    require_block_cloning(ctx)?;
    let cluster_size = cluster_size(ctx).await?;
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let setting = file.integrity().await;
    file.leave().await?;
    let output =
        IntegrityInformation { setting: setting?, checksum_chunk_size: cluster_size, cluster_size }
            .to_bytes();
    if output.len() > request.max_output_response as usize {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    Ok(reply(open, request, output))
}

/// Changes the setting of a file or directory.
pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    require_block_cloning(ctx)?;
    if !open.access.intersects(AccessMask::WRITE_DATA | AccessMask::WRITE_ATTRIBUTES) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let requested = parse(request).ok_or(NtStatus::INVALID_PARAMETER)?;
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let result = apply(open, &file, requested).await;
    file.leave().await?;
    result?;
    Ok(reply(open, request, Bytes::new()))
}

fn parse(request: &IoctlRequest) -> Option<IntegritySetting> {
    if request.ctl_code == CtlCode::SET_INTEGRITY_INFORMATION {
        let requested = IntegritySetting::decode(&request.input).ok()?;
        return ChecksumAlgorithm::ALL.contains(&requested.algorithm).then_some(requested);
    }
    let requested = SetIntegrityEx::decode(&request.input).ok()?;
    let algorithm = match (requested.keep_unchanged, requested.enable) {
        (true, _) => ChecksumAlgorithm::UNCHANGED,
        (false, true) => ChecksumAlgorithm::CRC32,
        (false, false) => ChecksumAlgorithm::NONE,
    };
    (requested.version == 1).then_some(IntegritySetting { algorithm, flags: requested.flags })
}

async fn apply(
    open: &LocalOpen,
    file: &FileGuard<'_>,
    requested: IntegritySetting,
) -> Result<(), RequestFailure> {
    let algorithm = match requested.algorithm {
        ChecksumAlgorithm::UNCHANGED => file.integrity().await?.algorithm,
        algorithm => algorithm,
    };
    let flags = requested.flags & CHECKSUM_ENFORCEMENT_OFF;
    if requested.flags != 0 && (flags == 0 || algorithm == ChecksumAlgorithm::NONE) {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let flags = if open.directory { 0 } else { flags };
    file.wait_for_node_lease().await?;
    file.set_integrity(IntegritySetting { algorithm, flags }).await?;
    open.descriptor.mark_listing_stale();
    open.descriptor.record_changes(CompletionFilter::ATTRIBUTES);
    if open.stable_writes {
        file.sync().await?;
    }
    Ok(())
}
