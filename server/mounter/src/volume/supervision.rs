//! What the helper does without being asked: it repeats the slow checks, and ends suspensions that nobody else will end.
//!
//! A node that is killed while its threads wait for suspended I/O cannot exit, so no new node can start and abandon the
//! mount. Abandoning is always safe, because it equals a power cut.

use std::time::Duration;

use holdfast_device::{DeviceError, OwnershipAnswer};
use tokio::sync::oneshot::error::TryRecvError;

use super::Volume;
use super::record::Phase;
use crate::host::{Instant, file_system};

const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// A running node sends a heartbeat at least once a second, whatever the log and the storage do.
const NODE_SILENCE_LIMIT: Duration = Duration::from_secs(5);
/// The last part of that limit, which counts from the round that has noticed the silence. A helper that was held up itself
/// thus reads the waiting heartbeats first.
const SILENCE_CONFIRMATION: Duration = Duration::from_secs(1);
/// Suspended I/O without a query means that DRBD's handler was refused, has died, or was given up by drbdadm.
const UNASKED_LIMIT: Duration = Duration::from_secs(3);

/// The result of the checks that are too slow for each inspection.
pub struct Review {
    finished: Instant,
    problems: Vec<String>,
}

#[derive(Clone, Copy)]
pub struct Activity {
    last_heartbeat: Instant,
    /// When a round first found the node nearly silent for long enough.
    silence_noticed: Option<Instant>,
    last_pending_query: Instant,
    suspended_since: Option<Instant>,
}

/// What to do about a suspension.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Remedy {
    Wait,
    AskLog,
    Abandon { reason: &'static str },
}

impl Activity {
    pub fn new(now: Instant) -> Activity {
        Activity {
            last_heartbeat: now,
            silence_noticed: None,
            last_pending_query: now,
            suspended_since: None,
        }
    }

    pub fn note_suspension(&mut self, is_suspended: bool, now: Instant) {
        self.suspended_since = is_suspended.then(|| self.suspended_since.unwrap_or(now));
    }

    fn note_heartbeat(&mut self, now: Instant) {
        (self.last_heartbeat, self.silence_noticed) = (now, None);
    }

    fn note_round(&mut self, has_pending_query: bool, now: Instant) {
        if has_pending_query {
            self.last_pending_query = now;
        }
        if now - self.last_heartbeat >= NODE_SILENCE_LIMIT - SILENCE_CONFIRMATION {
            self.silence_noticed.get_or_insert(now);
        }
    }

    /// `round` is the start of the current round, so that the time of its own calls counts against nobody.
    fn remedy(&self, phase: Phase, round: Instant) -> Remedy {
        let Some(suspended_since) = self.suspended_since else { return Remedy::Wait };
        if phase == Phase::Abandoned {
            return Remedy::Abandon { reason: "the mount was being abandoned already" };
        }
        let is_silent = self.silence_noticed.is_some_and(|it| round - it >= SILENCE_CONFIRMATION);
        if is_silent {
            return Remedy::Abandon { reason: "the node's heartbeats have stopped" };
        }
        let is_unasked = round - suspended_since.max(self.last_pending_query) >= UNASKED_LIMIT;
        if is_unasked { Remedy::AskLog } else { Remedy::Wait }
    }
}

impl Volume {
    pub fn note_heartbeat(&self) {
        self.activity.lock().note_heartbeat(self.host.now());
    }

    pub fn is_node_silent(&self) -> bool {
        self.host.now() - self.activity.lock().last_heartbeat >= NODE_SILENCE_LIMIT
    }

    /// True if this host has the device, and its I/O waits for the helper.
    pub fn is_suspended(&self) -> Result<bool, DeviceError> {
        match self.record().filter(|_| self.settings.device.kind.is_replicated()) {
            Some(record) => Ok(self.observe(Some(&record))?.is_suspended),
            None => Ok(false),
        }
    }

