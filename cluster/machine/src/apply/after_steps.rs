//! Ends storage steps in the entry of the next command.

use super::{CommandResult, StateTransition};
use crate::command::{Command, DutyId, IntentId};
use crate::outcome::CommandRefusal;

impl StateTransition<'_> {
    /// Skips steps that an entry of their own has ended meanwhile.
    pub(super) fn after_steps(
        &mut self,
        intents: &[IntentId],
        duties: &[DutyId],
        command: &Command,
    ) -> CommandResult {
        if !command.may_carry_step_ends() {
            return Err(CommandRefusal::InvalidParameter);
        }
        for &id in intents {
            if let Some(staged) = self.state.intent(id).and_then(|intent| intent.staged) {
                self.end_create(id, staged.file)?;
            }
        }
        for &id in duties {
            if self.state.duty(id).is_some() {
                self.end_duty(id, true)?;
            }
        }
        // Requests that have waited for these steps came before the command.
        self.resolve_waits();
        Ok(self.execute(command))
    }
}
