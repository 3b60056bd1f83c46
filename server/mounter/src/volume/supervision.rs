//! What the helper does without being asked: it repeats the slow checks, and ends suspensions that nobody else will end.
//!
//! A node that is killed while its threads wait for suspended I/O cannot exit, so no new node can start and abandon the
//! mount. Abandoning is always safe, because it equals a power cut.

use std::time::Duration;

use holdfast_device::DeviceError;

use super::Volume;
use super::record::Phase;
use crate::host::{self, Instant, file_system};

const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// A running node inspects the device about once a second.
const NODE_SILENCE_LIMIT: Duration = Duration::from_secs(5);
/// A node that is silent because it waits for an attach gets this long to answer the query.
const ANSWER_GRACE: Duration = Duration::from_secs(1);
/// Suspended I/O without a query means that DRBD's handler was refused, has died, or was given up by drbdadm.
const UNASKED_LIMIT: Duration = Duration::from_secs(15);

/// The result of the checks that are too slow for each inspection.
pub struct Review {
    finished: Instant,
    problems: Vec<String>,
}

#[derive(Clone, Copy)]
pub struct Activity {
    last_request: Instant,
    last_pending_query: Instant,
    suspended_since: Option<Instant>,
}

impl Activity {
    pub fn new() -> Activity {
        let now = host::now();
        Activity { last_request: now, last_pending_query: now, suspended_since: None }
    }

    pub fn note_suspension(&mut self, is_suspended: bool) {
        self.suspended_since = is_suspended.then(|| self.suspended_since.unwrap_or_else(host::now));
    }

    fn is_node_silent(&self, now: Instant) -> bool {
        now - self.last_request >= NODE_SILENCE_LIMIT
    }

    fn reason_to_abandon(&self, phase: Phase, now: Instant) -> Option<&'static str> {
        let suspended_since = self.suspended_since?;
        if phase == Phase::Abandoned {
            return Some("the mount was being abandoned already");
        }
        if self.is_node_silent(now) && now - suspended_since >= ANSWER_GRACE {
            return Some("the node does not respond");
        }
        let is_unasked = now - suspended_since.max(self.last_pending_query) >= UNASKED_LIMIT;
        is_unasked.then_some("no fence-peer handler is waiting for the cluster")
    }
}

impl Volume {
    pub fn note_request(&self) {
        self.activity.lock().last_request = host::now();
    }

    /// To be called about once a second.
    pub fn end_stuck_suspension(&self) -> Result<(), DeviceError> {
        let Some(record) = self.record().filter(|_| self.settings.device.kind.is_replicated())
        else {
            return Ok(());
        };
        if self.queries.oldest().is_some() {
            self.activity.lock().last_pending_query = host::now();
        }
        // While the node inspects the device, its observations are enough to raise a suspicion.
        let activity = *self.activity.lock();
        let is_suspect = activity.suspended_since.is_some()
            || activity.is_node_silent(host::now())
            || record.phase == Phase::Abandoned;
        if !is_suspect {
            return Ok(());
        }
        self.observe(Some(&record))?;
        let activity = *self.activity.lock();
        let Some(reason) = activity.reason_to_abandon(record.phase, host::now()) else {
            return Ok(());
        };
        tracing::warn!(volume = self.id(), reason, "abandoning the mount, whose I/O is suspended");
        self.abandon()
    }

    /// To be called about once a second. A problem is checked again each time, so that its remedy takes effect at once.
    pub fn review_if_due(&self) {
        let is_current = |review: &Review| {
            review.problems.is_empty() && host::now() - review.finished < REVIEW_INTERVAL
        };
        if !self.review.lock().as_ref().is_some_and(is_current) {
            self.review_now();
        }
    }

    pub(super) fn reviewed_problems(&self) -> Vec<String> {
        let known = self.review.lock().as_ref().map(|review| review.problems.clone());
        known.unwrap_or_else(|| self.review_now())
    }

    fn review_now(&self) -> Vec<String> {
        let mut problems = self.driver.review(self.record().and_then(|record| record.epoch));
        problems.extend(file_system::check_options(self.settings.device.mount_options.as_deref()));
        *self.review.lock() = Some(Review { finished: host::now(), problems: problems.clone() });
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each argument is the number of seconds since that event.
    fn abandons(phase: Phase, request: u64, query: u64, suspension: Option<u64>) -> bool {
        let now = host::now() + Duration::from_secs(1000);
        let ago = |seconds| now - Duration::from_secs(seconds);
        let activity = Activity {
            last_request: ago(request),
            last_pending_query: ago(query),
            suspended_since: suspension.map(ago),
        };
        activity.reason_to_abandon(phase, now).is_some()
    }

    #[test]
    fn a_mount_whose_io_flows_is_kept_without_a_node() {
        assert!(!abandons(Phase::Mounted, 900, 900, None));
    }

    #[test]
    fn suspended_io_waits_as_long_as_a_node_and_a_query_exist() {
        assert!(!abandons(Phase::Mounted, 1, 0, Some(900)));
        assert!(abandons(Phase::Mounted, 5, 0, Some(2)));
        assert!(abandons(Phase::Mounted, 1, 15, Some(900)));
    }

    #[test]
    fn a_new_suspension_gets_time_unless_the_mount_is_abandoned() {
        assert!(!abandons(Phase::Mounted, 1, 900, Some(3)));
        assert!(!abandons(Phase::Attaching, 60, 0, Some(0)));
        assert!(abandons(Phase::Abandoned, 0, 0, Some(0)));
    }
}
