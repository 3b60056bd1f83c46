//! Changes of snapshots and their schedules.

use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{SnapshotId, SnapshotOrigin};
use holdfast_cluster::state::{ClusterState, SnapshotRecord, SnapshotStatus};
use holdfast_node::snapshots;
use holdfast_proto::fsctl::srv_enumerate_snapshots::{parse_token, token};
use holdfast_proto::types::VolumeId;
use holdfast_system::duration::format_interval;
use serde::Deserialize;
use tonic::{Request, Status};

use super::progress::Outcome;
use super::{Attempt, Change, CommandLine, Progress};
use crate::AdminService;
use crate::pb::{self, admin_server::Admin, change_snapshots_request};

/// The time of a snapshot has whole seconds, and comes from the clock of another node after a failover.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
pub(in crate::console) struct SnapshotChange {
    volume: u64,
    action: SnapshotAction,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum SnapshotAction {
    Create,
    /// What is absent stays as it is.
    Annotate {
        name: String,
        note: Option<String>,
        kept: Option<bool>,
    },
    Delete {
        name: String,
    },
    /// With `keep` = 0, the schedule is removed.
    Schedule {
        interval_seconds: u64,
        keep: u32,
    },
}

#[async_trait]
impl Change for SnapshotChange {
    fn commands(&self) -> Vec<CommandLine> {
        let command = match &self.action {
            SnapshotAction::Create => CommandLine::new("snapshot create"),
            SnapshotAction::Annotate { name, note, kept } => CommandLine::new("snapshot set")
                .argument(name)
                .option("note", note)
                .flag("keep", *kept == Some(true))
                .flag("no-keep", *kept == Some(false)),
            SnapshotAction::Delete { name } => {
                CommandLine::new("snapshot delete").argument(name).flag("yes", true)
            }
            SnapshotAction::Schedule { interval_seconds, keep } => {
                CommandLine::new(if *keep == 0 {
                    "snapshot unschedule"
                } else {
                    "snapshot schedule"
                })
                .option("every", [format_interval(*interval_seconds)])
                .option("keep", (*keep > 0).then_some(keep))
            }
        };
        vec![command.volume(self.volume)]
    }

    async fn consequences(
        &self,
        _: &AdminService,
        state: &ClusterState,
    ) -> Result<Vec<String>, Status> {
        let volume = self.volume;
        let find = |name: &str| {
            self.record(state, name)
                .ok_or_else(|| Status::not_found(format!("there is no snapshot {name}")))
        };
        Ok(match &self.action {
            SnapshotAction::Create => vec![format!(
                "A snapshot of all shares of volume {volume} is taken. Clients see it as a previous version, and it stays until you delete it."
            )],
            SnapshotAction::Annotate { name, note, kept } => {
                find(name)?;
                let note =
                    note.as_ref().map(|note| format!("The note of {name} becomes \"{note}\"."));
                let kept = kept.map(|kept| match kept {
                    true => format!("{name} is kept: neither its schedule nor an administrator can delete it."),
                    false => format!("{name} is no longer kept. If its schedule has enough newer ones, it is deleted at once."),
                });
                note.into_iter().chain(kept).collect()
            }
            SnapshotAction::Delete { name } => {
                find(name)?;
                vec![format!(
                    "{name} is deleted permanently, with the previous versions that only it has."
                )]
            }
            SnapshotAction::Schedule { interval_seconds, keep } => {
                self.describe_schedule(state, *interval_seconds, *keep)
            }
        })
    }

