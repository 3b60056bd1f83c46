//! Access that a user is granted to existing files ([MS-FSA] 2.1.5.1.2.1), and whether new names
//! may be created beside them (2.1.5.1.1). Pure.

use bytes::Bytes;
use holdfast_node::access::{self, AccessToken};
use holdfast_proto::NtStatus;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{AccessMask, CreateDisposition};
use holdfast_vfs::{FileKind, FileStat, PathSecurity};

use super::plan::OpenPlan;

/// Access that is never granted to a READONLY file ([MS-FSA] 2.1.5.1.2.1): WRITE_DATA, APPEND_DATA
/// (on directories: ADD_SUBDIRECTORY) and DELETE_CHILD.
const READONLY_FORBIDS: AccessMask = AccessMask(0x0000_0046);
/// Access that is never granted to a socket, a pipe or a device: reading, writing and executing.
const CONTENT_ACCESS: AccessMask = AccessMask(0x0000_0027);
/// Meaning of the bits on directories: FILE_LIST_DIRECTORY, FILE_TRAVERSE, FILE_ADD_FILE and
/// FILE_ADD_SUBDIRECTORY.
const LIST_DIRECTORY: AccessMask = AccessMask::READ_DATA;
const TRAVERSE: AccessMask = AccessMask::EXECUTE;
const ADD_FILE: AccessMask = AccessMask::WRITE_DATA;
const ADD_SUBDIRECTORY: AccessMask = AccessMask::APPEND_DATA;

/// Parses a stored security descriptor. If it cannot be parsed, no access is granted.
pub fn parse_descriptor(stored: Option<&Bytes>) -> Result<SecurityDescriptor, NtStatus> {
    access::stored_or_default_descriptor(stored).map_err(|error| {
        tracing::warn!(
            %error,
            "denying access: a security descriptor on the volume cannot be read"
        );
        NtStatus::ACCESS_DENIED
    })
}

/// Access that security descriptors grant a user, to a file and to the directory that contains it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EffectiveRights {
    file: AccessMask,
    parent: AccessMask,
}

impl EffectiveRights {
    /// Rights on a file or directory below the share's root. None if the user may not traverse a
    /// directory on the way.
    pub fn below_root(
        stored: &PathSecurity,
        token: AccessToken<'_>,
    ) -> Result<EffectiveRights, NtStatus> {
        for directory in &stored.traversed {
            if !access::granted_access(&parse_descriptor(Some(directory))?, token)
                .contains(TRAVERSE)
            {
                return Ok(EffectiveRights { file: AccessMask::NONE, parent: AccessMask::NONE });
            }
        }
        let parent = access::granted_access(&parse_descriptor(stored.parent.as_ref())?, token);
        Ok(EffectiveRights { parent, ..EffectiveRights::of_root(stored.leaf.as_ref(), token)? })
    }

    /// Rights on a share's own directory. The directories above it do not count.
    pub fn of_root(
        stored: Option<&Bytes>,
        token: AccessToken<'_>,
    ) -> Result<EffectiveRights, NtStatus> {
        let file = access::granted_access(&parse_descriptor(stored)?, token);
        Ok(EffectiveRights { file, parent: AccessMask::NONE })
    }

    /// Adds rights that are granted regardless of security descriptors.
    pub fn with_privileges(self, privileges: AccessMask) -> EffectiveRights {
        EffectiveRights { file: self.file | privileges, parent: self.parent | privileges }
    }

    /// All access that the user can be granted. A user who may delete the children of a directory
    /// may delete the file, and one who may list it may read the file's attributes.
    pub fn grantable(self) -> AccessMask {
        let mut grantable = self.file;
        if self.parent.contains(AccessMask::DELETE_CHILD) {
            grantable |= AccessMask::DELETE;
        }
        if self.parent.contains(LIST_DIRECTORY) {
            grantable |= AccessMask::READ_ATTRIBUTES;
        }
        grantable
    }

    /// Refuses users who may not write to the file.
    pub fn check_write(self) -> Result<(), NtStatus> {
        match self.file.contains(AccessMask::WRITE_DATA) {
            true => Ok(()),
            false => Err(NtStatus::ACCESS_DENIED),
        }
    }

    /// Refuses users who may not add a file, or a directory, to the directory.
    pub fn check_may_add_entry(self, directory: bool) -> Result<(), NtStatus> {
        let needed = if directory { ADD_SUBDIRECTORY } else { ADD_FILE };
        if self.parent.contains(needed) { Ok(()) } else { Err(NtStatus::ACCESS_DENIED) }
    }
}

/// Access that an open gets to an existing file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GrantedAccess {
    /// GrantedAccess.
    pub access: AccessMask,
    /// The user may read the file, even if that was not requested.
    pub may_read: bool,
}

/// Decides the access to an existing file, by what is requested and what the share allows.
pub fn grant_access(
    rights: EffectiveRights,
    stat: &FileStat,
    plan: &OpenPlan,
    share_maximal_access: AccessMask,
) -> Result<GrantedAccess, NtStatus> {
    let grantable = rights.with_privileges(plan.privileges).grantable()
        & (share_maximal_access | plan.privileges);
    let grantable = match stat.kind {
        FileKind::Special => grantable.without(CONTENT_ACCESS),
        _ => grantable,
    };
    let may_read = grantable.contains(AccessMask::FILE_GENERIC_READ);
    let requested = plan.desired_access.without(AccessMask::MAXIMUM_ALLOWED);
    if !grantable.contains(requested | access_for_overwrite(plan)) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    if !plan.desired_access.contains(AccessMask::MAXIMUM_ALLOWED) {
        return Ok(GrantedAccess { access: requested, may_read });
    }
    Ok(GrantedAccess { access: requested | without_readonly(grantable, stat), may_read })
}

/// Removes what READONLY forbids, for a user who is granted as much as possible.
pub fn without_readonly(access: AccessMask, stat: &FileStat) -> AccessMask {
    if stat.is_read_only_file() { access.without(READONLY_FORBIDS) } else { access }
}

/// [MS-FSA] 2.1.5.1.2: overwriting needs the right to write, whatever the open may do afterwards.
/// Overwriting a stream does not change the attributes.
fn access_for_overwrite(plan: &OpenPlan) -> AccessMask {
    let attributes = match plan.stream() {
        Some(_) => AccessMask::NONE,
        None => AccessMask::WRITE_EA | AccessMask::WRITE_ATTRIBUTES,
    };
    let disposition = plan.terms.disposition;
    match disposition {
        CreateDisposition::SUPERSEDE => attributes | AccessMask::DELETE,
        _ if disposition.overwrites() => attributes | AccessMask::WRITE_DATA,
        _ => AccessMask::NONE,
    }
}
