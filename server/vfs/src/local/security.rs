//! Storage of security descriptors.
//!
//! A descriptor is stored as Samba's `acl_xattr` does it if this process may write that attribute, and
//! in an attribute of Holdfast otherwise. If no valid one is stored, owner, mode and POSIX ACL apply.

use bytes::Bytes;
use rustix::fs::{Statx, XattrFlags};
use rustix::io::Errno;

use super::errno::on;
use super::metadata::too_much;
use super::posix_acl::{ACCESS, samba_hash, unix_rights};
use super::target::Target;
use crate::VfsResult;
use crate::unix_rights::{Account, UnixRights};

/// Samba's attribute. Any process may read it; writing it requires CAP_SYS_ADMIN.
const SAMBA: &str = "security.NTACL";
/// Holdfast's attribute, self-relative. It exists only if Samba's could not be written, and takes
/// precedence over that.
const OWN: &str = "user.holdfast.sd";

/// Header that Samba puts before the descriptor: version 1, twice, and a mark of NDR.
///
/// Version 4 adds a hash of the file's owner, mode and POSIX ACL. The descriptor becomes invalid when they
/// change. The hash in version 3 covers a descriptor that only Samba can compute, so version 3 is always valid.
const HEAD: [u8; 8] = [1, 0, 1, 0, 0, 0, 2, 0];
/// Offset of the type of the hashes in version 4, and the type of SHA-256.
const HASH_KIND: usize = 12;
const SHA_256: u16 = 1;
/// Offset of the text in version 4 that names the input of the second hash, and the text for owner,
/// mode and POSIX ACL.
const HASHED_TEXT: usize = 78;
const POSIX_ACL: &[u8] = b"posix_acl\0";
/// Positions of the offsets in the header of a descriptor ([MS-DTYP] 2.4.6): owner, group, SACL, DACL.
const OFFSETS: [usize; 4] = [4, 8, 12, 16];

/// Owner, mode and POSIX ACL, unless a valid descriptor is stored with the object.
pub(super) fn unix_rights_in_force(target: &Target<'_>) -> VfsResult<Option<UnixRights>> {
    let statx = target.statx().map_err(on("statx"))?;
    match stored(target, &statx)? {
        Stored::Valid(_) => Ok(None),
        Stored::Nothing | Stored::Outdated => unix_rights(target, &statx).map(Some),
    }
}

/// The security of a file or directory. A symbolic link has none.
#[derive(Clone, Debug)]
pub(super) struct Security {
    /// The descriptor that follows from owner, mode and POSIX ACL, if these keep some users from passing through. A
    /// directory with a stored descriptor lets everybody pass, as on Windows.
    pub limit: Option<Bytes>,
    /// The security descriptor that applies: the one that is stored with the object, or the one that follows from its
    /// owner, mode and POSIX ACL.
    pub descriptor: Bytes,
    /// True if a descriptor is stored with the object, valid or not.
    pub is_stored: bool,
}

impl Security {
    /// Reads the security of the object whose stat data is `statx`.
    pub(super) fn of(target: &Target<'_>, statx: &Statx) -> VfsResult<Security> {
        let stored = stored(target, statx)?;
        if let Stored::Valid(descriptor) = stored {
            return Ok(Security { limit: None, descriptor, is_stored: true });
        }
        let rights = unix_rights(target, statx)?;
        let descriptor = rights.descriptor(own_account());
        let limit = (!rights.lets_everybody_pass()).then(|| descriptor.clone());
        Ok(Security { limit, descriptor, is_stored: stored == Stored::Outdated })
    }
}

/// True if the mode lets every user read a directory and pass through it, and no POSIX ACL restricts that. The directory
/// then has no [`Security::limit`], whatever descriptor is stored with it. This takes one call instead of up to four.
pub(super) fn is_open_to_everybody(dir: &Target<'_>, statx: &Statx) -> VfsResult<bool> {
    const READ_AND_SEARCH: u16 = 0o555;
    Ok(statx.stx_mode & READ_AND_SEARCH == READ_AND_SEARCH
        && dir.attribute(ACCESS).map_err(on("read a POSIX ACL"))?.is_none())
}

/// The descriptor that is stored with an object.
#[derive(PartialEq, Eq)]
enum Stored {
    Nothing,
    /// A later `chmod`, `chown` or `setfacl` made it invalid.
    Outdated,
    Valid(Bytes),
}

