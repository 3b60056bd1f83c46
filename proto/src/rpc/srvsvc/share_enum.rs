//! NetrShareEnum ([MS-SRVS] 3.1.4.8).

use super::enumeration::{EnumerationResult, read_level};
use super::share_info::{ShareInfo, ShareLevel};
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::wire::DecodeError;

/// The levels of SHARE_ENUM_UNION ([MS-SRVS] 2.2.3.5).
const UNION_ARMS: [u32; 6] = [0, 1, 2, 501, 502, 503];

/// Arguments of NetrShareEnum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareEnumRequest {
    /// Name of the server as the client sent it, often with leading backslashes.
    pub server_name: Option<String>,
    /// The level of information.
    pub level: u32,
    /// Approximate number of bytes that the client prefers. All ones stand for no limit.
    pub preferred_maximum_length: u32,
    /// Position at which to continue. `None` if the client cannot continue.
    pub resume_handle: Option<u32>,
}

impl ShareEnumRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<ShareEnumRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        let server_name = r.unique_string()?;
        let level = read_level(&mut r, &UNION_ARMS)?;
        let preferred_maximum_length = r.u32()?;
        let resume_handle = r.unique_u32()?;
        Ok(ShareEnumRequest { server_name, level, preferred_maximum_length, resume_handle })
    }
}

/// Results of NetrShareEnum.
pub type ShareEnumResponse = EnumerationResult<ShareInfo>;

impl ShareEnumResponse {
    /// True if lists of this level are supported. Otherwise the status is INVALID_LEVEL.
    pub fn supports(level: u32) -> bool {
        ShareLevel::from_wire(level).is_some_and(|level| level != ShareLevel::Flags1005)
    }

    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let level = ShareLevel::from_wire(self.level);
        let fixed = |share: &ShareInfo, w: &mut NdrWriter| {
            level.iter().for_each(|level| level.encode_fixed(share, w));
        };
        let deferred = |share: &ShareInfo, w: &mut NdrWriter| {
            level.iter().for_each(|level| level.encode_deferred(share, w));
        };
        self.encode_by(&UNION_ARMS, Self::supports(self.level), fixed, deferred)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::rpc::NetStatus;
    use crate::rpc::srvsvc::ShareType;

    pub(in crate::rpc::srvsvc) fn stub(level: u32) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.pointer(true);
        w.string("\\\\holdfast");
        w.u32(level);
        w.u32(level);
        w.pointer(true);
        w.u32(0);
        w.pointer(false);
        w.u32(u32::MAX);
        w.unique_u32(Some(0));
        w.finish()
    }

    #[test]
    fn arguments() {
        let request = ShareEnumRequest {
            server_name: Some("\\\\holdfast".to_owned()),
            level: 1,
            preferred_maximum_length: u32::MAX,
            resume_handle: Some(0),
        };
        assert_eq!(ShareEnumRequest::decode(&stub(1)), Ok(request));
    }

    #[test]
    fn results_of_level_1() {
        let share = |name: &str, share_type| ShareInfo {
            name: name.to_owned(),
            share_type,
            remark: "r".to_owned(),
            ..ShareInfo::default()
        };
        let response = ShareEnumResponse {
            level: 1,
            entries: vec![
                share("demo", ShareType::DISKTREE),
                share("IPC$", ShareType::IPC | ShareType::SPECIAL),
            ],
            total_entries: 2,
            resume_handle: Some(0),
            status: NetStatus::SUCCESS,
        };
        let stub = response.encode();
        let mut r = NdrReader::new(&stub);
        for expected in [1, 1, 0x20000, 2, 0x20004, 2] {
            assert_eq!(r.u32(), Ok(expected));
        }
        for expected in [0x20008, 0, 0x2000C, 0x20010, 0x8000_0003, 0x20014] {
            assert_eq!(r.u32(), Ok(expected));
        }
        for expected in ["demo", "r", "IPC$", "r"] {
            assert_eq!(r.string().as_deref(), Ok(expected));
        }
        assert_eq!(r.u32(), Ok(2));
        assert_eq!(r.unique_u32(), Ok(Some(0)));
        assert_eq!(r.u32(), Ok(0));
        assert!(r.u32().is_err());
    }

    #[test]
    fn a_level_that_is_unknown() {
        assert!(!ShareEnumResponse::supports(1005) && !ShareEnumResponse::supports(77));
        let response = ShareEnumResponse {
            level: 77,
            entries: Vec::new(),
            total_entries: 0,
            resume_handle: None,
            status: NetStatus::INVALID_LEVEL,
        };
        let stub = response.encode();
        let mut r = NdrReader::new(&stub);
        let read: Vec<u32> = (0..5).map(|_| r.u32().unwrap()).collect();
        assert_eq!(read, [77, 77, 0, 0, 124]);
    }
}
