//! Withdraws a lock whose grant barrier has timed out in a release before 0.4.0, and forgets the number of its request.

use crate::apply::*;
use crate::command::{LockRange, LockSequence, OpenRef};

impl StateTransition<'_> {
    pub(in crate::apply) fn withdraw_lock(
        &mut self,
        open: OpenRef,
        ranges: &[LockRange],
        sequence: Option<LockSequence>,
    ) -> CommandResult {
        let file = self.file_of_owned_open(open, self.submitter())?;
        sometimes!("lock_taken_back_that_was_not_known_everywhere");
        for range in ranges.iter().rev() {
            self.file_mut(file).withdraw_lock(open.open, *range);
        }
        if self.is_lock_replay(open, sequence) {
            self.clear_lock_sequence(file, open, sequence);
        }
        self.mark_dirty(file);
        Ok(Outcome::Done)
    }
}
