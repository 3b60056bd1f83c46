//! Reports a node that does not reply to requests of this one.
//!
//! A node that hangs may still renew its lease. Only the nodes that wait for its reply can notice
//! the fault. They report it to the leader, which fences the node.
//!
//! Any reply proves that the node works; only silence counts. A node that waits for its storage
//! replies "not now" as long as a fence would not help. Time during which this node itself was
//! suspended, or had no node lease, does not count.

use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use tracing::warn;

use crate::Node;
use crate::ports::{PeerReply, PeerRequest};

/// Maximum time between two timeouts that counts as silence. If more has passed, this node was
/// suspended.
const TIMEOUT_GAP_MAX: Duration = Duration::from_secs(2);

/// Measures how long an incarnation has not replied to one request. This node's own is never
/// reported.
#[derive(Debug)]
pub struct PeerSilenceTracker {
    peer: NodeIncarnation,
    /// Silence since the last reply, or since the last report to the leader.
    silent_for: Duration,
    /// Time of the last timeout or reply, on the boot clock.
    last_event_at: Duration,
}

impl PeerSilenceTracker {
    /// Starts to measure the silence of an incarnation.
    pub fn new(node: &Node, peer: NodeIncarnation) -> PeerSilenceTracker {
        PeerSilenceTracker { peer, silent_for: Duration::ZERO, last_event_at: node.clock.boot() }
    }

    /// Sends a request to the node, and records whether it replied. `description` is for the log.
    pub async fn request(
        &mut self,
        node: &Node,
        request: PeerRequest,
        timeout: Duration,
        description: &str,
    ) -> Option<PeerReply> {
        match node.cluster.request_peer(self.peer.node, request, timeout).await {
            Ok(reply) => {
                self.record_reply(node);
                Some(reply)
            }
            Err(_) => {
                self.record_timeout(node, description);
                None
            }
        }
    }

    /// Records a reply, even if it is only "not now".
    pub fn record_reply(&mut self, node: &Node) {
        *self = PeerSilenceTracker::new(node, self.peer);
    }

    /// Records that a request about `description` timed out. Reports the node after the configured
    /// silence, and again after each further such time, because the leader may have ended with the
    /// report.
    pub fn record_timeout(&mut self, node: &Node, description: &str) {
        let now = node.clock.boot();
        if !self.is_peer_at_fault(node, now) {
            return self.record_reply(node);
        }
        self.silent_for += now.saturating_sub(self.last_event_at).min(TIMEOUT_GAP_MAX);
        self.last_event_at = now;
        if self.silent_for >= node.storage_health.timers().peer_silence {
            self.silent_for = Duration::ZERO;
            warn!(
                peer = %self.peer.node, what = description,
                "a node does not reply to requests: reporting it to the leader"
            );
            node.cluster.report_stuck(self.peer);
        }
    }

    /// False if the silence may have a cause that a fence does not remove.
    fn is_peer_at_fault(&self, node: &Node, now: Duration) -> bool {
        self.peer != node.cluster.incarnation() && node.cluster.node_lease().is_valid_at(now)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_proto::types::NodeId;

    use super::*;
    use crate::ports::Cluster;
    use crate::testing;

    #[tokio::test]
    async fn only_long_silence_is_reported_and_repeatedly() {
        let (node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let peer = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        let mut silence = PeerSilenceTracker::new(&node, peer);
        for _ in 0..40 {
            testing::advance_clocks(Duration::from_millis(300));
            silence.record_timeout(&node, "a test");
        }
        assert_eq!(cluster.reported_stuck(), [peer; 2]);
        for _ in 0..40 {
            testing::advance_clocks(Duration::from_secs(1));
            silence.record_timeout(&node, "a test");
            silence.record_reply(&node);
        }
        // The clock moves on because this node stood still.
        testing::advance_clocks(Duration::from_secs(60));
        silence.record_timeout(&node, "a test");
        assert_eq!(cluster.reported_stuck(), [peer; 2]);
    }

    #[tokio::test]
    async fn a_node_reports_neither_itself_nor_silence_during_its_own_isolation() {
        let (node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let stay_silent = |peer| {
            let mut silence = PeerSilenceTracker::new(&node, peer);
            for _ in 0..20 {
                testing::advance_clocks(Duration::from_secs(1));
                silence.record_timeout(&node, "a test");
            }
        };
        stay_silent(cluster.incarnation());
        cluster.node_lease().expire_at(node.clock.boot());
        stay_silent(cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2)));
        assert_eq!(cluster.reported_stuck(), []);
    }
}
