//! Owner, group, mode, POSIX ACLs, `chattr` flags and the quota project of new objects.
//!
//! An object is created with owner-only access, mostly in the staging directory. It inherits nothing by being moved to
//! its directory, so the server applies what the kernel would have applied there, and removes what was inherited from
//! the staging directory.
//!
//! Invariant: after every step, and so after every failure, the object grants no more access than intended.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Once;

use parking_lot::Mutex;
use rustix::fs::{Gid, IFlags, Mode, Statx, Uid, XattrFlags};
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::node_staging::NodeStaging;
use super::open_fd::{FdAccess, reopen};
use super::posix_acl::{self, ACCESS_ACL_ATTRIBUTE, DEFAULT_ACL_ATTRIBUTE};
use super::quota::projects;
use super::volume::{DIRECTORY_MODE, FILE_MODE};
use crate::unix_rights::{AclEntry, AclTag, UnixRights};
use crate::{FileKind, UnixOwner, VfsResult};

/// The flags of `chattr` that are inherited on btrfs, ext4 and others. With `+C`, btrfs overwrites the data of
/// databases and virtual machines in place.
const INHERITED_FLAGS: IFlags = IFlags::NOCOW
    .union(IFlags::COMPRESSED)
    .union(IFlags::SYNC)
    .union(IFlags::NODUMP)
    .union(IFlags::NOATIME);

/// How file systems report that they have no flags of `chattr`, as most network file systems do.
const NO_CHATTR_FLAGS: [Errno; 4] = [Errno::NOTTY, Errno::OPNOTSUPP, Errno::INVAL, Errno::NOSYS];

const SET_GROUP_ID: u32 = 0o2000;

/// Groups that new objects cannot get, and for which a warning was logged already.
static REFUSED_GROUPS: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// Where an object was created.
#[derive(Clone, Copy)]
pub(super) enum CreationSite<'a> {
    /// In its final directory, where it has inherited group and flags from the kernel.
    Parent,
    /// In this staging directory.
    Staging(&'a NodeStaging),
}

/// The directory in which a new object gets its name.
#[derive(Clone, Copy)]
pub(super) struct ParentDirectory<'a> {
    pub fd: BorrowedFd<'a>,
    pub statx: &'a Statx,
}

/// An empty object that only its owner may use so far.
pub(super) struct NewObject<'a> {
    pub fd: BorrowedFd<'a>,
    pub statx: &'a Statx,
    pub kind: FileKind,
    /// See [`CreateParams::mode`](crate::CreateParams::mode).
    pub mode: Option<u32>,
    /// See [`CreateParams::owner`](crate::CreateParams::owner).
    pub owner: Option<UnixOwner>,
    pub site: CreationSite<'a>,
    /// False if the file system is known to have no POSIX ACLs.
    pub may_have_acls: bool,
}

/// The group of a new object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GroupInheritance {
    /// The group of the server's account, or the primary group of the new owner.
    NotInherited,
    /// The group of a set-group-id directory.
    Inherited,
    /// The object should have the group of a set-group-id directory, and cannot get it.
    Refused,
}

