//! Changes to parts of a descriptor, and the parts that a client may read ([MS-FSA] 2.1.5.14,
//! 2.1.5.17).

use holdfast_proto::msg::query_info::SecurityInformation;
use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, AclField, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{Privileges, Sid};
use thiserror::Error;

use super::AccessToken;

/// Control bits that concern the DACL.
const DACL_CONTROL_BITS: SecurityControl = SecurityControl(
    SecurityControl::DACL_PROTECTED.0
        | SecurityControl::DACL_AUTO_INHERITED.0
        | SecurityControl::DACL_DEFAULTED.0,
);

/// Control bits of descriptors that were not stored, but derived.
const DEFAULTED_CONTROL_BITS: SecurityControl = SecurityControl(
    SecurityControl::OWNER_DEFAULTED.0
        | SecurityControl::GROUP_DEFAULTED.0
        | SecurityControl::DACL_DEFAULTED.0,
);

/// Control bits that concern the SACL.
const SACL_CONTROL_BITS: SecurityControl = SecurityControl(
    SecurityControl::SACL_PROTECTED.0
        | SecurityControl::SACL_AUTO_INHERITED.0
        | SecurityControl::SACL_DEFAULTED.0,
);

/// A user without the restore privilege tries to give a file to another owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("only the user or one of the user's groups can own the user's files")]
pub struct InvalidOwnerError;

/// The descriptor `stored`, with the parts in `parts` taken from `requested`.
pub fn merge_descriptor(
    stored: SecurityDescriptor,
    requested: SecurityDescriptor,
    parts: SecurityInformation,
    token: AccessToken<'_>,
) -> Result<SecurityDescriptor, InvalidOwnerError> {
    // The new descriptor is stored, so that it is not derived any more.
    let control = stored.control.without(DEFAULTED_CONTROL_BITS);
    let mut new = SecurityDescriptor { control, ..stored };
    if parts.contains(SecurityInformation::OWNER) {
        let owner = requested.owner.clone().filter(|owner| may_own(token, owner));
        new.owner = Some(owner.ok_or(InvalidOwnerError)?);
    }
    if parts.contains(SecurityInformation::GROUP) {
        new.group = requested.group.clone();
    }
    if parts.contains(SecurityInformation::SACL) {
        // Nothing is audited here, but the SACL is stored with the file.
        new.control =
            new.control.without(SACL_CONTROL_BITS) | requested.control & SACL_CONTROL_BITS;
        new.sacl = requested.sacl.clone();
    }
    match parts.contains(SecurityInformation::DACL) {
        true => Ok(with_dacl(new, requested)),
        false => Ok(new),
    }
}

/// True if this user may make `owner` the owner of a file. SeRestorePrivilege allows any owner.
pub(super) fn may_own(token: AccessToken<'_>, owner: &Sid) -> bool {
    token.contains_sid(owner) || token.has_privilege(Privileges::RESTORE)
}

/// The descriptor `new` with the DACL of `requested`. A missing DACL means that access is not
/// limited.
pub(super) fn with_dacl(
    new: SecurityDescriptor,
    requested: SecurityDescriptor,
) -> SecurityDescriptor {
    let mut control = requested.control & DACL_CONTROL_BITS;
    // The list counts as propagated only if the client requests that, and declares that the
    // propagation was done.
    if !requested.control.contains(SecurityControl::DACL_AUTO_INHERIT_REQ) {
        control = control.without(SecurityControl::DACL_AUTO_INHERITED);
    }
    let dacl = match requested.dacl {
        AclField::Absent => AclField::Null,
        AclField::List(mut acl) => {
            acl.aces.iter_mut().for_each(map_generic_rights);
            AclField::List(acl)
        }
        AclField::Null => AclField::Null,
    };
    SecurityDescriptor { control: new.control.without(DACL_CONTROL_BITS) | control, dacl, ..new }
}

/// Replaces generic rights by specific ones, unless the entry serves only for inheritance.
fn map_generic_rights(ace: &mut Ace) {
    if let AceBody::Mask { mask, .. } = &mut ace.body
        && !ace.flags.contains(AceFlags::INHERIT_ONLY)
    {
        *mask = mask.map_generic();
    }
}

