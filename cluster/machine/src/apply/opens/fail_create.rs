//! Ends an intent whose storage step did not happen, or about which nothing is known, and frees its name.

use crate::apply::*;
use crate::command::IntentId;

impl StateTransition<'_> {
    pub(in crate::apply) fn fail_create(&mut self, id: IntentId, untouched: bool) -> CommandResult {
        let intent = self.owned_intent(id)?;
        let location = intent.location.clone();
        if let Some(staged) = intent.staged {
            self.withdraw_staged_open(staged.file, &location);
        }
        // The step may have been executed in part: a file was truncated, or a failed node had created one without
        // notifying any client.
        if !untouched {
            self.report_unknown_change_at(&location);
            self.state.record_added_name(&location);
        }
        self.end_intent(id, None);
        self.break_listing_leases(location.listing_directory(), None);
        Ok(Outcome::Done)
    }
}
