//! The descriptor of a new file ([MS-DTYP] 2.5.3.4).
//!
//! Where Windows differs from the pseudocode, this does what Windows does:
//!
//! - A directory gets a single entry if that can express both its effect there and its inheritance.
//! - Entries are marked as inherited only below a directory whose own list was propagated.
//! - If the parent's list has no entry for this kind of child, the child gets the default list.

use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, Acl, AclField, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};

use super::AccessToken;
use super::change::{self, InvalidOwnerError};

const INHERITABLE_FLAGS: AceFlags =
    AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);

/// The descriptor of a file that the user of `token` creates in a directory with the descriptor
/// `parent`. Parts that the user specifies take precedence over inherited ones.
pub fn descriptor_for_new_file(
    parent: &SecurityDescriptor,
    requested: Option<SecurityDescriptor>,
    token: AccessToken<'_>,
    is_directory: bool,
) -> Result<SecurityDescriptor, InvalidOwnerError> {
    let requested = requested.unwrap_or_default();
    let owner = requested.owner.clone().unwrap_or_else(|| token.user.clone());
    if !change::may_own(token, &owner) {
        return Err(InvalidOwnerError);
    }
    let group = requested.group.clone().unwrap_or_else(|| token.primary_group());
    let new = SecurityDescriptor {
        control: parent.control & SecurityControl::DACL_AUTO_INHERITED,
        owner: Some(owner.clone()),
        group: Some(group.clone()),
        sacl: AclField::Absent,
        dacl: AclField::Absent,
    };
    if requested.dacl != AclField::Absent {
        return Ok(change::with_dacl(new, requested));
    }
    let child =
        NewChild { owner, group, is_directory, inherited_flag: inherited_flag(parent.control) };
    let inherited = parent.dacl.list().map(|acl| child.inherited_aces(acl)).unwrap_or_default();
    let aces = match inherited.is_empty() {
        true => default_entries(token.user),
        false => inherited,
    };
    Ok(SecurityDescriptor { dacl: AclField::List(Acl::new(aces)), ..new })
}

/// The entries that a directory with the descriptor `parent` passes on to an existing child, marked as inherited.
pub fn inherited_entries(
    parent: &SecurityDescriptor,
    child: &SecurityDescriptor,
    is_directory: bool,
) -> Vec<Ace> {
    let child = NewChild {
        owner: child.owner.clone().unwrap_or_else(Sid::administrators),
        group: child.group.clone().unwrap_or_else(Sid::administrators),
        is_directory,
        inherited_flag: AceFlags::INHERITED,
    };
    parent.dacl.list().map(|acl| child.inherited_aces(acl)).unwrap_or_default()
}

/// Makes a directory that passes nothing on to this kind of child pass on full access for the creator, and `everyone`.
pub fn add_fallback_inheritance(
    parent: &mut SecurityDescriptor,
    is_directory: bool,
    everyone: AccessMask,
) {
    let AclField::List(acl) = &mut parent.dacl else { return };
    let kind = if is_directory { INHERITABLE_FLAGS } else { AceFlags::OBJECT_INHERIT };
    if everyone.is_empty() || acl.aces.iter().any(|ace| ace.flags.intersects(kind)) {
        return;
    }
    let aces = [
        Ace::allow(Sid::creator_owner(), AccessMask::FILE_ALL),
        Ace::allow(Sid::everyone(), everyone),
    ];
    acl.aces.extend(aces.map(|ace| Ace { flags: kind | AceFlags::NO_PROPAGATE_INHERIT, ..ace }));
}

/// [MS-FSA] 2.1.5.1.1: SecurityContext.DefaultDACL.
fn default_entries(user: &Sid) -> Vec<Ace> {
    [user.clone(), Sid::local_system()]
        .into_iter()
        .map(|sid| Ace::allow(sid, AccessMask::FILE_ALL))
        .collect()
}

fn inherited_flag(parent: SecurityControl) -> AceFlags {
    match parent.contains(SecurityControl::DACL_AUTO_INHERITED) {
        true => AceFlags::INHERITED,
        false => AceFlags::NONE,
    }
}

/// A new object, which inherits entries.
struct NewChild {
    owner: Sid,
    group: Sid,
    is_directory: bool,
    /// INHERITED, or no flag.
    inherited_flag: AceFlags,
}

impl NewChild {
    fn inherited_aces(&self, parent: &Acl) -> Vec<Ace> {
        parent.aces.iter().flat_map(|ace| self.inherit_ace(ace)).flatten().collect()
    }

    /// The entries that a new object gets from one entry of its parent: one that applies to the
    /// object, and one that it passes on.
    fn inherit_ace(&self, ace: &Ace) -> [Option<Ace>; 2] {
        let with_flags =
            |ace: &Ace, flags| Ace { flags: flags | self.inherited_flag, ..ace.clone() };
        let files = ace.flags.contains(AceFlags::OBJECT_INHERIT);
        let directories = ace.flags.contains(AceFlags::CONTAINER_INHERIT);
        let effective = self.effective_ace(ace);
        if !self.is_directory {
            return [files.then(|| with_flags(&effective, AceFlags::NONE)), None];
        }
        if ace.flags.contains(AceFlags::NO_PROPAGATE_INHERIT) {
            return [directories.then(|| with_flags(&effective, AceFlags::NONE)), None];
        }
        let inheritable = ace.flags & INHERITABLE_FLAGS;
        match (directories, effective == *ace) {
            (true, true) => [Some(with_flags(ace, inheritable)), None],
            // The creator's SIDs stand for other users further down, so that the original entry is
            // passed on as well.
            (true, false) => [
                Some(with_flags(&effective, AceFlags::NONE)),
                Some(with_flags(ace, inheritable | AceFlags::INHERIT_ONLY)),
            ],
            (false, _) => {
                [files.then(|| with_flags(ace, inheritable | AceFlags::INHERIT_ONLY)), None]
            }
        }
    }

