//! Ends an intent whose storage step is done, and which needs no open or has one already.

use holdfast_proto::types::CreateAction;

use crate::apply::leases::directory_leases::parent_lease;

use crate::apply::*;
use crate::command::IntentId;

impl StateTransition<'_> {
    pub(in crate::apply) fn end_create(&mut self, id: IntentId, file: FileKey) -> CommandResult {
        let intent = self.owned_intent(id)?.clone();
        self.report_create(&intent.location, intent.directory, CreateAction::Created);
        self.state.record_added_name(&intent.location);
        self.end_intent(id, Some(file));
        // Without its session, the client may not have got the response.
        let is_known_to_client = intent.staged.is_some()
            && self.state.active_session_server(intent.terms.session).is_some();
        let exempt_lease = parent_lease(&intent.terms).filter(|_| is_known_to_client);
        self.break_listing_leases(intent.location.listing_directory(), exempt_lease);
        Ok(Outcome::Done)
    }
}
