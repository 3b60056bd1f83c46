//! Removes a share that has no opens, intents or duties.

use holdfast_proto::types::FoldedName;

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn remove_share(&mut self, name: &str) -> CommandResult {
        let name = FoldedName::new(name);
        let id = self.state.shares.get(&name).ok_or(CommandRefusal::NotFound)?.id;
        if self.state.is_share_in_use(id) {
            return Err(CommandRefusal::InUse);
        }
        self.state.shares.remove(&name);
        self.state.indexes.shares.remove(&id);
        if self.state.snapshots().is_shadow_share(id) {
            self.catalog_mut()?.shares.retain(|shadow| shadow.share != id);
        }
        Ok(Outcome::Done)
    }
}
