//! FSCTL_DUPLICATE_EXTENTS_TO_FILE and its extended form: the requests ([MS-FSCC] 2.3.7.2, 2.3.9.2). The responses are
//! empty.

use super::FsctlPayload;
use crate::msg::FileId;
use crate::wire::{DecodeError, Reader, Writer};

/// Lets a part of one file share its blocks with a part of another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DuplicateExtents {
    /// An open of the file that has the data.
    pub source: FileId,
    pub source_offset: u64,
    pub target_offset: u64,
    pub byte_count: u64,
}

impl FsctlPayload for DuplicateExtents {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(DuplicateExtents {
            source: FileId { persistent: r.u64()?, volatile: r.u64()? },
            source_offset: r.u64()?,
            target_offset: r.u64()?,
            byte_count: r.u64()?,
        })
    }

    fn encode(&self, w: &mut Writer) {
        w.u64(self.source.persistent);
        w.u64(self.source.volatile);
        w.u64(self.source_offset);
        w.u64(self.target_offset);
        w.u64(self.byte_count);
    }
}

/// The request of FSCTL_DUPLICATE_EXTENTS_TO_FILE_EX.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DuplicateExtentsEx {
    pub extents: DuplicateExtents,
    /// A failure must leave the target as it was.
    pub source_atomic: bool,
}

impl DuplicateExtentsEx {
    /// StructureSize as specified: that of the local call, whose handle is shorter than a FileId.
    const STRUCTURE_SIZE: u64 = 0x30;
    /// The actual size, which is accepted as StructureSize, too.
    const ENCODED_SIZE: u64 = 0x38;
}

impl FsctlPayload for DuplicateExtentsEx {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let size = r.u64()?;
        let extents = DuplicateExtents::decode_from(r)?;
        let source_atomic = r.u32()? & 1 != 0;
        r.skip(4)?;
        match size {
            Self::STRUCTURE_SIZE | Self::ENCODED_SIZE => {
                Ok(DuplicateExtentsEx { extents, source_atomic })
            }
            _ => Err(DecodeError::Length),
        }
    }

    fn encode(&self, w: &mut Writer) {
        w.u64(Self::STRUCTURE_SIZE);
        self.extents.encode(w);
        w.u32(self.source_atomic.into());
        w.zeros(4);
    }
}
