//! The log in memory: marks, the positions of all entries, and the bodies of the newest.
//!
//! Readers see this state, which is ahead of the disk. Replaying the segments builds it again.
//!
//! Invariants:
//! - the entries' indices are consecutive, and all above the purge mark;
//! - a body leaves memory only once its place on the disk is known, which is after its sync; the
//!   oldest go first.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::{LogEntry, LogPosition, StoredVote, WalError, WalState};
use crate::disk::DiskFile;

/// The position of a record on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentOffset {
    pub(super) segment: u64,
    /// Offset of the record in the segment.
    pub(super) offset: u64,
}

struct EntrySlot {
    term: u64,
    /// Bytes of the body, in memory or not.
    length: usize,
    body: Option<Bytes>,
    location: Option<SegmentOffset>,
}

/// Where the body of an entry is.
pub(super) enum SlotBody {
    Cached(Bytes),
    OnDisk { location: SegmentOffset, file: DiskBody },
}

/// The file that holds a body which is no longer in memory.
pub(super) struct DiskBody {
    /// Open since the log was opened. Never `None` while the entry is in the index.
    pub(super) file: Option<Arc<dyn DiskFile>>,
    pub(super) length: usize,
}

/// The log's state in memory, as readers see it: marks, the positions of all entries, and the newest bodies.
pub(super) struct LogIndex {
    pub(super) vote: Option<StoredVote>,
    pub(super) committed: Option<LogPosition>,
    pub(super) purged: Option<LogPosition>,
    /// The segments' open files, so that reading needs no look-up and works while they are removed.
    pub(super) files: BTreeMap<u64, Arc<dyn DiskFile>>,
    /// Bytes and highest entry of each segment, as far as they are durable.
    pub(super) sizes: BTreeMap<u64, (u64, Option<u64>)>,
    /// Index of the first slot; meaningless while there is none.
    first: u64,
    slots: VecDeque<EntrySlot>,
    cached_bytes: usize,
    cache_limit: usize,
    /// Number of slots, from the front, whose bodies are no longer in memory.
    evicted: usize,
    requests: u64,
    /// The number of requests made before the last commit mark.
    committed_after: u64,
}

impl LogIndex {
    pub(super) fn new(cache_limit: usize) -> Self {
        Self {
            vote: None,
            committed: None,
            purged: None,
            files: BTreeMap::new(),
            sizes: BTreeMap::new(),
            first: 0,
            slots: VecDeque::new(),
            cached_bytes: 0,
            cache_limit,
            evicted: 0,
            requests: 0,
            committed_after: 0,
        }
    }

    pub(super) fn state(&self) -> WalState {
        WalState {
            vote: self.vote,
            committed: self.committed,
            purged: self.purged,
            last: self.last_entry().or(self.purged),
        }
    }

    pub(super) fn last_entry(&self) -> Option<LogPosition> {
        let slot = self.slots.back()?;
        Some(LogPosition { term: slot.term, index: self.first + self.slots.len() as u64 - 1 })
    }

    pub(super) fn first_entry(&self) -> Option<u64> {
        (!self.slots.is_empty()).then_some(self.first)
    }

    pub(super) fn position_at(&self, index: u64) -> Option<LogPosition> {
        let slot = self.slots.get(self.slot_of(index)?)?;
        Some(LogPosition { term: slot.term, index })
    }

