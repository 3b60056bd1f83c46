//! Setting parts of a file's security descriptor ([MS-SMB2] 3.3.5.21.3, [MS-FSA] 2.1.5.17).

use holdfast_node::access::{self, ForeignOwner};
use holdfast_node::opens::descriptors;
use holdfast_node::opens::gate::Io;
use holdfast_node::request::{Failure, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::query_info::SecurityInformation;
use holdfast_proto::msg::set_info::SetInfoRequest;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{AccessMask, CompletionFilter, FileAttributes};
use holdfast_vfs::{VfsFile, VfsResult};

use super::need;
use crate::handlers::create::rights;
use crate::handlers::held_times;

/// The supported parts of a security descriptor.
const KEPT: SecurityInformation = SecurityInformation(
    SecurityInformation::OWNER.0
        | SecurityInformation::GROUP.0
        | SecurityInformation::DACL.0
        | SecurityInformation::SACL.0,
);

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &SetInfoRequest,
) -> Result<(), Failure> {
    let parts = SecurityInformation(request.additional_information);
    check(open, parts)?;
    let given = SecurityDescriptor::decode(&request.buffer)
        .map_err(|_| NtStatus::INVALID_SECURITY_DESCR)?;
    if !parts.intersects(KEPT) {
        // Nothing is changed, and that needs no rights.
        return Ok(());
    }
    let file = descriptors::enter(&ctx.node, open, &Io::Other).await?;
    let done = carry_out(ctx, open, &*file, given, parts).await;
    open.descriptor.note_changed(CompletionFilter::SECURITY);
    file.leave().await?;
    done
}

fn check(open: &LocalOpen, parts: SecurityInformation) -> Result<(), NtStatus> {
    let of_owner = SecurityInformation::OWNER | SecurityInformation::GROUP;
    if parts.intersects(of_owner | SecurityInformation::LABEL) {
        need(open, AccessMask::WRITE_OWNER)?;
    }
    if parts.intersects(SecurityInformation::DACL | SecurityInformation::ATTRIBUTE) {
        need(open, AccessMask::WRITE_DAC)?;
    }
    let audited =
        SecurityInformation::SACL | SecurityInformation::SCOPE | SecurityInformation::BACKUP;
    if parts.intersects(audited) {
        need(open, AccessMask::ACCESS_SYSTEM_SECURITY)?;
    }
    Ok(())
}

async fn carry_out(
    ctx: &RequestContext,
    open: &LocalOpen,
    file: &dyn VfsFile,
    given: SecurityDescriptor,
    parts: SecurityInformation,
) -> Result<(), Failure> {
    let kept = file.security().await?;
    let kept = rights::descriptor(kept.as_ref())?;
    let new = access::changed(kept, given, parts, ctx.session.token())
        .map_err(|ForeignOwner| NtStatus::INVALID_OWNER)?;
    let change = async {
        file.set_security(new.to_bytes()).await?;
        note_change(open, file).await
    };
    held_times::keep(open, file, change).await?;
    Ok(())
}

/// Sets ARCHIVE, because a file with a new security descriptor has to be archived again.
async fn note_change(open: &LocalOpen, file: &dyn VfsFile) -> VfsResult<()> {
    if !open.directory {
        let attributes = file.stat().await?.attributes;
        if !attributes.contains(FileAttributes::ARCHIVE) {
            file.set_attributes(attributes | FileAttributes::ARCHIVE).await?;
        }
    }
    if open.stable_writes { file.sync().await } else { Ok(()) }
}
