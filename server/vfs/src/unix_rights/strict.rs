//! Security descriptors that grant what the kernel would grant the Unix user, as on a Samba server.

use bytes::Bytes;
use holdfast_proto::types::security_descriptor::{Ace, AceBody, AceFlags, AceType};
use holdfast_proto::types::{AccessMask, Sid};

use super::{INHERITABLE, STICKY, UnixRights, access_mask};

/// The settings of a share with strict permissions. Its modes limit what new objects inherit from a directory that has
/// neither a stored descriptor nor a default ACL.
#[derive(Clone, Copy, Debug)]
pub struct StrictPermissions {
    file_mode: Option<u32>,
    directory_mode: Option<u32>,
    /// False if the directory alone decides who deletes the object.
    owner_may_delete: bool,
    /// True if write permission on a file also grants DELETE, as with Samba's module `acl_xattr`.
    writers_may_delete: bool,
    /// True if a descriptor of Samba's stays valid when owner, mode or POSIX ACL change.
    keeps_outdated_descriptors: bool,
}

impl StrictPermissions {
    pub fn new(file_mode: Option<u32>, directory_mode: Option<u32>) -> StrictPermissions {
        StrictPermissions {
            file_mode,
            directory_mode,
            owner_may_delete: true,
            writers_may_delete: false,
            keeps_outdated_descriptors: false,
        }
    }

    #[must_use]
    pub fn with_acl_xattr_rules(self, enabled: bool) -> StrictPermissions {
        StrictPermissions { writers_may_delete: enabled, ..self }
    }

    #[must_use]
    pub fn with_outdated_descriptors(self, kept: bool) -> StrictPermissions {
        StrictPermissions { keeps_outdated_descriptors: kept, ..self }
    }

    pub fn keeps_outdated_descriptors(self) -> bool {
        self.keeps_outdated_descriptors
    }

    /// For the entries of a directory. A sticky one grants DELETE_CHILD only to its own owner.
    pub(crate) fn within(self, directory: &UnixRights) -> StrictPermissions {
        StrictPermissions { owner_may_delete: directory.mode & STICKY != 0, ..self }
    }

    /// Like [`UnixRights::descriptor`], without exceptions for files of the server's account.
    pub fn descriptor(self, rights: &UnixRights) -> Bytes {
        let aces = rights.aces().into_iter().flat_map(|ace| self.restrict(rights, ace));
        rights.descriptor_with(aces.collect())
    }

    fn restrict(self, rights: &UnixRights, ace: Ace) -> Vec<Ace> {
        let AceBody::Mask { mask, sid } = &ace.body else { return vec![ace] };
        let is_inherit_only = ace.flags.contains(AceFlags::INHERIT_ONLY);
        if ace.ace_type != AceType::ACCESS_ALLOWED
            || is_inherit_only
            || *sid == Sid::administrators()
        {
            return vec![ace];
        }
        let may_delete = self.writers_may_delete
            || self.owner_may_delete && *sid == Sid::unix_user(rights.owner.user);
        let effective = if may_delete { *mask } else { mask.without(AccessMask::DELETE) };
        let mut aces = vec![Ace::allow(sid.clone(), effective)];
        if ace.flags == INHERITABLE {
            let shift = if *sid == Sid::everyone() { 0 } else { 3 };
            for (flag, mode) in [
                (AceFlags::OBJECT_INHERIT, self.file_mode),
                (AceFlags::CONTAINER_INHERIT, self.directory_mode),
            ] {
                let is_directory = flag == AceFlags::CONTAINER_INHERIT;
                let inherited = mode.map_or(*mask, |mode| {
                    *mask & access_mask((mode >> shift & 7) as u8, is_directory, rights.mode)
                });
                if !inherited.is_empty() {
                    aces.push(Ace {
                        flags: flag | AceFlags::INHERIT_ONLY,
                        ..Ace::allow(sid.clone(), inherited)
                    });
                }
            }
        }
        aces
    }
}

/// The rights that a mode grants both the owning group and all others.
pub fn rights_of_everyone(mode: u32, is_directory: bool) -> AccessMask {
    access_mask((mode & mode >> 3 & 7) as u8, is_directory, mode)
}
