//! Tells a disk with DRBD's metadata from an empty one. Unlike drbdmeta, it takes no lock that would make an
//! administrator's `drbdadm create-md` fail.

use std::path::Path;

use holdfast_device::DeviceError;

use crate::host::Host;
use crate::host::block_device::BLOCK_BYTES;

const MAGIC_OFFSET: usize = 60;
/// The first bytes of the magic number, which all versions share.
const MAGIC_PREFIX: [u8; 3] = [0x83, 0x74, 0x02];
/// The space for each index on a disk with the metadata of several resources.
const SLOT_BYTES: u64 = 128 << 20;

/// `index` is what `drbdadm sh-md-idx` prints: `internal`, `flexible` or a number.
pub fn exists(host: &dyn Host, disk: &Path, index: &str) -> Result<bool, DeviceError> {
    let size = host.size_bytes(disk).unwrap_or_default();
    let Some(offset) = superblock_offset(index, size) else { return Ok(false) };
    Ok(host.read_block(disk, offset)?[MAGIC_OFFSET..].starts_with(&MAGIC_PREFIX))
}

fn superblock_offset(index: &str, disk_bytes: u64) -> Option<u64> {
    let block = BLOCK_BYTES as u64;
    match index.parse::<u64>() {
        Ok(slot) => slot.checked_mul(SLOT_BYTES),
        Err(_) if index == "internal" => (disk_bytes / block * block).checked_sub(block),
        Err(_) => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_metadata_ends_with_the_last_whole_block() {
        assert_eq!(superblock_offset("internal", (512 << 20) + 512), Some(536_866_816));
        assert_eq!(superblock_offset("internal", 512), None);
        assert_eq!(superblock_offset("flexible", 1 << 30), Some(0));
        assert_eq!(superblock_offset("2", 1 << 30), Some(256 << 20));
    }
}