fn stored(target: &Target<'_>, statx: &Statx) -> VfsResult<Stored> {
    let read = |name| target.attribute(name).map_err(on("read a security descriptor"));
    if let Some(own) = read(OWN)? {
        return Ok(Stored::Valid(own.into()));
    }
    let Some(kept) = read(SAMBA)? else { return Ok(Stored::Nothing) };
    if let Some(hash) = hash_of_rights(&kept)
        && *hash != samba_hash(&unix_rights(target, statx)?)
    {
        return Ok(Stored::Outdated);
    }
    // An unknown format must not count as no descriptor. It is returned unchanged, and decoding it fails.
    Ok(Stored::Valid(from_samba(&kept).unwrap_or(kept).into()))
}

/// The user and group under which this process runs.
fn own_account() -> Account {
    Account {
        user: rustix::process::geteuid().as_raw(),
        group: rustix::process::getegid().as_raw(),
    }
}

/// Replaces the security descriptor.
pub(super) fn keep_security(target: &Target<'_>, descriptor: &Bytes) -> VfsResult<()> {
    match store_security(target, descriptor)? {
        SAMBA if target.has_attribute(OWN) => {
            target.remove_attribute(OWN).map_err(on("remove an attribute"))
        }
        _ => Ok(()),
    }
}

