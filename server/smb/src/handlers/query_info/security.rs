//! The security descriptor of a file ([MS-SMB2] 3.3.5.20.3, [MS-FSA] 2.1.5.14).

use holdfast_node::access;
use holdfast_node::request::Failure;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::query_info::{QueryInfoRequest, SecurityInformation};
use holdfast_proto::types::AccessMask;
use holdfast_vfs::VfsFile;

use super::Answer;
use crate::handlers::create::rights;
use crate::handlers::query_info::LocalOpen;

pub(super) async fn answer(
    open: &LocalOpen,
    file: &dyn VfsFile,
    request: &QueryInfoRequest,
) -> Result<Answer, Failure> {
    let wanted = SecurityInformation(request.additional_information);
    check(open.access, wanted)?;
    let kept = open.security(file.security().await?);
    let output = access::readable(rights::descriptor(kept.as_ref())?, wanted).to_bytes();
    if output.len() > request.output_buffer_length as usize {
        // The client learns the size that its buffer needs (2.2.2).
        let required = (output.len() as u32).to_le_bytes();
        return Err(Failure::with_data(NtStatus::BUFFER_TOO_SMALL, required.to_vec()));
    }
    Ok(Answer { status: NtStatus::SUCCESS, output })
}

/// Checks the access that each requested part needs. A request for no part needs none.
fn check(access: AccessMask, wanted: SecurityInformation) -> Result<(), NtStatus> {
    let readable = SecurityInformation::OWNER
        | SecurityInformation::GROUP
        | SecurityInformation::DACL
        | SecurityInformation::LABEL;
    let denied = wanted.intersects(readable) && !access.contains(AccessMask::READ_CONTROL)
        || wanted.contains(SecurityInformation::SACL)
            && !access.contains(AccessMask::ACCESS_SYSTEM_SECURITY);
    if denied { Err(NtStatus::ACCESS_DENIED) } else { Ok(()) }
}
