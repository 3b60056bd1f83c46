//! The File Server Remote VSS Protocol ([MS-FSRVP]), by which backup programs take shadow copies of shares.

use super::SyntaxId;
use super::ndr::{NdrReader, NdrWriter};
use crate::types::{FileTime, Guid};
use crate::wire::{DecodeError, open_enum};

/// a8e0653c-2744-4389-a61d-7373df8b2292 version 1.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x3C, 0x65, 0xE0, 0xA8, 0x44, 0x27, 0x89, 0x43, 0xA6, 0x1D, 0x73, 0x73, 0xDF, 0x8B, 0x22,
        0x92,
    ]),
    major: 1,
    minor: 0,
};

/// FSRVP_RPC_VERSION_1.
const VERSION: u32 = 1;
/// The only level of FSSAGENT_SHARE_MAPPING.
pub const MAPPING_LEVEL: u32 = 1;

open_enum! {
    /// The return value of a method (2.2.4).
    FsrvpStatus: u32 {
        SUCCESS = 0;
        ACCESS_DENIED = 0x8007_0005;
        OUT_OF_MEMORY = 0x8007_000E;
        INVALID_ARGUMENT = 0x8007_0057;
        BAD_STATE = 0x8004_2301;
        OBJECT_NOT_FOUND = 0x8004_2308;
        NOT_SUPPORTED = 0x8004_230C;
        OBJECT_ALREADY_EXISTS = 0x8004_230D;
        SET_IN_PROGRESS = 0x8004_2316;
        UNSUPPORTED_CONTEXT = 0x8004_231B;
        COMMIT_TIMEOUT = 0x8004_2500;
        SET_ID_MISMATCH = 0x8004_2501;
        WAIT_FAILED = 0xFFFF_FFFF;
    }
}

/// CONTEXT_VALUES, with at most one attribute about recovery (2.2.2.2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShadowCopyContext(pub u32);

impl ShadowCopyContext {
    const NO_AUTO_RECOVERY: u32 = 0x2;
    const AUTO_RECOVERY: u32 = 0x40_0000;
    /// CTX_BACKUP, CTX_FILE_SHARE_BACKUP, CTX_NAS_ROLLBACK and CTX_APP_ROLLBACK.
    const PURPOSES: [u32; 4] = [0, 0x10, 0x19, 0x9];

    pub fn is_valid(self) -> bool {
        let attributes = [Self::NO_AUTO_RECOVERY, Self::AUTO_RECOVERY];
        attributes.iter().any(|attribute| Self::PURPOSES.contains(&(self.0 & !attribute)))
    }

    /// True if the client may change the copies until their recovery is complete.
    pub fn is_writable(self) -> bool {
        self.0 & Self::AUTO_RECOVERY != 0
    }
}

/// The arguments of a call. Each `share` is a UNC name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    GetSupportedVersion,
    SetContext(ShadowCopyContext),
    StartSet { client_set: Guid },
    AddToSet { client_copy: Guid, set: Guid, share: String },
    CommitSet { set: Guid, timeout_millis: u32 },
    ExposeSet { set: Guid, timeout_millis: u32 },
    CompleteRecovery { set: Guid },
    AbortSet { set: Guid },
    IsPathSupported { share: String },
    IsPathShadowCopied { share: String },
    GetShareMapping { copy: Guid, set: Guid, share: String, level: u32 },
    DeleteShareMapping { set: Guid, copy: Guid, share: String },
    PrepareSet { set: Guid, timeout_millis: u32 },
}

impl Request {
    /// `None` if the interface has no such method.
    pub fn decode(opnum: u16, stub: &[u8]) -> Result<Option<Request>, DecodeError> {
        let r = &mut NdrReader::new(stub);
        let guid = |r: &mut NdrReader<'_>| r.bytes().map(Guid);
        Ok(Some(match opnum {
            0 => Request::GetSupportedVersion,
            1 => Request::SetContext(ShadowCopyContext(r.u32()?)),
            2 => Request::StartSet { client_set: guid(r)? },
            3 => Request::AddToSet { client_copy: guid(r)?, set: guid(r)?, share: r.string()? },
            4 => Request::CommitSet { set: guid(r)?, timeout_millis: r.u32()? },
            5 => Request::ExposeSet { set: guid(r)?, timeout_millis: r.u32()? },
            6 => Request::CompleteRecovery { set: guid(r)? },
            7 => Request::AbortSet { set: guid(r)? },
            8 => Request::IsPathSupported { share: r.string()? },
            9 => Request::IsPathShadowCopied { share: r.string()? },
            10 => Request::GetShareMapping {
                copy: guid(r)?,
                set: guid(r)?,
                share: r.string()?,
                level: r.u32()?,
            },
            11 => Request::DeleteShareMapping { set: guid(r)?, copy: guid(r)?, share: r.string()? },
            12 => Request::PrepareSet { set: guid(r)?, timeout_millis: r.u32()? },
            _ => return Ok(None),
        }))
    }

    /// Encodes the stub of a response that reports a failure of this call.
    pub fn encode_failure(&self, status: FsrvpStatus) -> Vec<u8> {
        let mut w = NdrWriter::new();
        match self {
            Request::GetSupportedVersion
            | Request::IsPathSupported { .. }
            | Request::IsPathShadowCopied { .. } => w.bytes(&[0; 8]),
            Request::StartSet { .. } | Request::AddToSet { .. } => w.bytes(&Guid::ZERO.0),
            Request::GetShareMapping { level, .. } => {
                w.u32(*level);
                w.null_arm(*level, &[MAPPING_LEVEL]);
            }
            _ => {}
        }
        w.u32(status.0);
        w.finish()
    }
}

/// The results of a call that has succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    Empty,
    Versions,
    /// The id of a new set or copy.
    Id(Guid),
    Supported {
        owner_machine: String,
    },
    ShadowCopied(bool),
    /// FSSAGENT_SHARE_MAPPING_1.
    Mapping {
        set: Guid,
        copy: Guid,
        share: String,
        exposed_share: String,
        created: FileTime,
    },
}

impl Response {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        match self {
            Response::Empty => {}
            Response::Versions => {
                w.u32(VERSION);
                w.u32(VERSION);
            }
            Response::Id(id) => w.bytes(&id.0),
            Response::Supported { owner_machine } => {
                w.u32(true.into());
                w.pointer(true);
                w.string(owner_machine);
            }
            Response::ShadowCopied(is_present) => {
                w.u32((*is_present).into());
                // ShadowCopyCompatibility: no operation is disabled.
                w.u32(0);
            }
            Response::Mapping { set, copy, share, exposed_share, created } => {
                w.u32(MAPPING_LEVEL);
                w.pointer(true);
                // The structure and its time are at multiples of 8 without padding.
                w.bytes(&set.0);
                w.bytes(&copy.0);
                w.pointer(true);
                w.pointer(true);
                w.bytes(&created.0.to_le_bytes());
                w.string(share);
                w.string(exposed_share);
            }
        }
        w.u32(FsrvpStatus::SUCCESS.0);
        w.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_has_one_purpose_and_at_most_one_attribute() {
        for valid in [0, 0x2, 0x10, 0x1b, 0x40_0000, 0x40_0009] {
            assert!(ShadowCopyContext(valid).is_valid(), "{valid:#x}");
        }
        for invalid in [0x1, 0x8, 0x40_0002, u32::MAX] {
            assert!(!ShadowCopyContext(invalid).is_valid(), "{invalid:#x}");
        }
    }
}
