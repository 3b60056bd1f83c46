//! Renames a share that has no opens, intents or duties.
//!
//! A client reclaims its opens under the name by which it has connected. The share therefore gets a new id, which the
//! tree connects of the old name lack: they can open nothing that their client could not reclaim.

use holdfast_proto::types::{FoldedName, ShareId};

use crate::apply::*;
use crate::require;
use crate::state::{ClusterState, ShareRecord, limits};

impl ClusterState {
    /// The share that `RenameShare` would rename.
    ///
    /// # Errors
    /// The refusal of that command.
    pub fn share_to_rename(
        &self,
        name: &str,
        new_name: &str,
    ) -> Result<&ShareRecord, CommandRefusal> {
        let share = self.share_by_name(name).ok_or(CommandRefusal::NotFound)?;
        require!(
            (1..=limits::TEXT_BYTES).contains(&new_name.len()),
            CommandRefusal::InvalidParameter
        );
        // [MS-FSRVP] prescribes the name of a share that exposes a shadow copy.
        require!(!self.snapshots().is_shadow_share(share.id), CommandRefusal::InvalidParameter);
        let is_taken = self.share_by_name(new_name).is_some_and(|other| other.id != share.id);
        require!(!is_taken, CommandRefusal::Exists);
        require!(!self.is_share_in_use(share.id), CommandRefusal::InUse);
        Ok(share)
    }
}

impl StateTransition<'_> {
    pub(in crate::apply) fn rename_share(&mut self, name: &str, new_name: &str) -> CommandResult {
        let mut share = self.state.share_to_rename(name, new_name)?.clone();
        let old_id = share.id;
        share.id = ShareId(self.state.counters.share + 1);
        new_name.clone_into(&mut share.settings.name);
        let copies = self.catalog_mut()?.sets.iter_mut().flat_map(|set| &mut set.copies);
        for copy in copies.filter(|copy| copy.share == old_id) {
            copy.share = share.id;
        }
        self.state.counters.share += 1;
        self.state.shares.remove(&FoldedName::new(name));
        self.state.indexes.shares.remove(&old_id);
        self.state.indexes.shares.insert(share.id, FoldedName::new(new_name));
        self.state.shares.insert(FoldedName::new(new_name), share);
        Ok(Outcome::Done)
    }
}
