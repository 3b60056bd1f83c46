//! Refuses a request if it still waits: its client sent CANCEL, or its connection was lost.

use super::*;

impl StateTransition<'_> {
    pub(super) fn cancel_wait(&mut self, wait: SubmitId) -> CommandResult {
        if submitter_of(wait) != self.submitter() {
            return Err(CommandRefusal::InvalidParameter);
        }
        match self.state.indexes.waits.get(&wait).copied() {
            Some(number) => self.resolve_wait(number, Outcome::Refused(CommandRefusal::Cancelled)),
            None => sometimes!("cancelled_after_it_was_decided"),
        }
        Ok(Outcome::Done)
    }
}
