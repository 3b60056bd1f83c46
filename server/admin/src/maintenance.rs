//! The reports of the hosts' maintenance services. Nodes pass them on outside the log, so that they arrive without a quorum.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_system::files::{with_path, write_atomically};
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use crate::backup::latest_backups;
use crate::pb;

/// A service that has been silent for longer counts as stopped. One delivery must fit into this time.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
/// The report travels with every contact between two nodes.
const REPORT_BYTES_MAX: usize = 64 << 10;

/// What this host has reported last. Its records outlast the service and the node, because a backup whose service has stopped
/// must become overdue, and not vanish from the status.
pub struct LatestMaintenanceReport {
    file: PathBuf,
    /// The report, and when the service has last made one, on the boot clock.
    latest: Mutex<(pb::MaintenanceReport, Option<Duration>)>,
    /// The content of the file. Locked while that is written.
    stored: tokio::sync::Mutex<Vec<u8>>,
}

impl LatestMaintenanceReport {
    /// The next report replaces a file that is missing or damaged.
    pub fn load(file: PathBuf) -> LatestMaintenanceReport {
        let stored = std::fs::read(&file).unwrap_or_default();
        let report = pb::MaintenanceReport::decode(&stored[..]).unwrap_or_default();
        LatestMaintenanceReport { file, latest: Mutex::new((report, None)), stored: stored.into() }
    }

    pub(crate) async fn set(
        &self,
        report: pb::MaintenanceReport,
        now: Duration,
    ) -> Result<(), Status> {
        if report.encoded_len() > REPORT_BYTES_MAX {
            let limit = format!("a report has at most {REPORT_BYTES_MAX} bytes");
            return Err(Status::invalid_argument(limit));
        }
        self.merge(report, now);
        let mut stored = self.stored.lock().await;
        let records = records_of(&self.latest.lock().0).encode_to_vec();
        if records != *stored {
            let file = self.file.clone();
            let write = move || write_atomically(&file, &records, 0o600).map(|()| records);
            let written =
                tokio::task::spawn_blocking(write).await.map_err(std::io::Error::other).flatten();
            *stored = written
                .map_err(|error| Status::internal(with_path(&self.file, &error).to_string()))?;
        }
        Ok(())
    }

    /// The service and the commands report at once, so the order of their arrival decides nothing.
    fn merge(&self, mut report: pb::MaintenanceReport, now: Duration) {
        let mut latest = self.latest.lock();
        let backups =
            latest_backups(latest.0.backups.iter().chain(&report.backups)).cloned().collect();
        if report.is_without_service {
            latest.0.backups = backups;
        } else {
            report.backups = backups;
            *latest = (report, Some(now));
        }
    }

    pub(crate) fn get(&self, now: Duration) -> Option<pb::MaintenanceReport> {
        let (report, received_at) = &*self.latest.lock();
        if received_at.is_some_and(|time| now <= time + REPORT_LIFETIME) {
            return Some(report.clone());
        }
        let has_records = !report.backups.is_empty() || !report.scrub_schedules.is_empty();
        has_records.then(|| records_of(report))
    }
}

fn records_of(report: &pb::MaintenanceReport) -> pb::MaintenanceReport {
    pb::MaintenanceReport { notifier: None, is_without_service: true, ..report.clone() }
}

impl pb::Node {
    /// None unless the node is reached, and its host's maintenance service runs.
    pub fn running_maintenance(&self) -> Option<&pb::MaintenanceReport> {
        self.maintenance.as_ref().filter(|report| !report.is_without_service)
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
        latest_backups(self.reports().flat_map(|report| &report.backups))
    }

    pub(crate) fn reports(&self) -> impl Iterator<Item = &pb::MaintenanceReport> {
        self.nodes.iter().filter_map(|node| node.maintenance.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_backups_of_a_stopped_service_stay_known_through_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let load = || LatestMaintenanceReport::load(directory.path().join("report"));
        let latest = load();
        latest.set(pb::MaintenanceReport::default(), Duration::ZERO).await.unwrap();
        assert!(latest.get(REPORT_LIFETIME).is_some());
        assert!(latest.get(2 * REPORT_LIFETIME).is_none());

        let backups = vec![pb::Backup { volume: 1, ..Default::default() }];
        let report = pb::MaintenanceReport {
            backups,
            notifier: Some(pb::Notifier::default()),
            ..Default::default()
        };
        latest.set(report.clone(), Duration::ZERO).await.unwrap();
        let expected = pb::MaintenanceReport { notifier: None, is_without_service: true, ..report };
        assert_eq!(latest.get(2 * REPORT_LIFETIME).unwrap(), expected);
        assert_eq!(load().get(Duration::ZERO).unwrap(), expected);
    }
}
