//! Storage steps that are under way: intents of CREATEs that create or overwrite, and duties.
//!
//! Each reserves the names that it touches, and has an owner that finishes it. When the owner is fenced or leaves,
//! another incarnation becomes the owner.

use holdfast_proto::types::{FileKey, SessionId, VolumeId};
use imbl::OrdSet;

use super::path_quota::excess_path_bytes;
use super::wait::WaitNumber;
use crate::command::{FileLocation, IntentId, NodeIncarnation, OpenTerms, StagedFile};
use crate::outcome::{Duty, DutyKind};

/// A CREATE between its decision and the record of its storage step.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Intent {
    pub owner: NodeIncarnation,
    /// The first owner has ended. The new owner must check the storage for the intent marker.
    pub orphaned: bool,
    pub terms: OpenTerms,
    pub location: FileLocation,
    /// The file to overwrite; none: a new file.
    pub target: Option<FileKey>,
    pub directory: bool,
    /// The file that is to get the name, if its open is granted already.
    pub staged: Option<StagedFile>,
    /// Requests that wait for the intent, such as replays of the same CREATE.
    pub(crate) waiters: OrdSet<WaitNumber>,
}

impl Intent {
    /// Bytes of its location that count towards the path quota.
    pub(crate) fn excess_path_bytes(&self) -> u64 {
        excess_path_bytes(self.location.approximate_size())
    }

    /// The volume of the storage step.
    pub fn volume(&self) -> VolumeId {
        self.location.parent.volume
    }
}

/// A duty and the incarnation that carries it out.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct DutyRecord {
    pub owner: NodeIncarnation,
    pub duty: Duty,
    /// The session whose rename, link or CLOSE has begun the duty. A logon that replaces it waits for the duty.
    pub session: Option<SessionId>,
}

impl DutyRecord {
    /// The file that the duty is about.
    pub fn file(&self) -> FileKey {
        match &self.duty.kind {
            DutyKind::Delete { file, .. }
            | DutyKind::Rename { file, .. }
            | DutyKind::CheckEmpty { file, .. } => *file,
        }
    }

    /// The open file that loses its name to a rename, if any. The duty concerns this file, too.
    pub fn replaced_open_file(&self) -> Option<FileKey> {
        match &self.duty.kind {
            DutyKind::Rename { replace, hidden_location: Some(_), .. } => *replace,
            DutyKind::Rename { .. } | DutyKind::Delete { .. } | DutyKind::CheckEmpty { .. } => None,
        }
    }

    /// The locations whose names the duty reserves.
    pub fn locations(&self) -> Vec<&FileLocation> {
        self.duty.locations()
    }
}

/// What reserves a name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum NameHolder {
    Intent(IntentId),
    Duty(crate::command::DutyId),
}
