//! Byte-range locks ([MS-FSA] 2.1.4.10, 2.1.5.8 and 2.1.5.9).

use holdfast_proto::NtStatus;

use super::step::{Attempt, Interruption, Step, refuse};
use crate::operation::{HandleId, LockRequest, Range};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Lock {
    pub range: Range,
    pub owner: HandleId,
    pub exclusive: bool,
}

/// What an open wants to do with a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Intent {
    /// Read it, or lock it shared.
    Read,
    Write,
    LockExclusively,
}

impl Step<'_> {
    pub fn is_locked(&self, handle: HandleId, range: Range, intent: Intent) -> bool {
        let conflicts = |lock: &Lock| match lock.exclusive {
            true => lock.owner != handle || intent == Intent::LockExclusively,
            false => intent != Intent::Read,
        };
        let locks = &self.tree.streams[&self.opens[&handle].stream].locks;
        locks.iter().any(|lock| lock.range.overlaps(range) && conflicts(lock))
    }

    pub fn lock(&mut self, handle: HandleId, request: LockRequest) -> Attempt {
        let LockRequest { range, exclusive, wait } = request;
        let intent = if exclusive { Intent::LockExclusively } else { Intent::Read };
        // Leases break for locks below the allocation size, which is unknown here.
        if range.start() < self.tree.streams[&self.opens[&handle].stream].blocks.len() || self.may()
        {
            self.break_read_caching(handle)?;
        }
        if self.is_locked(handle, range, intent) {
            return if wait {
                Err(Interruption::Waits)
            } else {
                refuse(NtStatus::LOCK_NOT_GRANTED)
            };
        }
        let locks = self.locks(handle);
        locks.push(Lock { range, owner: handle, exclusive });
        locks.sort();
        Ok(())
    }

    pub fn unlock(&mut self, handle: HandleId, range: Range) -> Attempt {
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

    fn locks(&mut self, handle: HandleId) -> &mut Vec<Lock> {
        let stream = self.opens[&handle].stream;
        &mut self.tree.stream_mut(stream).locks
    }
}