impl NewObject<'_> {
    /// Gives the object its mode and what it inherits from `parent`. Most failures are only logged, because SMB clients can
    /// still use the object. Returns false if the object is certainly unchanged.
    pub(super) fn inherit_from(&self, parent: ParentDirectory<'_>) -> VfsResult<bool> {
        let report = |property: &str, result: Result<bool, Errno>| {
            result.unwrap_or_else(|errno| {
                tracing::warn!(%errno, "cannot set the {property} of a new file or directory");
                true
            })
        };
        let flags_changed = match self.inherit_flags(parent.fd) {
            // The space that the object has reserved exceeds the quota of its project.
            Err(errno @ (Errno::NOSPC | Errno::DQUOT)) => return Err(os_error("create")(errno)),
            result => report("chattr flags or project", result),
        };
        let permissions_changed =
            report("group, mode or POSIX ACL", self.inherit_permissions(parent));
        let owner_changed = report("owner", self.give_to_owner(parent.statx));
        Ok(flags_changed || permissions_changed || owner_changed)
    }

    /// Only root tries it: with CAP_CHOWN alone, the server would lose its own access to the object.
    fn give_to_owner(&self, parent: &Statx) -> Result<bool, Errno> {
        static REFUSAL_WARNING: Once = Once::new();
        let Some(owner) = self.owner else { return Ok(false) };
        let group = owner.group.filter(|_| !passes_on_group(parent)).map(Gid::from_raw);
        let result = if rustix::process::geteuid().is_root() {
            rustix::fs::fchown(self.fd, Some(Uid::from_raw(owner.user)), group)
        } else {
            Err(Errno::PERM)
        };
        match result {
            Ok(()) => Ok(true),
            // EINVAL: the user has no id in this user namespace, or at the NFS server.
            Err(errno @ (Errno::PERM | Errno::INVAL)) => {
                REFUSAL_WARNING.call_once(|| {
                    tracing::warn!(
                        user = owner.user, %errno,
                        "new files keep the account of this node as their owner: unix_owners needs a \
                         node that runs as root, and on NFS an export with no_root_squash"
                    );
                });
                Ok(false)
            }
            Err(errno) => Err(errno),
        }
    }

    fn inherit_flags(&self, parent: BorrowedFd<'_>) -> Result<bool, Errno> {
        if !matches!(self.site, CreationSite::Staging(staging) if staging.has_chattr_flags) {
            return Ok(false);
        }
        let readable = reopen(parent, FileKind::Directory, FdAccess::ReadOnly)?;
        let parent_flags = match rustix::fs::ioctl_getflags(&readable) {
            Err(errno) if NO_CHATTR_FLAGS.contains(&errno) => IFlags::empty(),
            flags => flags?,
        };
        let has_project = parent_flags.contains(IFlags::PROJECT_INHERIT);
        if has_project && let Some(project) = projects::inherited_project(readable.as_fd())? {
            projects::set_project(self.fd, project, self.kind == FileKind::Directory)?;
        }
        let flags = parent_flags.intersection(INHERITED_FLAGS);
        if !flags.is_empty() {
            rustix::fs::ioctl_setflags(self.fd, rustix::fs::ioctl_getflags(self.fd)? | flags)?;
        }
        Ok(has_project || !flags.is_empty())
    }

    fn inherit_permissions(&self, parent: ParentDirectory<'_>) -> Result<bool, Errno> {
        let mut default_acl = self.default_acl_of(parent.fd)?;
        if matches!(self.site, CreationSite::Parent) && default_acl.is_none() && self.mode.is_none()
        {
            return Ok(false);
        }
        let group = self.inherit_group(parent.statx, self.statx)?;
        let mut acl = access_acl(default_acl.as_deref(), self.kind, self.mode);
        if group == GroupInheritance::Refused {
            withhold_group_permissions(&mut acl);
            default_acl.iter_mut().for_each(|acl| withhold_group_permissions(acl));
        }
        let mut mode = mode_of(&acl);
        let mut changed = group == GroupInheritance::Inherited;
        if self.kind == FileKind::Directory {
            changed |= self.store_acl(DEFAULT_ACL_ATTRIBUTE, default_acl.as_deref())?;
            if group == GroupInheritance::Inherited {
                mode |= SET_GROUP_ID;
            }
        }
        // The mode comes last: it is also the mask of entries that were inherited from the staging directory.
        let is_extended = acl.iter().any(|entry| entry.tag == AclTag::Mask);
        changed |= self.store_acl(ACCESS_ACL_ATTRIBUTE, is_extended.then_some(acl.as_slice()))?;
        if u32::from(self.statx.stx_mode) & 0o7777 != mode {
            rustix::fs::fchmod(self.fd, Mode::from_raw_mode(mode))?;
            changed = true;
        }
        Ok(changed)
    }

    fn default_acl_of(&self, parent: BorrowedFd<'_>) -> Result<Option<Vec<AclEntry>>, Errno> {
        if !self.may_have_acls {
            return Ok(None);
        }
        let attribute = FsObject::Handle(parent).attribute(DEFAULT_ACL_ATTRIBUTE)?;
        attribute.map(|attribute| posix_acl::decode(&attribute).ok_or(Errno::INVAL)).transpose()
    }

    fn inherit_group(&self, parent: &Statx, object: &Statx) -> Result<GroupInheritance, Errno> {
        let set_group = |gid| rustix::fs::fchown(self.fd, None, Some(gid));
        if !passes_on_group(parent) {
            let server_group = rustix::process::getegid();
            if let CreationSite::Staging(staging) = self.site
                && object.stx_gid != server_group.as_raw()
                && passes_on_group(&FsObject::Open(staging.fd()).statx()?)
            {
                set_group(server_group)?;
            }
            return Ok(GroupInheritance::NotInherited);
        }
        let group = parent.stx_gid;
        if object.stx_gid == group {
            return Ok(GroupInheritance::Inherited);
        }
        match set_group(Gid::from_raw(group)) {
            Ok(()) => Ok(GroupInheritance::Inherited),
            // EINVAL: the group has no id in this user namespace, or at the NFS server.
            Err(errno @ (Errno::PERM | Errno::INVAL)) => {
                if REFUSED_GROUPS.lock().insert(group) {
                    tracing::warn!(
                        group, %errno,
                        "new files cannot inherit the group of their set-group-id directory: add the \
                         account of this node to the group, and restart the node"
                    );
                }
                Ok(GroupInheritance::Refused)
            }
            Err(errno) => Err(errno),
        }
    }

    /// Sets or removes an ACL. Returns false if there was none, and is none.
    fn store_acl(&self, attribute: &str, acl: Option<&[AclEntry]>) -> Result<bool, Errno> {
        let target = FsObject::Open(self.fd);
        match acl {
            Some(acl) => {
                target.set_attribute(attribute, &posix_acl::encode(acl), XattrFlags::empty())?;
            }
            None if self.may_have_acls && target.has_attribute(attribute) => {
                target.remove_attribute(attribute)?
            }
            None => return Ok(false),
        }
        Ok(true)
    }
}

