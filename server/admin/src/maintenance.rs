//! The reports of the hosts' maintenance services. Nodes pass them on outside the log, so that they arrive without a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_doctor::format_bytes;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use crate::{format_timestamp, pb};

/// A service that has been silent for longer counts as stopped. One delivery must fit into this time.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
/// The report travels with every contact between two nodes.
const REPORT_BYTES_MAX: usize = 64 << 10;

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

    /// The latest scrub of each moving volume that any reached host knows of.
    pub fn latest_scrubs(&self) -> impl Iterator<Item = &pb::Scrub> {
        let reports = self.nodes.iter().filter_map(|node| node.maintenance.as_ref());
        let mut scrubs: Vec<&pb::Scrub> = reports.flat_map(|report| &report.scrubs).collect();
        scrubs.retain(|scrub| self.moving_volumes.iter().any(|it| it.volume == scrub.volume));
        scrubs.sort_by_key(|scrub| scrub.finished_micros);
        let latest: BTreeMap<u64, &pb::Scrub> =
            scrubs.into_iter().map(|scrub| (scrub.volume, scrub)).collect();
        latest.into_values()
    }
}

impl pb::Scrub {
    /// The result and its time, as a phrase.
    pub fn summary(&self) -> String {
        let result = match (self.failure.as_str(), self.damaged_blocks, self.repaired_bytes) {
            ("", 1.., _) => format!("DAMAGED blocks: {}", self.damaged_blocks),
            ("", 0, Some(0)) => "all checksums are right, and the copies are equal".to_owned(),
            ("", 0, Some(bytes)) => format!(
                "all checksums are right; {} of the standby's copy differed, and were repaired",
                format_bytes(bytes)
            ),
            ("", 0, None) if self.not_compared.is_empty() => "all checksums are right".to_owned(),
            ("", 0, None) => format!(
                "all checksums are right; the copies were not compared, because {}",
                self.not_compared
            ),
            (failure, ..) => format!("FAILED: {}", failure.trim_end_matches('.')),
        };
        let time = format_timestamp(Duration::from_micros(self.finished_micros));
        format!("volume {} on node {}, {time}: {result}", self.volume, self.node)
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
    fn the_newest_scrub_counts_whichever_host_knows_of_it() {
        let node = |finished_micros| {
            let scrub = |volume| pb::Scrub { volume, finished_micros, ..Default::default() };
            let report = pb::MaintenanceReport { scrubs: vec![scrub(1), scrub(2)], notifier: None };
            pb::Node { maintenance: Some(report), ..Default::default() }
        };
        let status = pb::StatusReply {
            nodes: vec![node(5), node(9), node(7)],
            moving_volumes: vec![pb::MovingVolume { volume: 1, ..Default::default() }],
            ..Default::default()
        };
        let latest: Vec<_> = status.latest_scrubs().map(|it| it.finished_micros).collect();
        assert_eq!(latest, [9]);
    }
}
