//! The snapshots of volumes that Holdfast has made, and the rules for how long they are kept.

use std::collections::BTreeMap;

use holdfast_proto::types::{FileTime, Guid, ShareId, VolumeId};

use super::{ClusterState, ShadowCopySet, ShadowCopyStatus, ShadowShare, ShareRecord};
use crate::command::{
    NodeIncarnation, SnapshotId, SnapshotOmissions, SnapshotOrigin, SnapshotSchedule,
};
use crate::legacy::LegacyRule;

const TICKS_PER_SECOND: u64 = 10_000_000;

/// Snapshots that other programs make are not in the catalog, and are never deleted.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SnapshotCatalog {
    pub schedules: Vec<SnapshotSchedule>,
    /// In the order of the log, so that a wrong clock cannot make retention delete the newest.
    pub records: Vec<SnapshotRecord>,
    pub sets: Vec<ShadowCopySet>,
    pub shares: Vec<ShadowShare>,
}

/// Exists from before the storage is asked for the snapshot until it has deleted all of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotRecord {
    pub id: SnapshotId,
    pub origin: SnapshotOrigin,
    /// The path on the volume of the copy of its root.
    pub root: String,
    pub status: SnapshotStatus,
    pub note: String,
    /// Nothing deletes the snapshot, and it does not count for the retention of its schedule.
    pub kept: bool,
    pub omissions: SnapshotOmissions,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SnapshotStatus {
    Creating {
        worker: SnapshotWorker,
    },
    Ready,
    /// Possibly incomplete, and to be deleted.
    Obsolete,
    Deleting {
        worker: SnapshotWorker,
    },
}

/// The task that alone may change a snapshot on the storage, until its incarnation ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SnapshotWorker {
    pub incarnation: NodeIncarnation,
    pub attempt: u64,
}

impl SnapshotSchedule {
    /// The number of the interval that contains `time`. Weeks begin on Monday, as the times of Windows do.
    pub fn interval_at(&self, time: FileTime) -> u64 {
        time.0 / TICKS_PER_SECOND / self.interval_seconds.max(1)
    }
}

impl SnapshotRecord {
    pub fn worker(&self) -> Option<SnapshotWorker> {
        match self.status {
            SnapshotStatus::Creating { worker } | SnapshotStatus::Deleting { worker } => {
                Some(worker)
            }
            SnapshotStatus::Ready | SnapshotStatus::Obsolete => None,
        }
    }
}

impl SnapshotCatalog {
    pub fn record(&self, id: SnapshotId) -> Option<&SnapshotRecord> {
        self.records.iter().find(|record| record.id == id)
    }

    pub fn schedule(&self, volume: VolumeId, interval_seconds: u64) -> Option<&SnapshotSchedule> {
        self.schedules
            .iter()
            .find(|it| it.volume == volume && it.interval_seconds == interval_seconds)
    }

    pub fn set(&self, id: Guid) -> Option<&ShadowCopySet> {
        self.sets.iter().find(|set| set.id == id)
    }

    pub fn is_shadow_share(&self, share: ShareId) -> bool {
        self.shares.iter().any(|shadow| shadow.share == share)
    }

    /// The share that exposes a copy.
    pub fn share_of(&self, copy: Guid) -> Option<ShareId> {
        self.shares.iter().find(|shadow| shadow.copy == copy).map(|shadow| shadow.share)
    }

    /// The shares whose copies were deleted. They admit nobody, and are to be removed.
    pub fn retired_shares(&self) -> Vec<ShareId> {
        let exists = |id| self.sets.iter().flat_map(|set| &set.copies).any(|copy| copy.id == id);
        self.shares
            .iter()
            .filter(|shadow| !exists(shadow.copy))
            .map(|shadow| shadow.share)
            .collect()
    }

