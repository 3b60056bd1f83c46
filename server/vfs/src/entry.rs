//! Metadata of files, directories and volumes.

use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime};

use crate::hash::mix;

/// The kind of an object of the storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileKind {
    /// A file of bytes.
    File,
    /// A directory.
    Directory,
    /// A symbolic link of the storage. Clients see the link itself; the storage never follows it.
    /// Clients can open, move and remove the link, but nothing can be stored with it. Links that
    /// clients make are files or directories with a reparse point.
    Symlink,
    /// A socket, a pipe or a device. Clients can see, move and remove it. They cannot use its
    /// content, and nothing can be stored with it.
    Special,
}

impl FileKind {
    /// True for objects that clients can only list, move and remove. Such an object is never opened for its content.
    pub fn is_link_or_special(self) -> bool {
        matches!(self, FileKind::Symlink | FileKind::Special)
    }
}

/// The four times of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FileTimes {
    /// CreationTime.
    pub creation: FileTime,
    /// LastAccessTime.
    pub access: FileTime,
    /// LastWriteTime.
    pub write: FileTime,
    /// ChangeTime: when anything about the file last changed, or the value that a client has set.
    pub change: FileTime,
}

/// Times to set. `None` leaves a time unchanged, except ChangeTime.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SetTimes {
    /// CreationTime.
    pub creation: Option<FileTime>,
    /// LastAccessTime.
    pub access: Option<FileTime>,
    /// LastWriteTime.
    pub write: Option<FileTime>,
    /// ChangeTime. `None` sets it to the current time.
    pub change: Option<FileTime>,
}

/// All metadata that one query of a file returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileStat {
    /// The file's identity.
    pub key: FileKey,
    /// Identity of the file to which a stream belongs. For all other objects, the same as `key`.
    pub file_key: FileKey,
    /// Kind of the object.
    pub kind: FileKind,
    /// EndOfFile; 0 for a directory.
    pub len: u64,
    /// AllocationSize; 0 for a directory.
    pub allocated: u64,
    /// The four times.
    pub times: FileTimes,
    /// Attributes as in [MS-FSCC] 2.6. DIRECTORY is set for every directory, NORMAL if and only if
    /// there is no other attribute.
    pub attributes: FileAttributes,
    /// Reparse tag, if the object is a reparse point.
    pub reparse_tag: ReparseTag,
    /// NumberOfLinks. A directory has one, and a stream those of its file.
    pub links: u32,
}

impl FileStat {
    /// IndexNumber ([MS-FSCC] 2.4.26): the 64 bits by which clients distinguish files. All streams of a file have the
    /// number of the file.
    pub fn index_number(&self) -> u64 {
        index_number(self.file_key)
    }

    /// True for a read-only file. The attribute does not protect the content of a directory.
    pub fn is_read_only_file(&self) -> bool {
        self.kind == FileKind::File && self.attributes.contains(FileAttributes::READONLY)
    }
}

/// A number that no other file gets, even after this one is removed. File systems reuse inode numbers, and a client
/// that remembers one would confuse the new file with the old one. 0 and `u64::MAX` mean that there is no number.
/// Clients keep these numbers across upgrades of the server: the function must never change.
fn index_number(file: FileKey) -> u64 {
    let high = (file.file >> 64) as u64;
    let low = file.file as u64;
    mix(mix(low.wrapping_add(0x9e37_79b9_7f4a_7c15)) ^ high).clamp(1, u64::MAX - 1)
}

/// A stream of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamInfo {
    /// Name with its leading colon. The file's own data has the name `:`.
    pub name: String,
    /// Size in bytes.
    pub len: u64,
    /// Allocated space in bytes.
    pub allocated: u64,
}

/// A name in a directory, with the metadata of its object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The name as the storage spells it.
    pub name: String,
    /// Metadata of the object that the name denotes.
    pub stat: FileStat,
    /// Size of the object's extended attributes in a listing; see [`ea_size`]. The entry that resolving a path
    /// returns may have 0 instead.
    pub ea_size: u32,
    /// The metadata cannot be read, so the object cannot be opened. Only the kind in `stat` is certain. Set only by
    /// listings.
    pub is_unreadable: bool,
}

impl DirEntry {
    /// A readable entry without extended attributes.
    pub fn new(name: String, stat: FileStat) -> DirEntry {
        DirEntry { name, stat, ea_size: 0, is_unreadable: false }
    }
}

