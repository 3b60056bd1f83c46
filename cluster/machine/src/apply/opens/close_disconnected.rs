//! Closes an open whose client is disconnected, as an administrator asks. Other clients can use at once what it kept
//! from them.

use crate::apply::*;
use crate::command::OpenRef;
use crate::state::Open;

impl StateTransition<'_> {
    pub(in crate::apply) fn close_disconnected(&mut self, open: OpenRef) -> CommandResult {
        if !self.state.open_by_ref(open).is_some_and(Open::is_disconnected) {
            return Err(CommandRefusal::StaleOpen);
        }
        self.expire_opens(vec![open.open]);
        Ok(Outcome::Done)
    }
}
