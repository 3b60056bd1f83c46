//! LOCK ([MS-SMB2] 3.3.5.14.2): all of its ranges, or none.

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::command::{LockRange, LockSequence, OpenRef};

use crate::state::{ByteLock, is_addressable, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn lock(
        &mut self,
        submit_id: SubmitId,
        open: OpenRef,
        ranges: &[LockRange],
        fail_immediately: bool,
        sequence: Option<LockSequence>,
    ) -> CommandDecision {
        let file = match self.file_of_owned_open(open, submitter_of(submit_id)) {
            Ok(file) => file,
            Err(refusal) => return refusal.into(),
        };
        if let Err(refusal) = check_ranges(ranges, fail_immediately, sequence) {
            return refusal.into();
        }
        if self.is_lock_replay(open, sequence) {
            sometimes!("lock_sent_again_after_it_was_granted");
            return CommandDecision::Now(self.locked_outcome(file, open, true));
        }
        // The request has a new number. The recorded one belongs to an earlier request, whatever becomes of this one.
        self.clear_lock_sequence(file, open, sequence);
        if self.file_mut(file).locks().len() + ranges.len() > limits::FILE_LOCKS {
            return CommandRefusal::InsufficientResources.into();
        }
        if !self.can_lock(submit_id, file, open.open, ranges) {
            return match fail_immediately {
                true => CommandRefusal::LockNotGranted.into(),
                false => {
                    sometimes!("lock_waits_for_another");
                    CommandDecision::Wait(WaitTarget::File(file))
                }
            };
        }
        // Clients may no longer use what they have cached of the file under their own leases.
        let Some(state) = self.state.file(file) else {
            inconsistency::report("the file of a lock has lost its state");
            return CommandRefusal::StaleOpen.into();
        };
        let own = state.open(open.open).and_then(|open_record| open_record.lease_id());
        let reachable = |lease| self.state.is_lease_reachable(lease);
        let resolution = state.resolve_io_conflicts(own, &reachable);
        if self.apply_resolution(file, resolution).must_wait {
            sometimes!("lock_waits_for_a_lease");
            return CommandDecision::Wait(WaitTarget::File(file));
        }
        for range in ranges {
            self.add_lock(file, ByteLock { open: open.open, range: *range });
        }
        self.record_lock_sequence(file, open, sequence);
        if sequence.is_some() {
            // The LOCK may have been sent again while it waited. That request can be answered now, too.
            self.mark_dirty(file);
        }
        CommandDecision::Now(self.locked_outcome(file, open, false))
    }

    /// True if every range can be locked, each after those before it. For a single range of a new request, the locks
    /// are searched one by one. For several ranges, or a request that waited with many others, they are sorted first.
    fn can_lock(
        &mut self,
        submit_id: SubmitId,
        file: FileKey,
        open: OpenId,
        ranges: &[LockRange],
    ) -> bool {
        let Some(state) = self.state.file(file) else { return false };
        if let [range] = ranges
            && submit_id == self.submit
        {
            return !state.is_locked_against(open, range);
        }
        let held = state.locks();
        let sorted = self.sorted_locks.take();
        let sorted = sorted
            .filter(|(sorted_file, sorted)| *sorted_file == file && sorted.len() == held.len());
        let (_, sorted) =
            self.sorted_locks.insert(sorted.unwrap_or_else(|| (file, SortedLocks::new(held))));
        sorted.can_lock_all(open, ranges)
    }

    fn add_lock(&mut self, file: FileKey, lock: ByteLock) {
        if let Some((sorted_file, sorted)) = &mut self.sorted_locks
            && *sorted_file == file
        {
            sorted.add(lock);
        }
        let state = self.file_mut(file);
        invariant!(state.open(lock.open).is_some(), "a lock belongs to an open of its file");
        state.add_lock(lock.open, lock.range);
    }

    /// True if the request was carried out before: Open.LockSequenceArray has its number (3.3.5.14).
    pub(in crate::apply) fn is_lock_replay(
        &self,
        open: OpenRef,
        sequence: Option<LockSequence>,
    ) -> bool {
        sequence.is_some_and(|sequence| {
            self.state.open(open.open).is_some_and(|open_record| {
                open_record.lock_sequences.get(&sequence.index) == Some(&sequence.number)
            })
        })
    }

    /// Records the number of a request that has succeeded.
    pub(in crate::apply) fn record_lock_sequence(
        &mut self,
        file: FileKey,
        open: OpenRef,
        sequence: Option<LockSequence>,
    ) {
        if let Some(sequence) = sequence
            && let Some(open) = self.file_mut(file).open_mut(open.open)
        {
            open.lock_sequences.insert(sequence.index, sequence.number);
        }
    }

    /// Removes the recorded number, which belongs to an earlier request.
    pub(in crate::apply) fn clear_lock_sequence(
        &mut self,
        file: FileKey,
        open: OpenRef,
        sequence: Option<LockSequence>,
    ) {
        if let Some(sequence) = sequence
            && let Some(open) = self.file_mut(file).open_mut(open.open)
        {
            open.lock_sequences.remove(&sequence.index);
        }
    }

    fn locked_outcome(&mut self, file: FileKey, open: OpenRef, replayed: bool) -> Outcome {
        let index = self.index;
        let own = self.state.open(open.open).and_then(|open_record| open_record.lease_id());
        let state = self.file_mut(file);
        let barrier = state.barrier(file, open, index);
        if !barrier.nodes.is_empty()
            && let Some(open) = state.open_mut(open.open)
        {
            open.barrier_passed = false;
        }
        let broken = self.state.pending_read_breaks(file, own);
        Outcome::Locked { barrier, replayed, broken }
    }
}

pub(in crate::apply) fn check_ranges(
    ranges: &[LockRange],
    fail_immediately: bool,
    sequence: Option<LockSequence>,
) -> Result<(), CommandRefusal> {
    let waits_for_many = !fail_immediately && ranges.len() > 1;
    let in_range =
        sequence.is_none_or(|sequence| (1..=64).contains(&sequence.index) && sequence.number < 16);
    if ranges.is_empty() || ranges.len() > limits::LOCK_RANGES || waits_for_many || !in_range {
        return Err(CommandRefusal::InvalidParameter);
    }
    match ranges.iter().all(is_addressable) {
        true => Ok(()),
        false => Err(CommandRefusal::InvalidLockRange),
    }
}
