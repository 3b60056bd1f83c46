//! FSCTL_GET_INTEGRITY_INFORMATION, FSCTL_SET_INTEGRITY_INFORMATION and its extended form ([MS-FSCC] 2.3.20, 2.3.73,
//! 2.3.75).

use super::FsctlPayload;
use crate::wire::{DecodeError, Reader, Writer, open_enum};

/// The only flag of these controls: a wrong checksum is not to fail a read.
pub const CHECKSUM_ENFORCEMENT_OFF: u32 = 1;

open_enum! {
    /// The checksum that a file is configured to use.
    ChecksumAlgorithm: u16 {
        NONE = 0;
        CRC32 = 1;
        CRC64 = 2;
        /// Only in requests.
        UNCHANGED = 0xFFFF;
    }
}

/// The integrity setting of a file, and the request that changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IntegritySetting {
    pub algorithm: ChecksumAlgorithm,
    pub flags: u32,
}

impl IntegritySetting {
    /// The setting of a new file.
    pub const OFF: IntegritySetting =
        IntegritySetting { algorithm: ChecksumAlgorithm::NONE, flags: 0 };
}

impl FsctlPayload for IntegritySetting {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let algorithm = ChecksumAlgorithm(r.u16()?);
        r.skip(2)?;
        Ok(IntegritySetting { algorithm, flags: r.u32()? })
    }

    fn encode(&self, w: &mut Writer) {
        w.u16(self.algorithm.0);
        w.zeros(2);
        w.u32(self.flags);
    }
}

/// A request that leaves the choice of the checksum to the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SetIntegrityEx {
    pub enable: bool,
    /// `enable` is to be ignored.
    pub keep_unchanged: bool,
    pub flags: u32,
    pub version: u8,
}

impl FsctlPayload for SetIntegrityEx {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let enable = r.u8()? != 0;
        let keep_unchanged = r.u8()? != 0;
        r.skip(2)?;
        let flags = r.u32()?;
        let version = r.u8()?;
        r.skip(7)?;
        Ok(SetIntegrityEx { enable, keep_unchanged, flags, version })
    }

    fn encode(&self, w: &mut Writer) {
        w.u8(self.enable.into());
        w.u8(self.keep_unchanged.into());
        w.zeros(2);
        w.u32(self.flags);
        w.u8(self.version);
        w.zeros(7);
    }
}

/// Result of FSCTL_GET_INTEGRITY_INFORMATION. Sizes are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IntegrityInformation {
    pub setting: IntegritySetting,
    pub checksum_chunk_size: u32,
    /// The unit in which blocks are cloned.
    pub cluster_size: u32,
}

impl FsctlPayload for IntegrityInformation {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(IntegrityInformation {
            setting: IntegritySetting::decode_from(r)?,
            checksum_chunk_size: r.u32()?,
            cluster_size: r.u32()?,
        })
    }

    fn encode(&self, w: &mut Writer) {
        self.setting.encode(w);
        w.u32(self.checksum_chunk_size);
        w.u32(self.cluster_size);
    }
}
