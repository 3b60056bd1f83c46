//! Byte-range locks ([MS-FSA] 2.1.4.10, 2.1.5.8 and 2.1.5.9), and their replay ([MS-SMB2] 3.3.5.14).

use holdfast_proto::NtStatus;

use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use crate::operation::{
    BlockRange, HistoryHandleId, LockSequenceNumber, ModelDurability, RangeLockRequest,
};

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
        let RangeLockRequest { range, exclusive, wait, sequence } = request;
        if self.is_lock_replay(handle, sequence) {
            return Ok(());
        }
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
        self.record_lock_sequence(handle, sequence);
        Ok(())
    }

    pub fn unlock(
        &mut self,
        handle: HistoryHandleId,
        range: BlockRange,
        sequence: Option<LockSequenceNumber>,
    ) -> StepResult {
        if self.is_lock_replay(handle, sequence) {
            return Ok(());
        }
        let locks = self.locks(handle);
        // An exclusive lock goes before a shared one of the same range, and is sorted after it.
        match locks.iter().rposition(|lock| lock.range == range && lock.owner == handle) {
            Some(position) => {
                locks.remove(position);
                self.record_lock_sequence(handle, sequence);
                Ok(())
            }
            None => refuse(NtStatus::RANGE_NOT_LOCKED),
        }
    }

    /// True if the request has succeeded before. A request with another number makes the server forget the last one.
    fn is_lock_replay(
        &mut self,
        handle: HistoryHandleId,
        sequence: Option<LockSequenceNumber>,
    ) -> bool {
        let recorded = self.opens[&handle].lock_sequence;
        if sequence.is_none() || recorded.is_none() {
            return false;
        }
        // The section only recommends the check.
        if sequence == recorded && !self.other_server_may() {
            return true;
        }
        self.open_mut(handle).lock_sequence = None;
        false
    }

    fn record_lock_sequence(
        &mut self,
        handle: HistoryHandleId,
        sequence: Option<LockSequenceNumber>,
    ) {
        // Other opens would need a connection that has negotiated several channels, which those of histories do not.
        if sequence.is_some() && self.opens[&handle].durability != ModelDurability::Volatile {
            self.open_mut(handle).lock_sequence = sequence;
        }
    }

    fn locks(&mut self, handle: HistoryHandleId) -> &mut Vec<RangeLock> {
        let stream = self.opens[&handle].stream;
        &mut self.tree.stream_mut(stream).locks
    }
}
