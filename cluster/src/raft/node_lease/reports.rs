//! Decides which nodes are fenced although they renew their leases.
//!
//! Other nodes report a node that holds them up, and administrators order a fence. Fencing on a report must not cost the
//! quorum: the proof could not be recorded, and nodes that report each other would end the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::NodeId;

use crate::command::NodeLife;

/// How long a report or an order counts. By then there is a proof, or it is repeated.
const VALIDITY: Duration = Duration::from_secs(15);

/// Who wants a node fenced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FenceRequester {
    /// A node that waits for it.
    Node(NodeId),
    Administrator,
}

/// The voters of the cluster, as the leader sees them.
pub struct Voters {
    pub total: usize,
    /// The voters that take part and are not suspected.
    pub working: BTreeSet<NodeId>,
}

/// The reports and orders that the leader has received.
#[derive(Default)]
pub struct FenceRequests {
    /// Reported incarnations and until when that counts, in the order of their first reports.
    reports: Vec<(NodeLife, Duration)>,
    orders: BTreeMap<NodeLife, Duration>,
    accepted: BTreeSet<NodeLife>,
}

impl FenceRequests {
    /// Records a request. A node that reports itself is ignored: older versions do that when their storage is slow.
    pub fn add(&mut self, life: NodeLife, by: FenceRequester, now: Duration) {
        let until = now + VALIDITY;
        match by {
            FenceRequester::Administrator => _ = self.orders.insert(life, until),
            FenceRequester::Node(reporter) if reporter == life.node => {}
            FenceRequester::Node(_) => match self.reports.iter_mut().find(|(it, _)| *it == life) {
                Some(report) => report.1 = until,
                None => self.reports.push((life, until)),
            },
        }
    }

    /// Forgets requests that are too old, or about incarnations that `keep` does not name.
    pub fn expire(&mut self, now: Duration, keep: impl Fn(NodeLife) -> bool) {
        self.reports.retain(|(life, until)| now < *until && keep(*life));
        self.orders.retain(|life, until| now < *until && keep(*life));
    }

    /// Accepts all orders, and as many reports as leave a majority. Returns the incarnations that were not accepted
    /// before. Other reports are dropped: their nodes may answer again by the time that the majority allows a fence.
    pub fn decide(&mut self, voters: impl FnOnce() -> Voters) -> Vec<NodeLife> {
        let mut accepted: BTreeSet<NodeLife> = self.orders.keys().copied().collect();
        if !self.reports.is_empty() {
            let Voters { total, mut working } = voters();
            working.retain(|node| accepted.iter().all(|life| life.node != *node));
            self.reports.retain(|(life, _)| {
                let others = working.iter().filter(|node| **node != life.node).count();
                let leaves_majority = others > total / 2;
                if leaves_majority {
                    working.remove(&life.node);
                    accepted.insert(*life);
                } else {
                    tracing::warn!(
                        ?life,
                        "not fencing a node that holds up others: no majority would be left"
                    );
                }
                leaves_majority
            });
        }
        let new = accepted.difference(&self.accepted).copied().collect();
        self.accepted = accepted;
        new
    }

    /// True if the last decision was to fence `life`.
    pub fn is_accepted(&self, life: NodeLife) -> bool {
        self.accepted.contains(&life)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Incarnation;

    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn life(node: u64) -> NodeLife {
        NodeLife { node: NodeId(node), incarnation: Incarnation(node) }
    }

    fn voters(total: usize, working: &[u64]) -> impl FnOnce() -> Voters {
        let working = working.iter().copied().map(NodeId).collect();
        move || Voters { total, working }
    }

    #[test]
    fn nodes_that_report_each_other_keep_a_majority() {
        let mut requests = FenceRequests::default();
        for (reported, reporter) in [(3, 1), (1, 2), (2, 3)] {
            requests.add(life(reported), FenceRequester::Node(NodeId(reporter)), NOW);
        }
        assert_eq!(requests.decide(voters(3, &[1, 2, 3])), [life(3)]);
        assert_eq!(requests.decide(voters(3, &[1, 2])), []);
        assert!(requests.is_accepted(life(3)));
        assert!(!requests.is_accepted(life(1)) && !requests.is_accepted(life(2)));
    }

    #[test]
    fn a_report_stops_counting_when_another_node_is_lost() {
        let mut requests = FenceRequests::default();
        requests.add(life(3), FenceRequester::Node(NodeId(1)), NOW);
        assert_eq!(requests.decide(voters(3, &[1, 2, 3])), [life(3)]);
        requests.decide(voters(3, &[1, 3]));
        assert!(!requests.is_accepted(life(3)));
    }

    #[test]
    fn a_node_cannot_report_itself() {
        let mut requests = FenceRequests::default();
        requests.add(life(2), FenceRequester::Node(NodeId(2)), NOW);
        assert_eq!(requests.decide(voters(3, &[1, 2, 3])), []);
    }

    #[test]
    fn an_order_needs_no_majority_and_expires() {
        let mut requests = FenceRequests::default();
        requests.add(life(2), FenceRequester::Administrator, NOW);
        assert_eq!(requests.decide(voters(2, &[1, 2])), [life(2)]);
        requests.expire(NOW + VALIDITY, |_| true);
        requests.decide(voters(2, &[1, 2]));
        assert!(!requests.is_accepted(life(2)));
    }
}
