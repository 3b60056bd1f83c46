//! Detaches an open from its owner, which has sealed it and drained its I/O.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    pub(in crate::apply) fn release_open(&mut self, open: OpenRef) -> CommandResult {
        match self.state.open_by_ref(open) {
            // The open was released before, because of another request for it.
            Some(open_record) if open_record.is_disconnected() => {
                sometimes!("released_twice");
                return Ok(Outcome::Done);
            }
            Some(_) | None => {}
        }
        self.owned_open(open, self.submitter())?;
        Ok(self.detach_open(open.open))
    }
}
