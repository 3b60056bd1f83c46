//! The 128-bit id of a file. No other file of the volume ever gets the same id, and renames do not change it.
//!
//! If the file system reports birth times, the id consists of inode and birth time. Otherwise the inode is followed by
//! 64 random bits, which are stored with the file. They are bound to the inode, so that a copy of the file gets an id
//! of its own.
//!
//! CephFS never reuses an inode number, which its own NFS file handles rely on, too. The number alone is the id there.
//! An id without a stored part costs no request to the metadata server. Birth times do not identify files on CephFS:
//! ceph-fuse reports none, and with the kernel's client the id of a new file was not stable, probably because it is
//! created asynchronously.
//!
//! The choice is made once for a volume and recorded in its [`VolumeIdFile`](super::VolumeIdFile). Updates of kernels
//! and file systems change what is reported. Nodes that used different ids for a file would not see each other's locks.
//!
//! A btrfs subvolume has inodes of its own. In a snapshot, inodes and birth times are those of the original. The inodes
//! of other subvolumes than the root's therefore include the difference between the two subvolumes. The same applies to
//! other file systems that are mounted below the volume.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{FileType, Mode, OFlags, Statx, StatxFlags, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::file_system;
use super::fs_object::FsObject;
use super::open_error::VolumeOpenError;
use super::profile::FileSystemProfile;
use super::volume::{BTRFS_MAGIC, has_file_system_type, open_beneath};

/// Attribute with the ids of files without a birth time: version, inode, random bits.
pub(super) const ID_ATTRIBUTE: &str = "user.holdfast.id";
const ID_VERSION: u8 = 1;
/// The flag of `linux/stat.h` for `stx_subvol`.
const STATX_SUBVOL: u32 = 0x8000;

/// Set in the ids of all files in snapshots, and in no others. Snapshots have inodes with the
/// numbers and birth times of the originals. No birth time is large enough to set this bit.
pub(super) const SNAPSHOT_BIT: u128 = 1 << 63;

/// How the files of a volume are identified.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum FileIdScheme {
    /// By inode and birth time.
    #[serde(rename = "birth time")]
    BirthTime,
    /// By inode and an id that is stored with the file.
    #[serde(rename = "attribute")]
    StoredAttribute,
    /// By inode alone. Only for objects on CephFS: see [`FileIdScheme::for_profile`].
    #[serde(rename = "inode")]
    Inode,
}

impl FileIdScheme {
    /// Fails if this scheme needs birth times and the storage does not report them.
    pub(super) fn check_supported(self, reports_birth_times: bool) -> Result<(), VolumeOpenError> {
        match self {
            FileIdScheme::BirthTime if !reports_birth_times => Err(VolumeOpenError::NoBirthTime),
            _ => Ok(()),
        }
    }

    /// The scheme for the objects of one file system. A volume may have been copied from CephFS to other storage, or
    /// have other storage mounted below it.
    pub(super) fn for_profile(self, profile: FileSystemProfile) -> FileIdScheme {
        match self {
            FileIdScheme::Inode if !profile.is_cephfs() => FileIdScheme::StoredAttribute,
            identity => identity,
        }
    }

    /// The id of `target`, whose stat data is `statx`.
    pub(super) fn file_id(self, target: &FsObject<'_>, statx: &Statx) -> Result<u128, Errno> {
        let low = match self {
            FileIdScheme::BirthTime => birth_nanos(statx),
            FileIdScheme::Inode => 0,
            FileIdScheme::StoredAttribute if is_link(statx) => 0,
            FileIdScheme::StoredAttribute => stored_id(target, statx.stx_ino)?,
        };
        Ok(u128::from(statx.stx_ino) << 64 | u128::from(low))
    }

    /// Like [`FileIdScheme::file_id`] for a file or directory that was just created, with one call instead of three.
    pub(super) fn assign_file_id(
        self,
        target: &FsObject<'_>,
        statx: &Statx,
    ) -> Result<u128, Errno> {
        if self != FileIdScheme::StoredAttribute {
            return self.file_id(target, statx);
        }
        let id = random_id()?;
        match target.set_attribute(ID_ATTRIBUTE, &encode(statx.stx_ino, id), XattrFlags::CREATE) {
            Ok(()) => Ok(u128::from(statx.stx_ino) << 64 | u128::from(id)),
            // Another node may have seen an object that was created in place.
            Err(Errno::EXIST | Errno::ROFS | Errno::ACCESS | Errno::PERM) => {
                self.file_id(target, statx)
            }
            Err(errno) => Err(errno),
        }
    }
}

