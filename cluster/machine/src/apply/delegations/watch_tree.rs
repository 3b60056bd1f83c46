//! Records that a client watches a directory with everything beneath it.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    /// A node that has applied this forwards the changes that it makes beneath the watched directory without the log.
    pub(in crate::apply) fn watch_tree(&mut self, open: OpenRef) -> CommandResult {
        self.owned_open(open, self.submitter())?;
        self.update_open(open.open, |open| open.watches_tree = true);
        Ok(Outcome::Done)
    }
}
