//! The handlers of `holdfast snapshot`.

use std::sync::Arc;

use holdfast_cluster::command::{
    ClusterCommand, ShadowCopyStep, SnapshotId, SnapshotOrigin, SnapshotSchedule,
};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, ShadowCopySet, ShadowCopyStatus};
use holdfast_node::Node;
use holdfast_node::snapshots::{self, SnapshotFailure, schedules, shadow_copies};
use holdfast_proto::fsctl::srv_enumerate_snapshots::{parse_token, token};
use holdfast_proto::types::VolumeId;
use holdfast_system::duration::format_interval;
use holdfast_vfs::SnapshotAccess;
use tonic::Status;

use super::AdminService;
use crate::audit::AdminAction;
use crate::forwarding::on_server;
use crate::pb::forwarded_request::Kind;
use crate::pb::{self, change_snapshots_request::Change};
use crate::refusals::{refusal_status, submit_error_status};
use crate::snapshot_records;

impl AdminService {
    pub(super) async fn carry_out_snapshot_change(
        &self,
        request: pb::ChangeSnapshotsRequest,
    ) -> Result<pb::ChangeSnapshotsReply, Status> {
        self.catch_up().await?;
        let node = &self.joined()?.node;
        let volume = VolumeId(request.volume);
        match request.change.ok_or_else(|| {
            Status::invalid_argument("this node does not know that change: update it")
        })? {
            Change::Create(_) => {
                let action = AdminAction::new("create snapshot", format!("volume {}", volume.0));
                let snapshot = self.audited(action, create(self, volume)).await?;
                return Ok(pb::ChangeSnapshotsReply { name: snapshot.name });
            }
            Change::Delete(name) => {
                let snapshot = reference_to(parse_id(volume, &name)?);
                let action = AdminAction::new("delete snapshot", name)
                    .target(format!("volume {}", volume.0));
                self.audited(action, delete(self, snapshot)).await?;
            }
            Change::Annotate(pb::SnapshotAnnotation { name, note, kept }) => {
                let id = parse_id(volume, &name)?;
                let changes = [
                    note.as_ref().map(|note| format!("note {note:?}")),
                    kept.map(|kept| format!("keep {kept}")),
                ];
                let action = AdminAction::new("change snapshot", name)
                    .target(format!("volume {}", volume.0))
                    .change(changes.into_iter().flatten().collect::<Vec<_>>().join(", "));
                let annotation = async {
                    let result = snapshots::annotate(node, id, note, kept).await;
                    result.map_err(|failure| failure_status(failure, &subject_of(id)))
                };
                self.audited(action, annotation).await?;
            }
            Change::Schedule(pb::SnapshotRetention { interval_seconds, keep }) => {
                let command = ClusterCommand::SetSnapshotSchedule {
                    schedule: SnapshotSchedule { volume, interval_seconds, keep },
                };
                try_storage(self, std::slice::from_ref(&command)).await?;
                let subject = format!(
                    "schedule of volume {} for every {}",
                    volume.0,
                    format_interval(interval_seconds)
                );
                self.submit(command, &subject).await?;
            }
            Change::DeleteSet(id) => {
                let set = id.parse().map_err(|_| {
                    Status::invalid_argument("name the set as `holdfast snapshot list-sets` does")
                })?;
                let deletion = async {
                    let result = shadow_copies::delete(node, set, ShadowCopyStep::Abort).await;
                    result.map_err(|failure| {
                        failure_status(failure, &format!("shadow copy set {set}"))
                    })
                };
                self.audited(AdminAction::new("delete shadow copy set", id), deletion).await?;
            }
        }
        Ok(pb::ChangeSnapshotsReply::default())
    }
}

/// Creates and deletes a snapshot for each new schedule among `commands`. Nothing else shows that the storage permits both.
pub(super) async fn try_storage(
    service: &AdminService,
    commands: &[ClusterCommand],
) -> Result<(), Status> {
    for command in commands {
        if let ClusterCommand::SetSnapshotSchedule { schedule } = command
            && schedule.keep > 0
            && service
                .joined()?
                .cluster
                .state()
                .snapshots()
                .schedule(schedule.volume, schedule.interval_seconds)
                .is_none()
        {
            delete(service, create(service, schedule.volume).await?).await?;
        }
    }
    Ok(())
}