    async fn carry_out(&self, service: &AdminService, _: &Attempt) -> Result<Progress, Status> {
        use change_snapshots_request::Change::{Annotate, Create, Delete, Schedule};
        let change = match &self.action {
            SnapshotAction::Create => Create(pb::Done {}),
            SnapshotAction::Annotate { name, note, kept } => Annotate(pb::SnapshotAnnotation {
                name: name.clone(),
                note: note.clone(),
                kept: *kept,
            }),
            SnapshotAction::Delete { name } => Delete(name.clone()),
            SnapshotAction::Schedule { interval_seconds, keep } => {
                Schedule(pb::SnapshotRetention { interval_seconds: *interval_seconds, keep: *keep })
            }
        };
        let request = pb::ChangeSnapshotsRequest { volume: self.volume, change: Some(change) };
        let created = service.change_snapshots(Request::new(request)).await?.into_inner().name;
        let state = service.local_state().unwrap_or_default();
        Ok(self.record(&state, &created).map_or_else(Progress::done, creation_progress))
    }

    async fn follow(
        &self,
        service: &AdminService,
        state: &ClusterState,
        attempt: &Attempt,
    ) -> Result<Progress, Status> {
        Ok(Progress::done_if(match &self.action {
            SnapshotAction::Create => {
                let age = Duration::from_millis(attempt.age_millis).saturating_add(CLOCK_TOLERANCE);
                // A FileTime counts units of 100 ns.
                let begun = u128::from(snapshots::now(&service.joined()?.node).0)
                    .saturating_sub(age.as_nanos() / 100);
                let is_new = |record: &&SnapshotRecord| {
                    record.id.volume.0 == self.volume
                        && record.origin == SnapshotOrigin::Manual
                        && u128::from(record.id.time.0) >= begun
                };
                let newest = state.snapshots().records.iter().rev().find(is_new);
                return Ok(newest.map_or(Progress::done_if(false), creation_progress));
            }
            SnapshotAction::Annotate { name, note, kept } => {
                self.record(state, name).is_some_and(|record| {
                    note.as_ref().is_none_or(|note| *note == record.note)
                        && kept.is_none_or(|kept| kept == record.kept)
                })
            }
            SnapshotAction::Delete { name } => self.record(state, name).is_none(),
            SnapshotAction::Schedule { interval_seconds, keep } => {
                let schedule = state.snapshots().schedule(VolumeId(self.volume), *interval_seconds);
                schedule.map_or(0, |schedule| schedule.keep) == *keep
            }
        }))
    }
}

impl SnapshotChange {
    fn record<'s>(&self, state: &'s ClusterState, name: &str) -> Option<&'s SnapshotRecord> {
        state
            .snapshots()
            .record(SnapshotId { volume: VolumeId(self.volume), time: parse_token(name)? })
    }

    fn describe_schedule(
        &self,
        state: &ClusterState,
        interval_seconds: u64,
        keep: u32,
    ) -> Vec<String> {
        let volume = self.volume;
        let interval = format_interval(interval_seconds);
        if keep == 0 {
            return vec![format!(
                "Volume {volume} no longer gets a snapshot every {interval}. The existing ones stay until you delete them."
            )];
        }
        let mut sentences = vec![format!(
            "Volume {volume} gets a snapshot every {interval}, and the newest {keep} are kept."
        )];
        let is_counted = |record: &&SnapshotRecord| {
            record.id.volume.0 == volume
                && record.origin == SnapshotOrigin::Schedule { interval_seconds }
                && !record.kept
        };
        let existing = state.snapshots().records.iter().filter(is_counted).count();
        if existing > keep as usize {
            sentences.push(format!(
                "Of its {existing} snapshots, the oldest {} are deleted permanently.",
                existing - keep as usize
            ));
        }
        sentences
    }
}

fn creation_progress(record: &SnapshotRecord) -> Progress {
    match record.status {
        SnapshotStatus::Ready => {
            let omissions = crate::snapshot_records::to_proto(record).describe_omissions();
            Progress {
                notes: vec![format!("The snapshot is {}.", token(record.id.time))],
                warnings: omissions
                    .iter()
                    .map(|omission| format!("The snapshot lacks files. {omission}"))
                    .collect(),
                ..Progress::done()
            }
        }
        SnapshotStatus::Creating { .. } => {
            Progress::new(Outcome::Running, "Waiting for the storage.")
        }
        SnapshotStatus::Obsolete | SnapshotStatus::Deleting { .. } => Progress::done_if(false),
    }
}
