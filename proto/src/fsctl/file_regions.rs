//! FSCTL_QUERY_FILE_REGIONS ([MS-FSCC] 2.3.55, 2.3.56).

use super::FsctlPayload;
use crate::wire::{DecodeError, Reader, Writer};

/// Usage of data before the valid data length, as NTFS reports it.
pub const VALID_CACHED_DATA: u32 = 1;
/// Usage of data before the valid data length, as ReFS reports it.
pub const VALID_NONCACHED_DATA: u32 = 2;

const REGION_SIZE: usize = 24;

/// A range of a file with its usage: the request, and an entry of the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileRegion {
    pub offset: u64,
    pub length: u64,
    pub usage: u32,
}

impl FsctlPayload for FileRegion {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let region = FileRegion { offset: r.u64()?, length: r.u64()?, usage: r.u32()? };
        r.skip(4)?;
        Ok(region)
    }

    fn encode(&self, w: &mut Writer) {
        w.u64(self.offset);
        w.u64(self.length);
        w.u32(self.usage);
        w.zeros(4);
    }
}

/// Result of FSCTL_QUERY_FILE_REGIONS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileRegions {
    /// Number of regions, including those for which the response has no room.
    pub total_count: u32,
    pub regions: Vec<FileRegion>,
}

impl FsctlPayload for FileRegions {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        r.skip(4)?;
        let total_count = r.u32()?;
        let count = r.u32()? as usize;
        r.skip(4)?;
        if r.remaining() / REGION_SIZE < count {
            return Err(DecodeError::Truncated);
        }
        let regions = (0..count).map(|_| FileRegion::decode_from(r)).collect::<Result<_, _>>()?;
        Ok(FileRegions { total_count, regions })
    }

    fn encode(&self, w: &mut Writer) {
        w.zeros(4);
        w.u32(self.total_count);
        w.u32(self.regions.len() as u32);
        w.zeros(4);
        for region in &self.regions {
            region.encode(w);
        }
    }
}
