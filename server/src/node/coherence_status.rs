//! What administrators see of the tests between this node and other hosts.

use std::collections::BTreeMap;

use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;

/// The examinations that administrators wait for.
#[derive(Debug, Default)]
pub struct CoherenceStatus {
    activities: Mutex<BTreeMap<VolumeId, String>>,
}

impl CoherenceStatus {
    /// What the examination of a volume is doing; none if none runs.
    pub fn activity(&self, volume: VolumeId) -> Option<String> {
        self.activities.lock().get(&volume).cloned()
    }

    /// Shows the progress of an examination until the result is dropped.
    pub fn begin_examination(&self, volume: VolumeId) -> ProgressReport<'_> {
        ProgressReport { status: self, volume }
    }
}

/// The progress of one examination.
pub struct ProgressReport<'a> {
    status: &'a CoherenceStatus,
    volume: VolumeId,
}

impl ProgressReport<'_> {
    /// Records what the examination does next.
    pub fn set(&self, activity: &str) {
        self.status.activities.lock().insert(self.volume, activity.to_owned());
    }
}

impl Drop for ProgressReport<'_> {
    fn drop(&mut self) {
        self.status.activities.lock().remove(&self.volume);
    }
}
