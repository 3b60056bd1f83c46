//! The durations on which node leases and fencing rely.

use std::time::Duration;

/// The length of the lease that a leader grants itself. It is short, because after an election the new leader must wait
/// for its end.
pub const LEADER_LEASE_LENGTH: Duration = Duration::from_millis(750);
/// How often a node renews.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// How long storage operations may continue after the lease under which they began, in a cluster with timed volumes. If
/// some have not ended by then, the node ends its process.
pub const DRAIN_TIMEOUT: Duration = Duration::from_millis(1000);
/// How long the lease of a life must have expired before timed volumes are taken over without a proof. By then, its
/// operations have drained, or its process has noticed that they have not, and has ended.
pub const TIMED_FENCING_DELAY: Duration = Duration::from_millis(1200);
const _: () = assert!(TIMED_FENCING_DELAY.as_millis() >= DRAIN_TIMEOUT.as_millis() + 100);
/// Renewals that must be missed before a node is suspected.
pub const MISSED_RENEWALS_MAX: u32 = 3;
const _: () =
    assert!(MISSED_RENEWALS_MAX > 2, "who was granted a lease two renewals ago was heard");
/// How long after its last renewal a node is suspected. If it has not renewed yet, the time runs from the beginning of
/// the leader's term.
pub const SUSPECT_AFTER: Duration = Duration::from_millis(
    (RENEWAL_INTERVAL.as_millis() as u64) * (MISSED_RENEWALS_MAX as u64)
        + RENEWAL_INTERVAL.as_millis() as u64 / 2,
);
/// How long its lease must have expired before a node counts as cut off from the quorum.
pub const DISCONNECTED_AFTER: Duration = Duration::from_millis(1500);
/// How long a fencer has before another one is named.
pub const FENCER_TIMEOUT: Duration = Duration::from_secs(2);
