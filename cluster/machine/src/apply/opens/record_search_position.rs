//! Keeps the position of a listing with its open, so that another node can continue the listing.

use crate::apply::*;
use crate::command::OpenRef;
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn record_search_position(
        &mut self,
        open: OpenRef,
        pattern: &str,
        last: &str,
    ) -> CommandResult {
        let file = self.file_of_owned_open(open, self.submitter())?;
        if pattern.len() > limits::SEARCH_BYTES || last.len() > limits::SEARCH_BYTES {
            return Err(CommandRefusal::InvalidParameter);
        }
        if let Some(open) = self.file_mut(file).open_mut(open.open) {
            *open.search = Some((pattern.to_owned(), last.to_owned()));
        }
        Ok(Outcome::Done)
    }
}
