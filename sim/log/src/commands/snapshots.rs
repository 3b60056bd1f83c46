//! Draws commands about the snapshots of volumes, and the counting of days, with clocks that jump in both directions.

use holdfast_cluster::command::{
    ClusterCommand, Command, SnapshotId, SnapshotOmission, SnapshotOmissions, SnapshotOrigin,
    SnapshotSchedule, SnapshotStep,
};
use holdfast_cluster::state::{SnapshotStatus, limits};
use holdfast_proto::types::FileTime;

use super::CommandSource;
use crate::random::RandomChoice;

const INTERVAL_SECONDS: u64 = 4;

pub fn change(source: &mut CommandSource<'_>) -> Option<Command> {
    let volume = source.volume();
    let mut snapshot =
        SnapshotId { volume, time: FileTime::from_unix(source.random.i64(0..24), 0) };
    let step = match source.random.u8(..16) {
        0 => return Some(ClusterCommand::CountDay { day: source.random.u32(..6) }.into()),
        1..3 => {
            let keep = source.random.u32(..3);
            let schedule = SnapshotSchedule { volume, interval_seconds: INTERVAL_SECONDS, keep };
            return Some(ClusterCommand::SetSnapshotSchedule { schedule }.into());
        }
        3..7 => {
            let scheduled = SnapshotOrigin::Schedule { interval_seconds: INTERVAL_SECONDS };
            let origin = source.vary(scheduled, 20, &[SnapshotOrigin::Manual]);
            SnapshotStep::BeginCreation { origin, root: "snapshot".to_owned() }
        }
        _ => {
            let record = source.any_of(source.view.snapshots().records.iter())?;
            snapshot = source.vary(record.id, 5, &[snapshot]);
            next_step(source, record.status)
        }
    };
    let attempt = source.vary(1, 5, &[2]);
    Some(ClusterCommand::ChangeSnapshot { snapshot, attempt, step }.into())
}

fn next_step(source: &mut CommandSource<'_>, status: SnapshotStatus) -> SnapshotStep {
    match (status, source.random.u8(..12)) {
        (SnapshotStatus::Creating { .. }, 0..7) => SnapshotStep::MarkReady,
        (SnapshotStatus::Deleting { .. }, 0..7) => SnapshotStep::Forget,
        (_, 0..2) => SnapshotStep::BeginCleanup,
        (_, 2) => SnapshotStep::BeginDeletion,
        (_, 3..9) => SnapshotStep::Annotate {
            note: source.percent(50).then(|| text(source)),
            kept: source.pick(&[None, Some(true), Some(false)]),
        },
        (_, 9) => SnapshotStep::MarkObsolete,
        _ => {
            let omission = SnapshotOmission { path: text(source), reason: text(source) };
            let named =
                source.vary(1, 20, &[limits::SNAPSHOT_OMISSIONS, limits::SNAPSHOT_OMISSIONS + 1]);
            let count = source.vary(named, 20, &[0, 100]) as u32;
            let omissions = SnapshotOmissions { first: vec![omission; named], count };
            SnapshotStep::RecordOmissions { omissions }
        }
    }
}

fn text(source: &mut CommandSource<'_>) -> String {
    let length =
        source.vary(1, 25, &[0, limits::SNAPSHOT_TEXT_BYTES, limits::SNAPSHOT_TEXT_BYTES + 1]);
    source.vary("x", 10, &["\n"]).repeat(length)
}
