//! What administrators may do regardless of a file's descriptor ([MS-DTYP] 2.5.3.2, [MS-FSA]
//! 2.1.5.1, phase 4). They may read and set audit lists, take ownership, and back up and restore
//! all files. Pure.

use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions};

const BACKUP: AccessMask =
    AccessMask(AccessMask::FILE_GENERIC_READ.0 | AccessMask::FILE_GENERIC_EXECUTE.0);
const RESTORE: AccessMask = AccessMask(
    AccessMask::FILE_GENERIC_WRITE.0
        | AccessMask::WRITE_DAC.0
        | AccessMask::WRITE_OWNER.0
        | AccessMask::DELETE.0,
);

/// Rights that the request gives an administrator. `share` is the access that the share grants its
/// users.
pub fn of_administrator(request: &CreateRequest, share: AccessMask) -> AccessMask {
    let disposition = request.create_disposition;
    let mut privileges = AccessMask::WRITE_OWNER;
    if request.create_options.contains(CreateOptions::OPEN_FOR_BACKUP_INTENT) {
        privileges |= RESTORE;
        if [CreateDisposition::OPEN, CreateDisposition::OPEN_IF, CreateDisposition::OVERWRITE_IF]
            .contains(&disposition)
        {
            privileges |= BACKUP;
        }
    }
    privileges = privileges & share;
    // Access to a share never includes this right. Users who may change access control lists get
    // it, too.
    if share.contains(AccessMask::WRITE_DAC) {
        privileges |= request.desired_access & AccessMask::ACCESS_SYSTEM_SECURITY;
    }
    privileges
}
