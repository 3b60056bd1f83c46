//! Which rule of a security descriptor allows or denies a right, as an explanation for
//! administrators.

use holdfast_proto::types::security_descriptor::{AceBody, AceFlags, AceType, SecurityDescriptor};
use holdfast_proto::types::{AccessMask, Sid};

use super::AccessToken;
use super::check::denied_by_unevaluated_ace;

/// The rule that decides about a right.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessRule {
    /// There is no access control list, which allows everything.
    NoList,
    /// Owners may always read and change the list.
    Owner,
    /// An entry of the list, by its number from 1.
    Entry { number: usize, allows: bool },
    /// No entry names the right, so that it is denied.
    NoEntry,
}

impl AccessRule {
    /// True if the rule allows the right.
    pub fn allows(self) -> bool {
        match self {
            AccessRule::NoList | AccessRule::Owner => true,
            AccessRule::Entry { allows, .. } => allows,
            AccessRule::NoEntry => false,
        }
    }
}

/// Finds the rule that decides about one right, by the same order as [`super::granted_access`].
pub fn deciding_rule(
    descriptor: &SecurityDescriptor,
    token: AccessToken<'_>,
    right: AccessMask,
) -> AccessRule {
    let Some(acl) = descriptor.dacl.list() else { return AccessRule::NoList };
    let owns = descriptor.owner.as_ref().is_some_and(|owner| token.contains_sid(owner));
    let owner_rights = Sid::owner_rights();
    let entries = || {
        let numbered = acl.aces.iter().zip(1..);
        numbered.filter(|(ace, _)| !ace.flags.contains(AceFlags::INHERIT_ONLY))
    };
    let has_owner_rights_entry = entries()
        .any(|(ace, _)| matches!(&ace.body, AceBody::Mask { sid, .. } if *sid == owner_rights));
    let implicit_owner_rights = AccessMask::READ_CONTROL | AccessMask::WRITE_DAC;
    if owns && !has_owner_rights_entry && implicit_owner_rights.contains(right) {
        return AccessRule::Owner;
    }
    for (ace, number) in entries() {
        let (applies, mask) = match &ace.body {
            AceBody::Mask { mask, sid } => {
                let is_trustee = match ace.ace_type {
                    AceType::ACCESS_DENIED => token.matches_deny_entry(sid),
                    _ => token.contains_sid(sid),
                };
                (is_trustee || owns && *sid == owner_rights, mask.map_generic())
            }
            AceBody::Opaque(body) => (true, denied_by_unevaluated_ace(ace.ace_type, body)),
        };
        let is_rule = ace.ace_type == AceType::ACCESS_ALLOWED
            || ace.ace_type == AceType::ACCESS_DENIED
            || matches!(ace.body, AceBody::Opaque(_));
        if applies && is_rule && mask.contains(right) {
            let allows = ace.ace_type == AceType::ACCESS_ALLOWED;
            return AccessRule::Entry { number, allows };
        }
    }
    AccessRule::NoEntry
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::security_descriptor::{Ace, Acl, AclField};

    use super::*;
    use crate::access::granted_access;

    /// [MS-DTYP] 2.5.3.2 with a group of the attribute SE_GROUP_USE_FOR_DENY_ONLY.
    #[test]
    fn a_group_for_denials_only_denies_and_neither_grants_nor_owns() {
        let [jane, staff] = [1000, 1300].map(|last| Sid::new(5, &[21, 1, 2, 3, last]));
        let token =
            AccessToken { deny_only: std::slice::from_ref(&staff), ..AccessToken::new(&jane, &[]) };
        let read = AccessMask::READ_DATA;
        let write = AccessMask::WRITE_DATA;
        let all = || Ace::allow(Sid::everyone(), read | write);
        for (aces, expected) in [
            (vec![Ace::allow(staff.clone(), read)], AccessMask::NONE),
            (vec![Ace::deny(staff.clone(), write), all()], read),
            (vec![all(), Ace::deny(staff.clone(), write)], read | write),
        ] {
            let dacl = AclField::List(Acl::new(aces));
            let owner = Some(staff.clone());
            let descriptor = SecurityDescriptor { owner, dacl, ..SecurityDescriptor::default() };
            assert_eq!(granted_access(&descriptor, token), expected);
            for right in [read, write, AccessMask::WRITE_DAC] {
                let explained = deciding_rule(&descriptor, token, right).allows();
                assert_eq!(explained, expected.contains(right), "{right:?} of {descriptor:?}");
            }
        }
    }
}
