//! Begins and ends the takeover of a client's opens. `state/takeover.rs` has the rules.

use holdfast_proto::types::SessionId;

use crate::apply::{CommandResult, StateTransition};
use crate::command::OpenRef;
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
        for open in opens {
            let Some(record) = self.state.open_by_ref(*open) else { continue };
            let Some(deadline) = self.state.deadline_if_eligible(record, session) else { continue };
            self.reattach(open.open, session, record.client_guid, record.channel_sequence);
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
        for (opens, is_reclaimed) in [(reclaimed, true), (unclaimed, false)] {
            for open in opens {
                // The open may have been closed since.
                let Ok(file) = self.file_of_owned_open(*open, self.submitter()) else { continue };
                let Some(deadline) = self.state.remove_provisional(open.open) else { continue };
                if !is_reclaimed {
                    sometimes!("provisional_open_is_not_reclaimed");
                    self.bind_open(open.open, OpenBinding::Disconnected { deadline });
                }
                self.mark_dirty(file);
            }
        }
        Ok(Outcome::Done)
    }
}