/// False if the file system of an open object certainly has no flags of `chattr`.
pub(super) fn has_chattr_flags(object: BorrowedFd<'_>) -> bool {
    !rustix::fs::ioctl_getflags(object).is_err_and(|errno| NO_CHATTR_FLAGS.contains(&errno))
}

fn passes_on_group(directory: &Statx) -> bool {
    u32::from(directory.stx_mode) & SET_GROUP_ID != 0
}

/// The access ACL of a new object, as in acl(5), "Object creation and default ACLs". The owner, which is the server,
/// always keeps the permissions that it needs.
fn access_acl(
    default_acl: Option<&[AclEntry]>,
    kind: FileKind,
    mode: Option<u32>,
) -> Vec<AclEntry> {
    let (owner_only, unrestricted) = match kind {
        FileKind::Directory => (DIRECTORY_MODE.bits(), 0o777),
        _ => (FILE_MODE.bits(), 0o666),
    };
    let Some(default_acl) = default_acl else {
        return UnixRights::acl_from_mode(mode.unwrap_or(owner_only));
    };
    let mode = mode.unwrap_or(unrestricted);
    let group_class = group_class(default_acl);
    let limited = |&AclEntry { tag, permissions }: &AclEntry| {
        let permissions = match tag {
            AclTag::Owner => permissions & (mode >> 6) as u8 | (owner_only >> 6) as u8,
            AclTag::Other => permissions & mode as u8,
            _ if tag == group_class => permissions & (mode >> 3) as u8,
            _ => permissions,
        };
        AclEntry { tag, permissions }
    };
    default_acl.iter().map(limited).collect()
}

/// The entry for which the group bits of the mode stand.
fn group_class(acl: &[AclEntry]) -> AclTag {
    let has_mask = acl.iter().any(|entry| entry.tag == AclTag::Mask);
    if has_mask { AclTag::Mask } else { AclTag::OwningGroup }
}

fn permissions_of(acl: &[AclEntry], tag: AclTag) -> u8 {
    acl.iter().find(|entry| entry.tag == tag).map_or(0, |entry| entry.permissions)
}

fn mode_of(acl: &[AclEntry]) -> u32 {
    let bits = |tag| u32::from(permissions_of(acl, tag));
    bits(AclTag::Owner) << 6 | bits(group_class(acl)) << 3 | bits(AclTag::Other)
}

/// Adapts an ACL to an object that has another group than intended. Members of the intended group then count as others,
/// and members of the actual group should. Both entries therefore keep only what both had.
fn withhold_group_permissions(acl: &mut [AclEntry]) {
    let common = permissions_of(acl, AclTag::OwningGroup)
        & permissions_of(acl, group_class(acl))
        & permissions_of(acl, AclTag::Other);
    for entry in acl {
        if matches!(entry.tag, AclTag::OwningGroup | AclTag::Other) {
            entry.permissions = common;
        }
    }
}

#[cfg(test)]
mod tests;
