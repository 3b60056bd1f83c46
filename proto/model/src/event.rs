//! What clients do and observe, in the order in which they observe it.

use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, FileAttributes, LeaseState};

use crate::operation::{
    ClientOperation, HistoryClientId, HistoryHandleId, ModelDurability, ModelFileKind, ModelLeaseId,
};
use crate::path::{ModelPath, NameLetter};

/// The number of a request in its history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HistoryRequestId(pub u32);

/// A value of a response. The model leaves it open where the specification does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ModelValue<T> {
    Any,
    Is(T),
}

impl<T: PartialEq> ModelValue<T> {
    fn admits(&self, observed: &ModelValue<T>) -> bool {
        *self == ModelValue::Any || self == observed
    }
}

/// The lease or oplock in the response to a CREATE.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CacheGrant {
    pub state: LeaseState,
    pub epoch: ModelValue<u16>,
    pub is_breaking: ModelValue<bool>,
}

impl CacheGrant {
    pub const NONE: CacheGrant = CacheGrant {
        state: LeaseState::NONE,
        epoch: ModelValue::Any,
        is_breaking: ModelValue::Any,
    };
}

/// The response to a CREATE.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CreateGrant {
    pub action: ModelValue<CreateAction>,
    pub size: ModelValue<usize>,
    pub caching: CacheGrant,
    pub durability: ModelValue<ModelDurability>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ModelFileInfo {
    pub size: ModelValue<usize>,
    pub links: ModelValue<u32>,
    pub delete_pending: ModelValue<bool>,
    /// The value of the last touch.
    pub creation_time: ModelValue<u8>,
    /// The value of the last touch that has set the last write time.
    pub write_time: ModelValue<u8>,
    /// READONLY and HIDDEN.
    pub attributes: FileAttributes,
}

/// A file in a directory, or a named stream of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ListingEntry {
    pub name: NameLetter,
    pub kind: ModelFileKind,
    pub size: ModelValue<usize>,
}

/// A change notification. A rename is a removal and an addition. Paths are folded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReportedChange {
    Added(ModelPath),
    Removed(ModelPath),
    Modified(ModelPath),
}

/// What a response says.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ModelResponse {
    Status(NtStatus),
    Opened(CreateGrant),
    /// The size that a CLOSE has returned.
    Closed(ModelValue<usize>),
    /// The value of each block.
    Data(Vec<u8>),
    Info(ModelFileInfo),
    /// Sorted by name.
    Entries(Vec<ListingEntry>),
    Changes(ModelValue<Vec<ReportedChange>>),
    /// Changes of metadata, at least of these files. Only the model has this response.
    Modified(Vec<ModelPath>),
}

impl ModelResponse {
    pub const SUCCESS: ModelResponse = ModelResponse::Status(NtStatus::SUCCESS);

    /// True if a server may send `observed` where the model has this response.
    pub fn admits(&self, observed: &ModelResponse) -> bool {
        match (self, observed) {
            (ModelResponse::Opened(model), ModelResponse::Opened(server)) => {
                model.action.admits(&server.action)
                    && model.size.admits(&server.size)
                    && model.caching.state == server.caching.state
                    && model.caching.epoch.admits(&server.caching.epoch)
                    && model.caching.is_breaking.admits(&server.caching.is_breaking)
                    && model.durability.admits(&server.durability)
            }
            (ModelResponse::Closed(model), ModelResponse::Closed(server)) => model.admits(server),
            (ModelResponse::Info(model), ModelResponse::Info(server)) => {
                model.size.admits(&server.size)
                    && model.links.admits(&server.links)
                    && model.delete_pending.admits(&server.delete_pending)
                    && model.creation_time.admits(&server.creation_time)
                    && model.write_time.admits(&server.write_time)
                    && model.attributes == server.attributes
            }
            (ModelResponse::Entries(model), ModelResponse::Entries(server)) => {
                let admits = |(model, server): (&ListingEntry, &ListingEntry)| {
                    model.name == server.name
                        && model.kind == server.kind
                        && model.size.admits(&server.size)
                };
                model.len() == server.len() && model.iter().zip(server).all(admits)
            }
            (ModelResponse::Changes(model), ModelResponse::Changes(server)) => model.admits(server),
            (ModelResponse::Modified(paths), ModelResponse::Changes(ModelValue::Is(changes))) => {
                changes.iter().all(|change| matches!(change, ReportedChange::Modified(_)))
                    && paths
                        .iter()
                        .all(|path| changes.contains(&ReportedChange::Modified(path.clone())))
            }
            _ => self == observed,
        }
    }
}

/// The notification of a lease or oplock break.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BreakNotification {
    pub lease: ModelLeaseId,
    pub from: LeaseState,
    pub to: LeaseState,
    /// 0 for an oplock.
    pub epoch: u16,
    pub needs_acknowledgement: bool,
}

/// A message of the server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ServerMessage {
    Response(HistoryRequestId, ModelResponse),
    BreakNotification(BreakNotification),
}

impl ServerMessage {
    /// True if a server may send `observed` where the model has this message.
    pub fn admits(&self, observed: &ServerMessage) -> bool {
        match (self, observed) {
            (
                ServerMessage::Response(request, response),
                ServerMessage::Response(answered, observed),
            ) => request == answered && response.admits(observed),
            // The notification of an oplock break has only the new level.
            (ServerMessage::BreakNotification(model), ServerMessage::BreakNotification(server))
                if matches!(model.lease, ModelLeaseId::Oplock(_)) =>
            {
                model.lease == server.lease && model.to == server.to
            }
            _ => self == observed,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryEvent {
    Sent(HistoryClientId, HistoryRequestId, ClientOperation),
    /// The requests that were just sent are one compound.
    Compounded(SentCompound),
    /// The request that was just sent has the FileId from before the first reclaim of its open.
    UsedOldFileId(HistoryRequestId),
    Cancelled(HistoryClientId, HistoryRequestId),
    Received(HistoryClientId, ServerMessage),
    /// The interim response to a CHANGE_NOTIFY. From now on, changes must be reported.
    Watching(HistoryClientId, HistoryHandleId),
    /// The server may end the client's session from now on. A client learns only later that its node has failed.
    SessionAtRisk(HistoryClientId),
    /// The files of the recycle bin at the end of the history, sorted.
    RecycleBinRead(Vec<RecycledFile>),
    /// The client has lost or left its connection. Each request that it has sent may or may not take effect.
    Disconnected(HistoryClientId),
}

/// Requests with consecutive numbers that were sent in one frame.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SentCompound {
    pub first: HistoryRequestId,
    pub last: HistoryRequestId,
    pub is_related: bool,
}

impl SentCompound {
    pub fn requests(self) -> impl Iterator<Item = HistoryRequestId> {
        (self.first.0..=self.last.0).map(HistoryRequestId)
    }
}

/// A file in the recycle bin.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RecycledFile {
    /// The path that it had, in lower case.
    pub path: ModelPath,
    pub blocks: Vec<u8>,
}
