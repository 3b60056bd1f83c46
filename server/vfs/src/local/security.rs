//! Storage of security descriptors.
//!
//! A descriptor is stored as Samba's `acl_xattr` does it if this process may write that attribute, and
//! in an attribute of Holdfast otherwise. If no valid one is stored, owner, mode and POSIX ACL apply.

use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Statx, XattrFlags};
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::metadata::attribute_error;
use super::posix_acl::{samba_hash, unix_rights};
use crate::VfsResult;
use crate::unix_rights::StrictPermissions;
use crate::unix_rights::{UnixAccount, UnixRights};

/// Samba's attribute. Any process may read it; writing it requires CAP_SYS_ADMIN.
const SAMBA_ATTRIBUTE: &str = "security.NTACL";
/// Holdfast's attribute, self-relative. It exists only if Samba's could not be written, and takes
/// precedence over that.
const HOLDFAST_ATTRIBUTE: &str = "user.holdfast.sd";

/// Header that Samba puts before the descriptor: version 1, twice, and an NDR pointer.
///
/// Version 4 adds a hash of the file's owner, mode and POSIX ACL. The descriptor becomes invalid when they change. The
/// hash in version 3 covers a descriptor that only Samba can compute, so version 3 is always valid.
const SAMBA_HEADER: [u8; 8] = [1, 0, 1, 0, 0, 0, 2, 0];
/// Offset of the type of the hashes in version 4, and the type of SHA-256.
const HASH_TYPE_OFFSET: usize = 12;
const SHA_256: u16 = 1;
/// Offset of the text in version 4 that names the input of the second hash, and the text for owner,
/// mode and POSIX ACL.
const HASH_DESCRIPTION_OFFSET: usize = 78;
const POSIX_ACL_DESCRIPTION: &[u8] = b"posix_acl\0";
/// Positions of the offsets in the header of a descriptor ([MS-DTYP] 2.4.6): owner, group, SACL, DACL.
const OFFSET_FIELD_POSITIONS: [usize; 4] = [4, 8, 12, 16];

/// Owner, mode and POSIX ACL, unless a valid descriptor is stored with the object.
pub(super) fn effective_unix_rights(target: &FsObject<'_>) -> VfsResult<Option<UnixRights>> {
    let statx = target.statx().map_err(os_error("statx"))?;
    match stored(target, &statx)? {
        StoredDescriptor::Valid(_) => Ok(None),
        StoredDescriptor::Absent | StoredDescriptor::Outdated(_) => {
            unix_rights(target, &statx).map(Some)
        }
    }
}

/// The security of a file or directory. A symbolic link has none.
#[derive(Clone, Debug)]
pub(super) struct ObjectSecurity {
    /// The descriptor for the traverse check: the one that follows from owner, mode and POSIX ACL, if these deny
    /// traversal to some users. A directory with a stored descriptor allows it to everybody, as on Windows.
    pub traverse_descriptor: Option<Bytes>,
    /// The security descriptor that applies: the one that is stored with the object, or the one that follows from its
    /// owner, mode and POSIX ACL.
    pub descriptor: Bytes,
    /// True if a descriptor is stored with the object, valid or not.
    pub is_stored: bool,
    /// What `descriptor` was derived from, unless it is stored.
    pub unix_rights: Option<Arc<UnixRights>>,
    /// A descriptor of Samba's that a later `chmod`, `chown` or `setfacl` has made invalid.
    pub outdated_descriptor: Option<Bytes>,
}

impl ObjectSecurity {
    /// Reads the security of the object whose stat data is `statx`.
    pub(super) fn read(target: &FsObject<'_>, statx: &Statx) -> VfsResult<ObjectSecurity> {
        let outdated_descriptor = match stored(target, statx)? {
            StoredDescriptor::Valid(descriptor) => return Ok(ObjectSecurity::stored(descriptor)),
            StoredDescriptor::Outdated(descriptor) => Some(descriptor),
            StoredDescriptor::Absent => None,
        };
        let rights = unix_rights(target, statx)?;
        let descriptor = rights.descriptor(server_account());
        let traverse_descriptor = (!rights.is_traversable_by_all()).then(|| descriptor.clone());
        Ok(ObjectSecurity {
            traverse_descriptor,
            descriptor,
            is_stored: outdated_descriptor.is_some(),
            unix_rights: Some(Arc::new(rights)),
            outdated_descriptor,
        })
    }

