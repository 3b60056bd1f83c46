//! The security descriptor that follows from a file's owner, mode and POSIX ACL. It applies to
//! files without a stored one. Pure.
//!
//! Unix users and groups appear in the descriptor with the SIDs that Samba gives them
//! ([`Sid::unix_user`]). The descriptor grants what the kernel would grant: exactly one class of
//! the mode applies to each user.
//!
//! The account under which the server runs is no client. If it owns a file, and the mode treats no
//! other account specially, the file is shared: if all may read it, it belongs to all users of the
//! share, otherwise to administrators.

mod strict;

use std::sync::LazyLock;

use bytes::Bytes;
use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, Acl, AclField, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};
pub use strict::{StrictPermissions, rights_of_everyone};

/// Permission bits of one class.
pub const READ: u8 = 4;
pub const WRITE: u8 = 2;
pub const EXECUTE: u8 = 1;

/// S_ISVTX: in a directory with this bit, only its owner deletes a file.
const STICKY: u32 = 0o1000;
/// Control bit of a descriptor that follows from the rights of a Unix user or group.
const DERIVED: SecurityControl = SecurityControl::DACL_DEFAULTED;
/// Control bits of a descriptor that grants access only to administrators, because the file is private to the server's
/// account.
const PRIVATE_TO_SERVER: SecurityControl =
    SecurityControl(DERIVED.0 | SecurityControl::OWNER_DEFAULTED.0);
/// Control bit of a directory of the server's own account in which, by its mode, only that account may delete.
const PROTECTS_FOREIGN_FILES: SecurityControl = SecurityControl::GROUP_DEFAULTED;

/// The users to which an entry of a POSIX ACL applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AclTag {
    Owner,
    User(u32),
    OwningGroup,
    Group(u32),
    /// Upper limit for the named users, the named groups and the owning group.
    Mask,
    Other,
}

/// An entry of a POSIX ACL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AclEntry {
    pub tag: AclTag,
    pub permissions: u8,
}

/// A Unix account: its user and its primary group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnixAccount {
    pub user: u32,
    pub group: u32,
}

/// Owner, mode and POSIX ACLs of a file or directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnixRights {
    pub owner: UnixAccount,
    /// `st_mode`, with the bits for the kind of file.
    pub mode: u32,
    pub is_directory: bool,
    /// The access ACL. Without one: the three entries that the mode stands for.
    pub access_acl: Vec<AclEntry>,
    /// The default ACL of a directory; empty if it has none.
    pub default_acl: Vec<AclEntry>,
}

impl UnixRights {
    /// The three entries that a mode stands for.
    pub fn acl_from_mode(mode: u32) -> Vec<AclEntry> {
        let entry = |tag, shift: u32| AclEntry { tag, permissions: (mode >> shift & 7) as u8 };
        vec![entry(AclTag::Owner, 6), entry(AclTag::OwningGroup, 3), entry(AclTag::Other, 0)]
    }

    /// True if every user may pass through the directory.
    pub fn is_traversable_by_all(&self) -> bool {
        self.access_acl.iter().all(|entry| entry.permissions & EXECUTE != 0)
    }

    /// The self-relative descriptor. `server_account` is the account under which the server runs.
    pub fn descriptor(&self, server_account: UnixAccount) -> Bytes {
        if self.is_unassigned(server_account) {
            let other = self.permissions_of(AclTag::Other);
            let descriptor = if other & READ == 0 {
                private_descriptor(self)
            } else if !self.is_directory {
                shared_file_descriptor()
            } else if other & WRITE != 0 && self.mode & STICKY == 0 {
                shared_directory_descriptor(ForeignFiles::Deletable)
            } else {
                shared_directory_descriptor(ForeignFiles::Protected)
            };
            return descriptor.to_bytes();
        }
        self.descriptor_with(self.aces())
    }

    fn descriptor_with(&self, aces: Vec<Ace>) -> Bytes {
        let dacl = Acl::new(aces);
        // If the list is too long for a descriptor, only administrators get access.
        let dacl =
            if dacl.encoded_len() > Acl::MAX { Acl::new(self.administrator_aces()) } else { dacl };
        SecurityDescriptor {
            control: SecurityControl::DACL_AUTO_INHERITED | DERIVED,
            owner: Some(Sid::unix_user(self.owner.user)),
            group: Some(Sid::unix_group(self.owner.group)),
            sacl: AclField::Absent,
            dacl: AclField::List(dacl),
        }
        .to_bytes()
    }

    /// True if the server's own account owns the object, and no other user or group is treated
    /// differently from all others.
    fn is_unassigned(&self, server_account: UnixAccount) -> bool {
        let group = self.owner.group == server_account.group
            || self.permissions_of(AclTag::OwningGroup) == self.permissions_of(AclTag::Other);
        self.owner.user == server_account.user
            && group
            && self.access_acl.len() == 3
            && self.default_acl.is_empty()
    }

