//! What a client asks of the server.
//!
//! Offsets and sizes count blocks. A block is filled with one byte value, and each history has its own block size.

use holdfast_proto::types::{AccessMask, CreateDisposition, LeaseState, ShareAccess};

use crate::path::Path;

/// A client has one ClientGuid, and at most one connection at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientId(pub u8);

/// The name of an open in a history. It also stands for the CreateGuid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HandleId(pub u16);

/// A lease key of one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LeaseNumber(pub u16);

/// A lease or an oplock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LeaseId {
    Key(ClientId, LeaseNumber),
    Oplock(HandleId),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileKind {
    File,
    Directory,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Durability {
    Volatile,
    Durable,
    Persistent,
}

/// What a CREATE asks to cache. The oplock levels II, exclusive and batch are the states R, RW and RWH.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Caching {
    None,
    Oplock(LeaseState),
    Lease { key: LeaseNumber, state: LeaseState, parent: Option<LeaseNumber> },
}

/// The parameters of a CREATE.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OpenRequest {
    pub path: Path,
    pub kind: FileKind,
    pub disposition: CreateDisposition,
    /// Access besides reading and writing attributes, which every open has.
    pub access: AccessMask,
    pub share: ShareAccess,
    pub caching: Caching,
    pub durability: Durability,
    pub delete_on_close: bool,
}

impl OpenRequest {
    /// An open of an existing file that shares everything and caches nothing.
    pub fn plain(path: Path, kind: FileKind, access: AccessMask) -> OpenRequest {
        OpenRequest {
            path,
            kind,
            disposition: CreateDisposition::OPEN,
            access,
            share: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
            caching: Caching::None,
            durability: Durability::Volatile,
            delete_on_close: false,
        }
    }

    /// The lease or oplock that the open asks for.
    pub fn lease_id(&self, client: ClientId, handle: HandleId) -> Option<LeaseId> {
        match self.caching {
            Caching::None => None,
            Caching::Oplock(_) => Some(LeaseId::Oplock(handle)),
            Caching::Lease { key, .. } => Some(LeaseId::Key(client, key)),
        }
    }
}

/// At least one block.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Range {
    pub offset: u16,
    pub length: u16,
}

impl Range {
    pub fn start(self) -> usize {
        usize::from(self.offset)
    }

    pub fn end(self) -> usize {
        self.start() + usize::from(self.length)
    }

    pub fn overlaps(self, other: Range) -> bool {
        self.start() < other.end() && other.start() < self.end()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LockRequest {
    pub range: Range,
    pub exclusive: bool,
    /// Wait for a conflicting lock to end, instead of failing.
    pub wait: bool,
}

/// What a client does with an open.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HandleOperation {
    Close,
    Read(Range),
    Write(Range, u8),
    /// FSCTL_SET_ZERO_DATA.
    Zero(Range),
    Resize(u16),
    Flush,
    Lock(LockRequest),
    Unlock(Range),
    Rename {
        to: Path,
        replace: bool,
    },
    Link(Path),
    SetDeletePending(bool),
    /// Sets the creation time to one of 256 values.
    Touch(u8),
    /// Asks for size, links, creation time and pending deletion.
    Query,
    ListStreams,
    List,
    /// CHANGE_NOTIFY for names.
    Watch {
        tree: bool,
    },
}

/// One request, or one compound.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Operation {
    /// A new connection and session that names the last one as its previous session, and a tree connect.
    LogOn {
        continuously_available: bool,
    },
    LogOff,
    DisconnectTree,
    Echo,
    Open(HandleId, OpenRequest),
    /// A CREATE that is sent again because its response was lost.
    Replay(HandleId, OpenRequest),
    Reconnect(HandleId, Path),
    /// A compound that opens a file or directory for its attributes, queries them and closes it.
    Stat(HandleId, Path),
    Acknowledge(LeaseId, LeaseState),
    OnHandle(HandleId, HandleOperation),
}

impl Operation {
    /// True if the operation never changes anything.
    pub fn is_query(&self) -> bool {
        use HandleOperation::{Flush, List, ListStreams, Query, Read};
        matches!(
            self,
            Operation::Echo | Operation::OnHandle(_, Read(_) | Flush | Query | ListStreams | List)
        )
    }

    /// True if the client leaves its session with this operation.
    pub fn concerns_session(&self) -> bool {
        matches!(self, Operation::LogOn { .. } | Operation::LogOff | Operation::DisconnectTree)
    }

    /// The open that the operation makes or uses.
    pub fn handle(&self) -> Option<HandleId> {
        match self {
            Operation::Open(handle, _)
            | Operation::Replay(handle, _)
            | Operation::Reconnect(handle, _)
            | Operation::Stat(handle, _)
            | Operation::OnHandle(handle, _) => Some(*handle),
            _ => None,
        }
    }
}