/// The parts of `stored` that are in `parts`.
pub fn select_descriptor_parts(
    stored: SecurityDescriptor,
    parts: SecurityInformation,
) -> SecurityDescriptor {
    let with_dacl = parts.contains(SecurityInformation::DACL);
    let with_sacl = parts.contains(SecurityInformation::SACL);
    let control_bits =
        |is_selected, bits| if is_selected { stored.control & bits } else { SecurityControl::NONE };
    SecurityDescriptor {
        control: control_bits(with_dacl, DACL_CONTROL_BITS)
            | control_bits(with_sacl, SACL_CONTROL_BITS),
        owner: stored.owner.filter(|_| parts.contains(SecurityInformation::OWNER)),
        group: stored.group.filter(|_| parts.contains(SecurityInformation::GROUP)),
        sacl: if with_sacl { stored.sacl } else { AclField::Absent },
        dacl: match stored.dacl {
            _ if !with_dacl => AclField::Absent,
            // A missing list is shown as a null DACL, which has the same meaning.
            AclField::Absent => AclField::Null,
            dacl => dacl,
        },
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::AccessMask;
    use holdfast_proto::types::security_descriptor::Acl;

    use super::*;

    fn user() -> Sid {
        Sid::new(5, &[21, 1, 2, 3, 1000])
    }

    fn read_by_all(control: SecurityControl) -> SecurityDescriptor {
        let ace = Ace::allow(Sid::everyone(), AccessMask::GENERIC_READ);
        let dacl = AclField::List(Acl::new(vec![ace]));
        SecurityDescriptor { control, dacl, ..SecurityDescriptor::default() }
    }

    fn set(requested: SecurityDescriptor, parts: SecurityInformation) -> SecurityDescriptor {
        let stored = SecurityDescriptor {
            owner: Some(user()),
            control: SecurityControl::DACL_PROTECTED,
            dacl: AclField::List(Acl::default()),
            ..SecurityDescriptor::default()
        };
        merge_descriptor(stored, requested, parts, AccessToken::new(&user(), &[]))
            .expect("an owner")
    }

    #[test]
    fn only_the_named_parts_change() {
        let requested = SecurityDescriptor {
            owner: Some(Sid::everyone()),
            ..read_by_all(SecurityControl::NONE)
        };
        let owner_only = set(requested.clone(), SecurityInformation::OWNER);
        assert_eq!(owner_only.owner, Some(Sid::everyone()));
        assert_eq!(owner_only.dacl, AclField::List(Acl::default()));
        assert!(owner_only.control.contains(SecurityControl::DACL_PROTECTED));
        let dacl_only = set(requested, SecurityInformation::DACL);
        assert_eq!(dacl_only.owner, Some(user()));
        let read = Ace::allow(Sid::everyone(), AccessMask::FILE_GENERIC_READ);
        assert_eq!(dacl_only.dacl, AclField::List(Acl::new(vec![read])));
        assert!(!dacl_only.control.contains(SecurityControl::DACL_PROTECTED));
    }

    #[test]
    fn a_list_is_propagated_only_if_that_was_asked_for() {
        let done = SecurityControl::DACL_AUTO_INHERITED;
        let request_flag = SecurityControl::DACL_AUTO_INHERIT_REQ;
        let control = |requested| {
            set(read_by_all(requested), SecurityInformation::DACL).control & (done | request_flag)
        };
        assert_eq!(control(done), SecurityControl::NONE);
        assert_eq!(control(request_flag), SecurityControl::NONE);
        assert_eq!(control(done | request_flag), done);
    }

    #[test]
    fn a_missing_dacl_is_shown_as_null() {
        let none = set(SecurityDescriptor::default(), SecurityInformation::DACL);
        assert_eq!(select_descriptor_parts(none, SecurityInformation::DACL).dacl, AclField::Null);
    }

    #[test]
    fn only_administrators_can_give_files_to_other_owners() {
        let requested =
            SecurityDescriptor { owner: Some(Sid::administrators()), ..Default::default() };
        let stored = SecurityDescriptor::default();
        let user = user();
        let owner = SecurityInformation::OWNER;
        assert_eq!(
            merge_descriptor(
                stored.clone(),
                requested.clone(),
                owner,
                AccessToken::new(&user, &[])
            ),
            Err(InvalidOwnerError)
        );
        let groups = [Sid::administrators()];
        let administrator = AccessToken::new(&user, &groups);
        let requested = SecurityDescriptor { owner: Some(Sid::local_system()), ..requested };
        let new = merge_descriptor(stored, requested, owner, administrator).expect("an owner");
        assert_eq!(new.owner, Some(Sid::local_system()));
    }
}