    fn stored(descriptor: Bytes) -> ObjectSecurity {
        ObjectSecurity {
            traverse_descriptor: None,
            descriptor,
            is_stored: true,
            unix_rights: None,
            outdated_descriptor: None,
        }
    }

    /// The descriptors that apply on a share with or without strict permissions.
    pub(super) fn for_share(self, strict: Option<StrictPermissions>) -> ObjectSecurity {
        let Some(strict) = strict else { return self };
        let kept = self.outdated_descriptor.clone().filter(|_| strict.keeps_outdated_descriptors());
        let security = kept.map_or(self, ObjectSecurity::stored);
        let rights = security.unix_rights.as_ref();
        let descriptor = rights.map_or(security.descriptor, |rights| strict.descriptor(rights));
        ObjectSecurity { traverse_descriptor: Some(descriptor.clone()), descriptor, ..security }
    }
}

/// The descriptor that is stored with an object.
enum StoredDescriptor {
    Absent,
    /// A later `chmod`, `chown` or `setfacl` made it invalid.
    Outdated(Bytes),
    Valid(Bytes),
}

fn stored(target: &FsObject<'_>, statx: &Statx) -> VfsResult<StoredDescriptor> {
    let read = |name| target.attribute(name).map_err(os_error("read a security descriptor"));
    if let Some(own) = read(HOLDFAST_ATTRIBUTE)? {
        return Ok(StoredDescriptor::Valid(own.into()));
    }
    let Some(value) = read(SAMBA_ATTRIBUTE)? else { return Ok(StoredDescriptor::Absent) };
    let hash = hash_of_rights(&value).copied();
    // An unknown format must not count as no descriptor. It is returned unchanged, and decoding it fails.
    let descriptor = from_samba(&value).unwrap_or(value).into();
    match hash {
        Some(hash) if hash != samba_hash(&unix_rights(target, statx)?) => {
            Ok(StoredDescriptor::Outdated(descriptor))
        }
        _ => Ok(StoredDescriptor::Valid(descriptor)),
    }
}

/// The user and group under which this process runs.
fn server_account() -> UnixAccount {
    UnixAccount {
        user: rustix::process::geteuid().as_raw(),
        group: rustix::process::getegid().as_raw(),
    }
}

/// Replaces the security descriptor.
pub(super) fn replace_descriptor(target: &FsObject<'_>, descriptor: &Bytes) -> VfsResult<()> {
    match store_descriptor(target, descriptor)? {
        SAMBA_ATTRIBUTE if target.has_attribute(HOLDFAST_ATTRIBUTE) => {
            target.remove_attribute(HOLDFAST_ATTRIBUTE).map_err(os_error("remove an attribute"))
        }
        _ => Ok(()),
    }
}

/// Stores the security descriptor of an object that has none. Returns the name of the attribute.
pub(super) fn store_descriptor(
    target: &FsObject<'_>,
    descriptor: &Bytes,
) -> VfsResult<&'static str> {
    let failed = attribute_error("store a security descriptor");
    match target.set_attribute(SAMBA_ATTRIBUTE, &to_samba(descriptor), XattrFlags::empty()) {
        Ok(()) => Ok(SAMBA_ATTRIBUTE),
        Err(Errno::PERM | Errno::ACCESS | Errno::OPNOTSUPP) => {
            let stored = target.set_attribute(HOLDFAST_ATTRIBUTE, descriptor, XattrFlags::empty());
            stored.map(|()| HOLDFAST_ATTRIBUTE).map_err(failed)
        }
        Err(errno) => Err(failed(errno)),
    }
}

/// True if a security descriptor is stored with the object.
pub(super) fn has_stored_descriptor(target: &FsObject<'_>) -> bool {
    target.has_attribute(SAMBA_ATTRIBUTE) || target.has_attribute(HOLDFAST_ATTRIBUTE)
}

/// Converts a descriptor to Samba's format, in which offsets count from the beginning of the attribute.
fn to_samba(descriptor: &[u8]) -> Vec<u8> {
    let mut value = [&SAMBA_HEADER, descriptor].concat();
    adjust_offsets(&mut value[SAMBA_HEADER.len()..], |offset| {
        offset.checked_add(SAMBA_HEADER.len() as u32)
    });
    value
}