    fn permissions_of(&self, tag: AclTag) -> u8 {
        let entry = self.access_acl.iter().find(|entry| entry.tag == tag);
        entry.map_or(0, |entry| entry.permissions)
    }

    fn administrator_aces(&self) -> Vec<Ace> {
        let flags = if self.is_directory { INHERITABLE } else { AceFlags::NONE };
        vec![Ace { flags, ..Ace::allow(Sid::administrators(), AccessMask::FILE_ALL) }]
    }

    fn aces(&self) -> Vec<Ace> {
        let mut aces = self.administrator_aces();
        let owner = Sid::unix_user(self.owner.user);
        if !self.is_directory {
            aces.extend(self.acl_to_aces(&self.access_acl, &owner, AceFlags::NONE));
            return aces;
        }
        let inherit_only = INHERITABLE | AceFlags::INHERIT_ONLY;
        if self.default_acl.is_empty() {
            // New objects inherit the rights of the directory, and belong to the user who creates them.
            let creator = Ace::allow(Sid::creator_owner(), AccessMask::FILE_ALL);
            aces.push(Ace { flags: inherit_only, ..creator });
            aces.extend(self.acl_to_aces(&self.access_acl, &owner, INHERITABLE));
        } else {
            aces.extend(self.acl_to_aces(&self.access_acl, &owner, AceFlags::NONE));
            // Default ACLs are mostly written for files, which need no execute permission. In a
            // directory, `access_mask` requires it for writing.
            let with_execute_if_writable = |entry: &AclEntry| {
                let execute = if entry.permissions & WRITE == 0 { 0 } else { EXECUTE };
                AclEntry { permissions: entry.permissions | execute, ..*entry }
            };
            let default: Vec<AclEntry> =
                self.default_acl.iter().map(with_execute_if_writable).collect();
            aces.extend(self.acl_to_aces(&default, &Sid::creator_owner(), inherit_only));
        }
        aces
    }

    /// Converts the entries of one ACL. The kernel applies only the first class that matches a
    /// user: the owner, then named users, then groups, then all others. Each class is therefore
    /// denied what only a later one has.
    fn acl_to_aces(&self, acl: &[AclEntry], owner: &Sid, flags: AceFlags) -> Vec<Ace> {
        let mask = acl.iter().find(|entry| entry.tag == AclTag::Mask);
        let mask = mask.map_or(READ | WRITE | EXECUTE, |entry| entry.permissions);
        let mut users = Vec::new();
        let mut groups = Vec::new();
        let mut other = AccessMask::NONE;
        let mut owner_mask = AccessMask::NONE;
        for AclEntry { tag, permissions } in acl {
            match tag {
                AclTag::Owner => owner_mask = self.owner_access_mask(*permissions),
                AclTag::User(id) => {
                    users.push((Sid::unix_user(*id), self.access_mask(permissions & mask)));
                }
                AclTag::OwningGroup => {
                    let group = Sid::unix_group(self.owner.group);
                    groups.push((group, self.access_mask(permissions & mask)));
                }
                AclTag::Group(id) => {
                    groups.push((Sid::unix_group(*id), self.access_mask(permissions & mask)));
                }
                AclTag::Mask => {}
                AclTag::Other => other = self.access_mask(*permissions),
            }
        }
        let all =
            |of: &[(Sid, AccessMask)]| of.iter().fold(AccessMask::NONE, |all, (_, m)| all | *m);
        let groups_mask = all(&groups) | other;
        let users_mask = all(&users) | groups_mask;
        let mut aces = vec![Ace::allow(owner.clone(), owner_mask)];
        aces.push(Ace::deny(owner.clone(), users_mask.without(owner_mask)));
        for (sid, granted) in users {
            aces.push(Ace::allow(sid.clone(), granted));
            aces.push(Ace::deny(sid, groups_mask.without(granted)));
        }
        aces.extend(groups.iter().map(|(sid, granted)| Ace::allow(sid.clone(), *granted)));
        aces.extend(
            groups.into_iter().map(|(sid, granted)| Ace::deny(sid, other.without(granted))),
        );
        aces.push(Ace::allow(Sid::everyone(), other));
        aces.retain(|ace| !matches!(ace.body, AceBody::Mask { mask: AccessMask::NONE, .. }));
        aces.iter_mut().for_each(|ace| ace.flags = flags);
        aces
    }

    fn access_mask(&self, permissions: u8) -> AccessMask {
        access_mask(permissions, self.is_directory, self.mode)
    }

