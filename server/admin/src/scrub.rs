//! The records of scrubs, which travel in the reports of the maintenance services.
//!
//! Each node has one record for a volume, which only its own next scrub replaces. Damage therefore stays on record whatever
//! other nodes report, until a later scrub has left every copy right.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_system::size::format_bytes;

use crate::{format_timestamp, pb};

/// Leaves room in a sequence for the scrubs of one epoch.
const EPOCH_SHIFT: u32 = 20;

/// The latest scrub of each volume by each node, the newest first.
#[derive(Default)]
pub struct ScrubRecords(Vec<pb::Scrub>);

impl FromIterator<pb::Scrub> for ScrubRecords {
    fn from_iter<I: IntoIterator<Item = pb::Scrub>>(scrubs: I) -> ScrubRecords {
        let mut scrubs = Vec::from_iter(scrubs);
        scrubs.sort_by_key(|scrub| Reverse((scrub.sequence, scrub.finished_micros, scrub.node)));
        let mut seen = BTreeSet::new();
        scrubs.retain(|scrub| seen.insert((scrub.volume, scrub.node)));
        ScrubRecords(scrubs)
    }
}

impl ScrubRecords {
    pub fn into_vec(self) -> Vec<pb::Scrub> {
        self.0
    }

    fn of_volume(&self, volume: u64) -> impl Iterator<Item = &pb::Scrub> {
        self.0.iter().filter(move |scrub| scrub.volume == volume)
    }

    pub fn latest(&self, volume: u64) -> Option<&pb::Scrub> {
        self.of_volume(volume).next()
    }

    /// The damage that the node's latest scrub has found, unless it has been repaired since.
    pub fn damaged_blocks(&self, volume: u64, node: u64) -> u64 {
        let repaired_before = self.of_volume(volume).map(|scrub| scrub.sound_sequence).max();
        let own = self.of_volume(volume).find(|scrub| scrub.node == node);
        let unrepaired = own.filter(|scrub| Some(scrub.sequence) >= repaired_before);
        unrepaired.map_or(0, |scrub| scrub.damaged_blocks)
    }

    /// The start of the record of a new scrub. The epoch orders it after scrubs of earlier owners that are not known here yet.
    pub fn next_record(&self, volume: u64, node: u64, epoch: u64) -> pb::Scrub {
        let latest = self.latest(volume).map_or(0, |scrub| scrub.sequence);
        let own = self.of_volume(volume).find(|scrub| scrub.node == node);
        pb::Scrub {
            volume,
            node,
            sequence: latest.saturating_add(1).max(epoch << EPOCH_SHIFT),
            sound_sequence: own.map_or(0, |scrub| scrub.sound_sequence),
            damaged_blocks: self.damaged_blocks(volume, node),
            ..Default::default()
        }
    }

    /// The latest scrub of the volume, and then earlier ones whose damage is still on one of its hosts.
    pub fn current(&self, volume: &pb::MovingVolume) -> Vec<&pb::Scrub> {
        let mut scrubs = self.of_volume(volume.volume);
        let latest = scrubs.next();
        let damaged = scrubs.filter(|scrub| {
            self.damaged_blocks(scrub.volume, scrub.node) > 0
                && volume.hosts.iter().any(|host| host.node == scrub.node)
        });
        latest.into_iter().chain(damaged).collect()
    }
}

impl pb::StatusReply {
    /// The scrubs of moving volumes that any reached host knows of.
    pub fn scrubs(&self) -> ScrubRecords {
        let is_moving = |scrub: &&pb::Scrub| {
            self.moving_volumes.iter().any(|volume| volume.volume == scrub.volume)
        };
        self.reports().flat_map(|report| &report.scrubs).filter(is_moving).cloned().collect()
    }

    /// The owner's schedule. If its service does not run, that of another host shows what is missed.
    pub(crate) fn scrub_schedule(&self, volume: &pb::MovingVolume) -> Option<&pb::ScrubSchedule> {
        let owner = self.nodes.iter().filter(|node| node.id == volume.owner);
        let reports = owner.filter_map(|node| node.maintenance.as_ref()).chain(self.reports());
        let mut schedules = reports.flat_map(|report| &report.scrub_schedules);
        schedules.find(|schedule| schedule.volume == volume.volume)
    }
}

impl pb::ScrubSchedule {
    /// `None` if scrubs are turned off.
    pub fn interval(&self) -> Option<Duration> {
        (self.interval_seconds > 0).then(|| Duration::from_secs(self.interval_seconds))
    }

    /// When the present interval has begun, on the wall clock.
    pub fn interval_start(&self, latest: Option<&pb::Scrub>) -> Duration {
        Duration::from_micros(latest.map_or(self.first_start_micros, |scrub| scrub.finished_micros))
    }
}

impl pb::Scrub {
    /// The result and its time, as a phrase.
    pub fn summary(&self) -> String {
        let mut phrases = Vec::new();
        if !self.failure.is_empty() {
            phrases.push(format!("FAILED: {}", self.failure.trim_end_matches('.')));
        }
        if self.damaged_blocks > 0 {
            phrases.push(format!("DAMAGED blocks: {}", self.damaged_blocks));
        }
        if phrases.is_empty() {
            let are_equal = self.repaired_bytes == Some(0) && self.not_compared.is_empty();
            let comparison = if are_equal { ", and the copies are equal" } else { "" };
            phrases.push(format!("all checksums are right{comparison}"));
        }
        if self.corrected_blocks > 0 {
            phrases.push(format!("corrected errors: {}", self.corrected_blocks));
        }
        if let Some(bytes @ 1..) = self.repaired_bytes {
            let size = format_bytes(bytes);
            phrases.push(format!("{size} of the standby's copy differed, and were repaired"));
        }
        if !self.not_compared.is_empty() {
            phrases.push(format!("the copies were not compared, because {}", self.not_compared));
        }
        let time = format_timestamp(Duration::from_micros(self.finished_micros));
        format!("volume {} on node {}, {time}: {}", self.volume, self.node, phrases.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(records: ScrubRecords, scrub: pb::Scrub) -> ScrubRecords {
        records.into_vec().into_iter().chain([scrub]).collect()
    }

    fn damage_on_node_1() -> ScrubRecords {
        let record = ScrubRecords::default().next_record(1, 1, 4);
        [pb::Scrub { damaged_blocks: 2, finished_micros: u64::MAX, ..record }].into_iter().collect()
    }

    #[test]
    fn a_later_scrub_comes_first_whatever_the_clocks_and_the_epochs_say() {
        let records = damage_on_node_1();
        let later = records.next_record(1, 2, 1);
        assert_eq!(with(records, later).latest(1).unwrap().node, 2);
        let unaware = ScrubRecords::default().next_record(1, 2, 5);
        assert_eq!(with(damage_on_node_1(), unaware).latest(1).unwrap().node, 2);
    }

    #[test]
    fn damage_stays_until_a_later_scrub_has_left_every_copy_right() {
        let mut records = damage_on_node_1();
        for node in [1, 2] {
            let incomplete = records.next_record(1, node, 5);
            records = with(records, incomplete);
            assert_eq!(records.damaged_blocks(1, 1), 2);
        }
        let sound = records.next_record(1, 2, 5);
        records = with(records, pb::Scrub { sound_sequence: sound.sequence, ..sound });
        let incomplete = records.next_record(1, 2, 5);
        assert_eq!(with(records, incomplete).damaged_blocks(1, 1), 0);
    }
}
