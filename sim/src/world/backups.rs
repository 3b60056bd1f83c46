//! A backup program on each node. All continue the same shadow copy set, as a client does that retries on another node
//! while its first call still runs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{
    ClusterCommand, Command, ShadowCopyStep, SnapshotOrigin, SnapshotSchedule,
};
use holdfast_cluster::state::{ClusterState, ShadowCopyStatus, SnapshotStatus};
use holdfast_node::Node;
use holdfast_node::snapshots::{self, SnapshotFailure, keeper, shadow_copies};
use holdfast_proto::types::{Guid, VolumeId};

use super::SimWorld;
use crate::clients::share_of;
use crate::event::{BackupEvent, SimEvent};

const SCHEDULE: SnapshotSchedule =
    SnapshotSchedule { volume: VolumeId(1), interval_seconds: 3, keep: 1 };
const PAUSE_MILLIS_MAX: u64 = 1_000;

pub(super) async fn run(world: Arc<SimWorld>, node: Arc<Node>) {
    tokio::spawn(keeper::run(node.clone()));
    while world.recorder.now() < world.plan.fault_phase {
        tokio::time::sleep(Duration::from_millis(world.random_below(PAUSE_MILLIS_MAX))).await;
        let counter = if take_step(&world, &node).await.is_ok() {
            "backup_steps"
        } else {
            "backup_steps_failed"
        };
        world.recorder.count(counter, 1);
    }
    // A set that is left would expire, which the checker cannot distinguish from its loss.
    let sets = node.cluster.state().snapshots().sets.clone();
    tokio::time::sleep(Duration::from_secs(60)).await;
    sets.iter()
        .for_each(|set| world.recorder.record(SimEvent::Backup(BackupEvent::SetReleased(set.id))));
}

async fn take_step(world: &SimWorld, node: &Arc<Node>) -> Result<(), SnapshotFailure> {
    let state = node.cluster.state();
    let Some(share) = state.share_by_name(&share_of(SCHEDULE.volume)) else { return Ok(()) };
    if state.snapshots().schedules.is_empty() {
        node.cluster
            .submit(Command::Cluster(ClusterCommand::SetSnapshotSchedule { schedule: SCHEDULE }))
            .await?;
    }
    let mut new_id = Guid::ZERO;
    node.random.fill(&mut new_id.0);
    let Some(set) = state.snapshots().sets.first() else {
        // With a name that was used before, a late call would replace the set in progress.
        let step = ShadowCopyStep::SetContext {
            client: new_id.to_string(),
            client_guid: None,
            writable: true,
        };
        return shadow_copies::change(node, Guid::ZERO, step).await;
    };
    match set.status {
        ShadowCopyStatus::ContextSet => {
            shadow_copies::change(
                node,
                new_id,
                ShadowCopyStep::Start { client: set.client.clone(), client_guid: None },
            )
            .await
        }
        ShadowCopyStatus::Started => {
            let step = ShadowCopyStep::Add {
                copy: new_id,
                share: share.id,
                unc_name: String::new(),
                created: snapshots::now(node),
            };
            shadow_copies::change(node, set.id, step).await
        }
        ShadowCopyStatus::Added => {
            let snapshots = shadow_copies::take_snapshots(node, set).await?;
            let committed = BackupEvent::SetCommitted { set: set.id, snapshot: snapshots[0] };
            shadow_copies::change(node, set.id, ShadowCopyStep::Commit { snapshots }).await?;
            world.recorder.record(SimEvent::Backup(committed));
            world.recorder.count("shadow_copies", 1);
            Ok(())
        }
        ShadowCopyStatus::Committed => {
            shadow_copies::change(node, set.id, ShadowCopyStep::Expose).await
        }
        ShadowCopyStatus::Exposed => shadow_copies::complete_recovery(node, set).await,
        ShadowCopyStatus::Recovered => {
            world.recorder.record(SimEvent::Backup(BackupEvent::SetReleased(set.id)));
            shadow_copies::delete(
                node,
                set.id,
                ShadowCopyStep::DeleteCopy { copy: set.copies[0].id },
            )
            .await
        }
    }
}

/// Describes what the nodes have not cleaned up or caught up with.
pub fn find_leftover(world: &SimWorld, state: &ClusterState) -> Option<String> {
    let catalog = state.snapshots();
    let stored = world.storages[0].snapshots.stored();
    let recorded: BTreeSet<_> = catalog.records.iter().map(|record| record.id).collect();
    let scheduled = catalog
        .records
        .iter()
        .filter(|record| matches!(record.origin, SnapshotOrigin::Schedule { .. }));
    let is_settled = stored == recorded
        && catalog.records.iter().all(|record| record.status == SnapshotStatus::Ready)
        && scheduled.count() == catalog.schedules.len() * SCHEDULE.keep as usize
        && state.obsolete_snapshots().is_empty()
        && catalog.retired_shares().is_empty();
    (!is_settled)
        .then(|| format!("the storage has the snapshots {stored:?}, and the log has {catalog:?}"))
}
