//! LEASE_BREAK acknowledgement ([MS-SMB2] 3.3.5.22.2).

use holdfast_proto::types::{ClientGuid, LeaseKey, LeaseState};

use crate::apply::*;
use crate::command::LeaseName;
use crate::state::LeaseId;

impl StateTransition<'_> {
    pub(in crate::apply) fn ack_lease_break(
        &mut self,
        client_guid: ClientGuid,
        key: LeaseKey,
        state: LeaseState,
    ) -> CommandResult {
        let id = LeaseId { client_guid, key: LeaseName::Key(key) };
        let (file, _) = self.state.lease(id).ok_or(CommandRefusal::ObjectNameNotFound)?;
        self.record_lease_opens_used(file, id);
        let (_, lease) = self.state.lease(id).ok_or(CommandRefusal::ObjectNameNotFound)?;
        sometimes!("acknowledged_when_nothing_breaks_any_more", lease.breaking.is_none());
        let breaking = lease.breaking.ok_or(CommandRefusal::Unsuccessful)?;
        sometimes!("acknowledged_before_the_sending_was_noted", breaking.timer.is_none());
        sometimes!(
            "acknowledged_on_another_node_than_the_sender",
            breaking.timer.is_some_and(|timer| timer.sent_by.node != self.submit.node)
        );
        if !breaking.target().contains(state) {
            return Err(CommandRefusal::RequestNotAccepted);
        }
        self.acknowledge_break(file, id, state);
        Ok(Outcome::Done)
    }
}
