//! Tests whether another node's boot clock runs at the same speed as this one's.
//!
//! A node lease is granted on one clock and ends on another. If fencing brings a proof, different
//! speeds only cost time. Volumes with timed fencing depend on equal speeds.

use std::time::Duration;

use holdfast_proto::types::NodeId;
use tokio::time::{Instant, sleep};

use super::answering;
use super::finding::{Finding, millis};
use crate::ports::{Clock, Cluster, PeerReply, PeerRequest};

/// Time between two readings.
const BETWEEN: Duration = Duration::from_millis(1200);
/// Number of requests for one reading: the fastest answer counts.
const QUESTIONS: usize = 8;
const ANSWER_WAIT: Duration = Duration::from_millis(500);
/// Node leases tolerate a difference of a fiftieth; half of that is reported.
const OFF_MAX: f64 = 0.01;

/// How far two boot clocks advanced during the same time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PaceFigures {
    pub node: NodeId,
    /// None if the node did not answer.
    pub seen: Option<Pace>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    pub ours: Duration,
    pub theirs: Duration,
    /// `theirs` may be wrong by this much in either direction.
    pub within: Duration,
}

struct Reading {
    ours: Duration,
    theirs: Duration,
    round_trip: Duration,
}

/// Reads both clocks twice.
pub async fn probe(cluster: &dyn Cluster, clock: &dyn Clock, node: NodeId) -> PaceFigures {
    let first = read(cluster, clock, node).await;
    if first.is_some() {
        sleep(BETWEEN).await;
    }
    let seen = match (first, read(cluster, clock, node).await) {
        (Some(first), Some(second)) => Some(Pace {
            ours: second.ours.saturating_sub(first.ours),
            theirs: second.theirs.saturating_sub(first.theirs),
            within: (first.round_trip + second.round_trip) / 2,
        }),
        (_, _) => None,
    };
    PaceFigures { node, seen }
}

async fn read(cluster: &dyn Cluster, clock: &dyn Clock, node: NodeId) -> Option<Reading> {
    let mut best: Option<Reading> = None;
    for _ in 0..QUESTIONS {
        let begun = Instant::now();
        let ours = clock.boot();
        let question = PeerRequest::Examine(answering::read_clocks());
        let answer = cluster.ask(node, question, ANSWER_WAIT).await;
        let round_trip = begun.elapsed();
        let Ok(PeerReply::Examined(bytes)) = answer else { continue };
        let theirs = answering::clocks(&bytes)?.boot;
        if best.as_ref().is_none_or(|best| round_trip < best.round_trip) {
            // The clock was read at some time between request and answer.
            best = Some(Reading { ours: ours + round_trip / 2, theirs, round_trip });
        }
    }
    best
}

/// Judges the speed. None if the node did not answer.
pub fn judge(figures: &PaceFigures) -> Option<Finding> {
    let Pace { ours, theirs, within } = figures.seen?;
    let finding = Finding::ok(
        format!("node {}: boot clock", figures.node.0),
        format!("{} in {} of this node's, within {}", millis(theirs), millis(ours), millis(within)),
    );
    // Only the part of the difference that is certain counts.
    let off = theirs.abs_diff(ours).saturating_sub(within);
    if off.as_secs_f64() > ours.as_secs_f64() * OFF_MAX {
        return Some(finding.fail(
            "the clocks of the two nodes run at different speeds: a node lease may end on one \
             clock and still hold on the other",
            "find out which clock is wrong («holdfast doctor» on both hosts), and correct its \
             clock source or what sets its speed (adjtimex, the hypervisor)",
        ));
    }
    Some(finding)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::finding::Level;
    use super::*;
    use crate::testing;

    fn level(theirs: u64, within: u64) -> Level {
        let [ours, theirs, within] = [1_200, theirs, within].map(Duration::from_millis);
        let seen = Some(Pace { ours, theirs, within });
        judge(&PaceFigures { node: NodeId(2), seen }).unwrap().level
    }

    #[test]
    fn speeds_are_judged_by_what_is_certain() {
        assert_eq!(level(1_210, 0), Level::Ok);
        assert_eq!(level(1_230, 1), Level::Fail);
        assert_eq!(level(1_170, 1), Level::Fail);
        assert_eq!(level(1_230, 30), Level::Ok, "it may be the path");
        assert_eq!(level(0, 1), Level::Fail, "it stands still");
    }

    /// A real clock, faster than the tests' clocks, which stand still unless a test moves them.
    struct Fast(Instant);

    impl Clock for Fast {
        fn boot(&self) -> Duration {
            self.0.elapsed()
        }

        fn wall(&self) -> Duration {
            self.boot()
        }
    }

    #[tokio::test]
    async fn a_clock_of_another_speed_and_a_silent_node_are_found() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let fast = Fast(Instant::now());
        let figures = probe(&*node.cluster, &fast, NodeId(1)).await;
        assert_eq!(judge(&figures).unwrap().level, Level::Fail, "{figures:?}");
        cluster.join(NodeId(2));
        assert_eq!(probe(&*node.cluster, &fast, NodeId(2)).await.seen, None);
    }
}
