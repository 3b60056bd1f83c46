//! FSCTL_DFS_GET_REFERRALS and FSCTL_DFS_GET_REFERRALS_EX: their requests, and the response to both
//! ([MS-DFSC] 2.2.2 to 2.2.5).

use bytes::Bytes;

use super::{FsctlPayload, ReparseTag};
use crate::wire::{DecodeError, Reader, Writer, decode_utf16, utf16_len};

/// IO_REPARSE_TAG_DFS, by which clients recognise a DFS link in a listing ([MS-FSCC] 2.1.2.1).
pub const DFS_REPARSE_TAG: ReparseTag = ReparseTag(0x8000_000A);

/// Bit of RequestFlags.
const SITE_NAME_PRESENT: u16 = 0x1;
/// Bits of ReferralHeaderFlags.
const REFERRAL_SERVERS: u32 = 0x1;
const STORAGE_SERVERS: u32 = 0x2;
/// Bit of ReferralEntryFlags in version 4.
const TARGET_SET_BOUNDARY: u16 = 0x4;
/// Offsets in a response have 16 bits.
const RESPONSE_MAX: usize = u16::MAX as usize;

/// Requests the target of a path.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DfsGetReferralsRequest {
    pub max_referral_level: u16,
    /// The path. In the message it ends with a null.
    pub request_file_name: String,
}

impl FsctlPayload for DfsGetReferralsRequest {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let max_referral_level = r.u16()?;
        let request_file_name = text_before_null(r.rest())?;
        Ok(DfsGetReferralsRequest { max_referral_level, request_file_name })
    }

    fn encode(&self, w: &mut Writer) {
        w.u16(self.max_referral_level);
        write_terminated(w, &self.request_file_name);
    }
}

/// Requests the target of a path, for a client that may name its Active Directory site.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DfsGetReferralsExRequest {
    pub request: DfsGetReferralsRequest,
    pub site_name: Option<String>,
}

impl FsctlPayload for DfsGetReferralsExRequest {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let max_referral_level = r.u16()?;
        let has_site_name = r.u16()? & SITE_NAME_PRESENT != 0;
        let data_length = r.u32()? as usize;
        let mut data = r.sub(data_length)?;
        let mut next_text = || {
            let length = usize::from(data.u16()?);
            text_before_null(data.take(length)?)
        };
        let request_file_name = next_text()?;
        let site_name = has_site_name.then(next_text).transpose()?;
        let request = DfsGetReferralsRequest { max_referral_level, request_file_name };
        Ok(DfsGetReferralsExRequest { request, site_name })
    }

    fn encode(&self, w: &mut Writer) {
        w.u16(self.request.max_referral_level);
        w.u16(if self.site_name.is_some() { SITE_NAME_PRESENT } else { 0 });
        let data_length = w.slot32();
        let written = w.measured(|w| {
            for text in [&self.request.request_file_name].into_iter().chain(&self.site_name) {
                let length = w.slot16();
                let written = w.measured(|w| w.utf16(text));
                w.fill16(length, written);
            }
        });
        w.fill32(data_length, written);
    }
}

/// The layout of the entries of a response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReferralVersion {
    V1 = 1,
    V2 = 2,
    V3 = 3,
    V4 = 4,
}

impl ReferralVersion {
    /// The latest version that a client with this MaxReferralLevel understands.
    pub fn for_level(max_referral_level: u16) -> Option<ReferralVersion> {
        match max_referral_level {
            0 => None,
            1 => Some(ReferralVersion::V1),
            2 => Some(ReferralVersion::V2),
            3 => Some(ReferralVersion::V3),
            _ => Some(ReferralVersion::V4),
        }
    }
}

/// RESP_GET_DFS_REFERRAL for a DFS root or link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DfsReferral {
    /// The prefix of the requested path that a target replaces.
    pub path: String,
    /// The path is the root of a namespace, not a link.
    pub is_root: bool,
    /// How long clients may cache the referral.
    pub time_to_live_seconds: u32,
    /// `\server\share[\path]`, in the order in which clients are to try them.
    pub targets: Vec<String>,
}

impl DfsReferral {
    /// The response with as many targets as fit into `limit` bytes. None if not even one does.
    pub fn encode_within(&self, version: ReferralVersion, limit: usize) -> Option<Bytes> {
        u16::try_from(utf16_len(&self.path)).ok()?;
        (1..=self.targets.len())
            .rev()
            .map(|count| self.encode(version, &self.targets[..count]))
            .find(|response| response.len() <= limit.min(RESPONSE_MAX))
    }

    fn encode(&self, version: ReferralVersion, targets: &[String]) -> Bytes {
        let mut w = Writer::new();
        w.u16(utf16_len(&self.path) as u16);
        w.u16(targets.len() as u16);
        let refers_further = self.is_root || version == ReferralVersion::V1;
        w.u32(STORAGE_SERVERS | if refers_further { REFERRAL_SERVERS } else { 0 });
        // Strings follow the last entry. Their offsets count from the entry that refers to them.
        let mut strings = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            let start = w.position();
            w.u16(version as u16);
            let size = w.slot16();
            w.u16(u16::from(self.is_root));
            let begins_set = version == ReferralVersion::V4 && index == 0;
            w.u16(if begins_set { TARGET_SET_BOUNDARY } else { 0 });
            if version == ReferralVersion::V1 {
                write_terminated(&mut w, target);
            } else {
                if version == ReferralVersion::V2 {
                    // Proximity.
                    w.u32(0);
                }
                w.u32(self.time_to_live_seconds);
                // DFSPath, DFSAlternatePath and NetworkAddress.
                for text in [&self.path, &self.path, target] {
                    strings.push((start, w.slot16(), text));
                }
                if version >= ReferralVersion::V3 {
                    // ServiceSiteGuid.
                    w.zeros(16);
                }
            }
            w.fill16(size, w.position() - start);
        }
        for (start, offset, text) in strings {
            w.fill16(offset, w.position() - start);
            write_terminated(&mut w, text);
        }
        w.into_bytes()
    }
}

/// The text up to the first null, or all of it if there is none.
fn text_before_null(bytes: &[u8]) -> Result<String, DecodeError> {
    let (units, _) = bytes.as_chunks::<2>();
    let end = units.iter().position(|unit| *unit == [0, 0]).unwrap_or(units.len());
    decode_utf16(units[..end].as_flattened())
}

fn write_terminated(w: &mut Writer, text: &str) {
    w.utf16(text);
    w.u16(0);
}
