//! NetrConnectionEnum ([MS-SRVS] 3.1.4.1), which lists tree connects.

use super::ShareType;
use super::enumeration::EntryField::{self, Number, Text};
use super::enumeration::{EnumerationResult, PageRequest};
use crate::rpc::ndr::NdrReader;
use crate::wire::DecodeError;

/// The levels of CONNECT_ENUM_UNION ([MS-SRVS] 2.2.3.1).
const UNION_ARMS: [u32; 2] = [0, 1];

/// Arguments of NetrConnectionEnum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionEnumRequest {
    /// A share, or a computer after two backslashes.
    pub qualifier: String,
    pub page: PageRequest,
}

impl ConnectionEnumRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<ConnectionEnumRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        let _server_name = r.unique_string()?;
        let qualifier = r.unique_string()?.unwrap_or_default();
        Ok(ConnectionEnumRequest { qualifier, page: PageRequest::decode(&mut r, &UNION_ARMS)? })
    }
}

/// A tree connect, with the fields of all levels ([MS-SRVS] 2.2.4.2).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionInfo {
    pub id: u32,
    pub share_type: ShareType,
    /// Number of open files or pipes.
    pub opens: u32,
    pub connected_seconds: u32,
    pub user: String,
    /// The computer if the qualifier is a share, and otherwise the share.
    pub net_name: String,
}

impl ConnectionInfo {
    fn fields(&self, level: u32) -> Vec<EntryField<'_>> {
        if level == 0 {
            return vec![Number(self.id)];
        }
        // A tree connect of SMB 2 belongs to one session.
        let users = 1;
        let numbers = [self.id, self.share_type.0, self.opens, users, self.connected_seconds];
        numbers.into_iter().map(Number).chain([Text(&self.user), Text(&self.net_name)]).collect()
    }

    /// Size of the entry in a list of this level, in bytes.
    pub fn size(&self, level: u32) -> usize {
        self.fields(level).into_iter().map(EntryField::size).sum()
    }
}

/// Results of NetrConnectionEnum.
pub type ConnectionEnumResponse = EnumerationResult<ConnectionInfo>;

impl ConnectionEnumResponse {
    /// True if lists of this level are supported. Otherwise the status is INVALID_LEVEL.
    pub fn supports(level: u32) -> bool {
        UNION_ARMS.contains(&level)
    }

    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_fields(&UNION_ARMS, ConnectionInfo::fields)
    }
}
