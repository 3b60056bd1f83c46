//! What a client asks of the server.
//!
//! Offsets and sizes count blocks. A block is filled with one byte value, and each history has its own block size.

use holdfast_proto::types::{
    AccessMask, CreateDisposition, FileAttributes, LeaseState, ShareAccess,
};

use crate::path::ModelPath;

/// Blocks of a file at most.
pub const BLOCKS_MAX: u16 = 16;

/// A client has one ClientGuid, and at most one connection at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HistoryClientId(pub u8);

/// The name of an open in a history. It also stands for the CreateGuid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HistoryHandleId(pub u16);

/// A lease key of one client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LeaseNumber(pub u16);

/// A lease or an oplock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ModelLeaseId {
    Key(HistoryClientId, LeaseNumber),
    Oplock(HistoryHandleId),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ModelFileKind {
    File,
    Directory,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ModelDurability {
    Volatile,
    Durable,
    /// Only [`HandleOperation::MakeResilient`] leads to this. A CREATE cannot ask for it.
    Resilient,
    Persistent,
}

/// What a CREATE asks to cache. The oplock levels II, exclusive and batch are the states R, RW and RWH.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CachingRequest {
    None,
    Oplock(LeaseState),
    Lease { key: LeaseNumber, state: LeaseState, parent: Option<LeaseNumber> },
}

/// The application for which a client opens a file ([MS-SMB2] 2.2.13.2.13, 2.2.13.2.15). A history has only one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ModelAppInstance {
    pub version: Option<u8>,
}

/// The releases of macOS, as far as their requests differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MacRelease {
    /// A persistent open has no lease context. Its first reclaim repeats the DH2Q, and the Mac takes the response for a new open.
    MacOs14And15,
    /// The CREATE of a persistent open and each of its reclaims have a lease context, but the oplock level NONE.
    MacOs26,
}

/// The contexts with which a client asks for a disconnected open.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReconnectForm {
    /// DH2C or DHnC, and the lease of the open if it has one ([MS-SMB2] 3.2.4.4).
    Exact,
    /// With the flag for persistence although the open is only durable, as Linux sends it. [MS-SMB2] 3.3.5.9.12 recommends to
    /// refuse this form and the next, but does not demand it.
    PersistentFlag,
    /// With a lease context of version 1, if the durable open has a lease.
    OtherLeaseVersion,
    /// The DH2Q of the open's CREATE, without the flag for persistence.
    RepeatedRequest,
    /// DH2C and a lease context, although the open has no lease.
    WithUngrantedLease,
}

/// The parameters of a CREATE.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OpenParameters {
    pub path: ModelPath,
    pub kind: ModelFileKind,
    pub disposition: CreateDisposition,
    /// Access besides reading and writing attributes, which every open has.
    pub access: AccessMask,
    pub share: ShareAccess,
    pub caching: CachingRequest,
    pub durability: ModelDurability,
    pub delete_on_close: bool,
    pub app_instance: Option<ModelAppInstance>,
    /// READONLY and HIDDEN, for a file that is created or overwritten.
    pub attributes: FileAttributes,
    /// The open also asks for WRITE_DAC. `access` is not empty then.
    pub write_dac: bool,
    /// The client is a Mac. It negotiates Apple's extensions, and reconnects in its own way.
    pub apple: Option<MacRelease>,
}

impl OpenParameters {
    /// An open of an existing file that shares everything and caches nothing.
    pub fn plain(path: ModelPath, kind: ModelFileKind, access: AccessMask) -> OpenParameters {
        OpenParameters {
            path,
            kind,
            disposition: CreateDisposition::OPEN,
            access,
            share: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
            caching: CachingRequest::None,
            durability: ModelDurability::Volatile,
            delete_on_close: false,
            app_instance: None,
            attributes: FileAttributes::NONE,
            write_dac: false,
            apple: None,
        }
    }

    /// The release of a Mac that asks for persistence in its own way, which is without a lease.
    pub fn persistent_mac(&self) -> Option<MacRelease> {
        self.apple.filter(|_| {
            self.durability == ModelDurability::Persistent && self.caching == CachingRequest::None
        })
    }

    /// The lease on the file's directory that the open names as its client's own.
    pub fn parent_lease_id(&self, client: HistoryClientId) -> Option<ModelLeaseId> {
        match self.caching {
            CachingRequest::Lease { parent, .. } => {
                parent.map(|key| ModelLeaseId::Key(client, key))
            }
            CachingRequest::None | CachingRequest::Oplock(_) => None,
        }
    }

    /// The lease or oplock that the open asks for.
    pub fn lease_id(
        &self,
        client: HistoryClientId,
        handle: HistoryHandleId,
    ) -> Option<ModelLeaseId> {
        match self.caching {
            CachingRequest::None => None,
            CachingRequest::Oplock(_) => Some(ModelLeaseId::Oplock(handle)),
            CachingRequest::Lease { key, .. } => Some(ModelLeaseId::Key(client, key)),
        }
    }
}

/// At least one block.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BlockRange {
    pub offset: u16,
    pub length: u16,
}

impl BlockRange {
    /// A block beyond the end of every file. On the wire, its lock is a batch of many one-byte locks, with which
    /// histories reach a server's limits.
    pub fn lock_batch(number: u8) -> BlockRange {
        BlockRange { offset: BLOCKS_MAX + u16::from(number), length: 1 }
    }

