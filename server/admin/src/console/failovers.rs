//! The timelines of the failovers that this node has seen in the replicated state since it started.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{FenceProof, NodeIncarnation, OpenDurability};
use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::{ClusterState, IncarnationEnd, NodeStatus};
use holdfast_proto::types::OpenId;
use serde_json::{Value, json};

use super::ConsoleServer;

/// The resolution of a timeline.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FAILOVERS_MAX: usize = 20;

/// Runs until the process exits.
pub(super) async fn observe(server: Arc<ConsoleServer>) {
    let mut previous = Arc::<ClusterState>::default();
    loop {
        if let Ok(joined) = server.service.joined() {
            let state = joined.cluster.state();
            server.failovers.lock().update(&previous, &state, joined.node.clock.wall());
            previous = state;
        }
        shared_ticks::sleep(POLL_INTERVAL).await;
    }
}

/// The newest failover first.
#[derive(Default)]
pub(super) struct FailoverHistory(VecDeque<FailoverTimeline>);

struct FailoverTimeline {
    incarnation: NodeIncarnation,
    /// Wall-clock time at which the incarnation was first not live.
    started_at: Duration,
    steps: Vec<TimelineStep>,
    /// Durable and persistent opens of the incarnation that may still wait for their clients.
    waiting_opens: Vec<OpenId>,
    reconnected_opens: usize,
    closed_opens: usize,
    is_node_back: bool,
}

#[derive(serde::Serialize)]
struct TimelineStep {
    seconds: f64,
    name: &'static str,
    description: String,
}

fn is_live(state: &ClusterState, incarnation: NodeIncarnation) -> bool {
    state.node(incarnation.node).is_some_and(|node| {
        node.incarnation == incarnation.number && node.status == NodeStatus::Live
    })
}

/// True after an orderly stop, which is no failover.
fn has_left(state: &ClusterState, incarnation: NodeIncarnation) -> bool {
    state.node(incarnation.node).is_some_and(|node| {
        node.incarnation == incarnation.number
            && node.status == NodeStatus::Ended(IncarnationEnd::Left)
    })
}

impl FailoverHistory {
    fn update(&mut self, previous: &ClusterState, state: &ClusterState, now: Duration) {
        for incarnation in previous.nodes().map(|(id, node)| node.node_incarnation(id)) {
            if is_live(previous, incarnation)
                && !is_live(state, incarnation)
                && !has_left(state, incarnation)
            {
                self.0.push_front(FailoverTimeline::new(previous, incarnation, now));
                self.0.truncate(FAILOVERS_MAX);
            }
        }
        for timeline in &mut self.0 {
            timeline.follow_node(state, now);
            timeline.follow_opens(state, now);
        }
    }

    /// `now` is on the wall clock.
    pub fn to_json(&self, now: Duration) -> Value {
        let timeline = |timeline: &FailoverTimeline| {
            json!({
                "node": timeline.incarnation.node.0,
                "started_at": timeline.started_at.as_secs(),
                "age": now.saturating_sub(timeline.started_at).as_secs(),
                "steps": timeline.steps,
                "waits_for_clients": !timeline.waiting_opens.is_empty(),
            })
        };
        self.0.iter().map(timeline).collect()
    }
}

impl FailoverTimeline {
    fn new(
        previous: &ClusterState,
        incarnation: NodeIncarnation,
        started_at: Duration,
    ) -> FailoverTimeline {
        let sessions =
            previous.sessions().filter(|(_, session)| session.incarnation == incarnation);
        let opens = sessions.flat_map(|(session, _)| previous.session_opens(session));
        let is_durable = |id: &OpenId| {
            previous.open(*id).is_some_and(|open| open.durability != OpenDurability::None)
        };
        FailoverTimeline {
            incarnation,
            started_at,
            steps: Vec::new(),
            waiting_opens: opens.filter(is_durable).collect(),
            reconnected_opens: 0,
            closed_opens: 0,
            is_node_back: false,
        }
    }

    fn follow_node(&mut self, state: &ClusterState, now: Duration) {
        let Some(node) = state.node(self.incarnation.node).filter(|_| !self.is_node_back) else {
            return;
        };
        let (name, description) = match &node.status {
            _ if node.incarnation != self.incarnation.number => {
                self.is_node_back = true;
                ("Back", "the node has restarted and joined the cluster".to_owned())
            }
            NodeStatus::Live => {
                self.is_node_back = true;
                self.waiting_opens.clear();
                ("Back", "the node replies again, and keeps its files".to_owned())
            }
            NodeStatus::Suspected { fencer } => (
                "Suspected",
                format!("its files are blocked until node {} has fenced it", fencer.0),
            ),
            NodeStatus::Ended(IncarnationEnd::Left) => {
                ("Stopped", "the node has left the cluster in order".to_owned())
            }
            NodeStatus::Ended(IncarnationEnd::Fenced(proof)) => {
                ("Fenced", format!("{}, so other nodes can serve its files", describe_proof(proof)))
            }
        };
        self.add_step_once(name, description, now);
    }

    /// Stops at the first open that still waits, so that all calls together take linear time.
    fn follow_opens(&mut self, state: &ClusterState, now: Duration) {
        while let Some(id) = self.waiting_opens.last() {
            match state.open(*id) {
                None => self.closed_opens += 1,
                Some(open)
                    if open.bound_to().is_some_and(|(owner, _)| owner != self.incarnation) =>
                {
                    self.reconnected_opens += 1
                }
                Some(_) => return,
            }
            self.waiting_opens.pop();
            if self.waiting_opens.is_empty() {
                let description = format!(
                    "handles reconnected: {}; closed or expired: {}",
                    self.reconnected_opens, self.closed_opens
                );
                self.add_step_once("Taken over", description, now);
            }
        }
    }

    fn add_step_once(&mut self, name: &'static str, description: String, now: Duration) {
        if self.steps.iter().all(|step| step.name != name) {
            self.steps.push(TimelineStep {
                seconds: now.saturating_sub(self.started_at).as_secs_f64(),
                name,
                description,
            });
        }
    }
}

fn describe_proof(proof: &FenceProof) -> &'static str {
    match proof {
        FenceProof::ProcessEnded { .. } | FenceProof::Rejoined => "its process has ended",
        FenceProof::HostRebooted => "its host has rebooted",
        FenceProof::Command { .. } => "it is cut off from the storage",
        FenceProof::LeaseExpired => "its lease has expired",
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{ClusterCommand, Command};
    use holdfast_cluster::handle::Cluster;
    use holdfast_node::testing::SingleNodeCluster;
    use holdfast_proto::types::NodeId;

    use super::*;

    #[test]
    fn an_orderly_stop_is_no_failover() {
        let failovers_after = |command: fn(NodeIncarnation) -> Command| {
            let cluster = SingleNodeCluster::new();
            cluster.join(NodeId(2));
            let before = cluster.state();
            cluster.apply(command(before.node(NodeId(2)).unwrap().node_incarnation(NodeId(2))));
            let mut history = FailoverHistory::default();
            history.update(&before, &cluster.state(), Duration::ZERO);
            history.0.len()
        };
        assert_eq!(
            failovers_after(|incarnation| Command::Cluster(ClusterCommand::LeaveNode {
                incarnation
            })),
            0
        );
        let suspect = |incarnation| {
            Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer: NodeId(1) })
        };
        assert_eq!(failovers_after(suspect), 1);
    }
}
