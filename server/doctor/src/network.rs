//! Examines the connection to another node, and that node's wall clock.
//!
//! One series of requests measures both. They use the same stream as Raft and the node leases.

use std::time::Duration;

use holdfast_node::ports::{Clock, Cluster, PeerReply, PeerRequest};
use holdfast_proto::types::NodeId;
use holdfast_system::duration::format_millis;
use tokio::time::Instant;

use super::finding::DoctorFinding;
use super::peer_requests;

/// Number of requests to each node, one after the other.
const REQUEST_COUNT: usize = 20;
/// Timeout of each request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// After this many timeouts in a row no more requests are sent.
const CONSECUTIVE_TIMEOUTS_MAX: usize = 3;

/// If wall clocks differ by more, file times jump when a client moves to another node.
const OFFSET_WARN: Duration = Duration::from_secs(1);
/// If wall clocks differ by more, programs that compare times go wrong (make, backup,
/// synchronisation).
const OFFSET_FAIL: Duration = Duration::from_secs(60);

/// Results of the requests to one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PathMeasurement {
    pub node: NodeId,
    pub requests_sent: usize,
    /// Round-trip times of the requests that got a reply, shortest first.
    pub round_trips: Vec<Duration>,
    /// Offset of the node's wall clock, from its fastest reply; none without a reply.
    pub wall: Option<WallOffset>,
}

/// How far another node's wall clock is ahead of this one's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WallOffset {
    /// Nanoseconds; negative if the clock is behind.
    pub ahead_nanos: i128,
    /// The offset may be wrong by this much in either direction.
    pub uncertainty: Duration,
}

/// Timers of the cluster that the connection has to be fast enough for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PathLimits {
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// A node that gets no heartbeat for this long starts an election.
    pub election: Duration,
    /// A node that cannot renew its lease for this long stops serving.
    pub lease: Duration,
}

/// Measures the connection to a node, and its wall clock.
pub async fn probe(cluster: &dyn Cluster, clock: &dyn Clock, node: NodeId) -> PathMeasurement {
    let mut measurement =
        PathMeasurement { node, requests_sent: 0, round_trips: Vec::new(), wall: None };
    let mut timeouts = 0;
    while measurement.requests_sent < REQUEST_COUNT && timeouts < CONSECUTIVE_TIMEOUTS_MAX {
        measurement.requests_sent += 1;
        let started_at = Instant::now();
        let wall = clock.wall();
        let request = PeerRequest::Examine(peer_requests::read_clocks_request());
        let reply = cluster.request_peer(node, request, REPLY_TIMEOUT).await;
        let round_trip = started_at.elapsed();
        let clocks = match reply {
            Ok(PeerReply::Examined(bytes)) => {
                peer_requests::decode_clocks(&bytes).map(|clocks| clocks.wall)
            }
            Ok(_) | Err(_) => None,
        };
        let Some(their_wall) = clocks else {
            timeouts += 1;
            continue;
        };
        timeouts = 0;
        if measurement.round_trips.iter().all(|other| round_trip < *other) {
            // The clock was read at some time between request and reply.
            let middle = (wall + round_trip / 2).as_nanos() as i128;
            let ahead_nanos = their_wall.as_nanos() as i128 - middle;
            measurement.wall = Some(WallOffset { ahead_nanos, uncertainty: round_trip / 2 });
        }
        measurement.round_trips.push(round_trip);
    }
    measurement.round_trips.sort_unstable();
    measurement
}

/// Evaluates the connection and the wall clock.
pub fn evaluate(measurement: &PathMeasurement, limits: &PathLimits) -> Vec<DoctorFinding> {
    let clock = measurement.wall.map(|offset| evaluate_wall_clock(measurement.node, offset));
    [Some(evaluate_path(measurement, limits)), clock].into_iter().flatten().collect()
}