    /// Access rights of the owner, who can change permissions and times whatever the mode is.
    fn owner_access_mask(&self, permissions: u8) -> AccessMask {
        let all = if self.is_directory { READ | WRITE | EXECUTE } else { READ | WRITE };
        match permissions & all == all {
            true => AccessMask::FILE_ALL,
            false => {
                self.access_mask(permissions)
                    | AccessMask::READ_ATTRIBUTES
                    | AccessMask::WRITE_ATTRIBUTES
                    | AccessMask::READ_CONTROL
                    | AccessMask::WRITE_DAC
            }
        }
    }
}

/// Converts permission bits to access rights.
///
/// Permission to read a file includes running it, because Windows needs that. Permission to
/// write to a file includes deleting it. Permission to write to a directory includes deleting
/// its entries, unless the directory is sticky.
fn access_mask(permissions: u8, is_directory: bool, mode: u32) -> AccessMask {
    let has = |bits| permissions & bits == bits;
    let mut granted = AccessMask::NONE;
    if has(READ) {
        granted |= AccessMask::FILE_GENERIC_READ;
    }
    if has(EXECUTE) || has(READ) && !is_directory {
        granted |= AccessMask::FILE_GENERIC_EXECUTE;
    }
    match is_directory {
        false if has(WRITE) => {
            granted |= AccessMask::FILE_GENERIC_WRITE | AccessMask::DELETE;
        }
        true if has(WRITE | EXECUTE) => {
            granted |= AccessMask::FILE_GENERIC_WRITE;
            if mode & STICKY == 0 {
                granted |= AccessMask::DELETE_CHILD;
            }
        }
        _ => {}
    }
    granted
}

/// Flags of an entry that files and directories below inherit.
const INHERITABLE: AceFlags = AceFlags(AceFlags::OBJECT_INHERIT.0 | AceFlags::CONTAINER_INHERIT.0);

/// Whether everybody with full access to a directory may delete the files of Unix users in it.
#[derive(Clone, Copy)]
enum ForeignFiles {
    Deletable,
    Protected,
}

/// Grants everybody full access to a file.
fn shared_file_descriptor() -> SecurityDescriptor {
    let everybody =
        Ace { flags: AceFlags::NONE, ..Ace::allow(Sid::everyone(), AccessMask::FILE_ALL) };
    administrators_descriptor(SecurityControl::DACL_AUTO_INHERITED, vec![everybody])
}

/// Grants everybody full access to a directory, and to new objects in it.
fn shared_directory_descriptor(foreign_files: ForeignFiles) -> SecurityDescriptor {
    let everybody = Ace { flags: INHERITABLE, ..Ace::allow(Sid::everyone(), AccessMask::FILE_ALL) };
    let protection = match foreign_files {
        ForeignFiles::Deletable => SecurityControl::NONE,
        ForeignFiles::Protected => PROTECTS_FOREIGN_FILES,
    };
    administrators_descriptor(SecurityControl::DACL_AUTO_INHERITED | protection, vec![everybody])
}

/// Grants access to administrators, and to users who map to the server's Unix account.
fn private_descriptor(rights: &UnixRights) -> SecurityDescriptor {
    administrators_descriptor(
        SecurityControl::DACL_AUTO_INHERITED | PRIVATE_TO_SERVER,
        rights.aces(),
    )
}

fn administrators_descriptor(control: SecurityControl, aces: Vec<Ace>) -> SecurityDescriptor {
    SecurityDescriptor {
        control,
        owner: Some(Sid::administrators()),
        group: Some(Sid::administrators()),
        sacl: AclField::Absent,
        dacl: AclField::List(Acl::new(aces)),
    }
}

/// The descriptor that applies to the directory that a share exports. `found` is the directory's own one. A directory
/// that is private to the server's account, as after a strict umask, becomes accessible to everybody by being shared.
pub fn share_root_descriptor(found: Option<Bytes>) -> Option<Bytes> {
    static SHARED: LazyLock<Bytes> =
        LazyLock::new(|| shared_directory_descriptor(ForeignFiles::Protected).to_bytes());
    match found {
        Some(bytes) if control(&bytes).contains(PRIVATE_TO_SERVER) => Some(SHARED.clone()),
        found => found,
    }
}

/// The descriptor of a directory as it applies to the object `file` in it. `parent` is the
/// directory's own one. A user with full access to a directory of the server's own account may
/// still not delete what belongs to a Unix user.
pub fn parent_descriptor_for(parent: Option<Bytes>, file: Option<&Bytes>) -> Option<Bytes> {
    let protects = |parent: &Bytes| {
        control(parent).contains(PROTECTS_FOREIGN_FILES)
            && file.is_some_and(|file| control(file).contains(DERIVED))
    };
    if !parent.as_ref().is_some_and(protects) {
        return parent;
    }
    let everybody = AccessMask::FILE_ALL.without(AccessMask::DELETE_CHILD);
    let aces = vec![
        Ace::allow(Sid::administrators(), AccessMask::FILE_ALL),
        Ace::allow(Sid::everyone(), everybody),
    ];
    Some(administrators_descriptor(SecurityControl::NONE, aces).to_bytes())
}

