//! Reports what was changed through opens that are about to end without a CLOSE.

use crate::apply::*;
use crate::command::ChangedOpen;

impl StateTransition<'_> {
    pub(in crate::apply) fn report_changes(&mut self, opens: &[ChangedOpen]) -> CommandResult {
        for ChangedOpen { open, changed } in opens {
            // If another node serves the open by now, its changes were reported when it was released.
            let Ok(open_record) = self.owned_open(*open, self.submitter()) else { continue };
            let location = open_record.location.clone();
            self.report_change(DirectoryChange::Modified { location, filter: *changed });
        }
        Ok(Outcome::Done)
    }
}