    /// To be called about once a second.
    pub fn end_stuck_suspension(&self) -> Result<(), DeviceError> {
        let round = self.host.now();
        let has_pending_query = self.queries.oldest().is_some();
        self.activity.lock().note_round(has_pending_query, round);
        // The node's inspections would reveal a suspension, but a node that waits for the log may make none.
        if !self.is_suspended()? {
            *self.own_query.lock() = None;
            return Ok(());
        }
        let Some(record) = self.record() else { return Ok(()) };
        let remedy = self.activity.lock().remedy(record.phase, round);
        let reason = match (remedy, self.take_own_answer()) {
            (Remedy::Abandon { reason }, _) => reason,
            (_, Some(OwnershipAnswer::Denied)) => "this host no longer owns the volume",
            (_, Some(OwnershipAnswer::Confirmed)) => {
                tracing::info!(volume = self.id(), "the log lets this host write without its peer");
                return self.driver.write_alone();
            }
            (Remedy::AskLog, None) => return self.ask_log(),
            (Remedy::Wait, None) => return Ok(()),
        };
        self.abandon_suspended_mount(reason)
    }

    fn ask_log(&self) -> Result<(), DeviceError> {
        if self.queries.epoch().is_some() && self.driver.prepare_to_write_alone()? {
            tracing::info!(volume = self.id(), "no fence-peer handler is waiting: asking the log");
            *self.own_query.lock() = Some(self.queries.raise());
        } else if self.is_suspended()? {
            // The node cannot abandon the mount while its orderly detach waits for the suspended I/O.
            return self.abandon_suspended_mount("this host has no grant or no disk to go on with");
        }
        Ok(())
    }

    fn abandon_suspended_mount(&self, reason: &str) -> Result<(), DeviceError> {
        tracing::warn!(volume = self.id(), reason, "abandoning the mount, whose I/O is suspended");
        self.abandon()
    }

    fn take_own_answer(&self) -> Option<OwnershipAnswer> {
        let mut query = self.own_query.lock();
        let answer = query.as_mut()?.try_recv();
        if answer != Err(TryRecvError::Empty) {
            *query = None;
        }
        answer.ok()
    }

    /// To be called about once a second.
    pub fn tune_device(&self) -> Result<(), DeviceError> {
        self.driver.tune()
    }

    /// To be called about once a second. A problem is checked again each time, so that its remedy takes effect at once.
    pub fn review_if_due(&self) {
        let is_current = |review: &Review| {
            review.problems.is_empty() && self.host.now() - review.finished < REVIEW_INTERVAL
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
        *self.review.lock() =
            Some(Review { finished: self.host.now(), problems: problems.clone() });
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one round a second. The node sends heartbeats, and a query is pending, up to the given seconds.
    fn first_remedy(
        heartbeats_until: u64,
        query_until: u64,
        is_suspended: bool,
    ) -> Option<(u64, Remedy)> {
        let start = Instant::now();
        let mut activity = Activity::new(start);
        activity.note_suspension(is_suspended, start);
        (0..900).find_map(|second| {
            let now = start + Duration::from_secs(second);
            if second <= heartbeats_until {
                activity.note_heartbeat(now);
            }
            activity.note_round(second <= query_until, now);
            Some((second, activity.remedy(Phase::Mounted, now))).filter(|it| it.1 != Remedy::Wait)
        })
    }

    #[test]
    fn a_mount_whose_io_flows_is_kept_without_a_node() {
        assert_eq!(first_remedy(0, 0, false), None);
    }

    #[test]
    fn a_suspended_mount_is_abandoned_only_when_the_heartbeats_stop() {
        assert_eq!(first_remedy(900, 900, true), None);
        assert!(matches!(first_remedy(60, 900, true), Some((65, Remedy::Abandon { .. }))));
    }

    #[test]
    fn the_log_is_asked_when_the_handler_has_been_given_up() {
        assert_eq!(first_remedy(900, 120, true), Some((123, Remedy::AskLog)));
    }

    #[test]
    fn a_helper_that_was_held_up_reads_the_heartbeats_before_it_blames_the_node() {
        let start = Instant::now();
        let mut activity = Activity::new(start);
        activity.note_suspension(true, start);
        let woken = start + Duration::from_secs(60);
        activity.note_round(true, woken);
        assert_eq!(activity.remedy(Phase::Mounted, woken), Remedy::Wait);
        assert!(matches!(activity.remedy(Phase::Abandoned, woken), Remedy::Abandon { .. }));
    }
}
