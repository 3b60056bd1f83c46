//! Setting parts of a file's security descriptor ([MS-SMB2] 3.3.5.21.3, [MS-FSA] 2.1.5.17).

use holdfast_node::access::{self, InvalidOwnerError};
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access::FileGuard;
use holdfast_node::opens::gated_io;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, security_descriptor};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::query_info::SecurityInformation;
use holdfast_proto::msg::set_info::SetInfoRequest;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{AccessMask, CompletionFilter, FileAttributes, Privileges};
use holdfast_vfs::{VfsFile, VfsResult};

use super::require_access;
use crate::handlers::create::rights;
use crate::handlers::held_times;

/// The supported parts of a security descriptor.
const SUPPORTED_PARTS: SecurityInformation = SecurityInformation(
    SecurityInformation::OWNER.0
        | SecurityInformation::GROUP.0
        | SecurityInformation::DACL.0
        | SecurityInformation::SACL.0,
);

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &SetInfoRequest,
) -> Result<(), RequestFailure> {
    let parts = SecurityInformation(request.additional_information);
    check_access(ctx, open, parts)?;
    let requested = SecurityDescriptor::decode(&request.buffer)
        .map_err(|_| NtStatus::INVALID_SECURITY_DESCR)?;
    if !parts.intersects(SUPPORTED_PARTS) {
        // Nothing is changed, and that needs no rights.
        return Ok(());
    }
    // The breaks are acknowledged by now, so no notification is left to wait for.
    let (file, _) = gated_io::begin_io(ctx, open, &IoKind::ChangeSecurity).await?;
    let result = apply(ctx, open, &file, requested, parts).await;
    open.descriptor.record_changes(CompletionFilter::SECURITY);
    file.leave().await?;
    result
}

fn check_access(
    ctx: &RequestContext,
    open: &LocalOpen,
    parts: SecurityInformation,
) -> Result<(), NtStatus> {
    let of_owner = SecurityInformation::OWNER | SecurityInformation::GROUP;
    if parts.intersects(of_owner | SecurityInformation::LABEL) {
        require_access(open, AccessMask::WRITE_OWNER)?;
    }
    if parts.intersects(SecurityInformation::DACL | SecurityInformation::ATTRIBUTE) {
        require_access(open, AccessMask::WRITE_DAC)?;
    }
    let audited =
        SecurityInformation::SACL | SecurityInformation::SCOPE | SecurityInformation::BACKUP;
    if parts.intersects(audited) {
        require_access(open, AccessMask::ACCESS_SYSTEM_SECURITY)?;
        // The backup privilege grants that right, too, but only for reading.
        let token = ctx.session.token();
        let is_privileged =
            token.has_privilege(Privileges::SECURITY) || token.has_privilege(Privileges::RESTORE);
        if !is_privileged || !ctx.tree.maximal_access.contains(AccessMask::WRITE_DAC) {
            return Err(NtStatus::ACCESS_DENIED);
        }
    }
    Ok(())
}

async fn apply(
    ctx: &RequestContext,
    open: &LocalOpen,
    file: &FileGuard<'_>,
    requested: SecurityDescriptor,
    parts: SecurityInformation,
) -> Result<(), RequestFailure> {
    let stored = security_descriptor(&ctx.tree.settings, &**file).await?;
    let stored = rights::parse_descriptor(stored.as_ref())?;
    let new = access::merge_descriptor(stored, requested, parts, ctx.session.token())
        .map_err(|InvalidOwnerError| NtStatus::INVALID_OWNER)?;
    let change = async {
        file.set_security_descriptor(new.to_bytes()).await?;
        set_archive_attribute(open, &**file).await
    };
    held_times::preserve_during(open, file, change).await?;
    Ok(())
}

/// Sets ARCHIVE, because a file with a new security descriptor has to be archived again.
async fn set_archive_attribute(open: &LocalOpen, file: &dyn VfsFile) -> VfsResult<()> {
    if !open.directory {
        let attributes = file.stat().await?.attributes;
        if !attributes.contains(FileAttributes::ARCHIVE) {
            file.set_attributes(attributes | FileAttributes::ARCHIVE).await?;
        }
    }
    if open.stable_writes { file.sync().await } else { Ok(()) }
}
