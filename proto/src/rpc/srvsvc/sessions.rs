//! NetrSessionEnum and NetrSessionDel ([MS-SRVS] 3.1.4.5, 3.1.4.6).

use super::enumeration::EntryField::{self, Number, Text};
use super::enumeration::{EnumerationResult, PageRequest};
use crate::rpc::ndr::NdrReader;
use crate::wire::DecodeError;

/// The levels of SESSION_ENUM_UNION ([MS-SRVS] 2.2.3.4).
const UNION_ARMS: [u32; 5] = [0, 1, 2, 10, 502];

/// The sessions that a call concerns. An empty text matches all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionFilter {
    /// The computer, after two backslashes.
    pub client: String,
    pub user: String,
}

impl SessionFilter {
    pub(super) fn decode(r: &mut NdrReader<'_>) -> Result<SessionFilter, DecodeError> {
        let _server_name = r.unique_string()?;
        Ok(SessionFilter {
            client: r.unique_string()?.unwrap_or_default(),
            user: r.unique_string()?.unwrap_or_default(),
        })
    }
}

/// Arguments of NetrSessionEnum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionEnumRequest {
    pub filter: SessionFilter,
    pub page: PageRequest,
}

impl SessionEnumRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<SessionEnumRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        let filter = SessionFilter::decode(&mut r)?;
        Ok(SessionEnumRequest { filter, page: PageRequest::decode(&mut r, &UNION_ARMS)? })
    }
}

/// A session, with the fields of all levels ([MS-SRVS] 2.2.4.11 to 2.2.4.15).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionInfo {
    pub client: String,
    pub user: String,
    /// Number of open files and pipes.
    pub opens: u32,
    pub connected_seconds: u32,
    pub idle_seconds: u32,
    /// Name of the server's endpoint that the client uses.
    pub transport: String,
}

impl SessionInfo {
    fn fields(&self, level: u32) -> Vec<EntryField<'_>> {
        let client = Text(&self.client);
        let user = Text(&self.user);
        let opens = Number(self.opens);
        let time = Number(self.connected_seconds);
        let idle = Number(self.idle_seconds);
        // No user is a guest, and clients of SMB 2 do not name their type.
        let flags = Number(0);
        let client_type = Text("");
        match level {
            0 => vec![client],
            1 => vec![client, user, opens, time, idle, flags],
            2 => vec![client, user, opens, time, idle, flags, client_type],
            10 => vec![client, user, time, idle],
            _ => vec![client, user, opens, time, idle, flags, client_type, Text(&self.transport)],
        }
    }

    /// Size of the entry in a list of this level, in bytes.
    pub fn size(&self, level: u32) -> usize {
        self.fields(level).into_iter().map(EntryField::size).sum()
    }
}

/// Results of NetrSessionEnum.
pub type SessionEnumResponse = EnumerationResult<SessionInfo>;

impl SessionEnumResponse {
    /// True if lists of this level are supported. Otherwise the status is INVALID_LEVEL.
    pub fn supports(level: u32) -> bool {
        UNION_ARMS.contains(&level)
    }

    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_fields(&UNION_ARMS, SessionInfo::fields)
    }
}
