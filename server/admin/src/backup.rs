//! The record of a volume's backup, as the hosts' maintenance services report it.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_system::duration::format_interval;
use holdfast_system::schedule::{age, is_due};
use holdfast_system::size::format_bytes;

use crate::{format_timestamp, pb};

/// Even with a short interval, a failover must not make a backup overdue.
const PATIENCE_MIN: Duration = Duration::from_secs(60);
/// The longest wait after a failure, and before the first copy, which the other site must have accepted by then.
const RETRY_INTERVAL_MAX: Duration = Duration::from_mins(10);

/// The latest of `records` for each volume.
pub(crate) fn latest_backups<'r>(
    records: impl Iterator<Item = &'r pb::Backup>,
) -> impl Iterator<Item = &'r pb::Backup> {
    let mut records: Vec<&pb::Backup> = records.collect();
    records.sort_by_key(|record| record.updated_micros);
    let latest: BTreeMap<_, _> =
        records.into_iter().map(|record| (record.volume, record)).collect();
    latest.into_values()
}

/// In these methods, `now` is on the wall clock.
impl pb::Backup {
    pub fn is_scheduled(&self) -> bool {
        self.interval_seconds > 0
    }

    /// An interrupted copy leaves the record as it was, and so is due at once on the next owner.
    pub fn is_due(&self, now: Duration) -> bool {
        let interval = Duration::from_secs(self.interval_seconds);
        match self.copied_micros > 0 && self.failure.is_empty() {
            true => is_due(Duration::from_micros(self.copied_micros), interval, now),
            false => is_due(
                Duration::from_micros(self.attempted_micros),
                interval.min(RETRY_INTERVAL_MAX),
                now,
            ),
        }
    }

    /// True if two intervals have passed without a copy. A time in the future is no evidence of one.
    pub fn is_overdue(&self, now: Duration) -> bool {
        let patience =
            Duration::from_secs(self.interval_seconds).saturating_mul(2).max(PATIENCE_MIN);
        let is_recent =
            |micros| age(Duration::from_micros(micros), now).is_some_and(|age| age <= patience);
        self.is_scheduled() && !is_recent(self.copied_micros) && !is_recent(self.configured_micros)
    }

    /// How old the data at the target is, as a phrase.
    pub fn latest_copy(&self) -> String {
        match self.copied_micros {
            0 => "there is no complete copy yet".to_owned(),
            time => {
                format!("the latest copy is of {}", format_timestamp(Duration::from_micros(time)))
            }
        }
    }

    pub fn summary(&self) -> String {
        let interval = format_interval(self.interval_seconds);
        let mut text = format!(
            "volume {} to {} every {interval}: {}",
            self.volume,
            self.target,
            self.latest_copy()
        );
        if self.copied_micros > 0 {
            let seconds = Duration::from_millis(self.duration_millis).as_secs_f64();
            text += &format!(" ({} sent in {seconds:.1} s)", format_bytes(self.sent_bytes));
            if self.is_live {
                text += ", read without a snapshot";
            }
            if self.gap_count > 0 {
                text += &format!("; entries MISSING: {}", self.gap_count);
            }
            text += &match self.proved_micros {
                _ if !self.damage.is_empty() => "; DAMAGED".to_owned(),
                0 => "; not proved yet".to_owned(),
                time => {
                    format!("; last proved on {}", format_timestamp(Duration::from_micros(time)))
                }
            };
        }
        if !self.failure.is_empty() {
            text += &format!("; FAILED: {}", self.failure);
        }
        text
    }
}

impl pb::BackupGap {
    pub fn sentence(&self) -> String {
        format!("/{} {}. {}", self.path, self.problem, self.remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn micros(hours: u64) -> u64 {
        Duration::from_hours(hours).as_micros() as u64
    }

    #[test]
    fn a_backup_is_overdue_after_two_intervals_without_a_copy() {
        let hours = Duration::from_hours;
        let mut backup = pb::Backup { interval_seconds: 3600, ..Default::default() };
        assert!(!backup.is_overdue(hours(2)) && backup.is_overdue(hours(3)));
        backup.copied_micros = micros(2);
        assert!(!backup.is_overdue(hours(4)) && backup.is_overdue(hours(5)));
        backup.interval_seconds = 0;
        assert!(!backup.is_overdue(hours(5)));
    }

    #[test]
    fn times_from_a_wrong_clock_make_a_backup_due_and_overdue() {
        let future = micros(9000);
        let mut backup = pb::Backup {
            interval_seconds: 3600,
            configured_micros: future,
            copied_micros: future,
            attempted_micros: future,
            ..Default::default()
        };
        let now = Duration::from_hours(5);
        assert!(backup.is_due(now) && backup.is_overdue(now));
        backup.failure = "no route".to_owned();
        assert!(backup.is_due(now));
    }

    #[test]
    fn a_failed_copy_is_tried_again_long_before_the_next_interval() {
        let mut record = pb::Backup {
            interval_seconds: 86_400,
            copied_micros: 1_000_000,
            attempted_micros: 5_000_000,
            ..Default::default()
        };
        let is_due_from = |record: &pb::Backup, seconds: u64| {
            !record.is_due(Duration::from_secs(seconds - 1))
                && record.is_due(Duration::from_secs(seconds))
        };
        assert!(is_due_from(&record, 86_401));
        record.failure = "no route".to_owned();
        assert!(is_due_from(&record, 605));
    }
}