async fn create(service: &AdminService, volume: VolumeId) -> Result<pb::Snapshot, Status> {
    on_server(service, volume, Kind::CreateSnapshot(volume.0)).await
}

async fn delete(service: &AdminService, snapshot: pb::Snapshot) -> Result<pb::Done, Status> {
    on_server(service, VolumeId(snapshot.volume), Kind::DeleteSnapshot(snapshot)).await
}

/// Only the volume and the name.
fn reference_to(id: SnapshotId) -> pb::Snapshot {
    pb::Snapshot { volume: id.volume.0, name: token(id.time), ..pb::Snapshot::default() }
}

pub(crate) async fn create_here(
    node: &Arc<Node>,
    volume: VolumeId,
) -> Result<pb::Snapshot, Status> {
    let result =
        snapshots::create(node, volume, SnapshotOrigin::Manual, SnapshotAccess::ReadOnly).await;
    result
        .map(reference_to)
        .map_err(|failure| failure_status(failure, &format!("snapshot of volume {}", volume.0)))
}

pub(crate) async fn delete_here(
    node: &Arc<Node>,
    snapshot: &pb::Snapshot,
) -> Result<pb::Done, Status> {
    let id = parse_id(VolumeId(snapshot.volume), &snapshot.name)?;
    snapshots::delete(node, id).await.map(|()| pb::Done {}).map_err(|failure| {
        let is_kept = node.cluster.state().snapshots().record(id).is_some_and(|record| record.kept);
        match is_kept {
            true => Status::failed_precondition(format!(
                "{} is kept: first run `holdfast snapshot set {} --volume {} --no-keep`",
                subject_of(id),
                token(id.time),
                id.volume.0
            )),
            false => failure_status(failure, &subject_of(id)),
        }
    })
}

fn parse_id(volume: VolumeId, name: &str) -> Result<SnapshotId, Status> {
    let time = parse_token(name).ok_or_else(|| {
        Status::invalid_argument("name the snapshot as `holdfast snapshot list` does")
    })?;
    Ok(SnapshotId { volume, time })
}

fn subject_of(id: SnapshotId) -> String {
    format!("snapshot {} of volume {}", token(id.time), id.volume.0)
}

fn failure_status(failure: SnapshotFailure, subject: &str) -> Status {
    match failure {
        SnapshotFailure::Refused(CommandRefusal::InUse) => Status::failed_precondition(format!(
            "{subject} is being created or deleted, or belongs to a backup: see `holdfast snapshot list-sets`"
        )),
        SnapshotFailure::Refused(refusal) => refusal_status(refusal, subject),
        SnapshotFailure::Submit(error) => submit_error_status(error),
        SnapshotFailure::VolumeNotServed | SnapshotFailure::Storage(_) => {
            Status::failed_precondition(format!("{subject}: {failure}"))
        }
    }
}

pub(super) fn list(node: &Node) -> pb::SnapshotList {
    let state = node.cluster.state();
    let catalog = state.snapshots();
    let schedules = catalog.schedules.iter().map(|schedule| pb::SnapshotSchedule {
        volume: schedule.volume.0,
        interval_seconds: schedule.interval_seconds,
        keep: schedule.keep,
        due: schedules::is_due(&state, schedule, snapshots::now(node)),
    });
    pb::SnapshotList {
        snapshots: catalog.records.iter().map(snapshot_records::to_proto).collect(),
        schedules: schedules.collect(),
        sets: catalog.sets.iter().map(|set| set_to_proto(&state, set)).collect(),
    }
}

fn set_to_proto(state: &ClusterState, set: &ShadowCopySet) -> pb::ShadowCopySet {
    let status = match set.status {
        ShadowCopyStatus::ContextSet | ShadowCopyStatus::Started => "started",
        ShadowCopyStatus::Added => "added",
        ShadowCopyStatus::Committed => "committed",
        ShadowCopyStatus::Exposed => "exposed",
        ShadowCopyStatus::Recovered => "recovered",
    };
    let shares = set
        .copies
        .iter()
        .filter_map(|copy| state.share(state.snapshots().share_of(copy.id).unwrap_or(copy.share)));
    pb::ShadowCopySet {
        id: set.id.to_string(),
        client: set.client.clone(),
        status: status.to_owned(),
        shares: shares.map(|share| share.settings.name.clone()).collect(),
    }
}
