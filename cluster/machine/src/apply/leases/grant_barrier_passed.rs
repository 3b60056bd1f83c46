//! Records that the barrier of an open's grants was passed, so that a replay or reconnect need not run it again.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    pub(in crate::apply) fn grant_barrier_passed(&mut self, open: OpenRef) -> CommandResult {
        let file = self.file_of_owned_open(open, self.submitter())?;
        if let Some(open) = self.file_mut(file).open_mut(open.open) {
            open.barrier_passed = true;
        }
        Ok(Outcome::Done)
    }
}
