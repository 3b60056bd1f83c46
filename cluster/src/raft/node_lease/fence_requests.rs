//! Decides which nodes are fenced although they renew their leases.
//!
//! Other nodes report a node that blocks them, and administrators order a fence. Fencing on a report must not cost the
//! quorum: the proof could not be committed, and nodes that report each other would stop the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::NodeId;

use crate::command::NodeIncarnation;
use crate::raft::network::FenceRequester;

/// How long a report or an order is valid. By then the node is fenced, or the request is repeated.
const REQUEST_VALIDITY: Duration = Duration::from_secs(15);

/// The voters of the cluster, as the leader sees them.
pub struct VoterSummary {
    pub total: usize,
    /// The voters that take part and are not suspected.
    pub working: BTreeSet<NodeId>,
}

/// The reports and orders that the leader has received.
#[derive(Default)]
pub struct FenceRequests {
    /// Reported incarnations and until when that counts, in the order of their first reports.
    reports: Vec<(NodeIncarnation, Duration)>,
    /// Incarnations that an administrator wants fenced, and when each order expires.
    orders: BTreeMap<NodeIncarnation, Duration>,
    /// The result of the last [`Self::decide`].
    accepted: BTreeSet<NodeIncarnation>,
}

impl FenceRequests {
    /// Records a request. A node that reports itself is ignored: older versions do that when their storage is slow.
    pub fn add(&mut self, incarnation: NodeIncarnation, requester: FenceRequester, now: Duration) {
        let expires_at = now + REQUEST_VALIDITY;
        match requester {
            FenceRequester::Administrator => _ = self.orders.insert(incarnation, expires_at),
            FenceRequester::Node(reporter) if reporter == incarnation.node => {}
            FenceRequester::Node(_) => {
                match self.reports.iter_mut().find(|(it, _)| *it == incarnation) {
                    Some(report) => report.1 = expires_at,
                    None => self.reports.push((incarnation, expires_at)),
                }
            }
        }
    }

    /// Removes expired requests, and those about incarnations for which `keep` is false.
    pub fn expire(&mut self, now: Duration, keep: impl Fn(NodeIncarnation) -> bool) {
        self.reports.retain(|(incarnation, expires_at)| now < *expires_at && keep(*incarnation));
        self.orders.retain(|incarnation, expires_at| now < *expires_at && keep(*incarnation));
    }

    /// Accepts all orders, and as many reports as leave a majority. Returns the newly accepted incarnations. Other
    /// reports are dropped: their nodes may reply again by the time that the majority allows a fence.
    pub fn decide(&mut self, voters: impl FnOnce() -> VoterSummary) -> Vec<NodeIncarnation> {
        let mut accepted: BTreeSet<NodeIncarnation> = self.orders.keys().copied().collect();
        if !self.reports.is_empty() {
            let VoterSummary { total, mut working } = voters();
            working.retain(|node| accepted.iter().all(|incarnation| incarnation.node != *node));
            self.reports.retain(|(incarnation, _)| {
                let others = working.iter().filter(|node| **node != incarnation.node).count();
                let leaves_majority = others > total / 2;
                if leaves_majority {
                    working.remove(&incarnation.node);
                    accepted.insert(*incarnation);
                } else {
                    tracing::warn!(
                        node = incarnation.node.0,
                        "a node blocks others, but is not fenced because the cluster would lose its quorum"
                    );
                }
                leaves_majority
            });
        }
        let new = accepted.difference(&self.accepted).copied().collect();
        self.accepted = accepted;
        new
    }

    /// True if the last decision was to fence `incarnation`.
    pub fn is_accepted(&self, incarnation: NodeIncarnation) -> bool {
        self.accepted.contains(&incarnation)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Incarnation;

    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn incarnation(node: u64) -> NodeIncarnation {
        NodeIncarnation { node: NodeId(node), number: Incarnation(node) }
    }

    fn voters(total: usize, working: &[u64]) -> impl FnOnce() -> VoterSummary {
        let working = working.iter().copied().map(NodeId).collect();
        move || VoterSummary { total, working }
    }

    #[test]
    fn nodes_that_report_each_other_keep_a_majority() {
        let mut requests = FenceRequests::default();
        for (reported, reporter) in [(3, 1), (1, 2), (2, 3)] {
            requests.add(incarnation(reported), FenceRequester::Node(NodeId(reporter)), NOW);
        }
        assert_eq!(requests.decide(voters(3, &[1, 2, 3])), [incarnation(3)]);
        assert_eq!(requests.decide(voters(3, &[1, 2])), []);
        assert!(requests.is_accepted(incarnation(3)));
        assert!(!requests.is_accepted(incarnation(1)) && !requests.is_accepted(incarnation(2)));
    }

    #[test]
    fn a_report_stops_counting_when_another_node_is_lost() {
        let mut requests = FenceRequests::default();
        requests.add(incarnation(3), FenceRequester::Node(NodeId(1)), NOW);
        assert_eq!(requests.decide(voters(3, &[1, 2, 3])), [incarnation(3)]);
        requests.decide(voters(3, &[1, 3]));
        assert!(!requests.is_accepted(incarnation(3)));
    }

    #[test]
    fn a_node_cannot_report_itself() {
        let mut requests = FenceRequests::default();
        requests.add(incarnation(2), FenceRequester::Node(NodeId(2)), NOW);
        assert_eq!(requests.decide(voters(3, &[1, 2, 3])), []);
    }

    #[test]
    fn an_order_needs_no_majority_and_expires() {
        let mut requests = FenceRequests::default();
        requests.add(incarnation(2), FenceRequester::Administrator, NOW);
        assert_eq!(requests.decide(voters(2, &[1, 2])), [incarnation(2)]);
        requests.expire(NOW + REQUEST_VALIDITY, |_| true);
        requests.decide(voters(2, &[1, 2]));
        assert!(!requests.is_accepted(incarnation(2)));
    }
}
