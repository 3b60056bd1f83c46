//! Compares the two copies for a scrub, one slice at a time, and repairs the peer's copy of a slice that differs.
//!
//! DRBD only marks what differs, and the next resynchronization copies the marked blocks in its own direction. After a change of
//! the owner, that would put the damaged block over the good one. The helper therefore records each slice before it is compared,
//! and repairs it whatever becomes of the scrub's process, of the helper's own, or of the grant.

use std::ops::Range;
use std::time::Duration;

use holdfast_device::DeviceError;
use serde::{Deserialize, Serialize};

use super::Volume;
use super::record::Record;
use crate::driver::ComparisonState;
use crate::host::block_device::BLOCK_BYTES;

/// A planned move may have to copy one slice while clients wait. Each slice that differs costs them a short pause.
const SLICE_BYTES: u64 = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The resynchronization that follows has no limit.
const RECONNECT_LIMIT: Duration = Duration::from_secs(120);
/// A move waits this long for the end of a comparison, and otherwise takes the slice for one that differs.
const STOP_LIMIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SliceOutcome {
    /// The copies of the slice are now equal. `next` is the offset of the next slice, unless this was the last.
    Equal { repaired_bytes: u64, next: Option<u64> },
    /// The peer or a disk is missing or behind.
    NotInSync,
    /// This host no longer has the mount of that epoch.
    MountLost,
}

impl Volume {
    /// Blocks until the slice at `offset` is compared and repaired. The caller has found the copy of this epoch's mount intact.
    pub fn compare_slice(&self, epoch: u64, offset: u64) -> Result<SliceOutcome, DeviceError> {
        let _comparison = self.host.lock(&self.comparison);
        // The slice of an interrupted scrub comes first.
        let earlier_bytes = self.settle_slice()?.unwrap_or(0);
        let next = {
            let _change = self.lock_change()?;
            let Some(record) = self.record().filter(|record| record.mounted_epoch() == Some(epoch))
            else {
                return Ok(SliceOutcome::MountLost);
            };
            if !matches!(self.driver.comparison_state()?, ComparisonState::Idle { .. }) {
                return Ok(SliceOutcome::NotInSync);
            }
            let size = record.device.and_then(|device| self.host.size_bytes(&device));
            let size = size.ok_or_else(|| DeviceError("The device has no size.".to_owned()))?;
            let end = offset.saturating_add(SLICE_BYTES).min(size);
            self.record_slice(Some(offset..end))?;
            self.driver.compare(offset..end)?;
            (end < size).then_some(end)
        };
        Ok(match self.settle_slice()? {
            Some(bytes) => SliceOutcome::Equal { repaired_bytes: earlier_bytes + bytes, next },
            None if self.mounted_record().is_none() => SliceOutcome::MountLost,
            None => SliceOutcome::NotInSync,
        })
    }

    /// To be called about once a second. Repairs a slice that an earlier helper or a failed request has left.
    pub fn finish_comparison(&self) -> Result<(), DeviceError> {
        let Some(_comparison) = self.comparison.try_lock() else { return Ok(()) };
        self.settle_slice().map(drop)
    }

    fn mounted_record(&self) -> Option<Record> {
        self.record().filter(|record| record.mounted_epoch().is_some())
    }

    fn record_slice(&self, compared_slice: Option<Range<u64>>) -> Result<(), DeviceError> {
        let mut file = self.record.lock();
        file.get().map_or(Ok(()), |record| file.set(Record { compared_slice, ..record }))
    }

    /// Waits until the recorded slice is compared and repaired, and returns how many bytes differed. `None` if there is no such
    /// slice, or if its comparison was cut short. A lost peer is later repaired with all else that it lacks.
    fn settle_slice(&self) -> Result<Option<u64>, DeviceError> {
        let mut differing_bytes = 0;
        let mut deadline = None;
        while self.mounted_record().is_some_and(|record| record.compared_slice.is_some()) {
            match self.driver.comparison_state()? {
                ComparisonState::Running | ComparisonState::Resynchronizing => {}
                ComparisonState::Idle { marked_bytes: 0 } => {
                    self.record_slice(None)?;
                    return Ok(Some(differing_bytes));
                }
                _ if deadline.is_some_and(|deadline| self.host.now() > deadline) => {
                    let problem =
                        "The standby's copy differs, and has not connected for its repair.";
                    return Err(DeviceError(problem.to_owned()));
                }
                ComparisonState::Idle { marked_bytes } => {
                    differing_bytes = marked_bytes;
                    deadline.get_or_insert(self.host.now() + RECONNECT_LIMIT);
                    self.begin_repair(marked_bytes)?;
                }
                ComparisonState::Apart if deadline.is_some() => {}
                ComparisonState::Apart => return Ok(None),
            }
            self.host.sleep(POLL_INTERVAL);
        }
        Ok(None)
    }

    /// Does nothing during a detach, which repairs the slice itself.
    fn begin_repair(&self, bytes: u64) -> Result<(), DeviceError> {
        let Some(_change) = self.change.try_lock() else { return Ok(()) };
        if self.mounted_record().is_none_or(|record| record.compared_slice.is_none()) {
            return Ok(());
        }
        tracing::warn!(volume = self.id(), bytes, "the copies differ: repairing the standby's");
        self.driver.overwrite_differences()
    }

    /// For an orderly detach, after the unmount. Writing the slice onto itself makes the copies equal without the log, which a
    /// host that shuts down may not reach, and the standby stays current. The marks remain, but no longer matter.
    pub(super) fn repair_before_release(&self, record: &Record) -> Result<(), DeviceError> {
        let (Some(slice), Some(device)) = (&record.compared_slice, &record.device) else {
            return Ok(());
        };
        let mut state = self.driver.comparison_state()?;
        if state == ComparisonState::Running {
            self.driver.compare(slice.start..slice.start + BLOCK_BYTES as u64)?;
        }
        let deadline = self.host.now() + STOP_LIMIT;
        while state == ComparisonState::Running && self.host.now() < deadline {
            self.host.sleep(POLL_INTERVAL);
            state = self.driver.comparison_state()?;
        }
        if let ComparisonState::Running | ComparisonState::Idle { marked_bytes: 1.. } = state {
            tracing::warn!(
                volume = self.id(),
                ?slice,
                "repairing the standby's copy before the move"
            );
            self.host.rewrite(device, slice.clone())?;
        }
        self.record_slice(None)
    }
}
