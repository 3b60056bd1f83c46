//! Revokes the join token of a node that has joined, by whichever certificate. The token would still yield that member's key.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::state::{ClusterState, NodeStatus};
use holdfast_host::certificates::ParcelDirectory;
use holdfast_host::data_directory::DataDirectory;
use holdfast_node::Node;
use tracing::{info, warn};

/// Runs as long as the process.
pub(super) async fn run(node: Arc<Node>, directory: DataDirectory) {
    let parcels = Arc::new(ParcelDirectory::at(directory.parcels(), Arc::clone(&node.clock)));
    let mut known = BTreeSet::new();
    loop {
        let has_new = |state: &ClusterState| live(state).any(|it| !known.contains(&it));
        node.cluster.wait_for_state(has_new).await;
        let current: BTreeSet<NodeIncarnation> = live(&node.cluster.state()).collect();
        for joined in current.difference(&known).map(|incarnation| incarnation.node) {
            let parcels = Arc::clone(&parcels);
            let revoked = tokio::task::spawn_blocking(move || parcels.revoke(joined)).await;
            match revoked.unwrap_or_else(|error| Err(error.into())) {
                Ok(true) => info!(node = joined.0, "revoked the token of a node that has joined"),
                Ok(false) => {}
                Err(error) => warn!(
                    node = joined.0, %error,
                    "cannot revoke the token of a node that has joined: remove the files of that directory"
                ),
            }
        }
        known = current;
    }
}

fn live(state: &ClusterState) -> impl Iterator<Item = NodeIncarnation> {
    let live = state.nodes().filter(|(_, record)| record.status == NodeStatus::Live);
    live.map(|(id, record)| record.node_incarnation(id))
}
