//! The server service, srvsvc ([MS-SRVS]), which `net view`, `smbclient -L`, the Explorer and administrators use.

mod connection_enum;
mod enumeration;
mod file_close;
mod file_enum;
mod remote_tod;
mod server_get_info;
mod sessions;
mod share_enum;
mod share_get_info;
mod share_info;
mod share_set_info;

use super::SyntaxId;
use super::ndr::NdrReader;
use crate::types::Guid;
use crate::wire::{DecodeError, open_enum};

pub use connection_enum::{ConnectionEnumRequest, ConnectionEnumResponse, ConnectionInfo};
pub use enumeration::{EnumerationResult, PageRequest};
pub use file_close::{FileCloseRequest, status_only};
pub use file_enum::{FileEnumRequest, FileEnumResponse, FileInfo};
pub use remote_tod::time_of_day;
pub use server_get_info::{
    PLATFORM_ID_NT, ServerGetInfoRequest, ServerGetInfoResponse, ServerInfo, ServerType,
};
pub use sessions::{SessionEnumRequest, SessionEnumResponse, SessionFilter, SessionInfo};
pub use share_enum::{ShareEnumRequest, ShareEnumResponse};
pub use share_get_info::{ShareGetInfoRequest, ShareGetInfoResponse};
pub use share_info::{Share1005Flags, ShareInfo, ShareType};
pub use share_set_info::{ShareSetInfoRequest, ShareUpdate};

/// 4b324fc8-1670-01d3-1278-5a47bf6ee188 version 3.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0xC8, 0x4F, 0x32, 0x4B, 0x70, 0x16, 0xD3, 0x01, 0x12, 0x78, 0x5A, 0x47, 0xBF, 0x6E, 0xE1,
        0x88,
    ]),
    major: 3,
    minor: 0,
};

open_enum! {
    /// The supported methods, by number.
    Opnum: u16 {
        NETR_CONNECTION_ENUM = 8;
        NETR_FILE_ENUM = 9;
        NETR_FILE_CLOSE = 11;
        NETR_SESSION_ENUM = 12;
        NETR_SESSION_DEL = 13;
        NETR_SHARE_ENUM = 15;
        NETR_SHARE_GET_INFO = 16;
        NETR_SHARE_SET_INFO = 17;
        NETR_SERVER_GET_INFO = 21;
        NETR_REMOTE_TOD = 28;
        NETR_SHARE_ENUM_STICKY = 36;
    }
}

/// The arguments of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Lists open files.
    FileEnum(FileEnumRequest),
    /// Closes an open.
    FileClose(FileCloseRequest),
    /// Lists tree connects.
    ConnectionEnum(ConnectionEnumRequest),
    /// Lists sessions.
    SessionEnum(SessionEnumRequest),
    /// Ends sessions.
    SessionDel(SessionFilter),
    /// Changes a share.
    ShareSetInfo(ShareSetInfoRequest),
    /// Lists the shares.
    ShareEnum(ShareEnumRequest),
    /// Requests information about a share.
    ShareGetInfo(ShareGetInfoRequest),
    /// Requests information about the server.
    ServerGetInfo(ServerGetInfoRequest),
    /// Requests the server's time.
    RemoteTod,
    /// An unsupported method, which is answered with OP_RANGE_ERROR.
    Unknown(Opnum),
}

impl Request {
    /// Decodes the arguments of a call. Errors are answered with BAD_STUB_DATA.
    pub fn decode(opnum: u16, stub: &[u8]) -> Result<Request, DecodeError> {
        match Opnum(opnum) {
            Opnum::NETR_FILE_ENUM => FileEnumRequest::decode(stub).map(Request::FileEnum),
            Opnum::NETR_FILE_CLOSE => FileCloseRequest::decode(stub).map(Request::FileClose),
            Opnum::NETR_REMOTE_TOD => remote_tod::decode(stub).map(|()| Request::RemoteTod),
            Opnum::NETR_CONNECTION_ENUM => {
                ConnectionEnumRequest::decode(stub).map(Request::ConnectionEnum)
            }
            Opnum::NETR_SESSION_ENUM => SessionEnumRequest::decode(stub).map(Request::SessionEnum),
            Opnum::NETR_SESSION_DEL => {
                SessionFilter::decode(&mut NdrReader::new(stub)).map(Request::SessionDel)
            }
            Opnum::NETR_SHARE_SET_INFO => {
                ShareSetInfoRequest::decode(stub).map(Request::ShareSetInfo)
            }
            Opnum::NETR_SHARE_ENUM | Opnum::NETR_SHARE_ENUM_STICKY => {
                ShareEnumRequest::decode(stub).map(Request::ShareEnum)
            }
            Opnum::NETR_SHARE_GET_INFO => {
                ShareGetInfoRequest::decode(stub).map(Request::ShareGetInfo)
            }
            Opnum::NETR_SERVER_GET_INFO => {
                ServerGetInfoRequest::decode(stub).map(Request::ServerGetInfo)
            }
            other => Ok(Request::Unknown(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Truncated and changed stubs may only be refused.
    #[test]
    fn truncation_and_mutation() {
        let stubs = [
            (9, file_enum::tests::stub(3)),
            (11, file_close::tests::stub(7)),
            (15, share_enum::tests::stub(1)),
            (16, share_get_info::tests::stub("demo", 1)),
            (21, server_get_info::tests::stub(101)),
        ];
        for (opnum, stub) in stubs {
            assert!(Request::decode(opnum, &stub).is_ok());
            for length in 0..stub.len() {
                assert!(Request::decode(opnum, &stub[..length]).is_err(), "{opnum} {length}");
            }
            for position in 0..stub.len() {
                for value in [0, 1, 0x7F, 0x80, 0xFF] {
                    let mut changed = stub.clone();
                    changed[position] = value;
                    let _ = Request::decode(opnum, &changed);
                }
            }
        }
        assert_eq!(Request::decode(99, &[]), Ok(Request::Unknown(Opnum(99))));
    }
}
