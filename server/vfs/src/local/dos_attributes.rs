//! DOS attributes and creation time, stored with a file in `user.DOSATTRIB` as Samba stores them. A tree can therefore
//! be migrated between the two servers.
//!
//! The value is NDR, little-endian:
//!
//! 1. An ASCII string that ends with NUL. Older versions store the attributes in it, as hexadecimal digits.
//! 2. From the next even offset, a 16-bit version, and the version again as the tag of a union.
//! 3. From the next multiple of four, the fields of that version.
//!
//! Versions 1 to 5 are read, version 5 is written. An invalid value counts as absent.
//!
//! ChangeTime follows the fields of version 5, where Samba ignores it. It is stored here because ctime cannot be set.
//! The size of [`super::allocation_size`] comes last, if there is one.

use holdfast_proto::types::{FileAttributes, FileTime};

/// The extended attribute.
pub(super) const DOS_ATTRIBUTE: &str = "user.DOSATTRIB";

const VALID_ATTRIBUTES: u32 = 0x01;
const VALID_CREATION: u32 = 0x10;

/// Decoded value. A field that is not marked as valid is `None`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct DosAttributes {
    /// Attributes.
    pub attributes: Option<FileAttributes>,
    /// CreationTime.
    pub creation: Option<FileTime>,
    /// ChangeTime.
    pub change: Option<StoredChangeTime>,
    /// AllocationSize that a client has set, if the file system does not count it; otherwise 0.
    pub allocation: u64,
}

/// ChangeTime, with the LastWriteTime by which later writes are detected. Writes do not update this value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct StoredChangeTime {
    /// Time of the change, or the value that a client has set.
    pub change_time: FileTime,
    /// LastWriteTime at that moment. If the file has another one now, a write was the last change.
    pub last_write_time: FileTime,
}

impl StoredChangeTime {
    /// ChangeTime of a file with this LastWriteTime.
    pub(super) fn effective(self, write: FileTime) -> FileTime {
        if write == self.last_write_time { self.change_time } else { write }
    }
}

impl DosAttributes {
    /// Encodes the value in version 5.
    pub(super) fn encode(self) -> Vec<u8> {
        let mut valid = 0;
        if self.attributes.is_some() {
            valid |= VALID_ATTRIBUTES;
        }
        if self.creation.is_some() {
            valid |= VALID_CREATION;
        }
        let mut bytes = vec![0, 0, 5, 0, 5, 0, 0, 0];
        bytes.extend_from_slice(&u32::to_le_bytes(valid));
        bytes.extend_from_slice(&self.attributes.unwrap_or_default().bits().to_le_bytes());
        bytes.extend_from_slice(&self.creation.unwrap_or_default().0.to_le_bytes());
        for time in
            self.change.iter().flat_map(|change| [change.change_time, change.last_write_time])
        {
            bytes.extend_from_slice(&time.0.to_le_bytes());
        }
        if self.change.is_some() && self.allocation > 0 {
            bytes.extend_from_slice(&self.allocation.to_le_bytes());
        }
        bytes
    }

    /// Decodes a value of any version.
    pub(super) fn decode(bytes: &[u8]) -> Option<DosAttributes> {
        let end = bytes.iter().position(|byte| *byte == 0)?;
        let digits = std::str::from_utf8(&bytes[..end]).ok()?;
        let version_offset = (end + 1).next_multiple_of(2);
        let fields = FieldReader { bytes, start: (version_offset + 4).next_multiple_of(4) };
        let attributes = |bits| Some(FileAttributes(bits));
        match u16_at(bytes, version_offset) {
            // The oldest format has no version: the digits are the whole value.
            None => {
                Some(DosAttributes { attributes: from_digits(digits), ..DosAttributes::default() })
            }
            Some(1) => Some(DosAttributes {
                attributes: attributes(fields.u32_at(0)?),
                creation: fields.time_at(24),
                ..DosAttributes::default()
            }),
            Some(2) => fields.read_flagged(4, 28),
            Some(3) => fields.read_flagged(4, 28),
            Some(4) => fields.read_flagged(4, 16),
            Some(5) => {
                let change = fields.time_at(16).zip(fields.time_at(24));
                let change = change.map(|(change_time, last_write_time)| StoredChangeTime {
                    change_time,
                    last_write_time,
                });
                let allocation = fields.u64_at(32).unwrap_or(0);
                Some(DosAttributes { change, allocation, ..fields.read_flagged(4, 8)? })
            }
            Some(_) => None,
        }
    }
}

