//! Distinguishes changes by programs on the host from echoes: the storage's reports of what SMB
//! clients have changed.
//!
//! A client's change is first on the storage and then in the log. Each change that the storage
//! reports is therefore held back, and dropped if the log reports the same change meanwhile. In
//! doubt it is passed on: that costs a lease or a repeated notification, whereas a dropped change
//! stays invisible.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_proto::types::FileKey;
use holdfast_vfs::{HostChange, HostChangeKind};
use tokio::time::Instant;

/// How long a change waits for the log's report.
const ECHO_DELAY: Duration = Duration::from_millis(1500);
/// How long after the log's report the server may still change a file's extended attributes, as it
/// does to remove the intent marker of a CREATE.
const METADATA_DELAY: Duration = Duration::from_secs(3);
/// Maximum number of changes that are held back. Beyond it, their directories count as changed in
/// unknown ways.
const DELAYED_CHANGES_MAX: usize = 16_384;
/// Maximum number of the log's reports that are kept. Echoes of further ones are passed on.
const REPORTS_MAX: usize = 4 * DELAYED_CHANGES_MAX;

/// What the log reports about a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LoggedAction {
    Added,
    Removed,
    Modified,
}

#[derive(Debug)]
struct NameReports {
    /// Additions and removals without an echo so far, oldest first.
    unmatched: VecDeque<(Instant, LoggedAction)>,
    /// Time of the last report of any kind.
    latest: Instant,
}

#[derive(Debug)]
struct DelayedChange {
    change: HostChange,
    /// The change happened after this time.
    not_before: Instant,
    due_at: Instant,
}

/// The filter of one volume.
#[derive(Debug)]
pub(super) struct EchoFilter {
    delayed: VecDeque<DelayedChange>,
    reports: BTreeMap<(FileKey, String), NameReports>,
    report_count: usize,
    /// When the last read of the storage's changes began.
    last_read: Instant,
}

impl EchoFilter {
    pub(super) fn new(now: Instant) -> EchoFilter {
        let reports = BTreeMap::new();
        EchoFilter { delayed: VecDeque::new(), reports, report_count: 0, last_read: now }
    }

    /// Records a report of the log.
    pub(super) fn record(&mut self, dir: FileKey, name: &str, action: LoggedAction, now: Instant) {
        if self.report_count >= REPORTS_MAX {
            return;
        }
        self.report_count += 1;
        let empty = NameReports { unmatched: VecDeque::new(), latest: now };
        let reports = self.reports.entry((dir, name.to_owned())).or_insert(empty);
        reports.latest = now;
        if action != LoggedAction::Modified {
            reports.unmatched.push_back((now, action));
        }
    }

    /// Holds back the changes from a read of the storage that began at `read_at`.
    pub(super) fn delay_changes(
        &mut self,
        changes: Vec<HostChange>,
        read_at: Instant,
        now: Instant,
    ) {
        let not_before = std::mem::replace(&mut self.last_read, read_at);
        let delay = |change| DelayedChange { change, not_before, due_at: now + ECHO_DELAY };
        let mut seen = BTreeSet::new();
        let is_new = |change: &HostChange| match change.kind {
            HostChangeKind::Added { .. } | HostChangeKind::Removed { .. } => true,
            _ => seen.insert(change.clone()),
        };
        self.delayed.extend(changes.into_iter().filter(is_new).map(delay));
        if self.delayed.len() > DELAYED_CHANGES_MAX {
            // The first due time stays, so that a steady overflow cannot postpone the report for
            // ever.
            let due_at = self.delayed[0].due_at;
            let dirs: BTreeSet<FileKey> =
                self.delayed.drain(..).map(|delay| delay.change.dir).collect();
            let missed =
                dirs.into_iter().map(|dir| HostChange { dir, kind: HostChangeKind::Overflow });
            self.delayed.extend(missed.map(|change| DelayedChange { change, not_before, due_at }));
        }
    }

