//! FSCTL_OFFLOAD_READ and FSCTL_OFFLOAD_WRITE ([MS-FSCC] 2.1.11, 2.3.41 to 2.3.44).

use core::fmt;

use super::FsctlPayload;
use crate::wire::{DecodeError, Reader, Writer};

const TOKEN_ID_SIZE: u16 = 504;
const ZERO_TOKEN_TYPE: u32 = 0xFFFF_0001;
/// The type that SCSI gives to a point-in-time copy that later writes do not invalidate.
const RANGE_TOKEN_TYPE: u32 = 0x0080_0002;
/// Distinguishes Holdfast's tokens from those of other vendors, and from later layouts.
const RANGE_TOKEN_MAGIC: [u8; 8] = *b"HOLDFST1";

/// STORAGE_OFFLOAD_TOKEN: stands for data that is to be copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffloadToken {
    /// The well-known token for any number of zeros.
    Zero,
    Range(RangeToken),
    /// A token of another vendor.
    Foreign,
}

/// Holdfast's token for a range of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RangeToken {
    pub volume: u64,
    pub offset: u64,
    /// Number of bytes of the file. Zeros follow up to the end of the last sector.
    pub length: u64,
    /// Milliseconds since 1970.
    pub expires_millis: u64,
    pub secret: [u8; 32],
}

/// Omits the secret.
impl fmt::Debug for RangeToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RangeToken")
            .field("volume", &self.volume)
            .field("offset", &self.offset)
            .field("length", &self.length)
            .field("expires_millis", &self.expires_millis)
            .finish_non_exhaustive()
    }
}

impl FsctlPayload for OffloadToken {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let token_type = u32::from_be_bytes(r.array()?);
        r.skip(4)?;
        let mut id = r.sub(TOKEN_ID_SIZE.into())?;
        Ok(match (token_type, id.array::<8>()?) {
            (ZERO_TOKEN_TYPE, _) => OffloadToken::Zero,
            (RANGE_TOKEN_TYPE, RANGE_TOKEN_MAGIC) => OffloadToken::Range(RangeToken {
                volume: id.u64()?,
                offset: id.u64()?,
                length: id.u64()?,
                expires_millis: id.u64()?,
                secret: id.array()?,
            }),
            _ => OffloadToken::Foreign,
        })
    }

    fn encode(&self, w: &mut Writer) {
        let token_type = match self {
            OffloadToken::Zero => ZERO_TOKEN_TYPE,
            OffloadToken::Range(_) => RANGE_TOKEN_TYPE,
            OffloadToken::Foreign => 0,
        };
        w.bytes(&token_type.to_be_bytes());
        w.zeros(2);
        w.bytes(&TOKEN_ID_SIZE.to_be_bytes());
        let used = w.measured(|w| {
            if let OffloadToken::Range(token) = self {
                w.bytes(&RANGE_TOKEN_MAGIC);
                w.u64(token.volume);
                w.u64(token.offset);
                w.u64(token.length);
                w.u64(token.expires_millis);
                w.bytes(&token.secret);
            }
        });
        w.zeros(usize::from(TOKEN_ID_SIZE) - used);
    }
}

/// Reads the fields Size and Flags, with which every payload begins, and returns the flags.
fn decode_header(r: &mut Reader<'_>, size: u32) -> Result<u32, DecodeError> {
    if r.remaining() < size as usize {
        return Err(DecodeError::Truncated);
    }
    if r.u32()? != size {
        return Err(DecodeError::Length);
    }
    r.u32()
}

/// Requests a token for a range of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffloadRead {
    /// 0 leaves the lifetime to the server.
    pub lifetime_millis: u32,
    pub offset: u64,
    pub length: u64,
}

impl OffloadRead {
    const SIZE: u32 = 32;
}

impl FsctlPayload for OffloadRead {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        decode_header(r, Self::SIZE)?;
        let lifetime_millis = r.u32()?;
        r.skip(4)?;
        Ok(OffloadRead { lifetime_millis, offset: r.u64()?, length: r.u64()? })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(Self::SIZE);
        w.zeros(4);
        w.u32(self.lifetime_millis);
        w.zeros(4);
        w.u64(self.offset);
        w.u64(self.length);
    }
}

/// Result of FSCTL_OFFLOAD_READ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffloadReadOutput {
    /// The file has no data beyond that of the token.
    pub all_zero_beyond: bool,
    pub transfer_length: u64,
    pub token: OffloadToken,
}

impl OffloadReadOutput {
    /// Encoded size in bytes.
    pub const SIZE: u32 = 528;
}

impl FsctlPayload for OffloadReadOutput {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(OffloadReadOutput {
            all_zero_beyond: decode_header(r, Self::SIZE)? & 1 != 0,
            transfer_length: r.u64()?,
            token: OffloadToken::decode_from(r)?,
        })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(Self::SIZE);
        w.u32(self.all_zero_beyond.into());
        w.u64(self.transfer_length);
        self.token.encode(w);
    }
}

/// Writes the data of a token to a range of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffloadWrite {
    pub offset: u64,
    pub length: u64,
    /// Number of bytes of the token's data to skip.
    pub transfer_offset: u64,
    pub token: OffloadToken,
}

impl OffloadWrite {
    const SIZE: u32 = 544;
}

impl FsctlPayload for OffloadWrite {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        decode_header(r, Self::SIZE)?;
        Ok(OffloadWrite {
            offset: r.u64()?,
            length: r.u64()?,
            transfer_offset: r.u64()?,
            token: OffloadToken::decode_from(r)?,
        })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(Self::SIZE);
        w.zeros(4);
        w.u64(self.offset);
        w.u64(self.length);
        w.u64(self.transfer_offset);
        self.token.encode(w);
    }
}

/// Result of FSCTL_OFFLOAD_WRITE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffloadWriteOutput {
    pub length_written: u64,
}

impl OffloadWriteOutput {
    /// Encoded size in bytes.
    pub const SIZE: u32 = 16;
}

impl FsctlPayload for OffloadWriteOutput {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        decode_header(r, Self::SIZE)?;
        Ok(OffloadWriteOutput { length_written: r.u64()? })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(Self::SIZE);
        w.zeros(4);
        w.u64(self.length_written);
    }
}
