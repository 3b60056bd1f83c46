//! The steps for the schedules of snapshots.

use holdfast_cluster::command::{ClusterCommand, SnapshotSchedule};
use holdfast_proto::types::VolumeId;
use holdfast_system::duration::{format_interval, parse_interval};

use super::{PlanBuilder, PlanStep};

impl PlanBuilder<'_> {
    pub(super) fn plan_schedules(&mut self) {
        let catalog = self.before.snapshots();
        let mut unlisted = catalog.schedules.clone();
        for (index, section) in self.file.schedules.iter().enumerate() {
            let mut item = self.item("schedule".to_owned(), "snapshot_schedule", index);
            let interval = self.check(&item, "every", parse_interval(&section.every));
            let keep = self.check(
                &item,
                "keep",
                Some(section.keep).filter(|keep| *keep > 0).ok_or("keep at least 1 snapshot"),
            );
            let (Some(interval_seconds), Some(keep)) = (interval, keep) else { continue };
            let schedule =
                SnapshotSchedule { volume: VolumeId(section.volume), interval_seconds, keep };
            let existing = catalog.schedule(schedule.volume, interval_seconds);
            unlisted.retain(|other| Some(other) != existing);
            item.subject = subject(&schedule);
            self.add_step(PlanStep {
                item,
                kind: self.compare(existing, |existing| *existing == schedule),
                commands: vec![ClusterCommand::SetSnapshotSchedule { schedule }],
                details: vec![format!(
                    "keep: {} -> {keep}",
                    existing.map_or(0, |existing| existing.keep)
                )],
            });
        }
        let missing = unlisted.into_iter().map(|schedule| {
            (
                subject(&schedule),
                ClusterCommand::SetSnapshotSchedule {
                    schedule: SnapshotSchedule { keep: 0, ..schedule },
                },
            )
        });
        self.plan_missing(missing.collect());
    }
}

fn subject(schedule: &SnapshotSchedule) -> String {
    format!(
        "schedule of volume {} for every {}",
        schedule.volume.0,
        format_interval(schedule.interval_seconds)
    )
}
