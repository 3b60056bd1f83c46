//! Begins and ends the takeover of a client's opens. `state/takeover.rs` has the rules.

use holdfast_proto::types::SessionId;

use crate::apply::{CommandResult, StateTransition};
use crate::command::OpenRef;
use crate::log_time::LogTime;
use crate::outcome::{CommandRefusal, Outcome};
use crate::sometimes;
use crate::state::{OpenBinding, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn begin_takeover(
        &mut self,
        session: SessionId,
        opens: &[OpenRef],
    ) -> CommandResult {
        if opens.len() > limits::TAKEOVER_OPENS {
            return Err(CommandRefusal::InvalidParameter);
        }
        if self.state.active_session_server(session) != Some(self.submitter()) {
            return Err(CommandRefusal::NoSession);
        }
        let binding = OpenBinding::Bound { incarnation: self.submitter(), session };
        for open in opens {
            let eligible = self
                .state
                .eligible_for_takeover(open.open, session)
                .filter(|(record, _)| record.open_ref() == *open);
            let Some((_, deadline)) = eligible else { continue };
            self.update_open(open.open, |open| {
                open.generation += 1;
                open.binding = binding;
            });
            self.state.provisional_opens.entry(session).or_default().insert(open.open, deadline);
        }
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn end_takeover(
        &mut self,
        reclaimed: &[OpenRef],
        unclaimed: &[OpenRef],
    ) -> CommandResult {
        if reclaimed.len() + unclaimed.len() > limits::TAKEOVER_OPENS {
            return Err(CommandRefusal::InvalidParameter);
        }
        for open in reclaimed {
            self.end_provisional_binding(*open);
        }
        for open in unclaimed {
            if let Some(deadline) = self.end_provisional_binding(*open) {
                sometimes!("provisional_open_is_not_reclaimed");
                self.bind_open(open.open, OpenBinding::Disconnected { deadline });
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns the open's old deadline. None if it is not provisional any more, as after its close.
    fn end_provisional_binding(&mut self, open: OpenRef) -> Option<LogTime> {
        let (key, file, record) = self.state.open_with_file(open.open)?;
        let (_, session) = record
            .bound_to()
            .filter(|(server, _)| *server == self.submitter() && record.open_ref() == open)?;
        if !file.waiters.is_empty() {
            self.mark_dirty(key);
        }
        self.state.remove_provisional(session, open.open)
    }
}
