//! Owner, mode and POSIX ACLs as Linux stores them, and the hash that Samba computes from them.

use std::os::fd::BorrowedFd;

use rustix::fs::{FileType, Statx};
use rustix::io::Errno;
use sha2::{Digest, Sha256};

use super::errno::os_error;
use super::fs_object::FsObject;
use crate::unix_rights::{AclEntry, AclTag, UnixAccount, UnixRights};
use crate::{VfsError, VfsResult};

pub(super) const ACCESS_ACL_ATTRIBUTE: &str = "system.posix_acl_access";
pub(super) const DEFAULT_ACL_ATTRIBUTE: &str = "system.posix_acl_default";

/// Version before the entries of an ACL in an extended attribute (`posix_acl_xattr.h`).
const ACL_VERSION: u32 = 2;
/// Length of an ACL entry in an extended attribute: tag, permissions, and the id of the user or group.
const ENTRY_LEN: usize = 8;

/// False if the file system of an open object certainly has no POSIX ACLs.
pub(super) fn is_supported(object: BorrowedFd<'_>) -> bool {
    rustix::fs::fgetxattr(object, ACCESS_ACL_ATTRIBUTE, &mut [0u8; 0]) != Err(Errno::OPNOTSUPP)
}

pub(super) fn has_access_acl(target: &FsObject<'_>) -> VfsResult<bool> {
    Ok(target.attribute(ACCESS_ACL_ATTRIBUTE).map_err(os_error("read a POSIX ACL"))?.is_some())
}

/// Everything by which the kernel decides on a user's access to the object.
pub(super) fn unix_rights(target: &FsObject<'_>, statx: &Statx) -> VfsResult<UnixRights> {
    let read = |name| match target.attribute(name).map_err(os_error("read a POSIX ACL"))? {
        Some(acl) => decode(&acl).map(Some).ok_or(VfsError::AccessDenied),
        None => Ok(None),
    };
    let mode = u32::from(statx.stx_mode);
    let is_directory = FileType::from_raw_mode(mode).is_dir();
    Ok(UnixRights {
        owner: UnixAccount { user: statx.stx_uid, group: statx.stx_gid },
        mode,
        is_directory,
        access_acl: read(ACCESS_ACL_ATTRIBUTE)?.unwrap_or_else(|| UnixRights::acl_from_mode(mode)),
        default_acl: if is_directory {
            read(DEFAULT_ACL_ATTRIBUTE)?.unwrap_or_default()
        } else {
            Vec::new()
        },
    })
}

/// Decodes the entries of an ACL. `None` if their format is unknown.
pub(super) fn decode(attribute: &[u8]) -> Option<Vec<AclEntry>> {
    let (version, entries) = attribute.split_first_chunk()?;
    if u32::from_le_bytes(*version) != ACL_VERSION || entries.len() % ENTRY_LEN != 0 {
        return None;
    }
    let entry = |bytes: &[u8; ENTRY_LEN]| {
        let id = u32::from_le_bytes(*bytes.last_chunk()?);
        let tag = match u16::from_le_bytes(*bytes.first_chunk()?) {
            0x01 => AclTag::Owner,
            0x02 => AclTag::User(id),
            0x04 => AclTag::OwningGroup,
            0x08 => AclTag::Group(id),
            0x10 => AclTag::Mask,
            0x20 => AclTag::Other,
            _ => return None,
        };
        Some(AclEntry { tag, permissions: bytes[2] & 7 })
    };
    entries.as_chunks().0.iter().map(entry).collect()
}

/// The inverse of [`decode`].
pub(super) fn encode(entries: &[AclEntry]) -> Vec<u8> {
    const NO_ID: u32 = u32::MAX;
    let mut attribute = ACL_VERSION.to_le_bytes().to_vec();
    for entry in entries {
        let (tag, id) = match entry.tag {
            AclTag::Owner => (0x01u16, NO_ID),
            AclTag::User(id) => (0x02, id),
            AclTag::OwningGroup => (0x04, NO_ID),
            AclTag::Group(id) => (0x08, id),
            AclTag::Mask => (0x10, NO_ID),
            AclTag::Other => (0x20, NO_ID),
        };
        attribute.extend(tag.to_le_bytes());
        attribute.extend(u16::from(entry.permissions).to_le_bytes());
        attribute.extend(id.to_le_bytes());
    }
    attribute
}

