//! Removes a user. Each node then ends that user's sessions.

use holdfast_proto::types::FoldedName;

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn remove_user(&mut self, name: &str) -> CommandResult {
        let name = FoldedName::new(name);
        let user = self.state.users.remove(&name).ok_or(CommandRefusal::NotFound)?;
        self.state.indexes.unlink_user(&name, &user);
        Ok(Outcome::Done)
    }
}
