//! The part of a session ([MS-SMB2] 3.3.1.8) that other nodes need. The sessions also replace the global client table
//! (3.3.1.5): a client's dialect is that of its sessions, and is forgotten with them.

use holdfast_proto::types::{ClientGuid, Sid};

use crate::command::{ClientPath, NodeIncarnation};

/// A session that logged on.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SessionRecord {
    /// The incarnation that serves the session. Only a handover changes it.
    pub incarnation: NodeIncarnation,
    pub user: String,
    pub client_guid: ClientGuid,
    pub dialect: u16,
    /// The client's connection, if it uses a floating address.
    pub path: Option<ClientPath>,
    /// The SID of a domain user. None: a user of the cluster.
    pub domain_sid: Option<Sid>,
    /// The number of handovers. It is part of the server's nonces, so that no two nodes use the same one.
    pub moves: u32,
    /// The session's node has sealed and synced its opens for a handover, and will never serve it again.
    pub is_suspended: bool,
}
