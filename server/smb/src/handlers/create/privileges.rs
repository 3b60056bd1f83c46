//! Access that privileges grant regardless of a file's descriptor ([MS-DTYP] 2.5.3.2, [MS-FSA]
//! 2.1.5.1, phase 4). The rights to the share still limit it. Pure.

use holdfast_node::access::AccessToken;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, Privileges};

const BACKUP: AccessMask =
    AccessMask(AccessMask::FILE_GENERIC_READ.0 | AccessMask::FILE_GENERIC_EXECUTE.0);
const RESTORE: AccessMask = AccessMask(
    AccessMask::FILE_GENERIC_WRITE.0
        | AccessMask::WRITE_DAC.0
        | AccessMask::WRITE_OWNER.0
        | AccessMask::DELETE.0,
);

/// Rights that the user's privileges give to a CREATE. `share` is the access that the share grants
/// the user.
pub fn for_create(
    request: &CreateRequest,
    token: AccessToken<'_>,
    share: AccessMask,
) -> AccessMask {
    let mut access = for_restore(request.create_options, token);
    let restores = !access.is_empty();
    let backs_up = request.create_options.contains(CreateOptions::OPEN_FOR_BACKUP_INTENT)
        && [CreateDisposition::OPEN, CreateDisposition::OPEN_IF, CreateDisposition::OVERWRITE_IF]
            .contains(&request.create_disposition)
        && token.has_privilege(Privileges::BACKUP);
    if backs_up {
        access |= BACKUP;
    }
    // SeTakeOwnershipPrivilege.
    if token.is_administrator() {
        access |= AccessMask::WRITE_OWNER;
    }
    access = access & share;
    // Access to a share never includes the right to the audit list. A backup only reads that list.
    if request.desired_access.contains(AccessMask::ACCESS_SYSTEM_SECURITY) {
        let may_read = backs_up && share.contains(AccessMask::READ_CONTROL);
        let may_change = (restores || token.has_privilege(Privileges::SECURITY))
            && share.contains(AccessMask::WRITE_DAC);
        if may_read || may_change {
            access |= AccessMask::ACCESS_SYSTEM_SECURITY;
        }
    }
    access
}

/// Rights that the restore privilege gives to an open with these options.
pub fn for_restore(options: CreateOptions, token: AccessToken<'_>) -> AccessMask {
    let restores = options.contains(CreateOptions::OPEN_FOR_BACKUP_INTENT)
        && token.has_privilege(Privileges::RESTORE);
    if restores { RESTORE } else { AccessMask::NONE }
}
