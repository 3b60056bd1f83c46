//! FSCTL_FILE_LEVEL_TRIM ([MS-FSCC] 2.3.13, 2.3.14).

use super::file_range::FILE_RANGE_SIZE;
use super::{FileRange, FsctlPayload};
use crate::wire::{DecodeError, Reader, Writer};

/// Ranges of a file whose data is not needed any more.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FileLevelTrim {
    /// Key whose byte-range locks are ignored. Clients send 0.
    pub key: u32,
    pub ranges: Vec<FileRange>,
}

impl FsctlPayload for FileLevelTrim {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let key = r.u32()?;
        let count = r.u32()? as usize;
        if r.remaining() / FILE_RANGE_SIZE < count {
            return Err(DecodeError::Truncated);
        }
        let ranges = (0..count).map(|_| FileRange::decode(r)).collect::<Result<_, _>>()?;
        Ok(FileLevelTrim { key, ranges })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(self.key);
        w.u32(self.ranges.len() as u32);
        for range in &self.ranges {
            range.encode(w);
        }
    }
}

/// Result of FSCTL_FILE_LEVEL_TRIM.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FileLevelTrimOutput {
    pub ranges_processed: u32,
}

impl FsctlPayload for FileLevelTrimOutput {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(FileLevelTrimOutput { ranges_processed: r.u32()? })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(self.ranges_processed);
    }
}
