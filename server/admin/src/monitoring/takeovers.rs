//! Times how long the files of lost nodes are blocked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::{ClusterState, IncarnationEnd, NodeStatus};
use holdfast_node::Node;
use tokio::time::Instant;

/// How often the state of the nodes is read.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Records the takeover time of each fenced node, until the process exits.
pub async fn measure_takeovers(node: Arc<Node>) {
    let mut tracker = LivenessTracker::default();
    loop {
        for duration in tracker.update(&node.cluster.state(), Instant::now()) {
            node.metrics.node_fenced(duration);
        }
        shared_ticks::sleep(STATE_POLL_INTERVAL).await;
    }
}

/// When each incarnation was last seen to be live.
#[derive(Default)]
struct LivenessTracker(BTreeMap<NodeIncarnation, Instant>);

impl LivenessTracker {
    /// Updates the tracker from the state. For each newly fenced incarnation, returns the time
    /// since it was last live.
    fn update(&mut self, state: &ClusterState, now: Instant) -> Vec<Duration> {
        let mut takeover_times = Vec::new();
        for (id, record) in state.nodes() {
            let incarnation = record.node_incarnation(id);
            match &record.status {
                NodeStatus::Live => {
                    self.0.insert(incarnation, now);
                }
                NodeStatus::Suspected { .. } => {
                    self.0.entry(incarnation).or_insert(now);
                }
                NodeStatus::Ended(end) => {
                    let since = self.0.remove(&incarnation);
                    let is_fenced = matches!(end, IncarnationEnd::Fenced(_));
                    takeover_times.extend(since.filter(|_| is_fenced).map(|since| now - since));
                }
            }
        }
        // A node that joined again has another incarnation.
        self.0.retain(|incarnation, _| state.is_current(*incarnation));
        takeover_times
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{ClusterCommand, Command, FenceProof};
    use holdfast_cluster::handle::Cluster;
    use holdfast_node::testing::SingleNodeCluster;
    use holdfast_proto::types::NodeId;

    use super::*;

    #[test]
    fn a_node_counts_as_lost_until_it_is_fenced() {
        let cluster = SingleNodeCluster::new();
        cluster.join(NodeId(2));
        let incarnation = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        let mut tracker = LivenessTracker::default();
        let started_at = Instant::now();
        let mut update =
            |second| tracker.update(&cluster.state(), started_at + Duration::from_secs(second));
        assert!(update(0).is_empty());
        cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
            incarnation,
            fencer: NodeId(1),
        }));
        assert!(update(1).is_empty());
        let proof = FenceProof::Command { exit_status: 0 };
        cluster.apply(Command::Cluster(ClusterCommand::FenceNode {
            incarnation,
            proof,
            volumes: Vec::new(),
        }));
        assert_eq!(update(3), [Duration::from_secs(3)]);
        assert!(update(4).is_empty());
    }
}
