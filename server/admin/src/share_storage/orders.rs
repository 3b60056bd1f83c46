//! The quotas that the log asks for, and what a node does when an administrator has changed them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ClusterState;
use holdfast_node::Node;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::{QuotaError, VfsError, VolumePath};

use super::homes::HomeSurvey;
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

/// The directories of home directories that have any limit, each with the smallest of its shares' home limits.
pub(super) fn wanted_homes(
    state: &ClusterState,
    volume: VolumeId,
) -> BTreeMap<String, Option<u64>> {
    let limits = wanted_limits(state, volume);
    let mut homes = BTreeMap::new();
    for share in state.configured_shares().map(|share| &share.settings) {
        let policy = &share.policy;
        let is_limited = policy.home_limit.is_some() || limits.contains_key(directory_of(share));
        if share.volume == volume && policy.home_directories && is_limited {
            let smallest: &mut Option<u64> =
                homes.entry(directory_of(share).to_owned()).or_default();
            *smallest = smallest.iter().copied().chain(policy.home_limit).min();
        }
    }
    homes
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
    let former_homes = wanted_homes(before, volume);
    let homes = wanted_homes(after, volume);
    let paths: BTreeSet<&String> =
        former.keys().chain(wanted.keys()).chain(former_homes.keys()).chain(homes.keys()).collect();
    let order = |path: &String| pb::LimitOrder {
        path: path.clone(),
        limit: wanted.get(path).copied(),
        former_limit: former.get(path).copied(),
        is_confirmed: confirmed == Some(path.as_str()),
        has_homes: homes.contains_key(path),
        home_limit: homes.get(path).copied().flatten(),
        had_homes: former_homes.contains_key(path),
        former_home_limit: former_homes.get(path).copied().flatten(),
    };
    let is_change = |order: &pb::LimitOrder| {
        order.limit != order.former_limit
            || (order.has_homes, order.home_limit) != (order.had_homes, order.former_home_limit)
    };
    let orders = paths.into_iter().map(order);
    orders.filter(|order| order.is_confirmed || is_change(order)).collect()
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
    let limited_shares = wanted_limits(&joined.cluster.state(), volume);
    for change in changes {
        let own = set_quota(&joined.node, volume, &change).await;
        let homes = set_home_quotas(&joined.node, volume, &change, &limited_shares).await;
        for (path, result) in
            [(change.path.clone(), own), (pb::LimitOrder::path_of_homes(&change.path), homes)]
        {
            match result {
                // The observation names these causes by itself.
                Ok(())
                | Err(QuotaError::Unsupported | QuotaError::Disabled | QuotaError::NeedsRoot) => {}
                Err(error) => joined.limits.add_obstacle(volume, path, error.to_string()),
            }
        }
    }
}

/// A home limit applies also to a home that is beyond it already.
async fn set_home_quotas(
    node: &Node,
    id: VolumeId,
    change: &pb::LimitOrder,
    limited_shares: &BTreeMap<String, u64>,
) -> Result<(), QuotaError> {
    if change.home_limit == change.former_home_limit {
        return Ok(());
    }
    for home in HomeSurvey::take(node, id, &change.path).await?.homes {
        let path = home.path.as_str().to_owned();
        if home.quota.is_ok() && !limited_shares.contains_key(&path) {
            let limits = pb::LimitOrder {
                limit: change.home_limit,
                former_limit: change.former_home_limit,
                ..Default::default()
            };
            set_quota(node, id, &pb::LimitOrder { path, is_confirmed: true, ..limits }).await?;
        }
    }
    Ok(())
}

async fn set_quota(node: &Node, id: VolumeId, change: &pb::LimitOrder) -> Result<(), QuotaError> {
    if change.limit.or(change.former_limit).is_none() {
        return Ok(());
    }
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
