//! DCE/RPC over named pipes: the packets of the connection-oriented protocol, version 5.0 (C706 chapter
//! 12, [MS-RPCE] 2.2.2), NDR for their stubs, and the interfaces that clients use on file servers.
//!
//! This is a codec, not a service: the server computes the results of calls. Little-endian NDR with
//! 32-bit pointers is the only transfer syntax.

mod assembly;
pub(crate) mod ndr;

pub mod dssetup;
pub mod epm;
pub mod fsrvp;
pub mod lsarpc;
pub mod pdu;
pub mod samr;
pub mod srvsvc;
pub mod witness;
pub mod wkssvc;

pub use assembly::{
    AssemblyError, Call, RequestAssembler, fragment_response, fragment_secured_response,
};
pub use pdu::{Pdu, PduBody, SyntaxId};

use crate::wire::open_enum;

open_enum! {
    /// Status of a call: NET_API_STATUS, a code of Win32 ([MS-ERREF] 2.2).
    NetStatus: u32 {
        SUCCESS = 0;
        ACCESS_DENIED = 5;
        NOT_ENOUGH_MEMORY = 8;
        NOT_SUPPORTED = 50;
        INVALID_PARAMETER = 87;
        INVALID_LEVEL = 124;
        MORE_DATA = 234;
        NO_MORE_ITEMS = 259;
        NOT_FOUND = 1168;
        REVISION_MISMATCH = 1306;
        NO_SYSTEM_RESOURCES = 1450;
        TIMEOUT = 1460;
        BUF_TOO_SMALL = 2123;
        USER_NOT_FOUND = 2221;
        NET_NAME_NOT_FOUND = 2310;
        CLIENT_NAME_NOT_FOUND = 2312;
        FILE_ID_NOT_FOUND = 2314;
        INVALID_COMPUTER = 2351;
        INVALID_STATE = 5023;
    }
}