/// The subvolume that contains a volume's root.
#[derive(Clone, Copy, Debug)]
pub(super) struct RootSubvolume {
    /// Device number of the subvolume. The kernel assigns another one at each mount.
    device: (u32, u32),
    /// Id of the file system, which on btrfs depends on the subvolume; 0 if none is reported.
    id: u64,
    /// On btrfs, the id of the mount, which all subvolumes below the root share.
    btrfs_mount: Option<u64>,
    /// The number of the subvolume. Linux reports it from 6.10 on.
    number: Option<u64>,
}

impl RootSubvolume {
    /// The subvolume of the root, whose stat data is `statx`.
    pub(super) fn of(root: BorrowedFd<'_>, statx: &Statx) -> Result<RootSubvolume, Errno> {
        Ok(RootSubvolume {
            device: device(statx),
            id: file_system::reported_id(&FsObject::Open(root), statx)?.unwrap_or(0),
            btrfs_mount: mount_id(statx).filter(|_| has_file_system_type(root, &[BTRFS_MAGIC])),
            number: subvolume_number(statx),
        })
    }

    /// True if an object with this stat data lies in this subvolume, or in another one of the same mount.
    pub(super) fn shares_file_system_with(self, statx: &Statx) -> bool {
        self.contains(statx) || self.btrfs_mount.is_some_and(|own| mount_id(statx) == Some(own))
    }

    /// True if an object with this stat data lies in this subvolume.
    pub(super) fn contains(self, statx: &Statx) -> bool {
        device(statx) == self.device
    }

    /// Value that is XORed to the id of an object outside this subvolume, in the half with the
    /// inode; 0 for objects inside. Two subvolumes of one btrfs differ only in the upper 32 bits.
    /// Other file systems that are mounted below the volume may differ in all bits.
    pub(super) fn id_mask(self, target: &FsObject<'_>, statx: &Statx) -> Result<u128, Errno> {
        if self.contains(statx) {
            return Ok(0);
        }
        let difference = match self.number.zip(subvolume_number(statx)) {
            // btrfs derives the id from the number in this way. That saves a `statfs` for each entry of a listing.
            Some((own, other)) if self.shares_file_system_with(statx) => {
                (own ^ other).rotate_left(32)
            }
            _ => file_system::id_of(target, statx)? ^ self.id,
        };
        Ok(u128::from(difference) << 64)
    }
}