/// Extracts the descriptor from Samba's format. `None` if the version is unknown.
fn from_samba(value: &[u8]) -> Option<Vec<u8>> {
    let version = value.first_chunk().map(|bytes| u16::from_le_bytes(*bytes))?;
    let at = match version {
        1 => SAMBA_HEADER.len(),
        // Version 2 has a hash of 16 bytes. Version 3 has the type of the hash, and 64 bytes for it.
        2 => 28,
        3 => 80,
        // Version 4 adds a text, a time and another hash to version 3.
        4 => {
            let text = HASH_DESCRIPTION_OFFSET;
            let end = text + value.get(text..)?.iter().position(|byte| *byte == 0)? + 1;
            (end.next_multiple_of(8) + 8 + 64).next_multiple_of(4)
        }
        _ => return None,
    };
    let mut descriptor = value.get(at..)?.to_vec();
    adjust_offsets(&mut descriptor, |offset| offset.checked_sub(at as u32));
    Some(descriptor)
}

/// The hash of owner, mode and POSIX ACL at the time when Samba wrote the descriptor, if there is one.
fn hash_of_rights(value: &[u8]) -> Option<&[u8; 32]> {
    let word = |at: usize| value.get(at..)?.first_chunk().map(|bytes| u16::from_le_bytes(*bytes));
    let is_hashed = word(0)? == 4 && word(HASH_TYPE_OFFSET)? == SHA_256;
    let text = value
        .get(HASH_DESCRIPTION_OFFSET..)?
        .strip_prefix(POSIX_ACL_DESCRIPTION)
        .filter(|_| is_hashed)?;
    let at = (value.len() - text.len()).next_multiple_of(8) + size_of::<u64>();
    value.get(at..)?.first_chunk()
}

