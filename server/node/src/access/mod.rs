//! Access control: security descriptors, and the users and groups in them ([MS-DTYP] 2.5.3). Pure.
//!
//! The rights that a share grants to its users limit all others ([`granted_by_share`]).
//!
//! This module must not depend on requests, the storage or statuses.

#[cfg(test)]
mod cases_tests;
mod change;
mod check;
mod explain;
mod inherit;
mod share;
mod token;

use bytes::Bytes;
use holdfast_proto::types::security_descriptor::{
    Ace, AceFlags, Acl, AclField, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_proto::wire::DecodeError;

pub use change::{InvalidOwnerError, merge_descriptor, select_descriptor_parts};
pub use check::{granted_access, trustee};
pub use explain::{AccessRule, deciding_rule};
pub use inherit::{add_fallback_inheritance, descriptor_for_new_file, inherited_entries};
pub use share::{SHARE_CHANGE, SHARE_READ, granted_by_share};
pub use token::{AccessToken, privilege_grants};

/// Decodes the descriptor that is stored with a file, or returns the default.
///
/// Files that were not created through this server have no descriptor. The default gives everybody
/// full access to them, and to everything that is created below them. Only the share then limits
/// access, until a client sets a descriptor.
pub fn stored_or_default_descriptor(
    bytes: Option<&Bytes>,
) -> Result<SecurityDescriptor, DecodeError> {
    match bytes {
        Some(bytes) => SecurityDescriptor::decode(bytes),
        None => Ok(default_descriptor()),
    }
}

fn default_descriptor() -> SecurityDescriptor {
    let everybody = Ace {
        flags: AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT,
        ..Ace::allow(Sid::everyone(), AccessMask::FILE_ALL)
    };
    SecurityDescriptor {
        control: SecurityControl::DACL_AUTO_INHERITED,
        owner: Some(Sid::administrators()),
        group: Some(Sid::administrators()),
        sacl: AclField::Absent,
        dacl: AclField::List(Acl::new(vec![everybody])),
    }
}
