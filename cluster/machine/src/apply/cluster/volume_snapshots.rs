//! Schedules of snapshots, and which node creates or deletes each snapshot.

use std::sync::Arc;

use crate::apply::*;
use crate::command::{
    SnapshotId, SnapshotOmissions, SnapshotOrigin, SnapshotSchedule, SnapshotStep,
};
use crate::state::{SnapshotCatalog, SnapshotRecord, SnapshotStatus, SnapshotWorker, limits};

impl StateTransition<'_> {
    pub(super) fn catalog_mut(&mut self) -> Result<&mut SnapshotCatalog, CommandRefusal> {
        Ok(Arc::make_mut(&mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.snapshots))
    }

    pub(in crate::apply) fn set_snapshot_schedule(
        &mut self,
        schedule: SnapshotSchedule,
    ) -> CommandResult {
        if schedule.interval_seconds == 0 {
            return Err(CommandRefusal::InvalidParameter);
        }
        let key = |schedule: &SnapshotSchedule| (schedule.volume, schedule.interval_seconds);
        let mut schedules = self.state.snapshots().schedules.clone();
        match schedules.binary_search_by_key(&key(&schedule), key) {
            Ok(index) => schedules[index] = schedule,
            Err(_) if schedule.keep == 0 => return Err(CommandRefusal::NotFound),
            Err(index) => schedules.insert(index, schedule),
        }
        schedules.retain(|schedule| schedule.keep > 0);
        let retained: u64 = schedules.iter().map(|schedule| u64::from(schedule.keep)).sum();
        if schedules.len() > limits::SNAPSHOT_SCHEDULES
            || retained > limits::SCHEDULED_SNAPSHOTS as u64
        {
            return Err(CommandRefusal::InsufficientResources);
        }
        self.catalog_mut()?.schedules = schedules;
        Ok(Outcome::Done)
    }

    /// A worker repeats a step whose outcome it has not received, so each step may be applied twice.
    pub(in crate::apply) fn change_snapshot(
        &mut self,
        id: SnapshotId,
        attempt: u64,
        step: &SnapshotStep,
    ) -> CommandResult {
        if !step.is_valid() {
            return Err(CommandRefusal::InvalidParameter);
        }
        let worker = SnapshotWorker { incarnation: self.submitter(), attempt };
        let index = self.state.snapshots().records.iter().position(|record| record.id == id);
        match (index, step) {
            (Some(index), _) => self.advance_snapshot(index, worker, step),
            (None, SnapshotStep::BeginCreation { origin, root }) => {
                self.add_snapshot(SnapshotRecord {
                    id,
                    origin: *origin,
                    root: root.clone(),
                    status: SnapshotStatus::Creating { worker },
                    note: String::new(),
                    kept: false,
                    omissions: SnapshotOmissions::default(),
                })
            }
            (None, SnapshotStep::Forget | SnapshotStep::MarkObsolete) => Ok(Outcome::Done),
            (None, _) => Err(CommandRefusal::NotFound),
        }
    }

    fn advance_snapshot(
        &mut self,
        index: usize,
        worker: SnapshotWorker,
        step: &SnapshotStep,
    ) -> CommandResult {
        let catalog = self.state.snapshots();
        let record = &catalog.records[index];
        let is_worker = record.worker() == Some(worker);
        let is_ready = record.status == SnapshotStatus::Ready;
        let status = match step {
            SnapshotStep::BeginCreation { .. }
            | SnapshotStep::BeginDeletion
            | SnapshotStep::BeginCleanup
                if is_worker =>
            {
                record.status
            }
            SnapshotStep::BeginCreation { .. } => return Err(CommandRefusal::Exists),
            SnapshotStep::BeginDeletion
                if is_ready && !record.kept && !catalog.is_in_use(record) =>
            {
                SnapshotStatus::Deleting { worker }
            }
            SnapshotStep::BeginDeletion | SnapshotStep::BeginCleanup => {
                if !self.state.obsolete_snapshots().contains(&record.id) {
                    return Err(CommandRefusal::InUse);
                }
                SnapshotStatus::Deleting { worker }
            }
            SnapshotStep::MarkReady if is_worker || is_ready => SnapshotStatus::Ready,
            SnapshotStep::MarkReady => return Err(CommandRefusal::NotFound),
            SnapshotStep::MarkObsolete | SnapshotStep::Forget if !is_worker => record.status,
            SnapshotStep::MarkObsolete => SnapshotStatus::Obsolete,
            SnapshotStep::Forget => {
                self.catalog_mut()?.records.remove(index);
                return Ok(Outcome::Done);
            }
            SnapshotStep::RecordOmissions { omissions } if is_worker => {
                self.catalog_mut()?.records[index].omissions = omissions.clone();
                return Ok(Outcome::Done);
            }
            SnapshotStep::RecordOmissions { .. } => return Err(CommandRefusal::NotFound),
            SnapshotStep::Annotate { note, kept } if is_ready => {
                let record = &mut self.catalog_mut()?.records[index];
                record.kept = kept.unwrap_or(record.kept);
                if let Some(note) = note {
                    record.note = note.clone();
                }
                return Ok(Outcome::Done);
            }
            SnapshotStep::Annotate { .. } => return Err(CommandRefusal::InUse),
        };
        self.catalog_mut()?.records[index].status = status;
        Ok(Outcome::Done)
    }

    fn add_snapshot(&mut self, record: SnapshotRecord) -> CommandResult {
        let catalog = self.state.snapshots();
        if record.root.len() > limits::TEXT_BYTES {
            return Err(CommandRefusal::InvalidParameter);
        }
        if let SnapshotOrigin::Schedule { interval_seconds } = record.origin {
            let schedule = catalog.schedule(record.id.volume, interval_seconds);
            if !schedule
                .is_some_and(|schedule| self.state.is_snapshot_due(schedule, record.id.time))
            {
                return Err(CommandRefusal::InUse);
            }
        }
        if catalog.records.len() >= limits::SNAPSHOTS {
            return Err(CommandRefusal::InsufficientResources);
        }
        self.catalog_mut()?.records.push(record);
        Ok(Outcome::Done)
    }
}
