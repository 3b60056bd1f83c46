//! Tests whether another node's boot clock runs at the same speed as this one's.
//!
//! A node lease is granted on one clock and ends on another. If fencing brings a proof, different
//! speeds only cost time. Volumes with timed fencing depend on equal speeds.

use std::time::Duration;

use holdfast_node::ports::{Clock, Cluster, PeerReply, PeerRequest};
use holdfast_proto::types::NodeId;
use holdfast_system::duration::format_millis;
use tokio::time::{Instant, sleep};

use super::finding::DoctorFinding;
use super::peer_requests;

/// Time between two readings.
const READING_INTERVAL: Duration = Duration::from_millis(1200);
/// Number of requests for one reading: the fastest reply counts.
const REQUEST_COUNT: usize = 8;
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Node leases tolerate a difference of a fiftieth; half of that is reported.
const RATE_DIFFERENCE_MAX: f64 = 0.01;

/// How far two boot clocks advanced during the same time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockRateMeasurement {
    pub node: NodeId,
    /// None if the node did not reply.
    pub advance: Option<ClockAdvance>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockAdvance {
    pub ours: Duration,
    pub theirs: Duration,
    /// `theirs` may be wrong by this much in either direction.
    pub uncertainty: Duration,
}

struct ClockReading {
    ours: Duration,
    theirs: Duration,
    round_trip: Duration,
}

/// Reads both clocks twice.
pub async fn probe(cluster: &dyn Cluster, clock: &dyn Clock, node: NodeId) -> ClockRateMeasurement {
    let first = read(cluster, clock, node).await;
    if first.is_some() {
        sleep(READING_INTERVAL).await;
    }
    let advance = match (first, read(cluster, clock, node).await) {
        (Some(first), Some(second)) => Some(ClockAdvance {
            ours: second.ours.saturating_sub(first.ours),
            theirs: second.theirs.saturating_sub(first.theirs),
            uncertainty: (first.round_trip + second.round_trip) / 2,
        }),
        (_, _) => None,
    };
    ClockRateMeasurement { node, advance }
}

async fn read(cluster: &dyn Cluster, clock: &dyn Clock, node: NodeId) -> Option<ClockReading> {
    let mut best: Option<ClockReading> = None;
    for _ in 0..REQUEST_COUNT {
        let started_at = Instant::now();
        let ours = clock.boot();
        let request = PeerRequest::Examine(peer_requests::read_clocks_request());
        let reply = cluster.request_peer(node, request, REPLY_TIMEOUT).await;
        let round_trip = started_at.elapsed();
        let Ok(PeerReply::Examined(bytes)) = reply else { continue };
        let theirs = peer_requests::decode_clocks(&bytes)?.boot;
        if best.as_ref().is_none_or(|best| round_trip < best.round_trip) {
            // The clock was read at some time between request and reply.
            best = Some(ClockReading { ours: ours + round_trip / 2, theirs, round_trip });
        }
    }
    best
}

/// Evaluates the speed. None if the node did not reply.
pub fn evaluate(measurement: &ClockRateMeasurement) -> Option<DoctorFinding> {
    let ClockAdvance { ours, theirs, uncertainty } = measurement.advance?;
    let finding = DoctorFinding::ok(
        format!("node {}: boot clock", measurement.node.0),
        format!(
            "{} in {} of this node's, within {}",
            format_millis(theirs),
            format_millis(ours),
            format_millis(uncertainty)
        ),
    );
    // Only the part of the difference that is certain counts.
    let difference = theirs.abs_diff(ours).saturating_sub(uncertainty);
    if difference.as_secs_f64() > ours.as_secs_f64() * RATE_DIFFERENCE_MAX {
        return Some(finding.fail(
            "the clocks of the two nodes run at different speeds: a node lease may end on one \
             clock and still hold on the other",
            "find out which clock is wrong (`holdfast doctor` on both hosts), and correct its \
             clock source or what sets its speed (adjtimex, the hypervisor)",
        ));
    }
    Some(finding)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::finding::Severity;
    use super::*;
    use crate::testing;

    fn level(theirs: u64, uncertainty: u64) -> Severity {
        let [ours, theirs, uncertainty] = [1_200, theirs, uncertainty].map(Duration::from_millis);
        let advance = Some(ClockAdvance { ours, theirs, uncertainty });
        evaluate(&ClockRateMeasurement { node: NodeId(2), advance }).unwrap().level
    }

    #[test]
    fn speeds_are_judged_by_what_is_certain() {
        assert_eq!(level(1_210, 0), Severity::Ok);
        assert_eq!(level(1_230, 1), Severity::Fail);
        assert_eq!(level(1_170, 1), Severity::Fail);
        assert_eq!(level(1_230, 30), Severity::Ok, "it may be the path");
        assert_eq!(level(0, 1), Severity::Fail, "it stands still");
    }

    /// A real clock, faster than the tests' clocks, which stand still unless a test moves them.
    struct FastClock(Instant);

    impl Clock for FastClock {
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
        let fast = FastClock(Instant::now());
        let measurement = probe(&*node.cluster, &fast, NodeId(1)).await;
        assert_eq!(evaluate(&measurement).unwrap().level, Severity::Fail, "{measurement:?}");
        cluster.join(NodeId(2));
        assert_eq!(probe(&*node.cluster, &fast, NodeId(2)).await.advance, None);
    }
}
