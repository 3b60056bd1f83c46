//! The security descriptor of a file ([MS-SMB2] 3.3.5.20.3, [MS-FSA] 2.1.5.14).

use holdfast_node::access;
use holdfast_node::request::RequestContext;
use holdfast_node::request::RequestFailure;
use holdfast_node::session::security_descriptor;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::query_info::{QueryInfoRequest, SecurityInformation};
use holdfast_proto::types::AccessMask;
use holdfast_vfs::VfsFile;

use super::QueryOutput;
use crate::handlers::create::rights;
use crate::handlers::query_info::LocalOpen;

pub(super) async fn query(
    ctx: &RequestContext,
    open: &LocalOpen,
    file: &dyn VfsFile,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    let parts = SecurityInformation(request.additional_information);
    check_access(open.access, parts)?;
    let stored = open.security(security_descriptor(&ctx.tree.settings, file).await?);
    let output = access::select_descriptor_parts(rights::parse_descriptor(stored.as_ref())?, parts)
        .to_bytes();
    if output.len() > request.output_buffer_length as usize {
        // The client gets the size that its buffer needs (2.2.2).
        let required = (output.len() as u32).to_le_bytes();
        return Err(RequestFailure::with_data(NtStatus::BUFFER_TOO_SMALL, required.to_vec()));
    }
    Ok(QueryOutput { status: NtStatus::SUCCESS, output })
}

/// Checks the access that each requested part needs. A request for no part needs none.
fn check_access(access: AccessMask, parts: SecurityInformation) -> Result<(), NtStatus> {
    let readable = SecurityInformation::OWNER
        | SecurityInformation::GROUP
        | SecurityInformation::DACL
        | SecurityInformation::LABEL;
    let denied = parts.intersects(readable) && !access.contains(AccessMask::READ_CONTROL)
        || parts.contains(SecurityInformation::SACL)
            && !access.contains(AccessMask::ACCESS_SYSTEM_SECURITY);
    if denied { Err(NtStatus::ACCESS_DENIED) } else { Ok(()) }
}
