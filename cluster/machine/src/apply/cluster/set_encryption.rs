//! Sets which sessions are encrypted, and whether clients that cannot encrypt are accepted.

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn set_encryption(
        &mut self,
        required: bool,
        accept_unencrypted: bool,
        marked_shares_only: bool,
    ) -> CommandResult {
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        cluster.encrypt_data = required;
        cluster.accept_unencrypted = accept_unencrypted;
        cluster.encrypt_marked_shares_only = marked_shares_only;
        Ok(Outcome::Done)
    }
}
