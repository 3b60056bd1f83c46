//! What the state says about incarnations, in the form that node leases need.

use holdfast_proto::types::NodeId;

use crate::command::{NodeIdentity, NodeIncarnation};
use crate::state::{ClusterState, NodeStatus};

/// The status of an incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IncarnationStatus {
    Live,
    /// `fencer` is to bring the proof of its end.
    Suspected {
        fencer: NodeId,
    },
    /// The incarnation left or was fenced, or its node has started another one.
    Ended,
}

/// The status of `incarnation`; none if its join is not applied.
pub fn status(state: &ClusterState, incarnation: NodeIncarnation) -> Option<IncarnationStatus> {
    if state.is_removed(incarnation.node) {
        return Some(IncarnationStatus::Ended);
    }
    let record = state.node(incarnation.node)?;
    if incarnation.number > record.incarnation {
        return None;
    }
    if incarnation.number < record.incarnation {
        return Some(IncarnationStatus::Ended);
    }
    Some(status_of_record(&record.status))
}

/// True if `incarnation` has joined and has not ended.
pub fn is_live_or_suspected(state: &ClusterState, incarnation: NodeIncarnation) -> bool {
    matches!(
        status(state, incarnation),
        Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. })
    )
}

/// Every node's latest incarnation, in the order of the nodes.
pub fn all(
    state: &ClusterState,
) -> impl Iterator<Item = (NodeIncarnation, IncarnationStatus)> + '_ {
    state
        .nodes()
        .map(|(node, record)| (record.node_incarnation(node), status_of_record(&record.status)))
}

/// Where and how `incarnation` can be fenced, if it is its node's latest.
pub fn identity(state: &ClusterState, incarnation: NodeIncarnation) -> Option<&NodeIdentity> {
    let record = state.node(incarnation.node)?;
    (record.incarnation == incarnation.number).then_some(&record.identity)
}

/// The identity of a node's latest incarnation.
pub fn identity_of_node(state: &ClusterState, node: NodeId) -> Option<&NodeIdentity> {
    state.node(node).map(|record| &record.identity)
}

/// True once the cluster has its identity.
pub fn is_bootstrapped(state: &ClusterState) -> bool {
    state.cluster().is_some()
}

fn status_of_record(status: &NodeStatus) -> IncarnationStatus {
    match status {
        NodeStatus::Live => IncarnationStatus::Live,
        NodeStatus::Suspected { fencer } => IncarnationStatus::Suspected { fencer: *fencer },
        NodeStatus::Ended(_) => IncarnationStatus::Ended,
    }
}
