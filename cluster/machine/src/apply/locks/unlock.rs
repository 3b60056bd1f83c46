//! Unlock ([MS-SMB2] 3.3.5.14.1): range by range, until one is not held.

use super::lock::check_ranges;
use crate::apply::*;
use crate::command::{LockRange, LockSequence, OpenRef};

impl StateTransition<'_> {
    pub(in crate::apply) fn unlock(
        &mut self,
        open: OpenRef,
        ranges: &[LockRange],
        sequence: Option<LockSequence>,
    ) -> CommandResult {
        let file = self.file_of_owned_open(open, self.submitter())?;
        check_ranges(ranges, true, sequence)?;
        if self.is_lock_replay(open, sequence) {
            sometimes!("unlock_sent_again");
            return Ok(Outcome::Done);
        }
        self.clear_lock_sequence(file, open, sequence);
        let removed = self.file_mut(file).remove_locks(open.open, ranges);
        if removed > 0 {
            self.mark_dirty(file);
        }
        if removed < ranges.len() {
            return Err(CommandRefusal::RangeNotLocked);
        }
        self.record_lock_sequence(file, open, sequence);
        Ok(Outcome::Done)
    }
}
