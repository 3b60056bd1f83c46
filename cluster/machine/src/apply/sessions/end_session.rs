//! A session ends; its node has sealed and drained its opens.

use holdfast_proto::types::SessionId;

use crate::apply::opens::open_end::SurvivalRule;
use crate::apply::*;
use crate::command::SessionEndReason;

impl StateTransition<'_> {
    pub(in crate::apply) fn end_session(
        &mut self,
        session: SessionId,
        reason: SessionEndReason,
    ) -> CommandResult {
        let incarnation = self.state.session(session).ok_or(CommandRefusal::NoSession)?.incarnation;
        if incarnation != self.submitter() {
            return Err(CommandRefusal::NoSession);
        }
        if let Some(path) = self.state.session(session).and_then(|it| it.path) {
            self.record_connections_left_behind(path.address, vec![path]);
        }
        let survival = match reason {
            SessionEndReason::ConnectionLost => SurvivalRule::Reclaimable,
            SessionEndReason::LogOff => SurvivalRule::AllDurable,
            SessionEndReason::Closed => SurvivalRule::CloseAll,
        };
        let (detached, duties) = self.drop_session(session, survival);
        Ok(Outcome::OpensEnded { detached, duties })
    }
}
