//! The durations on which node leases and fencing rely.

use std::time::Duration;

/// The length of the lease that a leader grants itself. It is short, because after an election the new leader must wait
/// for its end.
pub const LEADER_LEASE_LENGTH: Duration = Duration::from_millis(750);
/// How often a node renews.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// How long storage operations may outlast the node lease under which they started, in a cluster with timed volumes. If
/// any is still running then, the node terminates its process.
pub const DRAIN_TIMEOUT: Duration = Duration::from_millis(1000);
/// How long after the expiry of an incarnation's lease its timed volumes are taken over without a proof. By then its
/// operations have drained, or its process has terminated itself ([`DRAIN_TIMEOUT`]).
pub const TIMED_FENCING_DELAY: Duration = Duration::from_millis(1200);
const _: () = assert!(TIMED_FENCING_DELAY.as_millis() >= DRAIN_TIMEOUT.as_millis() + 100);
/// Renewals that must be missed before a node is suspected.
pub const MISSED_RENEWALS_MAX: u32 = 3;
const _: () =
    assert!(MISSED_RENEWALS_MAX > 2, "a node that renewed two intervals ago must not be suspected");
/// How long after its last renewal a node is suspected, unless a longer time is configured. If it has not renewed yet,
/// the time runs from the beginning of the leader's term.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(
    (RENEWAL_INTERVAL.as_millis() as u64) * (MISSED_RENEWALS_MAX as u64)
        + RENEWAL_INTERVAL.as_millis() as u64 / 2,
);
/// How long the owner of a moving volume may take to restart its process on a host that still responds. A move is faster
/// than a slow restart, but loses the mount's cache, and so the opens with unflushed writes.
pub const OWNER_RESTART_GRACE: Duration = Duration::from_secs(5);
/// How long its lease must have expired before a node counts as cut off from the quorum.
pub const DISCONNECTED_AFTER: Duration = Duration::from_millis(1500);
/// How long a node without a lease keeps its clients' connections, if no other node has a lease either.
pub const CONNECTION_GRACE: Duration = Duration::from_secs(15);
/// How long a fencer has to submit a proof before the leader names another one.
pub const FENCER_TIMEOUT: Duration = Duration::from_secs(2);
