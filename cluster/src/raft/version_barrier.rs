//! The version barrier: this program does not serve beside programs before release 0.5.0.
//!
//! Below [`OLDEST_SERVED`], a node only votes and keeps the log. It uses no storage, and writes nothing that the older
//! program could not read. The start of a node waits there (`startup::update_wait`), so the code that serves clients needs
//! no check of an older version.

use crate::state::ClusterState;
use crate::version;

/// The oldest version of the state machine in which this program serves.
pub const OLDEST_SERVED: u32 = version::RELEASE_0_5;

/// True while the active version keeps this program from serving.
pub fn is_closed(state: &ClusterState) -> bool {
    state.version() < OLDEST_SERVED
}

/// Why `node` serves nobody, and the remedy. `missing` lists the nodes that it waits for.
pub fn explain(node: u64, missing: &[u64]) -> String {
    let missing: Vec<String> = missing.iter().map(|node| format!("node {node}")).collect();
    format!(
        "Node {node} serves nobody, because the cluster is from a release before 0.5.0. It waits for the update of {}. \
         Stop all nodes, update them and start them, or first update one node after the other to 0.5.0. Remove a member \
         that never returns with `holdfast node remove`.",
        missing.join(", ")
    )
}
