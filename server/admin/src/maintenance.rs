//! The reports of the hosts' maintenance services. Nodes pass them on outside the log, so that they arrive without a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_system::duration::format_interval;
use holdfast_system::size::format_bytes;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use crate::{format_timestamp, pb};

/// A service that has been silent for longer counts as stopped. One delivery must fit into this time.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
/// The report travels with every contact between two nodes.
const REPORT_BYTES_MAX: usize = 64 << 10;
/// Even with a short interval, a failover must not make a backup overdue.
const BACKUP_PATIENCE_MIN: Duration = Duration::from_secs(60);

/// What this host's service has reported last. Times are on the boot clock.
#[derive(Default)]
pub struct LatestMaintenanceReport(Mutex<Option<(pb::MaintenanceReport, Duration)>>);

impl LatestMaintenanceReport {
    pub(crate) fn set(&self, report: pb::MaintenanceReport, now: Duration) -> Result<(), Status> {
        if report.encoded_len() > REPORT_BYTES_MAX {
            let limit = format!("a report has at most {REPORT_BYTES_MAX} bytes");
            return Err(Status::invalid_argument(limit));
        }
        *self.0.lock() = Some((report, now));
        Ok(())
    }

    pub(crate) fn get(&self, now: Duration) -> Option<pb::MaintenanceReport> {
        let (report, received_at) = self.0.lock().clone()?;
        (now <= received_at + REPORT_LIFETIME).then_some(report)
    }
}

impl pb::StatusReply {
    /// The reached nodes whose hosts can send notifications.
    pub fn notifiers(&self) -> impl Iterator<Item = (u64, &pb::Notifier)> {
        let nodes = self.nodes.iter();
        nodes.filter_map(|node| Some((node.id, node.maintenance.as_ref()?.notifier.as_ref()?)))
    }

    /// The latest record of each volume's backup, also of one that has been turned off.
    pub fn latest_backups(&self) -> impl Iterator<Item = &pb::Backup> {
        latest_of_each_volume(self.reports().flat_map(|report| &report.backups).collect())
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = &pb::MaintenanceReport> {
        self.nodes.iter().filter_map(|node| node.maintenance.as_ref())
    }
}

/// A result of maintenance, which a later one of the same volume supersedes.
pub trait VolumeRecord {
    fn volume(&self) -> u64;
    fn time_micros(&self) -> u64;
}

impl VolumeRecord for pb::Backup {
    fn volume(&self) -> u64 {
        self.volume
    }

    fn time_micros(&self) -> u64 {
        self.updated_micros
    }
}

pub(crate) fn latest_of_each_volume<R: VolumeRecord>(
    mut records: Vec<&R>,
) -> impl Iterator<Item = &R> {
    records.sort_by_key(|record| record.time_micros());
    let latest: BTreeMap<u64, &R> = records.into_iter().map(|it| (it.volume(), it)).collect();
    latest.into_values()
}

impl pb::Backup {
    pub fn is_scheduled(&self) -> bool {
        self.interval_seconds > 0
    }

    /// True if two intervals have passed without a complete copy. `now` is on the wall clock.
    pub fn is_overdue(&self, now: Duration) -> bool {
        let since = Duration::from_micros(self.copied_micros.max(self.configured_micros));
        let patience = Duration::from_secs(self.interval_seconds).saturating_mul(2);
        self.is_scheduled() && now > since.saturating_add(patience.max(BACKUP_PATIENCE_MIN))
    }

    /// How old the data at the other site is, as a phrase.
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
        }
        if !self.failure.is_empty() {
            text += &format!("; FAILED: {}", self.failure);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_a_stopped_service_expires() {
        let latest = LatestMaintenanceReport::default();
        latest.set(pb::MaintenanceReport::default(), Duration::ZERO).unwrap();
        assert!(latest.get(REPORT_LIFETIME).is_some());
        assert!(latest.get(2 * REPORT_LIFETIME).is_none());
    }

    #[test]
    fn a_backup_is_overdue_after_two_intervals_without_a_copy() {
        let hours = |count: u64| Duration::from_secs(3600 * count);
        let mut backup = pb::Backup { interval_seconds: 3600, ..Default::default() };
        assert!(!backup.is_overdue(hours(2)) && backup.is_overdue(hours(3)));
        backup.copied_micros = hours(2).as_micros() as u64;
        assert!(!backup.is_overdue(hours(4)) && backup.is_overdue(hours(5)));
        backup.interval_seconds = 0;
        assert!(!backup.is_overdue(hours(5)));
    }
}