    fn slot_of(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.first)?).ok()
    }

    /// The number of the next request. Called under the lock that orders requests.
    pub(super) fn next_request(&mut self) -> u64 {
        self.requests += 1;
        self.requests
    }

    /// The entry up to which the log must be purged so that the rest takes at most `limit` bytes. The last segment
    /// stays in any case. None if no purge is needed or possible.
    pub(super) fn purge_index_for_size(&self, limit: u64) -> Option<u64> {
        let mut total: u64 = self.sizes.values().map(|(bytes, _)| bytes).sum();
        let mut upto = None;
        let (last, _) = self.sizes.last_key_value()?;
        for (_, (bytes, highest)) in self.sizes.range(..last) {
            if total <= limit {
                break;
            }
            total -= bytes;
            upto = upto.max(*highest);
        }
        upto.filter(|upto| self.purged.is_none_or(|purged| purged.index < *upto))
    }

    /// How many requests there were.
    pub(super) fn requests(&self) -> u64 {
        self.requests
    }

    pub(super) fn set_committed(&mut self, position: LogPosition) {
        self.committed = Some(position);
        self.committed_after = self.requests;
    }

    /// The commit mark, if all entries that it covers are among the first `written` requests.
    pub(super) fn commit_position_to_write(&self, written: u64) -> Option<LogPosition> {
        self.committed.filter(|_| self.committed_after <= written)
    }

    pub(super) fn append(&mut self, entries: Vec<LogEntry>) -> Result<(), WalError> {
        let mut expected = match (self.last_entry(), self.purged) {
            (Some(last), _) => Some(last.index + 1),
            (None, Some(purged)) => Some(purged.index + 1),
            (None, None) => None,
        };
        for entry in &entries {
            let found = entry.position.index;
            if let Some(expected) = expected
                && expected != found
            {
                return Err(WalError::NonContiguous { expected, found });
            }
            expected = Some(found + 1);
        }
        for entry in entries {
            self.push(entry, None);
        }
        Ok(())
    }

    /// Adds an entry found on the disk.
    ///
    /// # Errors
    /// `NonContiguous` if it does not follow the last one.
    pub(super) fn replay(
        &mut self,
        entry: LogEntry,
        location: SegmentOffset,
    ) -> Result<(), WalError> {
        let found = entry.position.index;
        if let Some(last) = self.last_entry()
            && last.index + 1 != found
        {
            return Err(WalError::NonContiguous { expected: last.index + 1, found });
        }
        if self.purged.is_some_and(|purged| found <= purged.index) {
            return Err(WalError::NonContiguous { expected: self.first_after_purge(), found });
        }
        self.push(entry, Some(location));
        self.evict();
        Ok(())
    }

    /// The lowest index that an entry can have.
    pub(super) fn first_after_purge(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    fn push(&mut self, entry: LogEntry, location: Option<SegmentOffset>) {
        if self.slots.is_empty() {
            self.first = entry.position.index;
        }
        self.cached_bytes += entry.body.len();
        self.slots.push_back(EntrySlot {
            term: entry.position.term,
            length: entry.body.len(),
            body: Some(entry.body),
            location,
        });
    }

    pub(super) fn truncate_from(&mut self, first: u64) {
        let kept = self.slot_of(first.max(self.first)).unwrap_or(0);
        while self.slots.len() > kept {
            self.drop_slot(VecDeque::pop_back);
        }
        self.evicted = self.evicted.min(self.slots.len());
    }

    pub(super) fn purge(&mut self, upto: LogPosition) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        while self.first_entry().is_some_and(|first| first <= upto.index) {
            self.drop_slot(VecDeque::pop_front);
            self.first += 1;
            self.evicted = self.evicted.saturating_sub(1);
        }
        self.purged = Some(upto);
    }

    fn drop_slot(&mut self, pop: impl FnOnce(&mut VecDeque<EntrySlot>) -> Option<EntrySlot>) {
        if let Some(EntrySlot { body: Some(body), .. }) = pop(&mut self.slots) {
            self.cached_bytes -= body.len();
        }
    }

    /// Records where entries are on the disk, now that they are durable. Entries that were truncated or purged
    /// meanwhile are skipped.
    pub(super) fn set_locations(&mut self, locations: &[(LogPosition, SegmentOffset)]) {
        for (position, location) in locations {
            let Some(slot) = self.slot_of(position.index).and_then(|at| self.slots.get_mut(at))
            else {
                continue;
            };
            if slot.term == position.term {
                slot.location = Some(*location);
            }
        }
        self.evict();
    }

    /// Drops the oldest bodies from memory until the rest fits.
    fn evict(&mut self) {
        while self.cached_bytes > self.cache_limit {
            let Some(slot) =
                self.slots.get_mut(self.evicted).filter(|slot| slot.location.is_some())
            else {
                return;
            };
            self.cached_bytes -= slot.body.take().map_or(0, |body| body.len());
            self.evicted += 1;
        }
    }

    /// The entries from `from` up to, not including, `to`; as many as `limit` bytes allow, and one
    /// at least.
    pub(super) fn collect(&self, from: u64, to: u64, limit: usize) -> Vec<(LogPosition, SlotBody)> {
        let from = from.max(self.first);
        let end = self.first + self.slots.len() as u64;
        let mut found = Vec::new();
        let mut total = 0usize;
        for index in from..to.min(end) {
            let slot = &self.slots[(index - self.first) as usize];
            total = total.saturating_add(slot.length);
            if total > limit && !found.is_empty() {
                break;
            }
            found.push((LogPosition { term: slot.term, index }, self.body_of(slot)));
        }
        found
    }

    fn body_of(&self, slot: &EntrySlot) -> SlotBody {
        match (&slot.body, slot.location) {
            (Some(body), _) => SlotBody::Cached(body.clone()),
            (None, Some(location)) => SlotBody::OnDisk {
                location,
                file: DiskBody {
                    file: self.files.get(&location.segment).cloned(),
                    length: slot.length,
                },
            },
            (None, None) => unreachable!("a body is evicted only once its place is known"),
        }
    }

    /// Bytes of bodies in memory.
    #[cfg(test)]
    pub(super) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(term: u64, index: u64) -> LogEntry {
        LogEntry { position: LogPosition { term, index }, body: Bytes::from(vec![index as u8; 10]) }
    }

    fn filled() -> LogIndex {
        let mut index = LogIndex::new(1 << 20);
        index.append((0..10).map(|i| entry(1, i)).collect()).unwrap();
        index
    }

    #[test]
    fn holes_are_refused_and_change_nothing() {
        let mut index = filled();
        assert!(matches!(
            index.append(vec![entry(1, 11)]),
            Err(WalError::NonContiguous { expected: 10, found: 11 })
        ));
        assert!(index.append(vec![entry(1, 10), entry(1, 12)]).is_err());
        assert_eq!(index.last_entry(), Some(LogPosition { term: 1, index: 9 }));
    }

    #[test]
    fn truncation_and_purge_keep_the_rest() {
        let mut index = filled();
        index.truncate_from(7);
        index.purge(LogPosition { term: 1, index: 2 });
        let found: Vec<u64> =
            index.collect(0, 100, usize::MAX).into_iter().map(|(p, _)| p.index).collect();
        assert_eq!(found, [3, 4, 5, 6]);
        index.purge(LogPosition { term: 1, index: 1 });
        assert_eq!(index.state().purged, Some(LogPosition { term: 1, index: 2 }));
        index.purge(LogPosition { term: 2, index: 20 });
        assert_eq!(index.state().last, Some(LogPosition { term: 2, index: 20 }));
        assert_eq!(index.cached_bytes(), 0);
        index.append(vec![entry(2, 21)]).unwrap();
        index.truncate_from(0);
        assert_eq!(index.last_entry(), None);
        index.append(vec![entry(3, 21)]).unwrap();
    }

    #[test]
    fn only_written_bodies_are_evicted_oldest_first() {
        let mut index = LogIndex::new(45);
        index.append((0..10).map(|i| entry(1, i)).collect()).unwrap();
        assert_eq!(index.cached_bytes(), 100);
        let locations: Vec<_> = (0..8)
            .map(|i| {
                (LogPosition { term: 1, index: i }, SegmentOffset { segment: 1, offset: i * 8 })
            })
            .collect();
        index.set_locations(&locations);
        assert_eq!(index.cached_bytes(), 40);
        let on_disk = index
            .collect(0, 10, usize::MAX)
            .into_iter()
            .filter(|(_, body)| matches!(body, SlotBody::OnDisk { .. }))
            .map(|(p, _)| p.index)
            .collect::<Vec<_>>();
        assert_eq!(on_disk, [0, 1, 2, 3, 4, 5]);
        index.truncate_from(3);
        index.append((3..6).map(|i| entry(2, i)).collect()).unwrap();
        assert_eq!(index.cached_bytes(), 30);
    }

    #[test]
    fn reading_returns_one_entry_whatever_the_limit() {
        let index = filled();
        assert_eq!(index.collect(4, 10, 0).len(), 1);
        assert_eq!(index.collect(4, 10, 25).len(), 2);
        assert_eq!(index.collect(10, 12, 25).len(), 0);
    }

    #[test]
    fn a_commit_mark_waits_for_its_entries() {
        let mut index = filled();
        let number = index.next_request();
        index.set_committed(LogPosition { term: 1, index: 9 });
        assert_eq!(index.commit_position_to_write(number - 1), None);
        assert!(index.commit_position_to_write(number).is_some());
    }
}