    /// True if a shadow copy set or share uses the snapshot, or may come to.
    pub fn is_in_use(&self, record: &SnapshotRecord) -> bool {
        let SnapshotOrigin::ShadowCopy { set } = record.origin else { return false };
        let needs = |set: &ShadowCopySet| {
            let is_committed = set.copies.iter().any(|copy| copy.snapshot == Some(record.id));
            set.status < ShadowCopyStatus::Committed || is_committed
        };
        self.set(set).is_some_and(needs)
            || self.shares.iter().any(|shadow| shadow.snapshot == record.id)
    }
}

impl ClusterState {
    pub fn snapshots(&self) -> &SnapshotCatalog {
        static EMPTY: SnapshotCatalog = SnapshotCatalog {
            schedules: Vec::new(),
            records: Vec::new(),
            sets: Vec::new(),
            shares: Vec::new(),
        };
        self.cluster().map_or(&EMPTY, |cluster| &cluster.snapshots)
    }

    /// The shares that administrators have added: all but those of shadow copies.
    pub fn configured_shares(&self) -> impl Iterator<Item = &ShareRecord> {
        self.shares().filter(|share| !self.snapshots().is_shadow_share(share.id))
    }

    /// The snapshots of a schedule that are ready or being created, the last in the log first.
    pub fn scheduled_snapshots(
        &self,
        schedule: &SnapshotSchedule,
    ) -> impl Iterator<Item = &SnapshotRecord> {
        let SnapshotSchedule { volume, interval_seconds, .. } = *schedule;
        self.snapshots().records.iter().rev().filter(move |record| {
            let counts = match record.status {
                SnapshotStatus::Ready => true,
                SnapshotStatus::Creating { worker } => self.is_current(worker.incarnation),
                SnapshotStatus::Obsolete | SnapshotStatus::Deleting { .. } => false,
            };
            counts
                && record.id.volume == volume
                && record.origin == SnapshotOrigin::Schedule { interval_seconds }
        })
    }

    /// True unless the schedule's last snapshot is of the interval that contains `now`. Earlier ones do not count: after a clock
    /// was set back, they would suspend the schedule.
    pub fn is_snapshot_due(&self, schedule: &SnapshotSchedule, now: FileTime) -> bool {
        let current = schedule.interval_at(now);
        let mut intervals =
            self.scheduled_snapshots(schedule).map(|record| schedule.interval_at(record.id.time));
        if self.has_legacy_rule(LegacyRule::AnySnapshotOfIntervalCounts) {
            return !intervals.any(|interval| matches!(interval.checked_sub(current), Some(0 | 1)));
        }
        intervals.next() != Some(current)
    }

    /// The snapshots that any node may delete: failed or abandoned ones, those beyond their schedule's retention, and
    /// those of deleted shadow copies.
    pub fn obsolete_snapshots(&self) -> Vec<SnapshotId> {
        let catalog = self.snapshots();
        let mut ranks: BTreeMap<(VolumeId, u64), u32> = BTreeMap::new();
        let is_obsolete = |record: &&SnapshotRecord| match (record.status, record.origin) {
            (SnapshotStatus::Obsolete, _) => true,
            (SnapshotStatus::Creating { worker } | SnapshotStatus::Deleting { worker }, _) => {
                !self.is_current(worker.incarnation)
            }
            (SnapshotStatus::Ready, _) if record.kept => false,
            (SnapshotStatus::Ready, SnapshotOrigin::Manual) => false,
            (SnapshotStatus::Ready, SnapshotOrigin::ShadowCopy { .. }) => {
                !catalog.is_in_use(record)
            }
            (SnapshotStatus::Ready, SnapshotOrigin::Schedule { interval_seconds }) => {
                let rank = ranks.entry((record.id.volume, interval_seconds)).or_default();
                *rank += 1;
                catalog
                    .schedule(record.id.volume, interval_seconds)
                    .is_some_and(|schedule| *rank > schedule.keep)
            }
        };
        catalog.records.iter().rev().filter(is_obsolete).map(|record| record.id).collect()
    }
}
