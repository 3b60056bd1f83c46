//! Tells changes by programs on the host from echoes: the storage's reports of what SMB clients have changed.
//!
//! A client's change is first on the storage and then in the log. Each change that the storage reports is therefore held
//! back, and dropped if the log reports the same change meanwhile. In doubt it is passed on: that costs a lease or a
//! repeated notification, whereas a dropped change stays invisible.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_proto::types::FileKey;
use holdfast_vfs::{HostChange, HostChanged};
use tokio::time::Instant;

/// How long a change waits for the log's report.
const HOLD_TIME: Duration = Duration::from_millis(1500);
/// How long after the log's report the server may still change a file's extended attributes, as it does to remove the
/// mark of a CREATE.
const METADATA_DELAY: Duration = Duration::from_secs(3);
/// Maximum number of changes that are held back. Beyond it, their directories count as changed in unknown ways.
const HELD_MAX: usize = 16_384;
/// Maximum number of the log's reports that are kept. Echoes of further ones are passed on.
const REPORTS_MAX: usize = 4 * HELD_MAX;

/// What the log reports about a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LogAction {
    Added,
    Removed,
    Modified,
}

#[derive(Debug)]
struct NameReports {
    /// Additions and removals without an echo so far, oldest first.
    unmatched: VecDeque<(Instant, LogAction)>,
    /// Time of the last report of any kind.
    latest: Instant,
}

#[derive(Debug)]
struct HeldChange {
    change: HostChange,
    /// The change happened after this time.
    after: Instant,
    due: Instant,
}

/// The filter of one volume.
#[derive(Debug)]
pub(super) struct EchoFilter {
    held: VecDeque<HeldChange>,
    reports: BTreeMap<(FileKey, String), NameReports>,
    report_count: usize,
    /// When the last read of the storage's changes began.
    last_read: Instant,
}

impl EchoFilter {
    pub(super) fn new(now: Instant) -> EchoFilter {
        let reports = BTreeMap::new();
        EchoFilter { held: VecDeque::new(), reports, report_count: 0, last_read: now }
    }

    /// Records a report of the log.
    pub(super) fn record(&mut self, dir: FileKey, name: &str, action: LogAction, now: Instant) {
        if self.report_count >= REPORTS_MAX {
            return;
        }
        self.report_count += 1;
        let empty = NameReports { unmatched: VecDeque::new(), latest: now };
        let reports = self.reports.entry((dir, name.to_owned())).or_insert(empty);
        reports.latest = now;
        if action != LogAction::Modified {
            reports.unmatched.push_back((now, action));
        }
    }

    /// Holds back the changes from a read of the storage that began at `read_at`.
    pub(super) fn hold(&mut self, changes: Vec<HostChange>, read_at: Instant, now: Instant) {
        let after = std::mem::replace(&mut self.last_read, read_at);
        let held = |change| HeldChange { change, after, due: now + HOLD_TIME };
        let mut seen = BTreeSet::new();
        let is_new = |change: &HostChange| match change.what {
            HostChanged::Added { .. } | HostChanged::Removed { .. } => true,
            _ => seen.insert(change.clone()),
        };
        self.held.extend(changes.into_iter().filter(is_new).map(held));
        if self.held.len() > HELD_MAX {
            // The first due time stays, so that a steady overflow cannot postpone the report for ever.
            let due = self.held[0].due;
            let dirs: BTreeSet<FileKey> = self.held.drain(..).map(|held| held.change.dir).collect();
            let missed = dirs.into_iter().map(|dir| HostChange { dir, what: HostChanged::Missed });
            self.held.extend(missed.map(|change| HeldChange { change, after, due }));
        }
    }

    /// Returns the changes that have waited long enough, and are no echoes.
    pub(super) fn release(&mut self, now: Instant) -> Vec<HostChange> {
        let mut released = Vec::new();
        while self.held.front().is_some_and(|held| held.due <= now) {
            let Some(held) = self.held.pop_front() else { break };
            if !self.match_report(&held) && released.last() != Some(&held.change) {
                released.push(held.change);
            }
        }
        let oldest = self.held.front().map_or(self.last_read, |held| held.after);
        self.reports.retain(|_, reports| {
            reports.unmatched.retain(|(at, _)| *at >= oldest);
            reports.latest + METADATA_DELAY >= oldest
        });
        self.report_count = self.reports.values().map(|name| 1 + name.unmatched.len()).sum();
        released
    }

    /// True for an echo. The report of an addition or removal explains one change only, so that a program that takes a
    /// saved file away at once is noticed.
    fn match_report(&mut self, held: &HeldChange) -> bool {
        let key = held.change.name().map(|name| (held.change.dir, name.to_owned()));
        let Some(reports) = key.and_then(|key| self.reports.get_mut(&key)) else { return false };
        let action = match held.change.what {
            HostChanged::Added { .. } => LogAction::Added,
            HostChanged::Removed { .. } => LogAction::Removed,
            HostChanged::Written { .. } => return reports.latest >= held.after,
            HostChanged::Metadata { .. } => return reports.latest + METADATA_DELAY >= held.after,
            HostChanged::Missed => return false,
        };
        let explains = |report: &(Instant, LogAction)| report.0 >= held.after && report.1 == action;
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

    fn change(action: LogAction) -> HostChange {
        let name = "scan.pdf".to_owned();
        let what = match action {
            LogAction::Added => HostChanged::Added { name, directory: false },
            LogAction::Removed => HostChanged::Removed { name, directory: false },
            LogAction::Modified => HostChanged::Written { name },
        };
        HostChange { dir: DIR, what }
    }

    /// The changes that are passed on if the storage is read after 1000 and 1500 ms, and reports `stored` the second time.
    fn passed_on(logged_at: u64, logged: &[LogAction], stored: &[LogAction]) -> Vec<HostChange> {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut filter = EchoFilter::new(start);
        filter.hold(Vec::new(), at(1000), at(1000));
        filter.hold(stored.iter().copied().map(change).collect(), at(1500), at(1500));
        for action in logged {
            filter.record(DIR, "scan.pdf", *action, at(logged_at));
        }
        assert_eq!(filter.release(at(2999)), []);
        filter.release(at(3000))
    }

    #[test]
    fn changes_that_the_log_reports_are_dropped() {
        use LogAction::{Added, Modified, Removed};
        for logged_at in [1200, 2500] {
            assert_eq!(passed_on(logged_at, &[Added, Removed], &[Added, Modified, Removed]), []);
        }
    }

    #[test]
    fn a_change_on_the_host_right_after_one_by_a_client_is_passed_on() {
        use LogAction::{Added, Modified, Removed};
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
        for now in [start, start + HOLD_TIME] {
            filter.hold(vec![change(LogAction::Added); HELD_MAX + 1], now, now);
        }
        let missed = HostChange { dir: DIR, what: HostChanged::Missed };
        assert_eq!(filter.release(start + HOLD_TIME), [missed]);
    }
}
