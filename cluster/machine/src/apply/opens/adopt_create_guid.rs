//! Makes a CREATE that its client has repeated with a new CreateGuid a replay of the first.

use holdfast_proto::types::{CreateGuid, OpenId, SessionId};

use crate::apply::*;

impl StateTransition<'_> {
    /// The submitter has identified the repetition. The open must be one that the session could reclaim.
    pub(in crate::apply) fn adopt_create_guid(
        &mut self,
        id: OpenId,
        session: SessionId,
        create_guid: CreateGuid,
    ) -> CommandResult {
        let submitter = self.submitter();
        let record = self
            .state
            .session(session)
            .filter(|it| it.incarnation == submitter)
            .ok_or(CommandRefusal::NoSession)?;
        let is_adoptable = self.state.open(id).is_some_and(|open| {
            open.is_persistent()
                && !open.used
                && open.client_guid == record.client_guid
                && self.state.is_unreclaimed_by(open, session)
        });
        if !is_adoptable {
            return Err(CommandRefusal::NotFound);
        }
        if self.state.create_guid_uses(create_guid).next().is_some() {
            return Err(CommandRefusal::DuplicateObjectId);
        }
        self.update_open(id, |open| open.create_guid = Some(create_guid));
        Ok(Outcome::Done)
    }
}
