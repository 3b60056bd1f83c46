//! The quotas that the log asks for, and what a node does when an administrator has changed them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ClusterState;
use holdfast_node::Node;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::{QuotaError, VfsError, VolumePath};

use crate::pb;
use crate::service::JoinedNode;

/// The path of a share's directory, in the one spelling that orders and reports use.
pub(crate) fn directory_of(share: &ShareSettings) -> &str {
    share.path.trim_matches('/')
}

/// The limit of each directory that has one. Shares of one directory get the smallest of their limits.
pub(super) fn wanted_limits(state: &ClusterState, volume: VolumeId) -> BTreeMap<String, u64> {
    let mut limits = BTreeMap::new();
    for share in state.configured_shares().filter(|share| share.settings.volume == volume) {
        if let Some(limit) = share.settings.policy.size_limit {
            let smallest = limits.entry(directory_of(&share.settings).to_owned()).or_insert(limit);
            *smallest = limit.min(*smallest);
        }
    }
    limits
}

/// The directories whose limits differ between two states, and that of the `confirmed` share.
pub(crate) fn changes(
    before: &ClusterState,
    after: &ClusterState,
    volume: VolumeId,
    confirmed: Option<&ShareSettings>,
) -> Vec<pb::LimitOrder> {
    let former = wanted_limits(before, volume);
    let wanted = wanted_limits(after, volume);
    let confirmed = confirmed.filter(|share| share.volume == volume).map(directory_of);
    let paths: BTreeSet<&String> = former.keys().chain(wanted.keys()).collect();
    let order = |path: &String| pb::LimitOrder {
        path: path.clone(),
        limit: wanted.get(path).copied(),
        former_limit: former.get(path).copied(),
        is_confirmed: confirmed == Some(path.as_str()),
    };
    let orders = paths.into_iter().map(order);
    orders.filter(|order| order.is_confirmed || order.limit != order.former_limit).collect()
}

/// Wakes the host's service. Without one, the node sets the quotas that it may: on CephFS, and as root on btrfs.
pub(super) async fn take_changes(
    joined: &JoinedNode,
    volume: VolumeId,
    changes: Vec<pb::LimitOrder>,
) {
    joined.limits.add_changes(volume, &changes);
    if joined.limits.has_service(joined.node.clock.boot()) {
        return;
    }
    for change in changes {
        match set_quota(&joined.node, volume, &change).await {
            // The observation names these causes by itself.
            Ok(())
            | Err(QuotaError::Unsupported | QuotaError::Disabled | QuotaError::NeedsRoot) => {}
            Err(error) => joined.limits.add_obstacle(volume, change.path, error.to_string()),
        }
    }
}

async fn set_quota(node: &Node, id: VolumeId, change: &pb::LimitOrder) -> Result<(), QuotaError> {
    let path = VolumePath::parse(&change.path)?;
    let permit = node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?;
    let volume = node.volume(id).ok_or(VfsError::Unavailable)?;
    let quota = volume.with(&permit).quota(node.issuer(), &path).await?;
    let is_due = match change.limit {
        Some(limit) => change.is_confirmed || !quota.would_newly_exceed(limit),
        None => change.former_limit.is_some_and(|former| quota.has_limit(former)),
    };
    if is_due && quota.limit != change.limit {
        volume.with(&permit).set_quota(node.issuer(), &path, change.limit).await?;
    }
    Ok(())
}
