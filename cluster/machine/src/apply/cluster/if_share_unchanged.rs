//! Changes a share only if no other administrator has changed the same part of it since it was read.

use holdfast_proto::types::FoldedName;

use crate::apply::*;
use crate::command::{ShareEntry, ShareSettings};

impl StateTransition<'_> {
    pub(in crate::apply) fn if_share_unchanged(
        &mut self,
        settings: &ShareSettings,
        entries: &[ShareEntry],
        command: &ClusterCommand,
    ) -> CommandResult {
        let share = self.state.share_by_name(&settings.name).ok_or(CommandRefusal::NotFound)?;
        let has_same_settings = share.settings == *settings;
        let has_same_entries = share.access == entries;
        let (name, is_unchanged) = match command {
            ClusterCommand::PutShare { settings, .. } => (&settings.name, has_same_settings),
            ClusterCommand::ChangeShareAccess { share, .. } => (share, has_same_entries),
            ClusterCommand::ImportShare { settings, .. } => {
                (&settings.name, has_same_settings && has_same_entries)
            }
            _ => return Err(CommandRefusal::InvalidParameter),
        };
        if FoldedName::new(name) != FoldedName::new(&settings.name) {
            return Err(CommandRefusal::InvalidParameter);
        }
        if !is_unchanged {
            return Err(CommandRefusal::ChangedMeanwhile);
        }
        self.execute_cluster_command(command)
    }
}