/// Changes all offsets that are not 0. If the result is no valid offset, it becomes `u32::MAX`, so
/// that decoding fails.
fn adjust_offsets(descriptor: &mut [u8], adjust: impl Fn(u32) -> Option<u32>) {
    for at in OFFSET_FIELD_POSITIONS {
        let Some(field) = descriptor.get_mut(at..).and_then(|rest| rest.first_chunk_mut()) else {
            return;
        };
        let offset = u32::from_le_bytes(*field);
        if offset != 0 {
            *field = adjust(offset).unwrap_or(u32::MAX).to_le_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::fd::AsFd;
    use std::os::unix::fs::PermissionsExt;

    use holdfast_proto::types::Sid;
    use holdfast_proto::types::security_descriptor::SecurityDescriptor;
    use holdfast_proto::wire::Writer;

    use super::super::tests::ScratchDirectory;
    use super::*;

    fn of(last: u32) -> Bytes {
        let owner = Some(Sid::new(5, &[21, 1, 2, 3, last]));
        let descriptor = SecurityDescriptor { owner, ..SecurityDescriptor::default() };
        let mut writer = Writer::new();
        descriptor.encode(&mut writer);
        writer.into_bytes()
    }

    fn security(target: &FsObject<'_>) -> Bytes {
        ObjectSecurity::read(target, &target.statx().unwrap()).unwrap().descriptor
    }

    #[test]
    fn security_descriptors_of_all_samba_versions_are_read() {
        let descriptor = of(1000);
        let value = to_samba(&descriptor);
        assert_eq!(from_samba(&value).as_deref(), Some(&descriptor[..]));
        for (version, before) in [(2u16, 28), (3, 80), (4, 78 + 6 + 4 + 8 + 64)] {
            let mut value = vec![1; before];
            value[..2].copy_from_slice(&version.to_le_bytes());
            if version == 4 {
                value[78..84].copy_from_slice(b"posix\0");
            }
            let mut body = descriptor.to_vec();
            adjust_offsets(&mut body, |offset| Some(offset + before as u32));
            value.extend(body);
            assert_eq!(from_samba(&value).as_deref(), Some(&descriptor[..]), "version {version}");
        }
    }

    #[test]
    fn damaged_samba_descriptors_are_refused_without_a_panic() {
        let value = to_samba(&of(1000));
        for version in 0..6 {
            for end in 0..value.len() {
                let mut value = value[..end].to_vec();
                if let Some(first) = value.first_mut() {
                    *first = version;
                }
                if let Some(found) = from_samba(&value) {
                    assert!(SecurityDescriptor::decode(&found).is_err(), "{version}, {end}");
                }
            }
        }
    }

    #[test]
    fn the_last_stored_security_descriptor_counts() {
        let scratch = ScratchDirectory::new();
        let file = std::fs::File::create_new(scratch.path().join("file")).unwrap();
        let target = FsObject::Open(file.as_fd());
        assert!(!has_stored_descriptor(&target));
        // First as a process stores it that may not write Samba's attribute, and then as this process does.
        target.set_attribute(HOLDFAST_ATTRIBUTE, &of(1000), XattrFlags::empty()).unwrap();
        assert_eq!(security(&target), of(1000));
        replace_descriptor(&target, &of(1001)).unwrap();
        assert_eq!(security(&target), of(1001));
        assert!(has_stored_descriptor(&target));
    }

    #[test]
    fn a_descriptor_of_sambas_counts_until_the_mode_changes() {
        let scratch = ScratchDirectory::new();
        let file = std::fs::File::create_new(scratch.path().join("file")).unwrap();
        let target = FsObject::Open(file.as_fd());
        let mode = |bits| file.set_permissions(Permissions::from_mode(bits)).unwrap();
        mode(0o640);
        let rights = unix_rights(&target, &target.statx().unwrap()).unwrap();
        let mut value = vec![0; 160];
        value[..2].copy_from_slice(&4u16.to_le_bytes());
        value[HASH_TYPE_OFFSET..][..2].copy_from_slice(&SHA_256.to_le_bytes());
        value[HASH_DESCRIPTION_OFFSET..][..POSIX_ACL_DESCRIPTION.len()]
            .copy_from_slice(POSIX_ACL_DESCRIPTION);
        value[96..128].copy_from_slice(&samba_hash(&rights));
        let mut body = of(1000).to_vec();
        adjust_offsets(&mut body, |offset| Some(offset + 160));
        value.extend(body);
        if target.set_attribute(SAMBA_ATTRIBUTE, &value, XattrFlags::empty()) == Err(Errno::PERM) {
            return;
        }
        assert_eq!(security(&target), of(1000));
        mode(0o600);
        assert_eq!(security(&target), rights_of(&target));
        for kept in [false, true] {
            let strict = StrictPermissions::new(None, None).with_outdated_descriptors(kept);
            let read = ObjectSecurity::read(&target, &target.statx().unwrap()).unwrap();
            assert_eq!(read.for_share(Some(strict)).descriptor == of(1000), kept);
        }
        mode(0o640);
        assert_eq!(security(&target), of(1000));
        // Without a hash, the descriptor applies whatever the mode is.
        value[HASH_TYPE_OFFSET] = 0;
        target.set_attribute(SAMBA_ATTRIBUTE, &value, XattrFlags::empty()).unwrap();
        mode(0o600);
        assert_eq!(security(&target), of(1000));
    }

    #[test]
    fn a_directory_that_is_open_to_everybody_has_no_limit() {
        use super::super::posix_acl::{ACCESS_ACL_ATTRIBUTE, encode};
        use crate::unix_rights::{AclEntry, AclTag};
        let scratch = ScratchDirectory::new();
        let (volume, _) = scratch.volume_state_with_root();
        let directory = std::fs::File::open(scratch.path()).unwrap();
        let target = FsObject::Open(directory.as_fd());
        let is_open_and_limited = || {
            let statx = target.statx().unwrap();
            let limit = ObjectSecurity::read(&target, &statx).unwrap().traverse_descriptor;
            (volume.is_open_to_everybody(&target, &statx).unwrap(), limit.is_some())
        };
        for (mode, expected) in
            [(0o750, (false, true)), (0o705, (false, true)), (0o755, (true, false))]
        {
            directory.set_permissions(Permissions::from_mode(mode)).unwrap();
            assert_eq!(is_open_and_limited(), expected, "{mode:o}");
        }
        let acl = [
            (AclTag::Owner, 7),
            (AclTag::User(4711), 0),
            (AclTag::OwningGroup, 5),
            (AclTag::Mask, 5),
            (AclTag::Other, 5),
        ];
        let acl = encode(&acl.map(|(tag, permissions)| AclEntry { tag, permissions }));
        target.set_attribute(ACCESS_ACL_ATTRIBUTE, &acl, XattrFlags::empty()).unwrap();
        assert_eq!(is_open_and_limited(), (false, true), "one user is kept out");
    }

    fn rights_of(target: &FsObject<'_>) -> Bytes {
        unix_rights(target, &target.statx().unwrap()).unwrap().descriptor(server_account())
    }
}
