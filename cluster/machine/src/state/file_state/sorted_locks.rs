//! A file's byte-range locks in the order of their offsets. For an entry that tests many ranges, which would otherwise
//! compare each of them with every lock.
//!
//! Exists only while an entry is applied, and is not part of the state.

use holdfast_proto::types::OpenId;

use super::byte_locks::{ByteLock, overlap, range_end};
use crate::command::LockRange;

/// Locks of one file.
pub(crate) struct SortedLocks {
    rows: Vec<PrefixMaximum>,
    /// Locks that were granted after the others were sorted.
    added_since_sort: Vec<ByteLock>,
}

/// The offset of a lock, and the highest ends of the locks up to this one in the order.
struct PrefixMaximum {
    offset: u64,
    /// The highest end of all locks.
    max_end: u128,
    exclusive: ExclusiveEnds,
}

/// The highest end of exclusive locks, the open that has this lock, and the highest end among other opens.
#[derive(Clone, Copy)]
struct ExclusiveEnds {
    max_end: u128,
    open: OpenId,
    max_end_of_others: u128,
}

impl ExclusiveEnds {
    fn with(self, lock: &ByteLock) -> ExclusiveEnds {
        let end = range_end(&lock.range);
        if lock.open == self.open {
            ExclusiveEnds { max_end: self.max_end.max(end), ..self }
        } else if end > self.max_end {
            ExclusiveEnds { max_end: end, open: lock.open, max_end_of_others: self.max_end }
        } else {
            ExclusiveEnds { max_end_of_others: self.max_end_of_others.max(end), ..self }
        }
    }

    /// The highest end among opens other than `open`.
    fn max_end_excluding(self, open: OpenId) -> u128 {
        if open == self.open { self.max_end_of_others } else { self.max_end }
    }
}

impl SortedLocks {
    pub fn new(locks: &[ByteLock]) -> SortedLocks {
        let mut sorted: Vec<&ByteLock> = locks.iter().collect();
        sorted.sort_unstable_by_key(|lock| lock.range.offset);
        let mut max_end = 0;
        let mut exclusive = ExclusiveEnds { max_end: 0, open: OpenId(0), max_end_of_others: 0 };
        let row = |lock: &ByteLock| {
            max_end = range_end(&lock.range).max(max_end);
            if lock.range.exclusive {
                exclusive = exclusive.with(lock);
            }
            PrefixMaximum { offset: lock.range.offset, max_end, exclusive }
        };
        SortedLocks { rows: sorted.into_iter().map(row).collect(), added_since_sort: Vec::new() }
    }

    /// Number of locks. If the file has a different number, a lock was removed since, and this list is out of date.
    pub fn len(&self) -> usize {
        self.rows.len() + self.added_since_sort.len()
    }

    /// Adds a lock that was granted.
    pub fn add(&mut self, lock: ByteLock) {
        self.added_since_sort.push(lock);
    }

    /// True if `open` cannot lock `range` now, as [`super::FileState::is_locked_against`].
    pub fn is_locked_against(&self, open: OpenId, range: &LockRange) -> bool {
        let before = self.rows.partition_point(|row| u128::from(row.offset) < range_end(range));
        let overlaps = self.rows[..before].last().is_some_and(|row| {
            let last =
                if range.exclusive { row.max_end } else { row.exclusive.max_end_excluding(open) };
            last > u128::from(range.offset)
        });
        overlaps || self.added_since_sort.iter().any(|lock| lock.blocks(open, range))
    }

    /// True if `open` can lock every range, each after those before it.
    pub fn can_lock_all(&self, open: OpenId, ranges: &[LockRange]) -> bool {
        let hits_earlier = |at: usize, range: &LockRange| {
            range.exclusive && ranges[..at].iter().any(|earlier| overlap(earlier, range))
        };
        ranges.iter().all(|range| !self.is_locked_against(open, range))
            && !ranges.iter().enumerate().any(|(at, range)| hits_earlier(at, range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::FileState;

    /// Every lock of two opens in a small space, ranges of no length included.
    fn locks() -> Vec<ByteLock> {
        let mut locks = Vec::new();
        for (offset, length) in (0..5).flat_map(|offset| (0..4).map(move |length| (offset, length)))
        {
            for (open, exclusive) in [(1, false), (1, true), (2, false), (2, true)] {
                let range = LockRange { offset, length, exclusive };
                locks.push(ByteLock { open: OpenId(open), range });
            }
        }
        locks
    }

    /// Tests each lock against each pair of locks that can be held together.
    #[test]
    fn sorted_locks_find_the_same_conflicts_as_a_linear_search() {
        let locks = locks();
        let free =
            |file: &FileState, lock: &ByteLock| !file.is_locked_against(lock.open, &lock.range);
        let with = |file: &FileState, lock: &ByteLock| {
            let mut file = file.clone();
            file.add_lock(lock.open, lock.range);
            file
        };
        let none = FileState::default();
        for first in &locks {
            let one = with(&none, first);
            for second in locks.iter().filter(|lock| free(&one, lock)) {
                let two = with(&one, second);
                let mut sorted = SortedLocks::new(two.locks());
                for third in &locks {
                    let is_free = free(&two, third);
                    let is_free_when_sorted = !sorted.is_locked_against(third.open, &third.range);
                    assert_eq!(is_free_when_sorted, is_free, "{first:?} {second:?} {third:?}");
                }
                // A lock that is added later counts as well.
                let third = ByteLock {
                    open: OpenId(3),
                    range: LockRange { offset: 9, length: 1, exclusive: true },
                };
                assert!(sorted.can_lock_all(OpenId(1), &[third.range]));
                sorted.add(third);
                assert_eq!(sorted.len(), 3);
                assert!(!sorted.can_lock_all(OpenId(1), &[third.range]));
            }
        }
    }

    #[test]
    fn ranges_of_one_request_can_conflict_with_each_other() {
        let range = |offset, exclusive| LockRange { offset, length: 2, exclusive };
        let cases = [
            ([range(0, true), range(1, false)], true),
            ([range(0, false), range(1, false)], true),
            ([range(0, false), range(1, true)], false),
            ([range(0, true), range(1, true)], false),
            ([range(0, true), range(2, true)], true),
        ];
        for (ranges, fit) in cases {
            let none = SortedLocks::new(&[]);
            assert_eq!(none.can_lock_all(OpenId(1), &ranges), fit, "{ranges:?}");
        }
    }
}
