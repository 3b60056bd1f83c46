//! Shadow copy sets ([MS-FSRVP] 3.1.1).

use holdfast_proto::types::{FileTime, Guid, ShareId};

use crate::command::SnapshotId;

/// Copies of some shares that a backup program has asked for together.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ShadowCopySet {
    /// Zero until the set is started.
    pub id: Guid,
    /// The address of the client that has set the context.
    pub client: String,
    /// The ClientGuid of that client.
    pub client_guid: Option<Guid>,
    /// Clients may change the copies until the set is recovered.
    pub writable: bool,
    pub status: ShadowCopyStatus,
    pub copies: Vec<ShadowCopy>,
    /// `None` once the set is recovered.
    pub timer: Option<SequenceTimer>,
}

/// The stages of a set, in their order. It stays `Added` while its snapshots are taken, so that any node can commit it
/// after a failure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ShadowCopyStatus {
    ContextSet,
    Started,
    Added,
    Committed,
    Exposed,
    Recovered,
}

/// The Message Sequence Timer (3.1.2). Each node counts it from the moment at which it first sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SequenceTimer {
    /// The log entry that has started the timer.
    pub index: u64,
    pub seconds: u64,
}

/// The copy of one share.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ShadowCopy {
    pub id: Guid,
    /// The original.
    pub share: ShareId,
    /// The name of the original, as the client has sent it.
    pub unc_name: String,
    pub created: FileTime,
    /// `None` until the set is committed.
    pub snapshot: Option<SnapshotId>,
}

impl ShadowCopy {
    /// The name of the share that exposes a copy. It is hidden if the original is (3.1.4.6).
    pub fn exposed_name(original: &str, copy: Guid) -> String {
        let suffix = if original.ends_with('$') { "$" } else { "" };
        format!("{original}@{{{copy}}}{suffix}")
    }
}

/// A share that exposes a copy. It outlives the copy until its opens are closed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ShadowShare {
    pub share: ShareId,
    pub copy: Guid,
    pub snapshot: SnapshotId,
}
