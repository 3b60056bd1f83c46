//! AppleDouble (RFC 1740): the format in which Macs store resource forks and Finder metadata in a
//! separate file. Pure.
//!
//! A Samba whose module `fruit` has default settings uses it in two places. It stores Finder
//! metadata in the extended attribute `org.netatalk.Metadata`, and the resource fork in a file
//! `._name` beside `name`. Macs themselves write such files where a server has no named streams,
//! and put extended attributes into them.

use std::ops::Range;

use bytes::Bytes;

const MAGIC: [u8; 8] = [0x00, 0x05, 0x16, 0x07, 0x00, 0x02, 0x00, 0x00];
/// Length of the header in bytes: magic, version, 16 bytes of filler and the number of entries.
const HEADER_LEN: usize = 26;
const RESOURCE_FORK_ENTRY_ID: u32 = 2;
const DATES_ENTRY_ID: u32 = 8;
const FINDER_ENTRY_ID: u32 = 9;
const FINDER_LEN: usize = 32;
/// Offset in the Finder entry at which the header of extended attributes begins, and its first bytes.
const ATTRIBUTES_HEADER_OFFSET: usize = FINDER_LEN + 2;
const ATTRIBUTES_MAGIC: &[u8] = b"ATTR";
/// Offset of the list of attributes in the header of extended attributes.
const ATTRIBUTE_LIST_OFFSET: usize = 36;
/// Backup time of a file that was never backed up.
const NEVER_BACKED_UP: [u8; 4] = [0x80, 0, 0, 0];

/// The parts of an AppleDouble file or attribute that Holdfast uses.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppleDouble {
    finder_info: Option<[u8; FINDER_LEN]>,
    backup_time: Option<[u8; 4]>,
    /// Where the resource fork lies in the file.
    pub resource_fork: Range<u64>,
    /// Extended attributes of macOS by their names.
    pub attributes: Vec<(String, Bytes)>,
}

impl AppleDouble {
    /// Parses an attribute or the beginning of a file. Returns `None` for any other format.
    pub fn parse(data: &[u8]) -> Option<AppleDouble> {
        let mut parsed = AppleDouble::default();
        if !data.starts_with(&MAGIC) {
            return None;
        }
        let count = u16::from_be_bytes(bytes_at(data, HEADER_LEN - 2)?);
        for number in 0..usize::from(count) {
            let entry = HEADER_LEN + 12 * number;
            let [id, offset, len] = [0, 4, 8].map(|field| u32_at(data, entry + field));
            let id = id?;
            let offset = offset? as usize;
            let len = len? as usize;
            match id {
                RESOURCE_FORK_ENTRY_ID => {
                    parsed.resource_fork = offset as u64..(offset + len) as u64
                }
                DATES_ENTRY_ID => parsed.backup_time = bytes_at(data, offset + 8),
                FINDER_ENTRY_ID => {
                    parsed.finder_info = bytes_at(data, offset);
                    if data.get(offset + ATTRIBUTES_HEADER_OFFSET..)?.starts_with(ATTRIBUTES_MAGIC)
                    {
                        parsed.attributes = attributes(data, offset + ATTRIBUTES_HEADER_OFFSET)?;
                    }
                }
                _ => {}
            }
        }
        Some(parsed)
    }

    /// Content of the stream `AFP_AfpInfo`, in which Macs look for Finder metadata. `None` if the file has none.
    pub fn afp_info(&self) -> Option<Bytes> {
        let finder = self.finder_info.filter(|finder| finder.iter().any(|byte| *byte != 0))?;
        let mut info = b"AFP\0\0\x01\0\0\0\0\0\0".to_vec();
        info.extend(self.backup_time.unwrap_or(NEVER_BACKED_UP));
        info.extend(finder);
        // Data of ProDOS, and padding.
        info.extend([0; 12]);
        Some(info.into())
    }
}

fn bytes_at<const N: usize>(data: &[u8], offset: usize) -> Option<[u8; N]> {
    data.get(offset..)?.first_chunk().copied()
}

fn u32_at(data: &[u8], offset: usize) -> Option<u32> {
    bytes_at(data, offset).map(u32::from_be_bytes)
}

/// Reads the extended attributes whose header is at `header_offset`. Each entry has the offset and length of
/// the value, and the name. Entries are aligned to 4 bytes.
fn attributes(data: &[u8], header_offset: usize) -> Option<Vec<(String, Bytes)>> {
    let count = u16::from_be_bytes(bytes_at(data, header_offset + ATTRIBUTE_LIST_OFFSET - 2)?);
    let mut attributes = Vec::new();
    let mut entry = header_offset + ATTRIBUTE_LIST_OFFSET;
    for _ in 0..count {
        let [offset, len] = [u32_at(data, entry)? as usize, u32_at(data, entry + 4)? as usize];
        let name_len = usize::from(*data.get(entry + 10)?);
        let name = data.get(entry + 11..)?.get(..name_len)?;
        let name = String::from_utf8_lossy(name).trim_end_matches('\0').to_owned();
        attributes.push((name, Bytes::copy_from_slice(data.get(offset..)?.get(..len)?)));
        entry = (entry + 11 + name_len).next_multiple_of(4);
    }
    Some(attributes)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// An AppleDouble file with a tag of the Finder, an extended attribute and a resource fork.
    pub fn file() -> Vec<u8> {
        let mut file = MAGIC.to_vec();
        file.extend(*b"Mac OS X        ");
        file.extend([0, 2]);
        let finder_len = 120_u32;
        for field in [FINDER_ENTRY_ID, 50, finder_len, RESOURCE_FORK_ENTRY_ID, 50 + finder_len, 4] {
            file.extend(field.to_be_bytes());
        }
        file.extend(b"TEXTttxt\0\x0c");
        file.resize(50 + ATTRIBUTES_HEADER_OFFSET, 0);
        file.extend(ATTRIBUTES_MAGIC);
        file.resize(50 + ATTRIBUTES_HEADER_OFFSET + ATTRIBUTE_LIST_OFFSET - 2, 0);
        file.extend([0, 1]);
        file.extend(160_u32.to_be_bytes());
        file.extend(5_u32.to_be_bytes());
        file.extend([0, 0, 8]);
        file.extend(b"org.a:b\0");
        file.resize(160, 0);
        file.extend(b"value");
        file.resize(170, 0);
        file.extend(b"fork");
        file
    }

    #[test]
    fn metadata_of_macs_is_parsed() {
        let file = file();
        let parsed = AppleDouble::parse(&file).expect("AppleDouble");
        assert_eq!(parsed.resource_fork, 170..174);
        assert_eq!(parsed.attributes, [("org.a:b".to_owned(), Bytes::from_static(b"value"))]);
        let info = parsed.afp_info().expect("Finder metadata");
        assert_eq!(
            (info.len(), &info[..8], &info[16..24]),
            (60, &b"AFP\0\0\x01\0\0"[..], &b"TEXTttxt"[..])
        );
        for length in 0..file.len() {
            // Truncated files must not cause a panic.
            let _ = AppleDouble::parse(&file[..length]);
        }
        assert_eq!(AppleDouble::parse(b"#!/bin/sh"), None);
    }
}
