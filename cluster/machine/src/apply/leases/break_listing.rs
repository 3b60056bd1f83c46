//! Breaks the leases on a directory after size, times or attributes of a file in it were changed by name ([MS-FSA]
//! 2.1.5.15.1, .2, .5): its listing shows them.

use crate::apply::*;
use crate::command::OpenRef;

impl StateTransition<'_> {
    pub(in crate::apply) fn break_listing(&mut self, open: OpenRef) -> CommandResult {
        let open_record = self.owned_open(open, self.submitter())?;
        let dir = open_record.location.listing_directory();
        let file = self.state.file_of_open(open.open).and_then(|file| self.state.file(file));
        let exempt_lease = file.and_then(|file| file.parent_lease(open_record));
        self.break_listing_leases(dir, exempt_lease);
        Ok(Outcome::Done)
    }
}