    /// Returns the changes that have waited long enough, and are no echoes.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<HostChange> {
        let mut released = Vec::new();
        while self.delayed.front().is_some_and(|delayed| delayed.due_at <= now) {
            let Some(delayed) = self.delayed.pop_front() else { break };
            if !self.match_report(&delayed) && released.last() != Some(&delayed.change) {
                released.push(delayed.change);
            }
        }
        let oldest = self.delayed.front().map_or(self.last_read, |delayed| delayed.not_before);
        self.reports.retain(|_, reports| {
            reports.unmatched.retain(|(at, _)| *at >= oldest);
            reports.latest + METADATA_DELAY >= oldest
        });
        self.report_count = self.reports.values().map(|name| 1 + name.unmatched.len()).sum();
        released
    }

    /// True for an echo. The report of an addition or removal explains one change only, so that a
    /// program that takes a saved file away at once is noticed.
    fn match_report(&mut self, delayed: &DelayedChange) -> bool {
        let key = delayed.change.name().map(|name| (delayed.change.dir, name.to_owned()));
        let Some(reports) = key.and_then(|key| self.reports.get_mut(&key)) else { return false };
        let action = match delayed.change.kind {
            HostChangeKind::Added { .. } => LoggedAction::Added,
            HostChangeKind::Removed { .. } => LoggedAction::Removed,
            HostChangeKind::Written { .. } => return reports.latest >= delayed.not_before,
            HostChangeKind::Metadata { .. } => {
                return reports.latest + METADATA_DELAY >= delayed.not_before;
            }
            HostChangeKind::Overflow => return false,
        };
        let explains =
            |report: &(Instant, LoggedAction)| report.0 >= delayed.not_before && report.1 == action;
        let Some(position) = reports.unmatched.iter().position(explains) else { return false };
        reports.unmatched.drain(..=position);
        true
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;

    const DIR: FileKey = FileKey { volume: VolumeId(1), file: 1 };

    fn change(action: LoggedAction) -> HostChange {
        let name = "scan.pdf".to_owned();
        let kind = match action {
            LoggedAction::Added => HostChangeKind::Added { name, is_directory: false },
            LoggedAction::Removed => HostChangeKind::Removed { name, is_directory: false },
            LoggedAction::Modified => HostChangeKind::Written { name },
        };
        HostChange { dir: DIR, kind }
    }

    /// The changes that are passed on if the storage is read after 1000 and 1500 ms, and reports
    /// `stored` the second time.
    fn passed_on(
        logged_at: u64,
        logged: &[LoggedAction],
        stored: &[LoggedAction],
    ) -> Vec<HostChange> {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut filter = EchoFilter::new(start);
        filter.delay_changes(Vec::new(), at(1000), at(1000));
        filter.delay_changes(stored.iter().copied().map(change).collect(), at(1500), at(1500));
        for action in logged {
            filter.record(DIR, "scan.pdf", *action, at(logged_at));
        }
        assert_eq!(filter.take_due(at(2999)), []);
        filter.take_due(at(3000))
    }

    #[test]
    fn changes_that_the_log_reports_are_dropped() {
        use LoggedAction::{Added, Modified, Removed};
        for logged_at in [1200, 2500] {
            assert_eq!(passed_on(logged_at, &[Added, Removed], &[Added, Modified, Removed]), []);
        }
    }

    #[test]
    fn a_change_on_the_host_right_after_one_by_a_client_is_passed_on() {
        use LoggedAction::{Added, Modified, Removed};
        assert_eq!(passed_on(1200, &[Added], &[Added, Removed]), [change(Removed)]);
        assert_eq!(passed_on(1200, &[Added], &[Added, Added]), [change(Added)]);
        assert_eq!(passed_on(1200, &[Removed], &[Removed, Added]), [change(Added)]);
        // A rename over the name need not remove it first.
        assert_eq!(passed_on(1200, &[Removed, Added], &[Added, Removed]), [change(Removed)]);
        assert_eq!(passed_on(900, &[Modified], &[Modified]), [change(Modified)]);
    }

    #[test]
    fn a_steady_overflow_is_reported() {
        let start = Instant::now();
        let mut filter = EchoFilter::new(start);
        for now in [start, start + ECHO_DELAY] {
            filter.delay_changes(
                vec![change(LoggedAction::Added); DELAYED_CHANGES_MAX + 1],
                now,
                now,
            );
        }
        let missed = HostChange { dir: DIR, kind: HostChangeKind::Overflow };
        assert_eq!(filter.take_due(start + ECHO_DELAY), [missed]);
    }
}