/// Stores the security descriptor of an object that has none. Returns the name of the attribute.
pub(super) fn store_security(target: &Target<'_>, descriptor: &Bytes) -> VfsResult<&'static str> {
    let failed = too_much("store a security descriptor");
    match target.set_attribute(SAMBA, &to_samba(descriptor), XattrFlags::empty()) {
        Ok(()) => Ok(SAMBA),
        Err(Errno::PERM | Errno::ACCESS | Errno::OPNOTSUPP) => {
            let stored = target.set_attribute(OWN, descriptor, XattrFlags::empty());
            stored.map(|()| OWN).map_err(failed)
        }
        Err(errno) => Err(failed(errno)),
    }
}

/// True if a security descriptor is stored with the object.
pub(super) fn has_security(target: &Target<'_>) -> bool {
    target.has_attribute(SAMBA) || target.has_attribute(OWN)
}

/// Converts a descriptor to Samba's format, in which offsets count from the beginning of the attribute.
fn to_samba(descriptor: &[u8]) -> Vec<u8> {
    let mut kept = [&HEAD, descriptor].concat();
    shift(&mut kept[HEAD.len()..], |offset| offset.checked_add(HEAD.len() as u32));
    kept
}

/// Extracts the descriptor from Samba's format. `None` if the version is unknown.
fn from_samba(kept: &[u8]) -> Option<Vec<u8>> {
    let version = kept.first_chunk().map(|bytes| u16::from_le_bytes(*bytes))?;
    let at = match version {
        1 => HEAD.len(),
        // Version 2 has a hash of 16 bytes. Version 3 has the type of the hash, and 64 bytes for it.
        2 => 28,
        3 => 80,
        // Version 4 adds a text, a time and another hash to version 3.
        4 => {
            let text = HASHED_TEXT;
            let end = text + kept.get(text..)?.iter().position(|byte| *byte == 0)? + 1;
            (end.next_multiple_of(8) + 8 + 64).next_multiple_of(4)
        }
        _ => return None,
    };
    let mut descriptor = kept.get(at..)?.to_vec();
    shift(&mut descriptor, |offset| offset.checked_sub(at as u32));
    Some(descriptor)
}

/// The hash of owner, mode and POSIX ACL at the time when Samba wrote the descriptor, if there is one.
fn hash_of_rights(kept: &[u8]) -> Option<&[u8; 32]> {
    let word = |at: usize| kept.get(at..)?.first_chunk().map(|bytes| u16::from_le_bytes(*bytes));
    let is_hashed = word(0)? == 4 && word(HASH_KIND)? == SHA_256;
    let text = kept.get(HASHED_TEXT..)?.strip_prefix(POSIX_ACL).filter(|_| is_hashed)?;
    let at = (kept.len() - text.len()).next_multiple_of(8) + size_of::<u64>();
    kept.get(at..)?.first_chunk()
}

/// Changes all offsets that are not 0. If the result is no valid offset, it becomes `u32::MAX`, so
/// that decoding fails.
fn shift(descriptor: &mut [u8], to: impl Fn(u32) -> Option<u32>) {
    for at in OFFSETS {
        let Some(field) = descriptor.get_mut(at..).and_then(|rest| rest.first_chunk_mut()) else {
            return;
        };
        let offset = u32::from_le_bytes(*field);
        if offset != 0 {
            *field = to(offset).unwrap_or(u32::MAX).to_le_bytes();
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

    use super::super::tests::Scratch;
    use super::*;

    fn of(last: u32) -> Bytes {
        let owner = Some(Sid::new(5, &[21, 1, 2, 3, last]));
        let descriptor = SecurityDescriptor { owner, ..SecurityDescriptor::default() };
        let mut writer = Writer::new();
        descriptor.encode(&mut writer);
        writer.into_bytes()
    }

    fn security(target: &Target<'_>) -> Bytes {
        Security::of(target, &target.statx().unwrap()).unwrap().descriptor
    }

    #[test]
    fn security_descriptors_of_all_samba_versions_are_read() {
        let descriptor = of(1000);
        let kept = to_samba(&descriptor);
        assert_eq!(from_samba(&kept).as_deref(), Some(&descriptor[..]));
        for (version, before) in [(2u16, 28), (3, 80), (4, 78 + 6 + 4 + 8 + 64)] {
            let mut kept = vec![1; before];
            kept[..2].copy_from_slice(&version.to_le_bytes());
            if version == 4 {
                kept[78..84].copy_from_slice(b"posix\0");
            }
            let mut body = descriptor.to_vec();
            shift(&mut body, |offset| Some(offset + before as u32));
            kept.extend(body);
            assert_eq!(from_samba(&kept).as_deref(), Some(&descriptor[..]), "version {version}");
        }
    }

    #[test]
    fn damaged_samba_descriptors_are_refused_without_a_panic() {
        let kept = to_samba(&of(1000));
        for version in 0..6 {
            for end in 0..kept.len() {
                let mut kept = kept[..end].to_vec();
                if let Some(first) = kept.first_mut() {
                    *first = version;
                }
                if let Some(found) = from_samba(&kept) {
                    assert!(SecurityDescriptor::decode(&found).is_err(), "{version}, {end}");
                }
            }
        }
    }

    #[test]
    fn the_last_stored_security_descriptor_counts() {
        let scratch = Scratch::new();
        let file = std::fs::File::create_new(scratch.path().join("file")).unwrap();
        let target = Target::Open(file.as_fd());
        assert!(!has_security(&target));
        // First as a process stores it that may not write Samba's attribute, and then as this process does.
        target.set_attribute(OWN, &of(1000), XattrFlags::empty()).unwrap();
        assert_eq!(security(&target), of(1000));
        keep_security(&target, &of(1001)).unwrap();
        assert_eq!(security(&target), of(1001));
        assert!(has_security(&target));
    }

    #[test]
    fn a_descriptor_of_sambas_counts_until_the_mode_changes() {
        let scratch = Scratch::new();
        let file = std::fs::File::create_new(scratch.path().join("file")).unwrap();
        let target = Target::Open(file.as_fd());
        let mode = |bits| file.set_permissions(Permissions::from_mode(bits)).unwrap();
        mode(0o640);
        let rights = unix_rights(&target, &target.statx().unwrap()).unwrap();
        let mut kept = vec![0; 160];
        kept[..2].copy_from_slice(&4u16.to_le_bytes());
        kept[HASH_KIND..][..2].copy_from_slice(&SHA_256.to_le_bytes());
        kept[HASHED_TEXT..][..POSIX_ACL.len()].copy_from_slice(POSIX_ACL);
        kept[96..128].copy_from_slice(&samba_hash(&rights));
        let mut body = of(1000).to_vec();
        shift(&mut body, |offset| Some(offset + 160));
        kept.extend(body);
        if target.set_attribute(SAMBA, &kept, XattrFlags::empty()) == Err(Errno::PERM) {
            return;
        }
        assert_eq!(security(&target), of(1000));
        mode(0o600);
        assert_eq!(security(&target), rights_of(&target));
        mode(0o640);
        assert_eq!(security(&target), of(1000));
        // Without a hash, the descriptor applies whatever the mode is.
        kept[HASH_KIND] = 0;
        target.set_attribute(SAMBA, &kept, XattrFlags::empty()).unwrap();
        mode(0o600);
        assert_eq!(security(&target), of(1000));
    }

    #[test]
    fn a_directory_that_is_open_to_everybody_has_no_limit() {
        use super::super::posix_acl::encode;
        use crate::unix_rights::{AclEntry, AclTag};
        let scratch = Scratch::new();
        let directory = std::fs::File::open(scratch.path()).unwrap();
        let target = Target::Open(directory.as_fd());
        let is_open_and_limited = || {
            let statx = target.statx().unwrap();
            let limit = Security::of(&target, &statx).unwrap().limit;
            (is_open_to_everybody(&target, &statx).unwrap(), limit.is_some())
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
        target.set_attribute(ACCESS, &acl, XattrFlags::empty()).unwrap();
        assert_eq!(is_open_and_limited(), (false, true), "one user is kept out");
    }

    fn rights_of(target: &Target<'_>) -> Bytes {
        unix_rights(target, &target.statx().unwrap()).unwrap().descriptor(own_account())
    }
}
