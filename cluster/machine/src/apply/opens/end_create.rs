//! Ends an intent whose storage step is done, without granting an open.

use holdfast_proto::types::CreateAction;

use crate::apply::names::name_reservations::NameTarget;
use crate::apply::*;
use crate::command::IntentId;

impl StateTransition<'_> {
    pub(in crate::apply) fn end_create(&mut self, id: IntentId, file: FileKey) -> CommandResult {
        let intent = self.owned_intent(id)?.clone();
        self.report_create(&intent.location, intent.directory, CreateAction::Created);
        self.end_intent(id, NameTarget::File(file));
        self.break_listing_leases(intent.location.listing_directory(), None);
        Ok(Outcome::Done)
    }
}
