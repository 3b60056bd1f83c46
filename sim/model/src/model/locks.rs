//! Byte-range locks ([MS-FSA] 2.1.4.10, 2.1.5.8 and 2.1.5.9).

use holdfast_proto::NtStatus;

use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use crate::operation::{BlockRange, HistoryHandleId, RangeLockRequest};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct RangeLock {
    pub range: BlockRange,
    pub owner: HistoryHandleId,
    pub exclusive: bool,
}

/// What an open wants to do with a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RangeAccess {
    /// Read it, or lock it shared.
    Read,
    Write,
    LockExclusively,
}

impl ModelStep<'_> {
    pub fn is_locked(
        &self,
        handle: HistoryHandleId,
        range: BlockRange,
        access: RangeAccess,
    ) -> bool {
        let conflicts = |lock: &RangeLock| match lock.exclusive {
            true => lock.owner != handle || access == RangeAccess::LockExclusively,
            false => access != RangeAccess::Read,
        };
        let locks = &self.tree.streams[&self.opens[&handle].stream].locks;
        locks.iter().any(|lock| lock.range.overlaps(range) && conflicts(lock))
    }

    pub fn lock(&mut self, handle: HistoryHandleId, request: RangeLockRequest) -> StepResult {
        let RangeLockRequest { range, exclusive, wait } = request;
        let access = if exclusive { RangeAccess::LockExclusively } else { RangeAccess::Read };
        // Leases break for locks below the allocation size, which is unknown here.
        if range.start() < self.tree.streams[&self.opens[&handle].stream].blocks.len()
            || self.either_way()
        {
            self.break_read_caching(handle)?;
        }
        if self.is_locked(handle, range, access) {
            return if wait {
                Err(StepInterruption::Waits)
            } else {
                refuse(NtStatus::LOCK_NOT_GRANTED)
            };
        }
        let locks = self.locks(handle);
        locks.push(RangeLock { range, owner: handle, exclusive });
        locks.sort();
        Ok(())
    }

    pub fn unlock(&mut self, handle: HistoryHandleId, range: BlockRange) -> StepResult {
        let locks = self.locks(handle);
        // An exclusive lock goes before a shared one of the same range, and is sorted after it.
        match locks.iter().rposition(|lock| lock.range == range && lock.owner == handle) {
            Some(position) => {
                locks.remove(position);
                Ok(())
            }
            None => refuse(NtStatus::RANGE_NOT_LOCKED),
        }
    }

    fn locks(&mut self, handle: HistoryHandleId) -> &mut Vec<RangeLock> {
        let stream = self.opens[&handle].stream;
        &mut self.tree.stream_mut(stream).locks
    }
}
