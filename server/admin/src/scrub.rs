//! The records of scrubs, which travel in the reports of the maintenance services.

use std::time::Duration;

use holdfast_system::size::format_bytes;

use crate::maintenance::{VolumeRecord, latest_of_each_volume};
use crate::{format_timestamp, pb};

impl pb::StatusReply {
    /// The latest scrub of each moving volume that any reached host knows of.
    pub fn latest_scrubs(&self) -> impl Iterator<Item = &pb::Scrub> {
        let mut scrubs: Vec<&pb::Scrub> = self.reports().flat_map(|it| &it.scrubs).collect();
        scrubs.retain(|scrub| self.moving_volumes.iter().any(|it| it.volume == scrub.volume));
        latest_of_each_volume(scrubs)
    }
}

impl VolumeRecord for pb::Scrub {
    fn volume(&self) -> u64 {
        self.volume
    }

    fn time_micros(&self) -> u64 {
        self.finished_micros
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
    fn the_newest_scrub_counts_whichever_host_knows_of_it() {
        let node = |finished_micros| {
            let scrub = |volume| pb::Scrub { volume, finished_micros, ..Default::default() };
            let report =
                pb::MaintenanceReport { scrubs: vec![scrub(1), scrub(2)], ..Default::default() };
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
