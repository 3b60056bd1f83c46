//! Storage steps that are under way: intents of CREATEs that create or overwrite, and duties.
//!
//! Each reserves the names that it touches, and has an owner that finishes it. When the owner is fenced or leaves,
//! another incarnation becomes the owner.

use holdfast_proto::types::{FileKey, Incarnation, NodeId, SessionId, VolumeId};
use imbl::OrdSet;

use super::path_quota::excess_path_bytes;
use super::wait::WaitNumber;
use super::{ClusterState, NodeStatus};
use crate::command::{
    FileLocation, IntentId, NodeIncarnation, OpenTerms, StagedFile, VolumeTrouble,
};
use crate::outcome::{Duty, DutyKind};

/// The owner of a duty that begins while no node serves its moving volume.
const NO_OWNER: NodeIncarnation = NodeIncarnation { node: NodeId(0), number: Incarnation(0) };

impl ClusterState {
    /// The owner of a duty that no client's request begins: `submitter` if it can use the volume, or else its successor.
    pub(crate) fn default_duty_owner(
        &self,
        submitter: NodeIncarnation,
        volume: VolumeId,
    ) -> NodeIncarnation {
        match self.moving_volume(volume) {
            Some(_) => self.step_successor(volume).unwrap_or(NO_OWNER),
            None if self.is_active(submitter) => submitter,
            None => self.step_successor(volume).unwrap_or(submitter),
        }
    }

    /// The incarnation that must take a storage step over from `owner` now, if any.
    pub(crate) fn next_step_owner(
        &self,
        owner: NodeIncarnation,
        volume: VolumeId,
    ) -> Option<NodeIncarnation> {
        let is_orphaned = owner == NO_OWNER || self.is_fenced_on(owner, volume);
        is_orphaned.then(|| self.step_successor(volume))?
    }

    /// The incarnation that takes over storage steps. On a moving volume that is its server. Otherwise it is the live node
    /// with the lowest id, else a suspected one. Among those, nodes that reach all of their storage come first.
    fn step_successor(&self, volume: VolumeId) -> Option<NodeIncarnation> {
        if self.moving_volume(volume).is_some() {
            return self.volume_server(volume);
        }
        let candidates =
            self.nodes().filter(|(_, record)| !record.has_ended() && !record.is_partially_fenced());
        let best = candidates.min_by_key(|(_, record)| {
            let has_outage = record.volume_troubles.iter().any(VolumeTrouble::is_outage);
            (record.status != NodeStatus::Live, has_outage)
        });
        best.map(|(node, record)| record.node_incarnation(node))
    }
}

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
            DutyKind::Restore { step } => step.file,
        }
    }

    /// The open file that loses its name to a rename, or the file that a restore displaces. The duty concerns this file, too.
    pub fn replaced_open_file(&self) -> Option<FileKey> {
        match &self.duty.kind {
            DutyKind::Rename { replace, hidden_location: Some(_), .. } => *replace,
            DutyKind::Restore { step } => step.displaced_file(),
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

impl super::ClusterState {
    /// True until the intent or duty has ended.
    pub fn has_storage_step(&self, step: NameHolder) -> bool {
        match step {
            NameHolder::Intent(id) => self.intent(id).is_some(),
            NameHolder::Duty(id) => self.duty(id).is_some(),
        }
    }
}