/// A file or directory that a listing could not read, for administrators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnreadableEntry {
    /// The path from the root of the volume.
    pub path: String,
    /// The error of the storage.
    pub reason: String,
}

/// EaSize ([MS-FSCC] 2.4.12) of extended attributes, given the lengths of each name and value. This
/// is the size of the list in OS/2's format: a length, then the entries.
pub fn ea_size(attributes: impl Iterator<Item = (usize, usize)>) -> u32 {
    let entries: usize = attributes.map(|(name, value)| 5 + name + value).sum();
    if entries == 0 { 0 } else { u32::try_from(4 + entries).unwrap_or(u32::MAX) }
}

/// One batch of a directory's entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DirListing {
    /// Entries in order, without `.` and `..`. The caller adds those.
    pub entries: Vec<DirEntry>,
    /// True if no entry follows the last one.
    pub is_at_end: bool,
}

/// Capacity, free space and limits of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeStatistics {
    /// Capacity in bytes.
    pub total: u64,
    /// Free bytes, including those that only root may use.
    pub free: u64,
    /// Free bytes that the server's own user may use.
    pub available: u64,
    /// The unit of allocation, in bytes.
    pub block_size: u32,
    /// The longest name of a file, in bytes.
    pub name_max: u32,
}

impl VolumeStatistics {
    /// The sizes for a directory that may hold `limit` bytes, and holds `used`.
    pub fn within_limit(self, limit: u64, used: u64) -> VolumeStatistics {
        let remaining = limit.saturating_sub(used);
        VolumeStatistics {
            total: self.total.min(limit),
            free: self.free.min(remaining),
            available: self.available.min(remaining),
            ..self
        }
    }
}

/// Attributes that clients set and that are stored with a file. Those of [`FSCTL_ATTRIBUTES`] are stored, too.
/// All others follow from the kind of the object.
pub const SETTABLE_ATTRIBUTES: FileAttributes = FileAttributes(
    FileAttributes::READONLY.0
        | FileAttributes::HIDDEN.0
        | FileAttributes::SYSTEM.0
        | FileAttributes::ARCHIVE.0
        | FileAttributes::TEMPORARY.0
        | FileAttributes::OFFLINE.0
        | FileAttributes::NOT_CONTENT_INDEXED.0,
);

/// Stored attributes that clients set by an FSCTL, not by SET_INFO.
pub const FSCTL_ATTRIBUTES: FileAttributes = FileAttributes(
    FileAttributes::SPARSE_FILE.0
        | FileAttributes::REPARSE_POINT.0
        | FileAttributes::INTEGRITY_STREAM.0,
);

/// The attributes that a client sees for an object of this kind with the stored attributes `stored`.
pub fn client_attributes(kind: FileKind, stored: FileAttributes) -> FileAttributes {
    let visible = stored.intersection(SETTABLE_ATTRIBUTES | FSCTL_ATTRIBUTES);
    match kind {
        FileKind::Directory => visible | FileAttributes::DIRECTORY,
        FileKind::Symlink => visible | FileAttributes::REPARSE_POINT,
        FileKind::File | FileKind::Special if visible.is_empty() => FileAttributes::NORMAL,
        FileKind::File | FileKind::Special => visible,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;

    /// Linux mounts report "Stale file handle" for a file whose number changes, so no update may change these.
    #[test]
    fn index_numbers_are_those_of_earlier_releases() {
        for (inode, birth_nanos, released) in [
            (2, 0, 0x3dd5_eb04_03ed_dd79),
            (131_073, 1_798_282_891_123_456_789, 0x85d7_099c_0a34_c7dd),
            (1_099_511_627_776, 1, 0xf476_614f_f383_f5c5),
        ] {
            let file = FileKey { volume: VolumeId(1), file: (inode << 64) | birth_nanos };
            assert_eq!(index_number(file), released);
        }
    }

    #[test]
    fn a_reused_inode_has_another_index_number() {
        let file = |inode: u128, birth_nanos: u128| FileKey {
            volume: VolumeId(1),
            file: inode << 64 | birth_nanos,
        };
        let numbers: std::collections::BTreeSet<u64> = (0..100)
            .flat_map(|inode| {
                (0..100).map(move |birth_nanos| index_number(file(inode, birth_nanos)))
            })
            .collect();
        assert_eq!(numbers.len(), 10_000);
    }
}
