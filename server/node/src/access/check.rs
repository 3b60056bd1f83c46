//! Access rights that a descriptor grants to a user ([MS-DTYP] 2.5.3.2).

use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, AceType, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};

use super::Token;

/// All access rights of the user. Each right is decided by the first entry that concerns it.
pub fn granted(descriptor: &SecurityDescriptor, token: Token<'_>) -> AccessMask {
    let Some(acl) = descriptor.dacl.list() else { return AccessMask::FILE_ALL };
    let entries = || acl.aces.iter().filter(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY));
    let owns = descriptor.owner.as_ref().is_some_and(|owner| token.holds(owner));
    let of_owner = Sid::owner_rights();
    // An owner can always repair the list, unless the list itself defines the rights of owners.
    let limited = entries().any(|ace| subject(ace) == Some(&of_owner));
    let mut allowed = match owns && !limited {
        true => AccessMask::READ_CONTROL | AccessMask::WRITE_DAC,
        false => AccessMask::NONE,
    };
    let mut denied = AccessMask::NONE;
    for ace in entries() {
        match &ace.body {
            AceBody::Mask { mask, sid } => {
                let mask = mask.map_generic();
                let is_meant = owns && *sid == of_owner;
                match ace.ace_type {
                    AceType::ACCESS_ALLOWED if is_meant || token.holds(sid) => {
                        allowed |= mask.without(denied);
                    }
                    AceType::ACCESS_DENIED if is_meant || token.is_denied_as(sid) => {
                        denied |= mask.without(allowed);
                    }
                    _ => {}
                }
            }
            AceBody::Opaque(body) => denied |= denied_on_condition(ace.ace_type, body),
        }
    }
    allowed & AccessMask::FILE_ALL
}

fn subject(ace: &Ace) -> Option<&Sid> {
    match &ace.body {
        AceBody::Mask { sid, .. } => Some(sid),
        AceBody::Opaque(_) => None,
    }
}

/// Access rights that are denied by an entry with a condition or an object type. Holdfast does not
/// evaluate these. An entry that has one grants nothing, and denies its rights to everybody.
pub(super) fn denied_on_condition(ace_type: AceType, body: &[u8]) -> AccessMask {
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

    fn of_jane(aces: Vec<Ace>) -> SecurityDescriptor {
        SecurityDescriptor {
            owner: Some(jane()),
            dacl: AclField::List(Acl::new(aces)),
            ..SecurityDescriptor::default()
        }
    }

    fn may(user: &Sid, descriptor: &SecurityDescriptor) -> AccessMask {
        granted(descriptor, Token::new(user, &[]))
    }

    #[test]
    fn a_null_dacl_grants_all_and_an_empty_one_only_repair_by_the_owner() {
        let none = SecurityDescriptor { dacl: AclField::Null, ..of_jane(Vec::new()) };
        assert_eq!(may(&joe(), &none), AccessMask::FILE_ALL);
        let empty = of_jane(Vec::new());
        assert_eq!(may(&joe(), &empty), AccessMask::NONE);
        assert_eq!(may(&jane(), &empty), AccessMask::READ_CONTROL | AccessMask::WRITE_DAC);
    }

    #[test]
    fn the_first_entry_about_a_right_decides() {
        let allowed_first =
            of_jane(vec![Ace::allow(Sid::everyone(), READ | WRITE), Ace::deny(joe(), WRITE)]);
        assert_eq!(may(&joe(), &allowed_first), READ | WRITE);
        let denied_first =
            of_jane(vec![Ace::deny(joe(), WRITE), Ace::allow(Sid::everyone(), READ | WRITE)]);
        assert_eq!(may(&joe(), &denied_first), READ);
        let generic = of_jane(vec![Ace::allow(joe(), AccessMask::GENERIC_READ)]);
        assert_eq!(may(&joe(), &generic), READ);
    }

    #[test]
    fn an_owner_rights_entry_replaces_the_rights_of_owners() {
        let limited =
            of_jane(vec![Ace::allow(jane(), READ), Ace::allow(Sid::owner_rights(), WRITE)]);
        assert_eq!(may(&jane(), &limited), READ | WRITE);
        assert_eq!(may(&joe(), &limited), AccessMask::NONE);
    }

    #[test]
    fn inherit_only_and_conditional_entries_grant_nothing() {
        let for_heirs = Ace { flags: AceFlags::INHERIT_ONLY, ..Ace::allow(Sid::everyone(), READ) };
        let mut condition = WRITE.bits().to_le_bytes().to_vec();
        condition.extend([0; 4]);
        let other = |ace_type| Ace {
            ace_type,
            flags: AceFlags::NONE,
            body: AceBody::Opaque(condition.clone()),
        };
        assert_eq!(may(&joe(), &of_jane(vec![for_heirs])), AccessMask::NONE);
        let allowing = of_jane(vec![other(AceType::ACCESS_ALLOWED_CALLBACK)]);
        assert_eq!(may(&joe(), &allowing), AccessMask::NONE);
        let denying = of_jane(vec![
            other(AceType::ACCESS_DENIED_CALLBACK),
            Ace::allow(Sid::everyone(), READ | WRITE),
        ]);
        assert_eq!(may(&joe(), &denying), READ);
    }
}
