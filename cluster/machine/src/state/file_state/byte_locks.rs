//! Byte-range locks ([MS-SMB2] 3.3.5.14, [MS-FSA] 2.1.4.10).
//!
//! Invariant: no exclusive lock overlaps another open's lock. They are mandatory: the node that serves a READ or WRITE
//! calls [`FileState::lock_conflict`] of its replica.

use std::collections::BTreeSet;

use holdfast_proto::types::OpenId;

use super::FileState;
use crate::command::LockRange;

/// A lock that is held.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ByteLock {
    pub open: OpenId,
    pub range: LockRange,
}

impl ByteLock {
    /// True if the two can never be held together.
    pub fn conflicts_with(&self, other: &ByteLock) -> bool {
        self.open != other.open
            && (self.range.exclusive || other.range.exclusive)
            && overlap(&self.range, &other.range)
    }

    /// True if `open` cannot lock `range` because of this lock. An open may add a shared lock over its own exclusive
    /// one, but no exclusive lock over any lock.
    pub(super) fn blocks(&self, open: OpenId, range: &LockRange) -> bool {
        overlap(&self.range, range)
            && (range.exclusive || self.range.exclusive && self.open != open)
    }
}

/// True if the range ends within the 64 bits that can be addressed.
pub fn is_addressable(range: &LockRange) -> bool {
    range_end(range) <= 1 << 64
}

/// The first byte behind the range.
pub(super) fn range_end(range: &LockRange) -> u128 {
    u128::from(range.offset) + u128::from(range.length)
}

/// True if the ranges overlap. A range of no length lies between two bytes: it overlaps what
/// reaches over that point, and nothing that begins or ends there.
pub(super) fn overlap(a: &LockRange, b: &LockRange) -> bool {
    u128::from(a.offset) < range_end(b) && u128::from(b.offset) < range_end(a)
}

impl FileState {
    /// The locks, in the order in which they were granted.
    pub fn locks(&self) -> &[ByteLock] {
        &self.locks
    }

    /// True if a lock forbids `open` to read (or write) that range. An exclusive lock excludes
    /// all other opens; a shared one excludes writing, by its own open too.
    pub fn lock_conflict(&self, open: OpenId, offset: u64, length: u64, write: bool) -> bool {
        let range = LockRange { offset, length, exclusive: write };
        length > 0
            && self.locks.iter().any(|lock| {
                overlap(&lock.range, &range)
                    && if lock.range.exclusive { lock.open != open } else { write }
            })
    }

    /// True if `range` cannot be locked by `open` now.
    pub(crate) fn is_locked_against(&self, open: OpenId, range: &LockRange) -> bool {
        self.locks.iter().any(|lock| lock.blocks(open, range))
    }

    /// Adds a lock. The caller has checked [`Self::is_locked_against`].
    pub(crate) fn add_lock(&mut self, open: OpenId, range: LockRange) {
        self.locks.push(ByteLock { open, range });
    }

    /// Removes one lock for each range: one of exactly that range, an exclusive one first. Stops at the first range
    /// that is not held. Returns how many locks were removed.
    pub(crate) fn remove_locks(&mut self, open: OpenId, ranges: &[LockRange]) -> usize {
        // One pass over the locks finds all ranges, because there may be thousands of locks.
        let requested: BTreeSet<(u64, u64)> =
            ranges.iter().map(|range| (range.offset, range.length)).collect();
        let row = |(at, lock): (usize, &ByteLock)| {
            let LockRange { offset, length, exclusive } = lock.range;
            let is_requested = lock.open == open && requested.contains(&(offset, length));
            is_requested.then_some((offset, length, !exclusive, at))
        };
        let mut held: BTreeSet<_> = self.locks.iter().enumerate().filter_map(row).collect();
        let mut removed = BTreeSet::new();
        for &LockRange { offset, length, .. } in ranges {
            let rows = (offset, length, false, 0)..=(offset, length, true, usize::MAX);
            let Some(&first) = held.range(rows).next() else { break };
            held.remove(&first);
            removed.insert(first.3);
        }
        let mut positions = 0..;
        self.locks.retain(|_| positions.next().is_none_or(|at| !removed.contains(&at)));
        removed.len()
    }

    /// Removes the newest lock of exactly that range and kind: an older one was granted to another request. Does
    /// nothing if it was unlocked since.
    pub(crate) fn withdraw_lock(&mut self, open: OpenId, range: LockRange) {
        if let Some(at) = self.locks.iter().rposition(|lock| *lock == ByteLock { open, range }) {
            self.locks.remove(at);
        }
    }

    /// Removes all locks of these opens.
    pub(crate) fn remove_locks_of(&mut self, opens: &BTreeSet<OpenId>) {
        self.locks.retain(|lock| !opens.contains(&lock.open));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(offset: u64, length: u64) -> LockRange {
        LockRange { offset, length, exclusive: true }
    }

    #[test]
    fn a_range_of_no_length_lies_between_two_bytes() {
        assert!(overlap(&range(5, 0), &range(0, 10)));
        assert!(!overlap(&range(0, 0), &range(0, 10)));
        assert!(!overlap(&range(10, 0), &range(0, 10)));
        assert!(!overlap(&range(5, 0), &range(5, 0)));
    }

    #[test]
    fn one_exclusive_lock_is_enough_to_exclude() {
        let lock = |open, exclusive| ByteLock {
            open: OpenId(open),
            range: LockRange { offset: 5, length: 10, exclusive },
        };
        for (mine, theirs) in [(true, false), (false, true), (true, true)] {
            assert!(lock(1, mine).conflicts_with(&lock(2, theirs)));
            assert!(!lock(1, mine).conflicts_with(&lock(1, theirs)));
        }
        assert!(!lock(1, false).conflicts_with(&lock(2, false)));
    }

    #[test]
    fn the_last_byte_can_be_locked_and_no_further_one() {
        assert!(is_addressable(&range(u64::MAX, 1)) && is_addressable(&range(1 << 63, 4)));
        assert!(!is_addressable(&range(u64::MAX, 2)));
        assert!(!overlap(&range(u64::MAX, 1), &range(0, u64::MAX)));
        assert!(overlap(&range(u64::MAX, 1), &range(1, u64::MAX)));
    }

    #[test]
    fn unlocking_stops_at_a_lock_that_is_not_held() {
        let shared = |offset| LockRange { exclusive: false, ..range(offset, 1) };
        let mut file = FileState::default();
        let held =
            [(1, shared(0)), (2, shared(0)), (1, range(5, 1)), (1, shared(5)), (1, shared(0))];
        for (open, range) in held {
            file.add_lock(OpenId(open), range);
        }
        let remaining = |file: &FileState| -> Vec<(u64, LockRange)> {
            file.locks().iter().map(|lock| (lock.open.0, lock.range)).collect()
        };
        // The exclusive lock goes first, and of two equal locks the older one.
        assert_eq!(file.remove_locks(OpenId(1), &[range(5, 1), range(0, 1)]), 2);
        assert_eq!(remaining(&file), [held[1], held[3], held[4]]);
        assert_eq!(file.remove_locks(OpenId(1), &[range(0, 2), range(0, 1)]), 0);
        assert_eq!(remaining(&file), [held[1], held[3], held[4]]);
        assert_eq!(file.remove_locks(OpenId(1), &[range(0, 1), range(0, 1), range(5, 1)]), 1);
        assert_eq!(remaining(&file), [held[1], held[3]]);
    }
}
