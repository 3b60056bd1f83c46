//! Recognizes XFS, ext4 and Btrfs on a device, with the names by which /etc/fstab can refer to them.

use std::path::Path;

/// Covers the superblock of Btrfs, which lies furthest from the start.
pub const BYTES_READ: u64 = 0x11000;
/// The first byte of `s_feature_compat`.
const EXT4_FEATURES_OFFSET: usize = 0x45c;
const EXT4_HAS_JOURNAL: u8 = 4;

/// Byte offsets from the start of the device.
struct Layout {
    fs_type: &'static str,
    magic: &'static [u8],
    magic_offset: usize,
    uuid_offset: usize,
    label_offset: usize,
    label_length: usize,
}

/// The magic number of ext4 is the shortest, so it is tried last.
const LAYOUTS: [Layout; 3] = [
    Layout {
        fs_type: "xfs",
        magic: b"XFSB",
        magic_offset: 0,
        uuid_offset: 32,
        label_offset: 108,
        label_length: 12,
    },
    Layout {
        fs_type: "btrfs",
        magic: b"_BHRfS_M",
        magic_offset: 0x10040,
        uuid_offset: 0x10020,
        label_offset: 0x1012b,
        label_length: 256,
    },
    Layout {
        fs_type: "ext4",
        magic: &[0x53, 0xef],
        magic_offset: 0x438,
        uuid_offset: 0x468,
        label_offset: 0x478,
        label_length: 16,
    },
];

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Superblock {
    pub fs_type: &'static str,
    pub uuid: String,
    pub label: String,
    /// False for ext2, and for ext4 that was made without a journal. Btrfs needs none.
    pub has_journal: bool,
}

impl Superblock {
    /// The message for a device without a file system.
    pub(crate) fn missing(device: &Path) -> String {
        let device = device.display();
        format!(
            "{device} has no XFS, ext4 or Btrfs file system, and Holdfast never formats a device. If it is the right \
             device and holds no data, run `mkfs.xfs {device}` on one host."
        )
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Superblock> {
        let field = |offset: usize, length: usize| bytes.get(offset..offset + length);
        let layout = LAYOUTS
            .iter()
            .find(|layout| field(layout.magic_offset, layout.magic.len()) == Some(layout.magic))?;
        let hex =
            format!("{:032x}", u128::from_be_bytes(*field(layout.uuid_offset, 16)?.as_array()?));
        let uuid = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
        let label =
            field(layout.label_offset, layout.label_length)?.split(|byte| *byte == 0).next()?;
        let label = String::from_utf8_lossy(label).into_owned();
        let has_journal =
            layout.fs_type != "ext4" || bytes.get(EXT4_FEATURES_OFFSET)? & EXT4_HAS_JOURNAL != 0;
        Some(Superblock { fs_type: layout.fs_type, uuid, label, has_journal })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_uuid_and_label_are_read() {
        let mut bytes = vec![0; 4096];
        assert_eq!(Superblock::parse(&bytes), None);
        bytes[1080..1082].copy_from_slice(&[0x53, 0xef]);
        bytes[1128..1144].copy_from_slice(&std::array::from_fn::<u8, 16, _>(|index| index as u8));
        bytes[1144..1148].copy_from_slice(b"data");
        let expected = Superblock {
            fs_type: "ext4",
            uuid: "00010203-0405-0607-0809-0a0b0c0d0e0f".to_owned(),
            label: "data".to_owned(),
            has_journal: false,
        };
        assert_eq!(Superblock::parse(&bytes), Some(expected));
        bytes[1116] = 0x3c;
        assert!(Superblock::parse(&bytes).unwrap().has_journal);
        bytes[..4].copy_from_slice(b"XFSB");
        assert_eq!(Superblock::parse(&bytes).unwrap().fs_type, "xfs");
        assert_eq!(Superblock::parse(&bytes[..40]), None);
    }
}
