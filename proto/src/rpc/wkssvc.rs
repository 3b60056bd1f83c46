//! The workstation service, wkssvc ([MS-WKST]): the calls by which a client identifies the server
//! and its domain.

use super::lsarpc::PrimaryDomain;
use super::ndr::{NdrReader, NdrWriter};
use super::{NetStatus, SyntaxId};
use crate::types::Guid;
use crate::wire::{DecodeError, open_enum};

/// 6bffd098-a112-3610-9833-46c3f87e345a version 1.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x98, 0xD0, 0xFF, 0x6B, 0x12, 0xA1, 0x10, 0x36, 0x98, 0x33, 0x46, 0xC3, 0xF8, 0x7E, 0x34,
        0x5A,
    ]),
    major: 1,
    minor: 0,
};

open_enum! {
    /// The supported methods, by number.
    Opnum: u16 {
        NETR_WKSTA_GET_INFO = 0;
        NETR_GET_JOIN_INFORMATION = 20;
    }
}

/// The arguments of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Requests information about the machine.
    WkstaGetInfo(WkstaGetInfoRequest),
    /// Asks whether the machine is in a domain or a workgroup.
    GetJoinInformation,
    /// An unsupported method, which is answered with OP_RANGE_ERROR.
    Unknown(Opnum),
}

impl Request {
    /// Decodes the arguments of a call. Errors are answered with BAD_STUB_DATA.
    pub fn decode(opnum: u16, stub: &[u8]) -> Result<Request, DecodeError> {
        match Opnum(opnum) {
            Opnum::NETR_WKSTA_GET_INFO => {
                WkstaGetInfoRequest::decode(stub).map(Request::WkstaGetInfo)
            }
            // The arguments have no meaning ([MS-WKST] 3.2.4.12).
            Opnum::NETR_GET_JOIN_INFORMATION => Ok(Request::GetJoinInformation),
            other => Ok(Request::Unknown(other)),
        }
    }
}

/// Arguments of NetrWkstaGetInfo ([MS-WKST] 3.2.4.1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WkstaGetInfoRequest {
    /// Name of the server, as the client sent it.
    pub server_name: Option<String>,
    /// The level of information.
    pub level: u32,
}

impl WkstaGetInfoRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<WkstaGetInfoRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        Ok(WkstaGetInfoRequest { server_name: r.unique_string()?, level: r.u32()? })
    }
}

/// WKSTA_INFO_100 and 101. The latter also has the directory of a LAN Manager, which does not exist here.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WkstaInfo {
    /// The machine's NetBIOS name.
    pub computer_name: String,
    /// Domain or workgroup of the machine.
    pub lan_group: String,
    /// Major version.
    pub version_major: u32,
    /// Minor version.
    pub version_minor: u32,
}

/// The levels of the union WKSTA_INFO ([MS-WKST] 2.2.4.1).
const UNION_ARMS: [u32; 7] = [100, 101, 102, 502, 1013, 1018, 1046];

/// Results of NetrWkstaGetInfo.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WkstaGetInfoResponse {
    /// The requested level. All except 100 and 101 are INVALID_LEVEL.
    pub level: u32,
    /// The machine, or the status of the failure.
    pub info: Result<WkstaInfo, NetStatus>,
}

impl WkstaGetInfoResponse {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.u32(self.level);
        let status = match (&self.info, self.level) {
            (Ok(info), 100 | 101) => {
                w.pointer(true);
                w.u32(super::srvsvc::PLATFORM_ID_NT);
                w.pointer(true);
                w.pointer(true);
                w.u32(info.version_major);
                w.u32(info.version_minor);
                if self.level == 101 {
                    w.pointer(true);
                }
                w.string(&info.computer_name);
                w.string(&info.lan_group);
                if self.level == 101 {
                    w.string("");
                }
                NetStatus::SUCCESS
            }
            (Err(status), 100 | 101) => {
                w.pointer(false);
                *status
            }
            _ => {
                w.null_arm(self.level, &UNION_ARMS);
                NetStatus::INVALID_LEVEL
            }
        };
        w.u32(status.0);
        w.finish()
    }
}

/// Encodes the results of NetrGetJoinInformation ([MS-WKST] 3.2.4.12).
pub fn join_information(domain: &PrimaryDomain) -> Vec<u8> {
    const NET_SETUP_WORKGROUP_NAME: u16 = 2;
    const NET_SETUP_DOMAIN_NAME: u16 = 3;
    let mut w = NdrWriter::new();
    w.pointer(true);
    w.string(&domain.name);
    w.u16(if domain.is_workgroup() { NET_SETUP_WORKGROUP_NAME } else { NET_SETUP_DOMAIN_NAME });
    w.u32(NetStatus::SUCCESS.0);
    w.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways() {
        let mut w = NdrWriter::new();
        w.pointer(false);
        w.u32(100);
        let stub = w.finish();
        let request = WkstaGetInfoRequest { server_name: None, level: 100 };
        assert_eq!(Request::decode(0, &stub), Ok(Request::WkstaGetInfo(request)));
        for length in 0..stub.len() {
            assert!(Request::decode(0, &stub[..length]).is_err());
        }

        let info = WkstaInfo {
            computer_name: "HOLDFAST".to_owned(),
            lan_group: "WORKGROUP".to_owned(),
            version_major: 6,
            version_minor: 1,
        };
        let more = WkstaGetInfoResponse { level: 101, info: Ok(info.clone()) }.encode();
        let mut r = NdrReader::new(&more);
        let read: Vec<u32> = (0..8).map(|_| r.u32().unwrap()).collect();
        assert_eq!(read, [101, 0x20000, 500, 0x20004, 0x20008, 6, 1, 0x2000C]);
        let texts = [r.string(), r.string(), r.string()];
        assert_eq!(texts, ["HOLDFAST", "WORKGROUP", ""].map(|text| Ok(text.to_owned())));
        let stub = WkstaGetInfoResponse { level: 100, info: Ok(info) }.encode();
        let mut r = NdrReader::new(&stub);
        let read: Vec<u32> = (0..7).map(|_| r.u32().unwrap()).collect();
        assert_eq!(read, [100, 0x20000, 500, 0x20004, 0x20008, 6, 1]);
        assert_eq!(r.string().as_deref(), Ok("HOLDFAST"));
        assert_eq!(r.string().as_deref(), Ok("WORKGROUP"));
        assert_eq!(r.u32(), Ok(0));
    }
}
