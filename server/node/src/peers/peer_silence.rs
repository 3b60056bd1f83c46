//! Reports a node that does not answer requests of this one.
//!
//! A node that hangs may still renew its lease. Only the nodes that wait for its answer can notice
//! the fault. They report it to the leader, which fences the node.
//!
//! Any answer proves that the node works; only silence counts. A node that waits for its storage
//! answers "not now" as long as a fence would not help. Time during which this node itself stood
//! still, or had no lease, does not count.

use std::time::Duration;

use holdfast_cluster::command::NodeLife;
use holdfast_cluster::version;
use tracing::warn;

use crate::Node;
use crate::ports::{PeerReply, PeerRequest};

/// Most time that counts between two timeouts. If more has passed, this node stood still.
const STEP_MAX: Duration = Duration::from_secs(2);

/// How long an incarnation has not answered one request. This node's own is never reported.
#[derive(Debug)]
pub struct PeerSilence {
    life: NodeLife,
    silent: Duration,
    /// Time of the last timeout or reply, on the boot clock.
    looked: Duration,
}

impl PeerSilence {
    /// Starts to measure the silence of an incarnation.
    pub fn new(node: &Node, life: NodeLife) -> PeerSilence {
        PeerSilence { life, silent: Duration::ZERO, looked: node.clock.boot() }
    }

    /// Sends a request to the node, and records whether it answered. `what` is for the log.
    pub async fn ask(
        &mut self,
        node: &Node,
        request: PeerRequest,
        timeout: Duration,
        what: &str,
    ) -> Option<PeerReply> {
        match node.cluster.ask(self.life.node, request, timeout).await {
            Ok(reply) => {
                self.record_reply(node);
                Some(reply)
            }
            Err(_) => {
                self.record_timeout(node, what);
                None
            }
        }
    }

    /// Records an answer, even if it is only "not now".
    pub fn record_reply(&mut self, node: &Node) {
        *self = PeerSilence::new(node, self.life);
    }

    /// Records that a request about `what` timed out. Reports the node after the configured
    /// silence, and again after each further such time, because the leader may have ended with the
    /// report.
    pub fn record_timeout(&mut self, node: &Node, what: &str) {
        let now = node.clock.boot();
        if !self.is_to_blame(node, now) {
            return self.record_reply(node);
        }
        self.silent += now.saturating_sub(self.looked).min(STEP_MAX);
        self.looked = now;
        if self.silent >= node.storage.timers().peer_silence {
            self.silent = Duration::ZERO;
            warn!(
                peer = %self.life.node, what,
                "a node does not reply to requests: reporting it to the leader"
            );
            node.cluster.report_stuck(self.life);
        }
    }

    /// False if the silence may have a cause that a fence does not remove.
    fn is_to_blame(&self, node: &Node, now: Duration) -> bool {
        if self.life == node.cluster.life() || !node.cluster.node_lease().holds(now) {
            return false;
        }
        let state = node.cluster.state();
        let known = state.node(self.life.node).map(|record| record.identity.known_version());
        if known >= Some(version::VOLUME_HEALTH) {
            return true;
        }
        // An older version is silent while it waits for its storage, which may be slow for all nodes.
        node.storage.request_probe();
        !node.storage.is_slow(now)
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
        let life = cluster.state().node(NodeId(2)).unwrap().life(NodeId(2));
        let mut silence = PeerSilence::new(&node, life);
        for _ in 0..40 {
            testing::move_clocks(Duration::from_millis(300));
            silence.record_timeout(&node, "a test");
        }
        assert_eq!(cluster.reported(), [life; 2]);
        for _ in 0..40 {
            testing::move_clocks(Duration::from_secs(1));
            silence.record_timeout(&node, "a test");
            silence.record_reply(&node);
        }
        // The clock moves on because this node stood still.
        testing::move_clocks(Duration::from_secs(60));
        silence.record_timeout(&node, "a test");
        assert_eq!(cluster.reported(), [life; 2]);
    }

    #[tokio::test]
    async fn a_node_reports_neither_itself_nor_silence_during_its_own_isolation() {
        let (node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let stay_silent = |life| {
            let mut silence = PeerSilence::new(&node, life);
            for _ in 0..20 {
                testing::move_clocks(Duration::from_secs(1));
                silence.record_timeout(&node, "a test");
            }
        };
        stay_silent(cluster.life());
        cluster.node_lease().lapse(node.clock.boot());
        stay_silent(cluster.state().node(NodeId(2)).unwrap().life(NodeId(2)));
        assert_eq!(cluster.reported(), []);
    }
}
