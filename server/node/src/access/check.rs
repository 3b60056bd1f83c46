//! Access rights that a descriptor grants to a user ([MS-DTYP] 2.5.3.2).

use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, AceType, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};

use super::AccessToken;

/// All access rights of the user. Each right is decided by the first entry that concerns it.
pub fn granted_access(descriptor: &SecurityDescriptor, token: AccessToken<'_>) -> AccessMask {
    let Some(acl) = descriptor.dacl.list() else { return AccessMask::FILE_ALL };
    let entries = || acl.aces.iter().filter(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY));
    let owns = descriptor.owner.as_ref().is_some_and(|owner| token.contains_sid(owner));
    let owner_rights = Sid::owner_rights();
    // An owner can always repair the list, unless the list itself defines the rights of owners.
    let has_owner_rights_entry = entries().any(|ace| trustee(ace) == Some(&owner_rights));
    let mut allowed = match owns && !has_owner_rights_entry {
        true => AccessMask::READ_CONTROL | AccessMask::WRITE_DAC,
        false => AccessMask::NONE,
    };
    let mut denied = AccessMask::NONE;
    for ace in entries() {
        match &ace.body {
            AceBody::Mask { mask, sid } => {
                let mask = mask.map_generic();
                let applies_as_owner = owns && *sid == owner_rights;
                match ace.ace_type {
                    AceType::ACCESS_ALLOWED if applies_as_owner || token.contains_sid(sid) => {
                        allowed |= mask.without(denied);
                    }
                    AceType::ACCESS_DENIED if applies_as_owner || token.matches_deny_entry(sid) => {
                        denied |= mask.without(allowed);
                    }
                    _ => {}
                }
            }
            AceBody::Opaque(body) => denied |= denied_by_unevaluated_ace(ace.ace_type, body),
        }
    }
    allowed & AccessMask::FILE_ALL
}

/// The user or group of an entry. None for entries that Holdfast does not evaluate.
pub fn trustee(ace: &Ace) -> Option<&Sid> {
    match &ace.body {
        AceBody::Mask { sid, .. } => Some(sid),
        AceBody::Opaque(_) => None,
    }
}

/// Access rights that are denied by an entry with a condition or an object type. Holdfast does not
/// evaluate these. An entry that has one grants nothing, and denies its rights to everybody.
pub(super) fn denied_by_unevaluated_ace(ace_type: AceType, body: &[u8]) -> AccessMask {
    match (ace_type, body.first_chunk()) {
        (AceType::ACCESS_DENIED_CALLBACK | AceType::ACCESS_DENIED_OBJECT, Some(mask)) => {
            AccessMask(u32::from_le_bytes(*mask)).map_generic()
        }
        _ => AccessMask::NONE,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::security_descriptor::{Acl, AclField};

    use super::*;

    const READ: AccessMask = AccessMask::FILE_GENERIC_READ;
    const WRITE: AccessMask = AccessMask::WRITE_DATA;

    fn jane() -> Sid {
        Sid::new(5, &[21, 1, 2, 3, 1000])
    }

    fn joe() -> Sid {
        Sid::new(5, &[21, 1, 2, 3, 1001])
    }

    fn owned_by_jane(aces: Vec<Ace>) -> SecurityDescriptor {
        SecurityDescriptor {
            owner: Some(jane()),
            dacl: AclField::List(Acl::new(aces)),
            ..SecurityDescriptor::default()
        }
    }

    fn access_of(user: &Sid, descriptor: &SecurityDescriptor) -> AccessMask {
        granted_access(descriptor, AccessToken::new(user, &[]))
    }

    #[test]
    fn a_null_dacl_grants_all_and_an_empty_one_only_repair_by_the_owner() {
        let none = SecurityDescriptor { dacl: AclField::Null, ..owned_by_jane(Vec::new()) };
        assert_eq!(access_of(&joe(), &none), AccessMask::FILE_ALL);
        let empty = owned_by_jane(Vec::new());
        assert_eq!(access_of(&joe(), &empty), AccessMask::NONE);
        assert_eq!(access_of(&jane(), &empty), AccessMask::READ_CONTROL | AccessMask::WRITE_DAC);
    }

    #[test]
    fn the_first_entry_about_a_right_decides() {
        let allowed_first =
            owned_by_jane(vec![Ace::allow(Sid::everyone(), READ | WRITE), Ace::deny(joe(), WRITE)]);
        assert_eq!(access_of(&joe(), &allowed_first), READ | WRITE);
        let denied_first =
            owned_by_jane(vec![Ace::deny(joe(), WRITE), Ace::allow(Sid::everyone(), READ | WRITE)]);
        assert_eq!(access_of(&joe(), &denied_first), READ);
        let generic = owned_by_jane(vec![Ace::allow(joe(), AccessMask::GENERIC_READ)]);
        assert_eq!(access_of(&joe(), &generic), READ);
    }

    #[test]
    fn an_owner_rights_entry_replaces_the_rights_of_owners() {
        let has_owner_rights_entry =
            owned_by_jane(vec![Ace::allow(jane(), READ), Ace::allow(Sid::owner_rights(), WRITE)]);
        assert_eq!(access_of(&jane(), &has_owner_rights_entry), READ | WRITE);
        assert_eq!(access_of(&joe(), &has_owner_rights_entry), AccessMask::NONE);
    }

    #[test]
    fn inherit_only_and_conditional_entries_grant_nothing() {
        let inherit_only =
            Ace { flags: AceFlags::INHERIT_ONLY, ..Ace::allow(Sid::everyone(), READ) };
        let mut condition = WRITE.bits().to_le_bytes().to_vec();
        condition.extend([0; 4]);
        let other = |ace_type| Ace {
            ace_type,
            flags: AceFlags::NONE,
            body: AceBody::Opaque(condition.clone()),
        };
        assert_eq!(access_of(&joe(), &owned_by_jane(vec![inherit_only])), AccessMask::NONE);
        let allowing = owned_by_jane(vec![other(AceType::ACCESS_ALLOWED_CALLBACK)]);
        assert_eq!(access_of(&joe(), &allowing), AccessMask::NONE);
        let denying = owned_by_jane(vec![
            other(AceType::ACCESS_DENIED_CALLBACK),
            Ace::allow(Sid::everyone(), READ | WRITE),
        ]);
        assert_eq!(access_of(&joe(), &denying), READ);
    }
}
