//! What administrators should know about volumes that are served nevertheless: their free space, and failing snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proto::types::VolumeId;
use holdfast_vfs::VolumeStatistics;
use parking_lot::Mutex;

/// An older measurement says nothing about the free space.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(60);
/// Scheduled work on snapshots that lasts longer is reported, and goes on.
const SNAPSHOT_PASS_MAX: Duration = Duration::from_secs(60);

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
    /// When the running pass over each volume's schedules has begun.
    snapshot_passes: Mutex<BTreeMap<VolumeId, Duration>>,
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

    /// Records when a pass over the schedules has begun, or with `None` that it has ended.
    pub fn set_snapshot_pass(&self, volume: VolumeId, started_at: Option<Duration>) {
        let mut passes = self.snapshot_passes.lock();
        match started_at {
            Some(time) => passes.insert(volume, time),
            None => passes.remove(&volume),
        };
    }

    fn overdue_snapshot(&self, volume: VolumeId, now: Duration) -> Option<String> {
        let started_at = *self.snapshot_passes.lock().get(&volume)?;
        (now > started_at + SNAPSHOT_PASS_MAX).then(|| {
            "a snapshot is overdue, because the storage or the snapshot command has not answered for a minute".to_owned()
        })
    }

    pub fn get(&self, volume: VolumeId, now: Duration) -> VolumeCondition {
        let measurement = self.measurements.lock().get(&volume).copied();
        let recent = measurement.filter(|(_, time)| now <= *time + MEASUREMENT_AGE_MAX);
        let failure = self.snapshot_failures.lock().get(&volume).cloned();
        VolumeCondition {
            space: recent.map(|(space, _)| space),
            snapshot_failure: failure.or_else(|| self.overdue_snapshot(volume, now)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_hangs_is_reported_until_it_ends() {
        let conditions = VolumeConditions::default();
        let failure_at = |now| conditions.get(VolumeId(1), now).snapshot_failure;
        conditions.set_snapshot_pass(VolumeId(1), Some(Duration::ZERO));
        assert_eq!(failure_at(SNAPSHOT_PASS_MAX), None);
        assert!(failure_at(2 * SNAPSHOT_PASS_MAX).unwrap().contains("overdue"));
        conditions.set_snapshot_pass(VolumeId(1), None);
        assert_eq!(failure_at(2 * SNAPSHOT_PASS_MAX), None);
    }
}
