//! Which snapshots of volumes may be taken and deleted, what their records say, and the counting of days.

use anyhow::{Result, ensure};
use holdfast_cluster::command::{
    ClusterCommand, Command, SnapshotId, SnapshotOrigin, SnapshotStep,
};
use holdfast_cluster::outcome::CommandRefusal::{Exists, InUse, InvalidParameter, NotFound};
use holdfast_cluster::state::{
    ClusterState, SnapshotRecord, SnapshotStatus, SnapshotWorker, limits,
};

use super::{LogTransition, Obstacles};
use crate::since;

const TICKS_PER_SECOND: u64 = 10_000_000;

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    let (id, attempt, change) = match step.command() {
        Command::Cluster(ClusterCommand::SetSnapshotSchedule { schedule }) => {
            let existing = state.snapshots().schedule(schedule.volume, schedule.interval_seconds);
            return obstacles.add_if(schedule.keep == 0 && existing.is_none(), NotFound);
        }
        Command::Cluster(ClusterCommand::ChangeSnapshot { snapshot, attempt, step }) => {
            (*snapshot, *attempt, step)
        }
        _ => return,
    };
    obstacles.add_if(exceeds_limits(change), InvalidParameter);
    let Some(record) = state.snapshots().record(id) else {
        return match change {
            SnapshotStep::BeginCreation { origin, .. } => {
                obstacles.add_if(!is_wanted(step, id, *origin), InUse)
            }
            SnapshotStep::Forget | SnapshotStep::MarkObsolete => {}
            _ => obstacles.add_if(true, NotFound),
        };
    };
    let is_worker =
        record.worker() == Some(SnapshotWorker { incarnation: step.submitter(), attempt });
    let is_ready = record.status == SnapshotStatus::Ready;
    let may_clean_up = is_worker || is_obsolete(state, record);
    match change {
        SnapshotStep::BeginCreation { .. } => obstacles.add_if(!is_worker, Exists),
        SnapshotStep::BeginDeletion => {
            obstacles.add_if(!may_clean_up && (!is_ready || record.kept), InUse)
        }
        SnapshotStep::BeginCleanup => obstacles.add_if(!may_clean_up, InUse),
        SnapshotStep::MarkReady => obstacles.add_if(!is_worker && !is_ready, NotFound),
        SnapshotStep::RecordOmissions { .. } => obstacles.add_if(!is_worker, NotFound),
        SnapshotStep::Annotate { .. } => obstacles.add_if(!is_ready, InUse),
        SnapshotStep::MarkObsolete | SnapshotStep::Forget => {}
    }
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    for old in &step.before.snapshots().records {
        let Some(new) = step.after.snapshots().record(old.id) else {
            ensure!(!old.kept, "the kept snapshot {:?} is gone", old.id);
            continue;
        };
        let mut expected = SnapshotRecord { status: new.status, ..old.clone() };
        match step.successful_command() {
            Some(Command::Cluster(ClusterCommand::ChangeSnapshot { snapshot, step, .. }))
                if *snapshot == old.id =>
            {
                match step.clone() {
                    SnapshotStep::Annotate { note, kept } => {
                        expected.note = note.unwrap_or(expected.note);
                        expected.kept = kept.unwrap_or(expected.kept);
                    }
                    SnapshotStep::RecordOmissions { omissions } => expected.omissions = omissions,
                    _ => {}
                }
            }
            _ => expected.status = old.status,
        }
        ensure!(*new == expected, "{new:?} is not {expected:?}");
        ensure!(!new.kept || new.status == SnapshotStatus::Ready, "{new:?} is being deleted");
    }
    if let Some(Command::Cluster(ClusterCommand::CountDay { day })) = step.successful_command() {
        let age_in = |state: &ClusterState| state.cluster()?.days_counted_after(*day);
        ensure!(age_in(step.after) == age_in(step.before).or(Some(0)), "day {day} is miscounted");
    }
    Ok(())
}

fn exceeds_limits(change: &SnapshotStep) -> bool {
    let is_long = |text: &String| text.len() > limits::SNAPSHOT_TEXT_BYTES;
    match change {
        SnapshotStep::Annotate { note: Some(note), .. } => is_long(note) || note.contains('\n'),
        SnapshotStep::RecordOmissions { omissions } => {
            omissions.first.len() > limits::SNAPSHOT_OMISSIONS
                || omissions.first.len() > omissions.count as usize
                || omissions
                    .first
                    .iter()
                    .any(|named| is_long(&named.path) || is_long(&named.reason))
        }
        _ => false,
    }
}

/// A schedule takes a snapshot unless its last one is of the same interval.
fn is_wanted(step: &LogTransition<'_>, id: SnapshotId, origin: SnapshotOrigin) -> bool {
    let SnapshotOrigin::Schedule { interval_seconds } = origin else { return true };
    let state = step.before;
    let interval_of = |id: SnapshotId| id.time.0 / TICKS_PER_SECOND / interval_seconds;
    let is_usable = |record: &&SnapshotRecord| match record.status {
        SnapshotStatus::Creating { worker } => state.is_current(worker.incarnation),
        status => status == SnapshotStatus::Ready,
    };
    let records = state.snapshots().records.iter().filter(is_usable);
    let own = records.filter(|record| record.id.volume == id.volume && record.origin == origin);
    let taken: Vec<u64> = own.map(|record| interval_of(record.id)).collect();
    let current = interval_of(id);
    let is_served = match step.has_version(since::LAST_SNAPSHOT_DECIDES) {
        true => taken.last() == Some(&current),
        false => taken.contains(&current) || taken.contains(&(current + 1)),
    };
    state.snapshots().schedule(id.volume, interval_seconds).is_some() && !is_served
}

/// Retention goes by the order of the log, never by the times of snapshots.
fn is_obsolete(state: &ClusterState, record: &SnapshotRecord) -> bool {
    let catalog = state.snapshots();
    match (record.status, record.origin, record.worker()) {
        (_, _, Some(worker)) => !state.is_current(worker.incarnation),
        (SnapshotStatus::Ready, SnapshotOrigin::Schedule { interval_seconds }, _) => {
            let later = catalog.records.iter().rev().take_while(|other| other.id != record.id);
            let successors = later.filter(|other| {
                (other.id.volume, other.origin, other.status, other.kept)
                    == (record.id.volume, record.origin, SnapshotStatus::Ready, false)
            });
            let schedule = catalog.schedule(record.id.volume, interval_seconds);
            !record.kept
                && schedule.is_some_and(|schedule| successors.count() >= schedule.keep as usize)
        }
        (status, ..) => status == SnapshotStatus::Obsolete,
    }
}
