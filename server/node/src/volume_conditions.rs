//! What administrators should know about volumes that are served nevertheless: their free space, and failing snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proto::types::VolumeId;
use holdfast_vfs::VolumeStatistics;
use parking_lot::Mutex;

/// An older measurement says nothing about the free space.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(60);

/// The condition of one volume.
#[derive(Clone, Default, Debug)]
pub struct VolumeCondition {
    /// None without a recent measurement.
    pub space: Option<VolumeStatistics>,
    /// Why scheduled snapshots cannot be created or deleted.
    pub snapshot_failure: Option<String>,
}

/// The conditions of a node's volumes. Times are on the boot clock.
#[derive(Default, Debug)]
pub struct VolumeConditions {
    measurements: Mutex<BTreeMap<VolumeId, (VolumeStatistics, Duration)>>,
    snapshot_failures: Mutex<BTreeMap<VolumeId, String>>,
}

impl VolumeConditions {
    pub fn record_space(&self, volume: VolumeId, space: VolumeStatistics, now: Duration) {
        self.measurements.lock().insert(volume, (space, now));
    }

    /// Records why snapshots fail, or with `None` that they do not.
    pub fn set_snapshot_failure(&self, volume: VolumeId, failure: Option<String>) {
        let mut failures = self.snapshot_failures.lock();
        match failure {
            Some(failure) => failures.insert(volume, failure),
            None => failures.remove(&volume),
        };
    }

    pub fn get(&self, volume: VolumeId, now: Duration) -> VolumeCondition {
        let measurement = self.measurements.lock().get(&volume).copied();
        let recent = measurement.filter(|(_, time)| now <= *time + MEASUREMENT_AGE_MAX);
        VolumeCondition {
            space: recent.map(|(space, _)| space),
            snapshot_failure: self.snapshot_failures.lock().get(&volume).cloned(),
        }
    }
}
