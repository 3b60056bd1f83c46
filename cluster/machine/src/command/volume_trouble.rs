//! What a node reports about a volume that it cannot serve.

use holdfast_proto::types::VolumeId;

/// A volume that a node cannot serve at the moment.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct VolumeTrouble {
    pub volume: VolumeId,
    pub kind: VolumeTroubleKind,
    /// The cause, for administrators.
    pub reason: String,
}

/// Why a node cannot serve a volume.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum VolumeTroubleKind {
    /// The storage does not answer. Calls are in flight, and may still be carried out.
    Stalled,
    /// The storage is not mounted, or its mount is dead.
    Missing,
    /// The storage works, but must not be served through this node.
    Withheld,
}

impl VolumeTrouble {
    /// True if the node does not reach the storage.
    pub fn is_outage(&self) -> bool {
        self.kind != VolumeTroubleKind::Withheld
    }
}