fn mount_id(statx: &Statx) -> Option<u64> {
    (statx.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(statx.stx_mnt_id)
}

fn subvolume_number(statx: &Statx) -> Option<u64> {
    (statx.stx_mask & STATX_SUBVOL != 0).then_some(statx.stx_subvol)
}

fn device(statx: &Statx) -> (u32, u32) {
    (statx.stx_dev_major, statx.stx_dev_minor)
}

/// True if the file system reports the birth time of the file.
pub(super) fn has_birth_time(statx: &Statx) -> bool {
    statx.stx_mask & StatxFlags::BTIME.bits() != 0
}

/// True for symbolic links. They cannot have `user.*` attributes, and nothing is ever opened through one.
fn is_link(statx: &Statx) -> bool {
    FileType::from_raw_mode(statx.stx_mode.into()).is_symlink()
}

/// The ids that an object has by stored attribute and by birth time. No id is created.
pub(super) fn existing_ids(target: &FsObject<'_>, statx: &Statx) -> Result<Vec<u128>, Errno> {
    let stored = target.attribute(ID_ATTRIBUTE)?.and_then(|stored| decode(&stored));
    let stored = stored.filter(|(bound_to, _)| *bound_to == statx.stx_ino).map(|(_, id)| id);
    let birth = has_birth_time(statx).then(|| birth_nanos(statx));
    let inode = u128::from(statx.stx_ino) << 64;
    Ok(stored.into_iter().chain(birth).map(|low| inode | u128::from(low)).collect())
}

fn birth_nanos(statx: &Statx) -> u64 {
    let at = statx.stx_btime;
    (at.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(u64::from(at.tv_nsec))
}

/// True if an id is stored with the object, and was created for this inode.
pub(super) fn has_stored_id(target: &FsObject<'_>, inode: u64) -> Result<bool, Errno> {
    let stored = target.attribute(ID_ATTRIBUTE)?;
    Ok(stored.and_then(|stored| decode(&stored)).is_some_and(|(bound_to, _)| bound_to == inode))
}

/// The random half of the id, which is created at the first call. 0 if the name of the target denotes another file by now.
fn stored_id(target: &FsObject<'_>, inode: u64) -> Result<u64, Errno> {
    let FsObject::Child(dir, name) = target else { return read_or_create_id(target, inode) };
    let stored = match target.attribute(ID_ATTRIBUTE) {
        Err(Errno::ACCESS | Errno::PERM) => return Ok(0),
        stored => stored?,
    };
    if let Some((bound_to, id)) = stored.and_then(|stored| decode(&stored))
        && bound_to == inode
    {
        return Ok(id);
    }
    // An id must not be given to a file that has taken the name since: it would replace the file's own.
    let handle = open_beneath(*dir, name, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty())?;
    let target = FsObject::Handle(handle.as_fd());
    if target.statx()?.stx_ino == inode { read_or_create_id(&target, inode) } else { Ok(0) }
}

/// Reads the random half of an id, or creates it. If two nodes create it at once, the first attribute wins, and the other
/// node reads it.
fn read_or_create_id(target: &FsObject<'_>, inode: u64) -> Result<u64, Errno> {
    let mut flags = XattrFlags::CREATE;
    loop {
        let stored = match target.attribute(ID_ATTRIBUTE) {
            Err(Errno::ACCESS | Errno::PERM) => return Ok(0),
            stored => stored?,
        };
        if let Some(stored) = stored {
            match decode(&stored) {
                Some((bound_to, id)) if bound_to == inode => return Ok(id),
                // A copy from another file, or bytes that Holdfast did not write: this file gets its own id.
                _ => flags = XattrFlags::empty(),
            }
        }
        match target.set_attribute(ID_ATTRIBUTE, &encode(inode, random_id()?), flags) {
            Ok(()) | Err(Errno::EXIST) => {}
            // A file that cannot be changed cannot be removed either, so that no other file gets its inode.
            Err(Errno::ROFS | Errno::ACCESS | Errno::PERM) => return Ok(0),
            Err(errno) => return Err(errno),
        }
    }
}

fn random_id() -> Result<u64, Errno> {
    Ok(getrandom::u64().map_err(|_| Errno::IO)? & !(SNAPSHOT_BIT as u64))
}

fn encode(inode: u64, id: u64) -> Vec<u8> {
    let mut bytes = vec![ID_VERSION];
    bytes.extend_from_slice(&inode.to_le_bytes());
    bytes.extend_from_slice(&id.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<(u64, u64)> {
    let (version, rest) = bytes.split_first()?;
    let (inode, id) = rest.split_at_checked(8)?;
    let word = |part: &[u8]| part.try_into().ok().map(u64::from_le_bytes);
    (*version == ID_VERSION).then_some(())?;
    Some((word(inode)?, word(id)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_file_id_stays_with_its_file_and_copies_get_another() {
        let scratch = crate::local::tests::ScratchDirectory::new();
        let file = std::fs::File::create(scratch.path().join("a")).unwrap();
        let target = FsObject::Open(file.as_fd());
        let id = |target: &FsObject<'_>| {
            FileIdScheme::StoredAttribute.file_id(target, &target.statx().unwrap()).unwrap()
        };
        let first = id(&target);
        assert_eq!(id(&target), first);
        assert_ne!(first as u64, 0);
        let root = std::fs::File::open(scratch.path()).unwrap();
        assert_eq!(id(&FsObject::Child(root.as_fd(), "a")), first);
        let copy = std::fs::File::create(scratch.path().join("copy")).unwrap();
        let copied = FsObject::Open(copy.as_fd());
        let value = target.attribute(ID_ATTRIBUTE).unwrap().unwrap();
        copied.set_attribute(ID_ATTRIBUTE, &value, XattrFlags::empty()).unwrap();
        let other = id(&copied);
        assert_ne!(other as u64, first as u64);
        assert_eq!(id(&copied), other);
        for _ in 0..32 {
            target.remove_attribute(ID_ATTRIBUTE).unwrap();
            assert_eq!(id(&target) & SNAPSHOT_BIT, 0, "a snapshot's file");
        }
    }

    #[test]
    fn a_file_keeps_its_id_when_it_takes_a_name_that_is_looked_up() {
        let scratch = crate::local::tests::ScratchDirectory::new();
        let root = std::fs::File::open(scratch.path()).unwrap();
        let id = |name, statx: &Statx| {
            FileIdScheme::StoredAttribute
                .file_id(&FsObject::Child(root.as_fd(), name), statx)
                .unwrap()
        };
        let statx = |name| FsObject::Child(root.as_fd(), name).statx().unwrap();
        for name in ["old", "new"] {
            std::fs::write(scratch.path().join(name), "").unwrap();
        }
        let old = statx("old");
        let new = statx("new");
        let before = id("new", &new);
        std::fs::rename(scratch.path().join("new"), scratch.path().join("old")).unwrap();
        assert_ne!(id("old", &old), before, "the look-up began before the rename");
        assert_eq!(id("old", &new), before);
    }

    #[test]
    fn the_inode_alone_identifies_files_only_on_cephfs() {
        let scratch = crate::local::tests::ScratchDirectory::new();
        let file = std::fs::File::create(scratch.path().join("a")).unwrap();
        let target = FsObject::Open(file.as_fd());
        let statx = target.statx().unwrap();
        let id = |profile| {
            FileIdScheme::Inode.for_profile(profile).assign_file_id(&target, &statx).unwrap()
        };
        let inode = u128::from(statx.stx_ino) << 64;
        assert_eq!(
            [FileSystemProfile::CephFuse, FileSystemProfile::CephKernel].map(id),
            [inode; 2]
        );
        assert!(!target.has_attribute(ID_ATTRIBUTE));
        assert_ne!(id(FileSystemProfile::Other), inode);
    }

    #[test]
    fn other_subvolumes_have_other_inodes() {
        let scratch = crate::local::tests::ScratchDirectory::new();
        std::fs::write(scratch.path().join("file"), "").unwrap();
        std::fs::create_dir(scratch.path().join("dir")).unwrap();
        let root = std::fs::File::open(scratch.path()).unwrap();
        let file = std::fs::File::open(scratch.path().join("file")).unwrap();
        let targets = [
            FsObject::Open(file.as_fd()),
            FsObject::Child(root.as_fd(), "file"),
            FsObject::Child(root.as_fd(), "dir"),
        ];
        let statx = FsObject::Open(root.as_fd()).statx().unwrap();
        let own = RootSubvolume::of(root.as_fd(), &statx).unwrap();
        // This subvolume under another device number.
        let same = RootSubvolume { device: (u32::MAX, 0), ..own };
        // btrfs: number 5 instead of number 256.
        let other = RootSubvolume {
            id: own.id ^ (5_u64 ^ 256) << 32,
            number: own.number.map(|number| number ^ 5 ^ 256),
            ..same
        };
        for target in targets {
            let statx = target.statx().unwrap();
            let difference = |from: RootSubvolume| from.id_mask(&target, &statx).unwrap();
            assert_eq!([own, same, other].map(difference), [0, 0, (5_u128 ^ 256) << 96]);
        }
    }

    #[test]
    fn kept_ids_round_trip_and_refuse_foreign_bytes() {
        assert_eq!(decode(&encode(7, u64::MAX)), Some((7, u64::MAX)));
        assert_eq!(decode(b""), None);
        assert_eq!(decode(&[1; 16]), None);
        assert_eq!(decode(&[1; 18]), None);
        assert_eq!(decode(&[2; 17]), None);
    }
}
