//! What protects each volume: its snapshots, its backup, its scrubs and its mirror.

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::state::ClusterState;
use serde_json::{Value, json};
use tonic::{Request, Status};

use super::overview::{advice_about, volume_ids};
use crate::AdminService;
use crate::health::{self, Problem, Topic};
use crate::pb::{self, admin_server::Admin};

async fn list_snapshots(service: &AdminService) -> Result<pb::SnapshotList, Status> {
    Ok(service.list_snapshots(Request::new(pb::ListSnapshotsRequest {})).await?.into_inner())
}

pub(super) async fn snapshots(service: &AdminService) -> Result<Value, Status> {
    let pb::SnapshotList { snapshots, schedules, .. } = list_snapshots(service).await?;
    let shares = super::shares::all_shares(service).await?;
    let shares = Vec::from_iter(
        shares.iter().map(|share| json!({ "name": share.name, "volume": share.volume })),
    );
    Ok(json!({ "snapshots": snapshots, "schedules": schedules, "shares": shares }))
}

pub(super) async fn volumes(service: &AdminService, state: &ClusterState) -> Result<Value, Status> {
    let status = super::status(service).await?;
    let list = list_snapshots(service).await?;
    let verdict = health::assess(&status, HostClock.wall());
    let problems: Vec<&Problem> = verdict.problems.iter().collect();
    let about = |topic: Topic| advice_about(&problems, |other| *other == topic);
    let scrubs = status.scrubs();
    let describe = |volume: u64| {
        let ready = list
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.volume == volume && snapshot.status == "ready");
        let schedules = list.schedules.iter().filter(|schedule| schedule.volume == volume);
        let backup =
            status.latest_backups().find(|backup| backup.volume == volume && backup.is_scheduled());
        let moving = status.moving_volumes.iter().find(|moving| moving.volume == volume);
        let scrub_schedule = moving.and_then(|moving| status.scrub_schedule(moving));
        json!({
            "volume": volume,
            "snapshots": {
                "count": ready.clone().count(),
                "newest": ready.map(|snapshot| &snapshot.name).max(),
                "schedules": Vec::from_iter(schedules),
                "problems": about(Topic::Snapshots(volume)),
            },
            "backup": { "record": backup, "problems": about(Topic::Backup(volume)) },
            "scrub": {
                "finished_micros": scrubs.latest(volume).map(|scrub| scrub.finished_micros),
                "summary": scrubs.latest(volume).map(pb::Scrub::summary),
                "interval_seconds": scrub_schedule.map(|schedule| schedule.interval_seconds),
                "problems": about(Topic::Scrub(volume)),
            },
            "mirror": { "volume": moving, "problems": about(Topic::Ownership(volume)) },
        })
    };
    Ok(volume_ids(&status, state).into_iter().map(describe).collect())
}
