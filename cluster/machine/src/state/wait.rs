//! Waiting requests. Each is a record in the state. When what it waits for changes, the function that decided it first
//! decides it again. The node does not send the request again.

use holdfast_proto::types::{ClientGuid, CreateGuid, FileKey, FoldedName};
use imbl::OrdSet;

use super::guards::{GuardAccess, GuardUser};
use super::intent::NameHolder;
use crate::command::{Command, FileLocation, IntentId, OpenTerms, SubmitId};
use crate::log_time::LogTime;

/// The order in which requests began to wait: a counter in the state, never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct WaitNumber(pub u64);

/// A name in a directory: the key of reservations.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct NameKey {
    pub parent: FileKey,
    pub name: FoldedName,
}

impl NameKey {
    /// The key of `location`'s last component.
    pub fn of(location: &FileLocation) -> NameKey {
        NameKey { parent: location.parent, name: location.folded_name() }
    }
}

/// What has to change before a waiting request can be decided.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum WaitTarget {
    /// The file's handle state: a lease break, a lock, a step on the storage.
    File(FileKey),
    /// The name's reservation. Only before version 23.
    Name(NameKey),
    /// The end of a create, such as an earlier attempt of the same CREATE.
    Intent(IntentId),
    /// Its turn at these guards.
    Guards(Vec<GuardAccess>),
    /// The lookup of a reserved path. The request holds these guards meanwhile.
    Lookup(Vec<GuardAccess>),
}

impl WaitTarget {
    /// The rows of the waiting request `number` in the table of guards.
    pub(crate) fn guard_rows(&self, number: WaitNumber) -> Option<(GuardUser, &[GuardAccess])> {
        match self {
            WaitTarget::Guards(guards) => Some((GuardUser::Request(number), guards)),
            WaitTarget::Lookup(guards) => Some((GuardUser::Lookup(number), guards)),
            WaitTarget::File(_) | WaitTarget::Name(_) | WaitTarget::Intent(_) => None,
        }
    }
}

/// A waiting request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct WaitingRequest {
    pub submit: SubmitId,
    pub target: WaitTarget,
    /// When the request is refused. None for a byte-range lock, which waits until its client cancels it.
    pub deadline: Option<LogTime>,
    pub command: Command,
}

impl WaitingRequest {
    /// The terms of a CREATE that waits.
    pub(crate) fn terms(&self) -> Option<&OpenTerms> {
        match &self.command {
            Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. } => Some(terms),
            _ => None,
        }
    }

    /// The CreateGuid of a CREATE that waits, and the client that chose it.
    pub(super) fn create_guid(&self) -> Option<(CreateGuid, ClientGuid)> {
        self.terms().and_then(|terms| Some((terms.create_guid?, terms.client_guid)))
    }
}

/// The reservation of a name: what holds it, and which requests wait for it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct NameReservation {
    pub holder: NameHolder,
    pub(crate) waiters: OrdSet<WaitNumber>,
}
