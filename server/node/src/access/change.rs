//! Changes to parts of a descriptor, and the parts that a client may read ([MS-FSA] 2.1.5.14, 2.1.5.17).

use holdfast_proto::msg::query_info::SecurityInformation;
use holdfast_proto::types::Sid;
use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, AclField, SecurityControl, SecurityDescriptor,
};
use thiserror::Error;

use super::Token;

/// Control bits that concern the DACL.
const OF_DACL: SecurityControl = SecurityControl(
    SecurityControl::DACL_PROTECTED.0
        | SecurityControl::DACL_AUTO_INHERITED.0
        | SecurityControl::DACL_DEFAULTED.0,
);

/// Control bits of descriptors that were not stored, but derived.
const DEFAULTED: SecurityControl = SecurityControl(
    SecurityControl::OWNER_DEFAULTED.0
        | SecurityControl::GROUP_DEFAULTED.0
        | SecurityControl::DACL_DEFAULTED.0,
);

/// Control bits that concern the SACL.
const OF_SACL: SecurityControl = SecurityControl(
    SecurityControl::SACL_PROTECTED.0
        | SecurityControl::SACL_AUTO_INHERITED.0
        | SecurityControl::SACL_DEFAULTED.0,
);

/// A user who is no administrator tries to give a file to another owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("only the user or one of the user's groups can own the user's files")]
pub struct ForeignOwner;

/// The descriptor `kept`, with the parts in `parts` taken from `given`.
pub fn changed(
    kept: SecurityDescriptor,
    given: SecurityDescriptor,
    parts: SecurityInformation,
    token: Token<'_>,
) -> Result<SecurityDescriptor, ForeignOwner> {
    // The new descriptor is stored, so that it is not derived any more.
    let control = kept.control.without(DEFAULTED);
    let mut new = SecurityDescriptor { control, ..kept };
    if parts.contains(SecurityInformation::OWNER) {
        let owner = given.owner.clone().filter(|owner| may_own(token, owner));
        new.owner = Some(owner.ok_or(ForeignOwner)?);
    }
    if parts.contains(SecurityInformation::GROUP) {
        new.group = given.group.clone();
    }
    if parts.contains(SecurityInformation::SACL) {
        // Nothing is audited here, but the SACL is stored with the file.
        new.control = new.control.without(OF_SACL) | given.control & OF_SACL;
        new.sacl = given.sacl.clone();
    }
    match parts.contains(SecurityInformation::DACL) {
        true => Ok(with_dacl(new, given)),
        false => Ok(new),
    }
}

/// True if this user may make `owner` the owner of a file. Administrators may choose any owner,
/// because they have SeRestorePrivilege.
pub(super) fn may_own(token: Token<'_>, owner: &Sid) -> bool {
    token.holds(owner) || token.is_administrator()
}

/// The descriptor `new` with the DACL of `given`. A missing DACL means that access is not limited.
pub(super) fn with_dacl(new: SecurityDescriptor, given: SecurityDescriptor) -> SecurityDescriptor {
    let mut control = given.control & OF_DACL;
    // The list counts as propagated only if the client requests that, and declares that the propagation was done.
    if !given.control.contains(SecurityControl::DACL_AUTO_INHERIT_REQ) {
        control = control.without(SecurityControl::DACL_AUTO_INHERITED);
    }
    let dacl = match given.dacl {
        AclField::Absent => AclField::Null,
        AclField::List(mut acl) => {
            acl.aces.iter_mut().for_each(spell_out);
            AclField::List(acl)
        }
        AclField::Null => AclField::Null,
    };
    SecurityDescriptor { control: new.control.without(OF_DACL) | control, dacl, ..new }
}

/// Replaces generic rights by specific ones, unless the entry serves only for inheritance.
fn spell_out(ace: &mut Ace) {
    if let AceBody::Mask { mask, .. } = &mut ace.body
        && !ace.flags.contains(AceFlags::INHERIT_ONLY)
    {
        *mask = mask.map_generic();
    }
}

/// The parts of `kept` that are in `parts`.
pub fn readable(kept: SecurityDescriptor, parts: SecurityInformation) -> SecurityDescriptor {
    let with_dacl = parts.contains(SecurityInformation::DACL);
    let with_sacl = parts.contains(SecurityInformation::SACL);
    let told = |is_told, bits| if is_told { kept.control & bits } else { SecurityControl::NONE };
    SecurityDescriptor {
        control: told(with_dacl, OF_DACL) | told(with_sacl, OF_SACL),
        owner: kept.owner.filter(|_| parts.contains(SecurityInformation::OWNER)),
        group: kept.group.filter(|_| parts.contains(SecurityInformation::GROUP)),
        sacl: if with_sacl { kept.sacl } else { AclField::Absent },
        dacl: match kept.dacl {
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

    fn set(given: SecurityDescriptor, parts: SecurityInformation) -> SecurityDescriptor {
        let kept = SecurityDescriptor {
            owner: Some(user()),
            control: SecurityControl::DACL_PROTECTED,
            dacl: AclField::List(Acl::default()),
            ..SecurityDescriptor::default()
        };
        changed(kept, given, parts, Token::new(&user(), &[])).expect("an owner")
    }

    #[test]
    fn only_the_named_parts_change() {
        let given = SecurityDescriptor {
            owner: Some(Sid::everyone()),
            ..read_by_all(SecurityControl::NONE)
        };
        let owner_only = set(given.clone(), SecurityInformation::OWNER);
        assert_eq!(owner_only.owner, Some(Sid::everyone()));
        assert_eq!(owner_only.dacl, AclField::List(Acl::default()));
        assert!(owner_only.control.contains(SecurityControl::DACL_PROTECTED));
        let dacl_only = set(given, SecurityInformation::DACL);
        assert_eq!(dacl_only.owner, Some(user()));
        let read = Ace::allow(Sid::everyone(), AccessMask::FILE_GENERIC_READ);
        assert_eq!(dacl_only.dacl, AclField::List(Acl::new(vec![read])));
        assert!(!dacl_only.control.contains(SecurityControl::DACL_PROTECTED));
    }

    #[test]
    fn a_list_is_propagated_only_if_that_was_asked_for() {
        let done = SecurityControl::DACL_AUTO_INHERITED;
        let asked = SecurityControl::DACL_AUTO_INHERIT_REQ;
        let control =
            |given| set(read_by_all(given), SecurityInformation::DACL).control & (done | asked);
        assert_eq!(control(done), SecurityControl::NONE);
        assert_eq!(control(asked), SecurityControl::NONE);
        assert_eq!(control(done | asked), done);
    }

    #[test]
    fn a_missing_dacl_is_shown_as_null() {
        let none = set(SecurityDescriptor::default(), SecurityInformation::DACL);
        assert_eq!(readable(none, SecurityInformation::DACL).dacl, AclField::Null);
    }

    #[test]
    fn only_administrators_can_give_files_to_other_owners() {
        let given = SecurityDescriptor { owner: Some(Sid::administrators()), ..Default::default() };
        let kept = SecurityDescriptor::default();
        let user = user();
        let owner = SecurityInformation::OWNER;
        assert_eq!(
            changed(kept.clone(), given.clone(), owner, Token::new(&user, &[])),
            Err(ForeignOwner)
        );
        let groups = [Sid::administrators()];
        let administrator = Token::new(&user, &groups);
        let given = SecurityDescriptor { owner: Some(Sid::local_system()), ..given };
        let new = changed(kept, given, owner, administrator).expect("an owner");
        assert_eq!(new.owner, Some(Sid::local_system()));
    }
}
