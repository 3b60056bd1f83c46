//! What clients do and observe, in the order in which they observe it.

use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, LeaseState};

use crate::operation::{ClientId, Durability, FileKind, HandleId, LeaseId, Operation};
use crate::path::{Name, Path};

/// The number of a request in its history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RequestId(pub u32);

/// A value of a reply. The model leaves it open where the specification does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Value<T> {
    Any,
    Is(T),
}

impl<T: PartialEq> Value<T> {
    fn admits(&self, observed: &Value<T>) -> bool {
        *self == Value::Any || self == observed
    }
}

/// The lease or oplock in the response to a CREATE.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CacheGrant {
    pub state: LeaseState,
    pub epoch: Value<u16>,
    pub is_breaking: Value<bool>,
}

impl CacheGrant {
    pub const NONE: CacheGrant =
        CacheGrant { state: LeaseState::NONE, epoch: Value::Any, is_breaking: Value::Any };
}

/// The response to a CREATE.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Grant {
    pub action: Value<CreateAction>,
    pub size: Value<usize>,
    pub caching: CacheGrant,
    pub durability: Value<Durability>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FileInfo {
    pub size: Value<usize>,
    pub links: Value<u32>,
    pub delete_pending: Value<bool>,
    /// The value of the last touch.
    pub creation_time: Value<u8>,
}

/// A file in a directory, or a named stream of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Entry {
    pub name: Name,
    pub kind: FileKind,
    pub size: Value<usize>,
}

/// A change notification. A rename is a removal and an addition. Paths are folded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NameChange {
    Added(Path),
    Removed(Path),
}

/// What a response says.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reply {
    Status(NtStatus),
    Opened(Grant),
    /// The value of each block.
    Data(Vec<u8>),
    Info(FileInfo),
    /// Sorted by name.
    Entries(Vec<Entry>),
    Changes(Value<Vec<NameChange>>),
}

impl Reply {
    pub const SUCCESS: Reply = Reply::Status(NtStatus::SUCCESS);

    /// True if a server may send `observed` where the model has this reply.
    pub fn admits(&self, observed: &Reply) -> bool {
        match (self, observed) {
            (Reply::Opened(model), Reply::Opened(server)) => {
                model.action.admits(&server.action)
                    && model.size.admits(&server.size)
                    && model.caching.state == server.caching.state
                    && model.caching.epoch.admits(&server.caching.epoch)
                    && model.caching.is_breaking.admits(&server.caching.is_breaking)
                    && model.durability.admits(&server.durability)
            }
            (Reply::Info(model), Reply::Info(server)) => {
                model.size.admits(&server.size)
                    && model.links.admits(&server.links)
                    && model.delete_pending.admits(&server.delete_pending)
                    && model.creation_time.admits(&server.creation_time)
            }
            (Reply::Entries(model), Reply::Entries(server)) => {
                let admits = |(model, server): (&Entry, &Entry)| {
                    model.name == server.name
                        && model.kind == server.kind
                        && model.size.admits(&server.size)
                };
                model.len() == server.len() && model.iter().zip(server).all(admits)
            }
            (Reply::Changes(model), Reply::Changes(server)) => model.admits(server),
            _ => self == observed,
        }
    }
}

/// The notification of a lease or oplock break.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Break {
    pub lease: LeaseId,
    pub from: LeaseState,
    pub to: LeaseState,
    /// 0 for an oplock.
    pub epoch: u16,
    pub needs_acknowledgement: bool,
}

/// A message of the server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Message {
    Response(RequestId, Reply),
    Break(Break),
}

impl Message {
    /// True if a server may send `observed` where the model has this message.
    pub fn admits(&self, observed: &Message) -> bool {
        match (self, observed) {
            (Message::Response(request, reply), Message::Response(answered, observed)) => {
                request == answered && reply.admits(observed)
            }
            // The notification of an oplock break has only the new level.
            (Message::Break(model), Message::Break(server))
                if matches!(model.lease, LeaseId::Oplock(_)) =>
            {
                model.lease == server.lease && model.to == server.to
            }
            _ => self == observed,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    Sent(ClientId, RequestId, Operation),
    Cancelled(ClientId, RequestId),
    Received(ClientId, Message),
    /// The interim response to a CHANGE_NOTIFY. From now on, changes must be reported.
    Watching(ClientId, HandleId),
    /// The server may end the client's session from now on. A client learns only later that its node has failed.
    Endangered(ClientId),
    /// The client has lost or left its connection. Each request that it has sent may or may not take effect.
    Disconnected(ClientId),
}