/// The hash that Samba stores with a security descriptor. It covers the NDR form of the Unix rights
/// at that time: pointers to both lists, owner, group and mode, then the lists.
pub(super) fn samba_hash(rights: &UnixRights) -> [u8; 32] {
    let mut ndr = Vec::with_capacity(128);
    let default_pointer = if rights.is_directory { 0x0002_0004 } else { 0 };
    ndr.extend(0x0002_0000u32.to_le_bytes());
    ndr.extend(u32::to_le_bytes(default_pointer));
    ndr.extend(u64::from(rights.owner.user).to_le_bytes());
    ndr.extend(u64::from(rights.owner.group).to_le_bytes());
    ndr.extend(rights.mode.to_le_bytes());
    push_list(&mut ndr, &rights.access_acl);
    if rights.is_directory {
        push_list(&mut ndr, &rights.default_acl);
    }
    Sha256::digest(&ndr).into()
}

fn push_list(ndr: &mut Vec<u8>, entries: &[AclEntry]) {
    let count = entries.len() as u32;
    ndr.extend(count.to_le_bytes());
    align(ndr);
    ndr.extend(count.to_le_bytes());
    ndr.extend([0; 4]);
    for AclEntry { tag, permissions } in entries {
        let (number, id) = match tag {
            AclTag::User(id) => (1u16, Some(*id)),
            AclTag::Owner => (2, None),
            AclTag::Group(id) => (3, Some(*id)),
            AclTag::OwningGroup => (4, None),
            AclTag::Other => (5, None),
            AclTag::Mask => (6, None),
        };
        align(ndr);
        // The tag, and the tag again as the discriminant of a union.
        ndr.extend(number.to_le_bytes());
        ndr.extend(number.to_le_bytes());
        if let Some(id) = id {
            align(ndr);
            ndr.extend(u64::from(id).to_le_bytes());
        }
        ndr.extend(u32::from(*permissions).to_le_bytes());
    }
}

fn align(ndr: &mut Vec<u8>) {
    ndr.resize(ndr.len().next_multiple_of(8), 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The expected hashes were computed by Samba 4.17.
    #[test]
    fn the_acl_hash_equals_that_of_samba() {
        let owner = UnixAccount { user: 0x3333, group: 0x4444 };
        let entry = |tag, permissions| AclEntry { tag, permissions };
        let access_acl = vec![
            entry(AclTag::Owner, 6),
            entry(AclTag::User(0x1122), 7),
            entry(AclTag::OwningGroup, 4),
            entry(AclTag::Group(0x99), 4),
            entry(AclTag::Mask, 7),
            entry(AclTag::Other, 5),
        ];
        let file = UnixRights {
            owner,
            mode: 0o100_674,
            is_directory: false,
            access_acl,
            default_acl: Vec::new(),
        };
        let expected = "a2db252813a25edf61e508ce0a0ee87f4444bbad6223b5d62fd0439fb40c967d";
        assert_eq!(hex(&samba_hash(&file)), expected);
        let access_acl = UnixRights::acl_from_mode(0o754);
        let directory = UnixRights {
            owner,
            mode: 0o40_755,
            is_directory: true,
            access_acl,
            default_acl: Vec::new(),
        };
        let expected = "79c0f8bfe0992c0761b37fd334bd0b470d80de802461bbf26a7f85f187f210c6";
        assert_eq!(hex(&samba_hash(&directory)), expected);
    }

    #[test]
    fn posix_acls_are_decoded() {
        let entry = |tag: u16, permissions: u16, id: u32| {
            [&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        let list = [2u32.to_le_bytes().to_vec(), entry(1, 7, u32::MAX), entry(8, 5, 100)].concat();
        let expected = [
            AclEntry { tag: AclTag::Owner, permissions: 7 },
            AclEntry { tag: AclTag::Group(100), permissions: 5 },
        ];
        assert_eq!(decode(&list).unwrap(), expected);
        assert_eq!(encode(&expected), list);
        assert_eq!(decode(&list[..list.len() - 1]), None);
        assert_eq!(decode(&[3, 0, 0, 0]), None);
        assert_eq!(decode(&[]), None);
    }
}
