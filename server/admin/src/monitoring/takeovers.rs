//! Times how long the files of lost nodes are blocked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::NodeLife;
use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::{NodeEnd, NodeStatus, State};
use holdfast_node::Node;
use tokio::time::Instant;

/// How often the state of the nodes is read.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Counts each node that is fenced, as long as the process runs.
pub async fn time_takeovers(node: Arc<Node>) {
    let mut last_live = LastLive::default();
    loop {
        for took in last_live.look(&node.cluster.state(), Instant::now()) {
            node.metrics.node_fenced(took);
        }
        shared_ticks::sleep(STATE_POLL_INTERVAL).await;
    }
}

/// When each incarnation was last seen to be live.
#[derive(Default)]
struct LastLive(BTreeMap<NodeLife, Instant>);

impl LastLive {
    /// Compares the state with the earlier ones. Returns for how long each node was lost that has been fenced since.
    fn look(&mut self, state: &State, now: Instant) -> Vec<Duration> {
        let mut fenced = Vec::new();
        for (id, record) in state.nodes() {
            let life = record.life(id);
            match &record.status {
                NodeStatus::Live => {
                    self.0.insert(life, now);
                }
                NodeStatus::Suspected { .. } => {
                    self.0.entry(life).or_insert(now);
                }
                NodeStatus::Ended(end) => {
                    let since = self.0.remove(&life);
                    let is_fenced = matches!(end, NodeEnd::Fenced(_));
                    fenced.extend(since.filter(|_| is_fenced).map(|since| now - since));
                }
            }
        }
        // A node that joined again has another incarnation.
        self.0.retain(|life, _| state.is_current(*life));
        fenced
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{Command, FenceProof};
    use holdfast_cluster::handle::Cluster;
    use holdfast_node::testing::LocalCluster;
    use holdfast_proto::types::NodeId;

    use super::*;

    #[test]
    fn a_node_counts_as_lost_until_it_is_fenced() {
        let cluster = LocalCluster::new();
        cluster.join(NodeId(2));
        let life = cluster.state().node(NodeId(2)).unwrap().life(NodeId(2));
        let mut last_live = LastLive::default();
        let begun = Instant::now();
        let mut look =
            |second| last_live.look(&cluster.state(), begun + Duration::from_secs(second));
        assert!(look(0).is_empty());
        cluster.apply(Command::SuspectNode { life, fencer: NodeId(1) });
        assert!(look(1).is_empty());
        let proof = FenceProof::Command { exit_status: 0 };
        cluster.apply(Command::FenceNode { life, proof, volumes: Vec::new() });
        assert_eq!(look(3), [Duration::from_secs(3)]);
        assert!(look(4).is_empty());
    }
}
