//! Compares the snapshots of schedules with this node's clock.

use std::time::Duration;

use holdfast_cluster::command::SnapshotSchedule;
use holdfast_cluster::state::{ClusterState, SnapshotRecord};
use holdfast_proto::types::FileTime;
use holdfast_system::schedule::age;

/// The snapshot before the last one counts, too, because nodes whose clocks disagree take turns.
const RECENT_SNAPSHOTS: usize = 2;

/// True if the schedule needs a snapshot. One by a clock that is slightly ahead serves the current interval as well.
pub fn is_due(state: &ClusterState, schedule: &SnapshotSchedule, now: FileTime) -> bool {
    let is_slightly_ahead = |last: &SnapshotRecord| last.id.time > now && !is_in_future(last, now);
    state.is_snapshot_due(schedule, now)
        && !state.scheduled_snapshots(schedule).next().is_some_and(is_slightly_ahead)
}

/// For each schedule, a recent snapshot which shows that a clock is or was wrong.
pub fn future_snapshots(
    state: &ClusterState,
    now: FileTime,
) -> impl Iterator<Item = &SnapshotRecord> {
    state.snapshots().schedules.iter().filter_map(move |schedule| {
        let mut recent = state.scheduled_snapshots(schedule).take(RECENT_SNAPSHOTS);
        recent.find(|record| is_in_future(record, now))
    })
}

fn is_in_future(record: &SnapshotRecord, now: FileTime) -> bool {
    let since_1601 = |time: FileTime| Duration::from_micros(time.0 / 10);
    age(since_1601(record.id.time), since_1601(now)).is_none()
}