fn evaluate_path(measurement: &PathMeasurement, limits: &PathLimits) -> DoctorFinding {
    let answered = measurement.round_trips.len();
    let median = measurement.round_trips.get(answered / 2).copied().unwrap_or_default();
    let worst = measurement.round_trips.last().copied().unwrap_or_default();
    let check = format!("node {}: path", measurement.node.0);
    if answered == 0 {
        return DoctorFinding::ok(check, format!("0 of {} answered", measurement.requests_sent)).fail(
            format!(
                "the node does not answer; without a quorum, a node stops serving after {}",
                format_millis(limits.lease)
            ),
            "check that it runs (`holdfast status`), and that its [cluster] address can be reached \
             from this host",
        );
    }
    let finding = DoctorFinding::ok(
        check,
        format!(
            "median {}, worst {}, {answered} of {} answered",
            format_millis(median),
            format_millis(worst),
            measurement.requests_sent
        ),
    );
    const REMEDY: &str = "connect the nodes by one fast network, and find out what delays them";
    if median > limits.heartbeat {
        return finding.fail(
            format!(
                "half of all answers take longer than the heartbeat interval ({}): leaders change \
                 often, and nodes are fenced",
                format_millis(limits.heartbeat)
            ),
            REMEDY,
        );
    }
    if answered < measurement.requests_sent {
        return finding.warn(
            format!("some answers did not come within {}", format_millis(REPLY_TIMEOUT)),
            REMEDY,
        );
    }
    if worst > limits.election / 2 {
        return finding.warn(
            format!(
                "the slowest answer took more than half of the election timeout ({})",
                format_millis(limits.election)
            ),
            REMEDY,
        );
    }
    finding
}

fn evaluate_wall_clock(node: NodeId, offset: WallOffset) -> DoctorFinding {
    let distance =
        Duration::from_nanos(u64::try_from(offset.ahead_nanos.unsigned_abs()).unwrap_or(u64::MAX));
    let direction = if offset.ahead_nanos < 0 { "behind" } else { "ahead of" };
    let finding = DoctorFinding::ok(
        format!("node {}: wall clock", node.0),
        format!(
            "{} {direction} this node's, within {}",
            format_millis(distance),
            format_millis(offset.uncertainty)
        ),
    );
    // Only the part of the offset that is certain counts.
    let certain = distance.saturating_sub(offset.uncertainty);
    const REMEDY: &str = "run a time service (chrony, systemd-timesyncd) on every node";
    if certain > OFFSET_FAIL {
        return finding
            .fail("programs that compare file times (make, backups) will make mistakes", REMEDY);
    }
    if certain > OFFSET_WARN {
        return finding.warn("file times jump when a client moves to another node", REMEDY);
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    const LIMITS: PathLimits = PathLimits {
        heartbeat: Duration::from_millis(50),
        election: Duration::from_millis(250),
        lease: Duration::from_millis(1500),
    };

    fn level(requests_sent: usize, micros: &[u64]) -> Severity {
        let round_trips = micros.iter().copied().map(Duration::from_micros).collect();
        let measurement =
            PathMeasurement { node: NodeId(2), requests_sent, round_trips, wall: None };
        evaluate_path(&measurement, &LIMITS).level
    }

    #[test]
    fn paths_are_judged() {
        assert_eq!(level(20, &[300; 20]), Severity::Ok);
        assert_eq!(level(20, &[300; 19]), Severity::Warn);
        assert_eq!(level(3, &[]), Severity::Fail);
        assert_eq!(level(20, &[60_000; 20]), Severity::Fail);
        let mut one_late = [300; 20];
        one_late[19] = 200_000;
        assert_eq!(level(20, &one_late), Severity::Warn);
    }

    #[test]
    fn wall_clocks_are_judged_by_what_is_certain() {
        let level = |ahead_millis: i128, within_millis| {
            let uncertainty = Duration::from_millis(within_millis);
            let offset = WallOffset { ahead_nanos: ahead_millis * 1_000_000, uncertainty };
            evaluate_wall_clock(NodeId(2), offset).level
        };
        assert_eq!(level(900, 1), Severity::Ok);
        assert_eq!(level(-1_500, 1), Severity::Warn);
        assert_eq!(level(1_500, 600), Severity::Ok, "it may be the path");
        assert_eq!(level(-61_000, 1), Severity::Fail);
        assert_eq!(level(i128::MAX / 2_000_000, 1), Severity::Fail);
    }
}
