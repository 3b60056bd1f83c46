//! Sets whether every session must be encrypted, and whether clients that cannot encrypt are accepted.

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn set_encryption(
        &mut self,
        required: bool,
        accept_unencrypted: bool,
    ) -> CommandResult {
        let cluster = self.state.cluster.as_mut().ok_or(CommandRefusal::NotFound)?;
        cluster.encrypt_data = required;
        cluster.accept_unencrypted = accept_unencrypted;
        Ok(Outcome::Done)
    }
}
