//! DOS attributes and creation time, stored with a file in `user.DOSATTRIB` as Samba stores them. A
//! tree can therefore change from one server to the other.
//!
//! The value is NDR, little-endian:
//!
//! 1. An ASCII string that ends with NUL. Older versions store the attributes in it, as hexadecimal digits.
//! 2. From the next even offset, a 16-bit version, and the version again as the tag of a union.
//! 3. From the next multiple of four, the fields of that version.
//!
//! Versions 1 to 5 are read, version 5 is written. An invalid value counts as absent.
//!
//! ChangeTime follows the fields of version 5, where Samba ignores it. It is stored here because
//! file systems do not let anybody set their own. The size of [`super::allocation_size`] comes last, if there is one.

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
    pub change: Option<Changed>,
    /// AllocationSize that a client has set, if the file system does not count it; otherwise 0.
    pub allocation: u64,
}

/// ChangeTime, with the means to detect later writes. Those do not update it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Changed {
    /// Time of the change, or the value that a client has set.
    pub at: FileTime,
    /// LastWriteTime at that moment. If the file has another one now, a write was the last change.
    pub written: FileTime,
}

impl Changed {
    /// ChangeTime of a file with this LastWriteTime.
    pub(super) fn shown(self, write: FileTime) -> FileTime {
        if write == self.written { self.at } else { write }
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
        for time in self.change.iter().flat_map(|change| [change.at, change.written]) {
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
        let version_at = (end + 1).next_multiple_of(2);
        let fields = Fields { bytes, at: (version_at + 4).next_multiple_of(4) };
        let attributes = |bits| Some(FileAttributes(bits));
        match half(bytes, version_at) {
            // The oldest format has no version: the digits are the whole value.
            None => {
                Some(DosAttributes { attributes: from_digits(digits), ..DosAttributes::default() })
            }
            Some(1) => Some(DosAttributes {
                attributes: attributes(fields.word(0)?),
                creation: fields.time(24),
                ..DosAttributes::default()
            }),
            Some(2) => fields.flagged(4, 28),
            Some(3) => fields.flagged(4, 28),
            Some(4) => fields.flagged(4, 16),
            Some(5) => {
                let change = fields.time(16).zip(fields.time(24));
                let change = change.map(|(at, written)| Changed { at, written });
                let allocation = fields.double_word(32).unwrap_or(0);
                Some(DosAttributes { change, allocation, ..fields.flagged(4, 8)? })
            }
            Some(_) => None,
        }
    }
}

/// The fields of one version.
struct Fields<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Fields<'_> {
    fn word(&self, offset: usize) -> Option<u32> {
        let at = self.at + offset;
        Some(u32::from_le_bytes(self.bytes.get(at..at + 4)?.try_into().ok()?))
    }

    fn double_word(&self, offset: usize) -> Option<u64> {
        let at = self.at + offset;
        Some(u64::from_le_bytes(self.bytes.get(at..at + 8)?.try_into().ok()?))
    }

    fn time(&self, offset: usize) -> Option<FileTime> {
        let ticks = self.double_word(offset)?;
        (ticks != 0).then_some(FileTime(ticks))
    }

    /// Reads a version that begins with a word of flags for its valid fields.
    fn flagged(&self, attributes_at: usize, creation_at: usize) -> Option<DosAttributes> {
        let valid = self.word(0)?;
        let attributes = FileAttributes(self.word(attributes_at)?);
        let creation = self.time(creation_at);
        Some(DosAttributes {
            attributes: (valid & VALID_ATTRIBUTES != 0).then_some(attributes),
            creation: creation.filter(|_| valid & VALID_CREATION != 0),
            ..DosAttributes::default()
        })
    }
}

fn half(bytes: &[u8], at: usize) -> Option<u16> {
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
        let change = Changed { at: FileTime(3), written: FileTime(4) };
        let with_change = DosAttributes { change: Some(change), ..read };
        let bytes = with_change.encode();
        assert_eq!(bytes[..24], captured());
        assert_eq!(DosAttributes::decode(&bytes), Some(with_change));
        assert_eq!([4, 5].map(|write| change.shown(FileTime(write)).0), [3, 5]);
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