/// The fields of one version.
struct FieldReader<'a> {
    bytes: &'a [u8],
    start: usize,
}

impl FieldReader<'_> {
    fn u32_at(&self, offset: usize) -> Option<u32> {
        let at = self.start + offset;
        Some(u32::from_le_bytes(self.bytes.get(at..at + 4)?.try_into().ok()?))
    }

    fn u64_at(&self, offset: usize) -> Option<u64> {
        let at = self.start + offset;
        Some(u64::from_le_bytes(self.bytes.get(at..at + 8)?.try_into().ok()?))
    }

    fn time_at(&self, offset: usize) -> Option<FileTime> {
        let ticks = self.u64_at(offset)?;
        (ticks != 0).then_some(FileTime(ticks))
    }

    /// Reads a version that begins with a word of flags for its valid fields.
    fn read_flagged(
        &self,
        attributes_offset: usize,
        creation_offset: usize,
    ) -> Option<DosAttributes> {
        let valid = self.u32_at(0)?;
        let attributes = FileAttributes(self.u32_at(attributes_offset)?);
        let creation = self.time_at(creation_offset);
        Some(DosAttributes {
            attributes: (valid & VALID_ATTRIBUTES != 0).then_some(attributes),
            creation: creation.filter(|_| valid & VALID_CREATION != 0),
            ..DosAttributes::default()
        })
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

fn from_digits(digits: &str) -> Option<FileAttributes> {
    let digits = digits.strip_prefix("0x").unwrap_or(digits);
    u32::from_str_radix(digits, 16).ok().map(FileAttributes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes that a Samba 4.17 wrote: HIDDEN and ARCHIVE, with a creation time.
    fn captured() -> Vec<u8> {
        let mut bytes = vec![0, 0, 5, 0, 5, 0, 0, 0, 0x11, 0, 0, 0, 0x22, 0, 0, 0];
        bytes.extend_from_slice(&0x01dc_5a00_1234_5678_u64.to_le_bytes());
        bytes
    }

    #[test]
    fn version_5_both_ways() {
        let read = DosAttributes::decode(&captured()).unwrap();
        assert_eq!(read.attributes, Some(FileAttributes::HIDDEN | FileAttributes::ARCHIVE));
        assert_eq!(read.creation, Some(FileTime(0x01dc_5a00_1234_5678)));
        assert_eq!(read.encode(), captured());
        let change = StoredChangeTime { change_time: FileTime(3), last_write_time: FileTime(4) };
        let with_change = DosAttributes { change: Some(change), ..read };
        let bytes = with_change.encode();
        assert_eq!(bytes[..24], captured());
        assert_eq!(DosAttributes::decode(&bytes), Some(with_change));
        assert_eq!([4, 5].map(|write| change.effective(FileTime(write)).0), [3, 5]);
    }

    #[test]
    fn older_versions() {
        let only_digits = DosAttributes::decode(b"0x21\0").unwrap();
        assert_eq!(only_digits.attributes, Some(FileAttributes(0x21)));
        let mut v3 = vec![0, 0, 3, 0, 3, 0, 0, 0, 0x11, 0, 0, 0, 0x20, 0, 0, 0];
        v3.extend_from_slice(&[0; 20]);
        v3.extend_from_slice(&77u64.to_le_bytes());
        v3.extend_from_slice(&[0; 8]);
        let read = DosAttributes::decode(&v3).unwrap();
        assert_eq!(read.attributes, Some(FileAttributes::ARCHIVE));
        assert_eq!(read.creation, Some(FileTime(77)));
    }

    #[test]
    fn malformed_dos_attributes_are_ignored() {
        for bytes in [&b""[..], b"abc", &[0, 0, 9, 0, 9, 0, 0, 0], &[0, 0, 5, 0, 5], &[255, 0]] {
            let read = DosAttributes::decode(bytes).unwrap_or_default();
            assert_eq!(read, DosAttributes::default(), "{bytes:?}");
        }
    }
}
