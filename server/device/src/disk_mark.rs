//! A number that only grows, and that can be read from the disk below a replicated device without mounting it.

use serde::{Deserialize, Serialize};

/// The size and alignment of the block that [`DiskMark::is_reached_in`] takes.
const BLOCK_BYTES: u64 = 4096;
/// In the first superblock of btrfs, the magic number is followed by the number of the last transaction.
const BTRFS_LABEL: [u8; 8] = *b"_BHRfS_M";
const BTRFS_LABEL_OFFSET: u64 = 0x10040;
const COUNTER_LABEL: [u8; 8] = *b"HOLDFAST";

/// A label of eight bytes at `offset` of the disk, followed by a little-endian number of at least `value`.
///
/// The labels are fixed, so that a node cannot learn other content of the disk from the root helper.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskMark {
    pub offset: u64,
    pub value: u64,
}

/// What a host has found out about its copy while it followed a [`CopyPolicy`](crate::CopyPolicy).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DiskFinding {
    /// The disk is below its [`DiskMark`], and has not been connected.
    Restored,
    /// The device has recorded on the disk that all its blocks are to be copied from the peer.
    Invalidated,
}

impl DiskMark {
    pub fn of_btrfs(transaction: u64) -> DiskMark {
        DiskMark { offset: BTRFS_LABEL_OFFSET, value: transaction }
    }

    /// The first bytes of a file that holds `counter`.
    pub fn encode_counter(counter: u64) -> Vec<u8> {
        [COUNTER_LABEL, counter.to_le_bytes()].concat()
    }

    /// The number at the start of `bytes`, or 0 if they have no label.
    pub fn decode_counter(bytes: &[u8]) -> u64 {
        match bytes.as_chunks().0 {
            [COUNTER_LABEL | BTRFS_LABEL, number, ..] => u64::from_le_bytes(*number),
            _ => 0,
        }
    }

    /// The offset of the block that contains the mark.
    pub fn block_offset(self) -> u64 {
        self.offset / BLOCK_BYTES * BLOCK_BYTES
    }

    /// True if the disk's block at [`DiskMark::block_offset`] is not older than the mark.
    pub fn is_reached_in(self, block: &[u8]) -> bool {
        let bytes = block.get((self.offset % BLOCK_BYTES) as usize..).unwrap_or_default();
        DiskMark::decode_counter(bytes) >= self.value
    }
}
