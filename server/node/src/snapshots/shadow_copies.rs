//! The steps of a shadow copy set that need more than a log entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use holdfast_cluster::command::{
    ClusterCommand, Command, ShadowCopyStep, SnapshotId, SnapshotOrigin,
};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{Open, ShadowCopySet};
use holdfast_proto::types::Guid;
use holdfast_vfs::SnapshotAccess;

use super::{SnapshotFailure, submit};
use crate::Node;
use crate::access::SHARE_READ;
use crate::open_files::{self, CloseOpenError, SuspectedHolderPolicy};
use crate::ports::SubmitError;

pub async fn change(node: &Node, set: Guid, step: ShadowCopyStep) -> Result<(), SnapshotFailure> {
    submit(node, Command::Cluster(ClusterCommand::ChangeShadowCopySet { set, step })).await
}

pub fn access_of(set: &ShadowCopySet) -> SnapshotAccess {
    if set.writable { SnapshotAccess::Writable } else { SnapshotAccess::ReadOnly }
}

/// Takes a snapshot of each volume of a set, for [`ShadowCopyStep::Commit`]. Those of an interrupted attempt are never
/// reused: applications may have written since.
pub async fn take_snapshots(
    node: &Arc<Node>,
    set: &ShadowCopySet,
) -> Result<Vec<SnapshotId>, SnapshotFailure> {
    let volumes: BTreeSet<_> = set
        .copies
        .iter()
        .filter_map(|copy| Some(node.cluster.state().share(copy.share)?.settings.volume))
        .collect();
    let origin = SnapshotOrigin::ShadowCopy { set: set.id };
    try_join_all(
        volumes.into_iter().map(|volume| super::create(node, volume, origin, access_of(set))),
    )
    .await
}

/// Makes the copies of a set read-only, and closes the opens that could still change them.
pub async fn complete_recovery(
    node: &Arc<Node>,
    set: &ShadowCopySet,
) -> Result<(), SnapshotFailure> {
    change(node, set.id, ShadowCopyStep::CompleteRecovery).await?;
    if !set.writable {
        return Ok(());
    }
    let shares: Vec<_> = set
        .copies
        .iter()
        .filter_map(|copy| node.cluster.state().snapshots().share_of(copy.id))
        .collect();
    close_opens(node, |open| shares.contains(&open.share) && !SHARE_READ.contains(open.access))
        .await
}

/// Takes a step that deletes copies, and removes their shares and snapshots. The keeper repeats a removal that fails.
pub async fn delete(
    node: &Arc<Node>,
    set: Guid,
    step: ShadowCopyStep,
) -> Result<(), SnapshotFailure> {
    change(node, set, step).await?;
    if let Err(error) = clean_up(node, set).await {
        tracing::info!(%set, %error, "what is left of a deleted shadow copy will be removed later");
    }
    Ok(())
}

async fn clean_up(node: &Arc<Node>, set: Guid) -> Result<(), SnapshotFailure> {
    remove_retired_shares(node).await?;
    let state = node.cluster.state();
    for id in state.obsolete_snapshots() {
        if state
            .snapshots()
            .record(id)
            .is_some_and(|record| record.origin == SnapshotOrigin::ShadowCopy { set })
        {
            super::delete_obsolete(node, id).await?;
        }
    }
    Ok(())
}

pub(super) async fn remove_retired_shares(node: &Arc<Node>) -> Result<(), SnapshotFailure> {
    let state = node.cluster.state();
    for share in state.snapshots().retired_shares().into_iter().filter_map(|id| state.share(id)) {
        close_opens(node, |open| open.share == share.id).await?;
        match submit(
            node,
            Command::Cluster(ClusterCommand::RemoveShare { name: share.settings.name.clone() }),
        )
        .await
        {
            Err(SnapshotFailure::Refused(CommandRefusal::NotFound)) => {}
            result => result?,
        }
    }
    Ok(())
}

async fn close_opens(
    node: &Arc<Node>,
    is_affected: impl Fn(&Open) -> bool,
) -> Result<(), SnapshotFailure> {
    open_files::recall_all_delegations(node, SuspectedHolderPolicy::Await).await?;
    let opens: Vec<_> = node
        .cluster
        .state()
        .opens()
        .filter(|(_, open)| is_affected(open))
        .map(|(_, open)| open.id)
        .collect();
    for open in opens {
        match open_files::close(node, open).await {
            Ok(()) | Err(CloseOpenError::NotFound) => {}
            Err(CloseOpenError::NoIncarnation | CloseOpenError::OutcomeUnknown) => {
                return Err(SubmitError::Unknown.into());
            }
        }
    }
    Ok(())
}
