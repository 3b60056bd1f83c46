//! Terminates this process when it was fenced, or when it may still be using a volume with timed fencing, which other
//! nodes take over after a timeout and without a proof.
//!
//! Where a takeover needs a proof, operations may outlast the lease: an outage of the network stops renewals and storage
//! alike, and must not end every node.
//!
//! The watchdog is a thread outside the async runtime, because it must also work when the runtime
//! hangs. A process that is frozen as a whole cannot end itself: other nodes have to fence it.

use std::time::Duration;

use holdfast_cluster::handle::NodeLease;
use holdfast_cluster::raft::{NODE_LEASE_DRAIN, NODE_LEASE_TIMED};

#[cfg(not(madsim))]
pub use thread::{TERMINATION_MESSAGE, start_watchdog, terminate_process};

/// How long storage operations may continue after the node's lease has ended, in a cluster with timed volumes.
pub const DRAIN_TIMEOUT: Duration = NODE_LEASE_DRAIN;
/// How often the watchdog checks.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the watchdog checks while no storage operation is in flight. An operation that starts just after a check
/// may overrun by this much, which timed fencing allows for.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const _: () = assert!(
    DRAIN_TIMEOUT.as_millis() + IDLE_POLL_INTERVAL.as_millis() < NODE_LEASE_TIMED.as_millis(),
    "the process must have ended before timed fencing lets others take over"
);

/// Reason why the process must end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TerminationReason {
    /// The cluster has a proof that this incarnation ended, or will have one soon.
    #[error("this node was fenced")]
    Fenced,
    /// Storage operations are still in flight 1 s after the lease ended, in a cluster with timed volumes.
    #[error("storage operations have not drained since the node lease ended")]
    NotDrained,
}

/// The reason to terminate the process now, if there is one. `in_flight` counts storage operations. The function is
/// pure, so that the simulation's watchdog decides in the same way.
pub fn termination_reason(
    lease: &NodeLease,
    in_flight: usize,
    now: Duration,
) -> Option<TerminationReason> {
    if lease.is_fenced() {
        return Some(TerminationReason::Fenced);
    }
    let deadline = lease.deadline();
    // Before the first lease, no operation can be in flight.
    let is_drain_overdue = !deadline.is_zero() && now >= deadline + DRAIN_TIMEOUT;
    (is_drain_overdue && in_flight > 0 && !lease.takeover_needs_proof())
        .then_some(TerminationReason::NotDrained)
}

/// Like [`termination_reason`], while a drill tests the fence on this node, or while it stops in order. A process that ended
/// itself would make a fence that does nothing look good, and a clean stop look like a crash. The gate stays closed to
/// clients meanwhile, and timed volumes keep their protection.
pub fn termination_reason_when_spared(
    lease: &NodeLease,
    in_flight: usize,
    now: Duration,
) -> Option<TerminationReason> {
    termination_reason(lease, in_flight, now)
        .filter(|_| in_flight > 0 && !lease.takeover_needs_proof())
}

/// The thread of a real process. Simulated machines call [`termination_reason`] themselves.
#[cfg(not(madsim))]
mod thread {
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use holdfast_cluster::handle::NodeLease;
    use holdfast_cluster::ports::Clock;

    use super::{
        IDLE_POLL_INTERVAL, POLL_INTERVAL, termination_reason, termination_reason_when_spared,
    };
    use crate::own_process;

    /// Last log message of a process before its watchdog ends it.
    pub const TERMINATION_MESSAGE: &str = "the watchdog ends this process";

    /// Kills this process without a core dump. Clients wait until the process is gone, and a dump would take time and
    /// contain keys.
    #[allow(clippy::disallowed_methods, reason = "it must not depend on the runtime")]
    pub fn terminate_process(reason: String) -> ! {
        // The message is logged by another thread, so that a blocked log does not delay the end.
        let log_termination = move || tracing::error!(%reason, "{TERMINATION_MESSAGE}");
        if std::thread::Builder::new().spawn(log_termination).is_ok() {
            std::thread::sleep(POLL_INTERVAL);
        }
        own_process::kill()
    }

    /// Starts the watchdog of this process. It lasts as long as the process. `is_spared` must not block.
    #[allow(
        clippy::disallowed_methods,
        reason = "it must not depend on the runtime that it guards"
    )]
    pub fn start_watchdog(
        lease: Arc<NodeLease>,
        in_flight: Arc<AtomicUsize>,
        clock: Arc<dyn Clock>,
        is_spared: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<()> {
        let watch_lease = move || {
            loop {
                let operations = in_flight.load(Ordering::Acquire);
                let reason = match is_spared() {
                    true => termination_reason_when_spared(&lease, operations, clock.boot()),
                    false => termination_reason(&lease, operations, clock.boot()),
                };
                if let Some(reason) = reason {
                    terminate_process(reason.to_string());
                }
                std::thread::sleep(if operations == 0 {
                    IDLE_POLL_INTERVAL
                } else {
                    POLL_INTERVAL
                });
            }
        };
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(watch_lease).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_watchdog_ends_only_fenced_or_undrained_processes() {
        let lease = NodeLease::default();
        assert_eq!(termination_reason(&lease, 0, SECOND * 50), None, "before the first lease");
        lease.extend_to(SECOND * 100);
        assert_eq!(termination_reason(&lease, 3, SECOND * 99), None, "the lease holds");
        assert_eq!(termination_reason(&lease, 3, SECOND * 100), None, "it may drain");
        assert_eq!(termination_reason(&lease, 0, SECOND * 102), None, "it has drained");
        assert_eq!(
            termination_reason(&lease, 1, SECOND * 101),
            Some(TerminationReason::NotDrained)
        );
        lease.extend_to(SECOND * 103);
        assert_eq!(termination_reason(&lease, 1, SECOND * 102), None, "renewed");
        lease.set_fenced();
        assert_eq!(termination_reason(&lease, 0, SECOND * 102), Some(TerminationReason::Fenced));
    }

    #[test]
    fn a_spared_process_outlives_its_fence_unless_a_timed_volume_is_in_use() {
        let lease = NodeLease::default();
        lease.extend_to(SECOND * 100);
        lease.set_fenced();
        assert_eq!(termination_reason_when_spared(&lease, 0, SECOND * 102), None);
        let in_use = || termination_reason_when_spared(&lease, 1, SECOND * 102);
        assert_eq!(in_use(), Some(TerminationReason::Fenced));
        lease.set_takeover_needs_proof(true);
        assert_eq!(in_use(), None);
    }

    #[test]
    fn operations_may_outlast_the_lease_where_a_takeover_needs_a_proof() {
        let lease = NodeLease::default();
        lease.set_takeover_needs_proof(true);
        lease.extend_to(SECOND * 100);
        assert_eq!(termination_reason(&lease, 1, SECOND * 220), None);
        lease.set_fenced();
        assert_eq!(termination_reason(&lease, 1, SECOND * 220), Some(TerminationReason::Fenced));
    }
}
