//! Records that a client watches a directory with everything beneath it.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    /// From here on no directory beneath the watched one is delegated to another node, which would not report its
    /// changes.
    pub(in crate::apply) fn watch_tree(&mut self, open: OpenRef) -> CommandResult {
        self.owned_open(open, self.submitter())?;
        self.update_open(open.open, |open| open.watches_tree = true);
        Ok(Outcome::Done)
    }
}
