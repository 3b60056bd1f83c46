//! Keeps the position and mode that a client sets on its open, so that it finds them again on another node.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    pub(in crate::apply) fn set_position(
        &mut self,
        open: OpenRef,
        position: u64,
        mode: u32,
    ) -> CommandResult {
        let file = self.file_of_owned_open(open, self.submitter())?;
        if let Some(open) = self.file_mut(file).open_mut(open.open) {
            open.position = position;
            open.mode = mode;
        }
        Ok(Outcome::Done)
    }
}