    /// Replaces the creator's SIDs and generic rights in an entry by what they stand for.
    fn effective_ace(&self, ace: &Ace) -> Ace {
        let AceBody::Mask { mask, sid } = &ace.body else { return ace.clone() };
        let sid = match sid {
            sid if *sid == Sid::creator_owner() => &self.owner,
            sid if *sid == Sid::creator_group() => &self.group,
            sid => sid,
        };
        Ace { body: AceBody::Mask { mask: mask.map_generic(), sid: sid.clone() }, ..ace.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OI: AceFlags = AceFlags::OBJECT_INHERIT;
    const CI: AceFlags = AceFlags::CONTAINER_INHERIT;
    const NP: AceFlags = AceFlags::NO_PROPAGATE_INHERIT;
    const IO: AceFlags = AceFlags::INHERIT_ONLY;

    fn user() -> Sid {
        Sid::new(5, &[21, 1, 2, 3, 1000])
    }

    fn below(aces: Vec<Ace>, directory: bool) -> Vec<Ace> {
        let dacl = AclField::List(Acl::new(aces));
        let parent = SecurityDescriptor { dacl, ..SecurityDescriptor::default() };
        let new = descriptor_for_new_file(&parent, None, AccessToken::new(&user(), &[]), directory)
            .expect("an owner");
        new.dacl.list().expect("a list").aces.clone()
    }

    fn flags_below(flags: AceFlags, directory: bool) -> Option<AceFlags> {
        let ace = Ace { flags, ..Ace::allow(Sid::everyone(), AccessMask::READ_DATA) };
        let found = below(vec![ace], directory);
        let inherited = found.iter().find(|ace| ace.flags.0 != 0 || found.len() == 1);
        inherited.map(|ace| ace.flags)
    }

    /// The table in [MS-DTYP] 2.5.3.4.4.
    #[test]
    fn flags_of_children() {
        let none = AceFlags::NONE;
        for (parent, file, directory) in [
            (none, None, None),
            (IO, None, None),
            (OI, Some(none), Some(OI | IO)),
            (OI | NP, Some(none), None),
            (CI, None, Some(CI)),
            (CI | NP, None, Some(none)),
            (CI | OI, Some(none), Some(CI | OI)),
            (CI | OI | IO, Some(none), Some(CI | OI)),
            (CI | OI | NP, Some(none), Some(none)),
        ] {
            assert_eq!(flags_below(parent, false), file, "a file below {parent:?}");
            assert_eq!(flags_below(parent, true), directory, "a directory below {parent:?}");
        }
    }

    #[test]
    fn without_inheritable_entries_the_default_applies() {
        let everybody = Ace::allow(Sid::everyone(), AccessMask::FILE_ALL);
        let owners: Vec<Ace> = default_entries(&user());
        assert_eq!(below(vec![everybody], false), owners);
    }

    #[test]
    fn creator_owner_becomes_the_user_and_is_inherited_further() {
        let ace = Ace { flags: CI, ..Ace::allow(Sid::creator_owner(), AccessMask::GENERIC_READ) };
        let found = below(vec![ace.clone()], true);
        assert_eq!(
            found,
            [Ace::allow(user(), AccessMask::FILE_GENERIC_READ), Ace { flags: CI | IO, ..ace }]
        );
    }

    #[test]
    fn entries_below_a_propagated_dacl_are_marked_as_inherited() {
        let parent = super::super::stored_or_default_descriptor(None).expect("the default");
        let new = descriptor_for_new_file(&parent, None, AccessToken::new(&user(), &[]), false)
            .expect("an owner");
        assert!(new.control.contains(SecurityControl::DACL_AUTO_INHERITED));
        assert_eq!(new.dacl.list().expect("a list").aces[0].flags, AceFlags::INHERITED);
    }

    #[test]
    fn a_given_dacl_replaces_inheritance_and_a_foreign_owner_is_refused() {
        let parent = super::super::stored_or_default_descriptor(None).expect("the default");
        let entry = Ace::allow(Sid::users(), AccessMask::READ_DATA);
        let requested = SecurityDescriptor {
            dacl: AclField::List(Acl::new(vec![entry.clone()])),
            ..SecurityDescriptor::default()
        };
        let user = user();
        let token = AccessToken::new(&user, &[]);
        let new = descriptor_for_new_file(&parent, Some(requested.clone()), token, false)
            .expect("an owner");
        assert_eq!(new.dacl.list().expect("a list").aces, [entry]);
        assert_eq!(new.owner, Some(user.clone()));
        let foreign = SecurityDescriptor { owner: Some(Sid::administrators()), ..requested };
        assert_eq!(
            descriptor_for_new_file(&parent, Some(foreign), token, false),
            Err(InvalidOwnerError)
        );
    }
}