/// Control of a descriptor in self-relative form ([MS-DTYP] 2.4.6).
fn control(descriptor: &Bytes) -> SecurityControl {
    let bits = descriptor.get(2..4).and_then(|bits| bits.first_chunk().copied());
    SecurityControl(u16::from_le_bytes(bits.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: UnixAccount = UnixAccount { user: 0, group: 0 };

    fn directory(owner: UnixAccount, mode: u32) -> UnixRights {
        let access_acl = UnixRights::acl_from_mode(mode);
        UnixRights {
            owner,
            mode: 0o40_000 | mode,
            is_directory: true,
            access_acl,
            default_acl: Vec::new(),
        }
    }

    fn entries(rights: &UnixRights) -> Vec<(Sid, AccessMask, AceFlags)> {
        let descriptor = SecurityDescriptor::decode(&rights.descriptor(ROOT)).unwrap();
        let entries = descriptor.dacl.list().unwrap().aces.iter();
        entries
            .map(|ace| match &ace.body {
                AceBody::Mask { mask, sid } => (sid.clone(), *mask, ace.flags),
                AceBody::Opaque(_) => panic!("{ace:?}"),
            })
            .collect()
    }

    fn of(rights: &UnixRights, who: &Sid) -> AccessMask {
        let entries = entries(rights).into_iter();
        let here =
            entries.filter(|(sid, _, flags)| sid == who && !flags.contains(AceFlags::INHERIT_ONLY));
        here.map(|(_, mask, _)| mask).next().unwrap_or(AccessMask::NONE)
    }

    #[test]
    fn directories_of_root_are_open_to_everyone_and_protect_private_files() {
        let private = directory(UnixAccount { user: 1001, group: 1001 }, 0o700).descriptor(ROOT);
        let made_by_clients = Bytes::from_static(&[1, 0, 4, 0x80]);
        for (mode, protects) in [(0o755, true), (0o777, false), (0o1777, true)] {
            let folder = directory(ROOT, mode);
            assert_eq!(of(&folder, &Sid::everyone()), AccessMask::FILE_ALL, "{mode:o}");
            let found = Some(folder.descriptor(ROOT));
            assert_eq!(parent_descriptor_for(found.clone(), None), found);
            assert_eq!(parent_descriptor_for(found.clone(), Some(&made_by_clients)), found);
            assert_eq!(
                parent_descriptor_for(found.clone(), Some(&private)) != found,
                protects,
                "{mode:o}"
            );
        }
    }

    #[test]
    fn group_permissions_of_a_directory_of_root_apply() {
        let staff = directory(UnixAccount { user: 0, group: 50 }, 0o2770);
        assert_eq!(of(&staff, &Sid::everyone()), AccessMask::NONE);
        assert!(of(&staff, &Sid::unix_group(50)).contains(AccessMask::WRITE_DATA));
        assert_eq!(
            share_root_descriptor(Some(staff.descriptor(ROOT))),
            Some(staff.descriptor(ROOT))
        );
    }

    #[test]
    fn a_closed_directory_of_root_is_open_only_as_a_share() {
        let strict = directory(ROOT, 0o700);
        assert_eq!(of(&strict, &Sid::everyone()), AccessMask::NONE);
        let shared = share_root_descriptor(Some(strict.descriptor(ROOT)));
        assert_eq!(shared, Some(directory(ROOT, 0o755).descriptor(ROOT)));
        let private = directory(UnixAccount { user: 1001, group: 1001 }, 0o700).descriptor(ROOT);
        assert_eq!(share_root_descriptor(Some(private.clone())), Some(private));
        assert_eq!(share_root_descriptor(None), None);
    }

    #[test]
    fn a_class_is_denied_rights_that_only_a_later_class_has() {
        let odd = directory(UnixAccount { user: 1001, group: 100 }, 0o705);
        let group = entries(&odd).into_iter().filter(|(sid, _, _)| *sid == Sid::unix_group(100));
        let denied: Vec<AccessMask> = group.map(|(_, mask, _)| mask).collect();
        assert_eq!(denied, [of(&odd, &Sid::everyone())]);
    }

    #[test]
    fn a_too_long_acl_admits_only_administrators() {
        let mut rights = directory(UnixAccount { user: 1001, group: 100 }, 0o755);
        rights
            .access_acl
            .extend((0..8000).map(|id| AclEntry { tag: AclTag::User(id), permissions: 5 }));
        let entries = entries(&rights);
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[0].0, Sid::administrators());
    }
}
