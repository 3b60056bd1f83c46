//! The part of a session ([MS-SMB2] 3.3.1.8) that other nodes need. The sessions also replace the global client table
//! (3.3.1.5): a client's dialect is that of its sessions, and is forgotten with them.

use holdfast_proto::types::{ClientGuid, Sid};

use crate::command::{ClientPath, NodeIncarnation};

/// A session that logged on.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SessionRecord {
    /// The incarnation that serves the session. A session never moves to another one.
    pub incarnation: NodeIncarnation,
    pub user: String,
    pub client_guid: ClientGuid,
    pub dialect: u16,
    /// The client's connection, if it uses a floating address.
    pub path: Option<ClientPath>,
    /// The SID of a domain user. None: a user of the cluster.
    pub domain_sid: Option<Sid>,
}