    /// The inverse of [`Self::lock_batch`]. None for blocks that a file can have.
    pub fn lock_batch_number(self) -> Option<u16> {
        self.offset.checked_sub(BLOCKS_MAX)
    }

    pub fn start(self) -> usize {
        usize::from(self.offset)
    }

    pub fn end(self) -> usize {
        self.start() + usize::from(self.length)
    }

    pub fn overlaps(self, other: BlockRange) -> bool {
        self.start() < other.end() && other.start() < self.end()
    }
}

/// The LockSequenceNumber by which a server recognises a LOCK that is sent again. All have the same index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LockSequenceNumber(pub u8);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RangeLockRequest {
    pub range: BlockRange,
    pub exclusive: bool,
    /// Wait for a conflicting lock to end, instead of failing.
    pub wait: bool,
    pub sequence: Option<LockSequenceNumber>,
}

/// The changes that a watch reports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WatchFilter {
    Names,
    /// Sizes, creation times and attributes.
    Metadata,
}

/// What a client does with an open.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum HandleOperation {
    Close,
    /// A CLOSE with SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB, whose response has the size.
    CloseWithSize,
    Read(BlockRange),
    Write(BlockRange, u8),
    /// Writes one block at the end of the file, wherever that is.
    Append(u8),
    /// FSCTL_SET_ZERO_DATA.
    Zero(BlockRange),
    Resize(u16),
    Flush,
    Lock(RangeLockRequest),
    Unlock(BlockRange, Option<LockSequenceNumber>),
    /// FSCTL_LMR_REQUEST_RESILIENCY.
    MakeResilient,
    Rename {
        to: ModelPath,
        replace: bool,
    },
    Link(ModelPath),
    SetDeletePending(bool),
    /// Sets the creation time to one of 256 values. An odd one also becomes the last write time.
    Touch(u8),
    /// Sets READONLY and HIDDEN.
    SetAttributes(FileAttributes),
    /// Sets an access control list that denies everybody this access, and allows all other.
    Deny(AccessMask),
    /// Asks for size, links, creation time, attributes and pending deletion.
    Query,
    ListStreams,
    List,
    /// CHANGE_NOTIFY.
    Watch {
        tree: bool,
        filter: WatchFilter,
    },
}

impl HandleOperation {
    pub fn is_close(&self) -> bool {
        matches!(self, HandleOperation::Close | HandleOperation::CloseWithSize)
    }

    /// True if [`HandleOperation::Touch`] with this value also sets the last write time.
    pub fn touches_write_time(value: u8) -> bool {
        value % 2 == 1
    }

    pub fn may_change_size(&self) -> bool {
        use HandleOperation::{Append, Resize, Write};
        matches!(self, Write(..) | Append(_) | Resize(_))
    }
}

/// The capabilities in a TREE_CONNECT response that change what a server must do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ShareKind {
    pub continuously_available: bool,
    pub scale_out: bool,
}

/// One request, or one compound.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClientOperation {
    /// A new connection and session that names the last one as its previous session, and a tree connect.
    LogOn {
        share: ShareKind,
    },
    LogOff,
    DisconnectTree,
    Echo,
    Open(HistoryHandleId, OpenParameters),
    /// A CREATE that is sent again because its response was lost. That of a Mac lacks SMB2_FLAGS_REPLAY_OPERATION.
    Replay(HistoryHandleId, OpenParameters),
    Reconnect(HistoryHandleId, ModelPath, ReconnectForm),
    /// A compound that opens a file or directory for its attributes, queries them and closes it.
    Stat(HistoryHandleId, ModelPath),
    Acknowledge(ModelLeaseId, LeaseState),
    OnHandle(HistoryHandleId, HandleOperation),
}

impl ClientOperation {
    /// True if the operation never changes anything.
    pub fn is_query(&self) -> bool {
        use HandleOperation::{Flush, List, ListStreams, Query, Read};
        matches!(
            self,
            ClientOperation::Echo
                | ClientOperation::OnHandle(_, Read(_) | Flush | Query | ListStreams | List)
        )
    }

    /// True if the operation may change the permissions of an existing file, or give it attributes that forbid something.
    pub fn may_restrict_file(&self) -> bool {
        match self {
            ClientOperation::Open(_, open) | ClientOperation::Replay(_, open) => {
                open.disposition.overwrites() && !open.attributes.is_empty()
            }
            ClientOperation::OnHandle(_, HandleOperation::SetAttributes(attributes)) => {
                !attributes.is_empty()
            }
            ClientOperation::OnHandle(_, HandleOperation::Deny(_)) => true,
            _ => false,
        }
    }

    /// True if the client leaves its session with this operation.
    pub fn concerns_session(&self) -> bool {
        matches!(
            self,
            ClientOperation::LogOn { .. }
                | ClientOperation::LogOff
                | ClientOperation::DisconnectTree
        )
    }

    /// The open that the operation closes.
    pub fn closed_handle(&self) -> Option<HistoryHandleId> {
        match self {
            ClientOperation::OnHandle(handle, operation) if operation.is_close() => Some(*handle),
            _ => None,
        }
    }

    /// The open that the operation makes or uses.
    pub fn handle(&self) -> Option<HistoryHandleId> {
        match self {
            ClientOperation::Open(handle, _)
            | ClientOperation::Replay(handle, _)
            | ClientOperation::Reconnect(handle, ..)
            | ClientOperation::Stat(handle, _)
            | ClientOperation::OnHandle(handle, _) => Some(*handle),
            _ => None,
        }
    }
}
