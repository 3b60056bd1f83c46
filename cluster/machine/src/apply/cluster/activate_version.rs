//! Activates a version of the state machine, once every node supports it.

use crate::apply::*;
use crate::require;

impl StateTransition<'_> {
    pub(in crate::apply) fn activate_version(&mut self, version: u32) -> CommandResult {
        require!(self.state.cluster.is_some(), CommandRefusal::NotFound);
        let all_support =
            self.state.nodes().all(|(_, record)| record.identity.supported_version() >= version);
        require!(all_support, CommandRefusal::OldVersion);
        self.state.legacy_convert_to(version);
        if let Some(cluster) = self.state.cluster_mut() {
            cluster.version = cluster.version.max(version);
        }
        Ok(Outcome::Done)
    }
}
