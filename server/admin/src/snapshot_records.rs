//! The snapshots of the log in the terms of the admin protocol, for their list and for the status.

use std::collections::BTreeMap;

use holdfast_cluster::command::SnapshotOrigin;
use holdfast_cluster::state::{ClusterState, SnapshotRecord, SnapshotStatus};
use holdfast_node::snapshots::schedules::future_snapshots;
use holdfast_proto::fsctl::srv_enumerate_snapshots::token;
use holdfast_proto::types::FileTime;
use holdfast_system::duration::format_interval;

use crate::pb;

/// The newest snapshot of each volume, if it is incomplete.
pub(crate) fn incomplete(state: &ClusterState) -> Vec<pb::Snapshot> {
    let records = state.snapshots().records.iter();
    let ready = records.filter(|record| record.status == SnapshotStatus::Ready);
    let newest: BTreeMap<_, _> = ready.map(|record| (record.id.volume, record)).collect();
    newest.into_values().filter(|record| record.omissions.count > 0).map(to_proto).collect()
}

pub(crate) fn in_future(state: &ClusterState, now: FileTime) -> Vec<pb::Snapshot> {
    future_snapshots(state, now).map(to_proto).collect()
}

pub(crate) fn to_proto(record: &SnapshotRecord) -> pb::Snapshot {
    let origin = match record.origin {
        SnapshotOrigin::Manual => "manual".to_owned(),
        SnapshotOrigin::Schedule { interval_seconds } => {
            format!("every {}", format_interval(interval_seconds))
        }
        SnapshotOrigin::ShadowCopy { set } => format!("set {set}"),
    };
    let status = match record.status {
        SnapshotStatus::Creating { .. } => "creating",
        SnapshotStatus::Ready => "ready",
        SnapshotStatus::Obsolete => "failed",
        SnapshotStatus::Deleting { .. } => "deleting",
    };
    let omissions = record.omissions.first.iter().map(|omission| pb::SnapshotOmission {
        path: omission.path.clone(),
        reason: omission.reason.clone(),
    });
    pb::Snapshot {
        volume: record.id.volume.0,
        name: token(record.id.time),
        origin,
        status: status.to_owned(),
        path: record.root.clone(),
        note: record.note.clone(),
        kept: record.kept,
        omissions: omissions.collect(),
        omission_count: record.omissions.count,
    }
}
