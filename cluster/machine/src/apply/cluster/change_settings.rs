//! Carries out many changes of settings, or none.

use crate::apply::*;
use crate::state::{StagedSettings, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn stage_settings(
        &mut self,
        transaction: u64,
        part: u32,
        commands: &[ClusterCommand],
    ) -> Result<(), CommandRefusal> {
        if !commands.iter().all(is_setting) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let slot = &mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.staged_settings;
        let mut staged = match slot {
            _ if part == 0 => StagedSettings { transaction, ..StagedSettings::default() },
            Some(staged) if staged.transaction == transaction && staged.parts == part => {
                staged.clone()
            }
            _ => return Err(CommandRefusal::NotFound),
        };
        staged.parts += 1;
        staged.commands.extend(commands.iter().cloned());
        if staged.parts > limits::SETTINGS_PARTS || staged.commands.len() > limits::SETTINGS_CHANGES
        {
            return Err(CommandRefusal::InsufficientResources);
        }
        *slot = Some(staged);
        Ok(())
    }

    pub(in crate::apply) fn commit_settings(&mut self, next_rid: u32) -> CommandResult {
        let staged = self.state.cluster_mut().and_then(|cluster| cluster.staged_settings.take());
        if self.state.next_rid() != next_rid {
            return Err(CommandRefusal::Exists);
        }
        // The tables are persistent data structures, so the copy shares them.
        let before = self.state.clone();
        let effects_before = self.effects.len();
        for command in &staged.unwrap_or_default().commands {
            if let Err(refusal) = self.execute_cluster_command(command) {
                *self.state = before;
                self.effects.truncate(effects_before);
                return Err(refusal);
            }
        }
        Ok(Outcome::Done)
    }
}

/// True for commands that change only settings, so that restoring the state undoes them.
fn is_setting(command: &ClusterCommand) -> bool {
    matches!(
        command,
        ClusterCommand::PutShare { .. }
            | ClusterCommand::ImportShare { .. }
            | ClusterCommand::IfShareUnchanged { .. }
            | ClusterCommand::RemoveShare { .. }
            | ClusterCommand::PutUser { .. }
            | ClusterCommand::RemoveUser { .. }
            | ClusterCommand::PutGroup { .. }
            | ClusterCommand::ImportGroup { .. }
            | ClusterCommand::ChangeMembers { .. }
            | ClusterCommand::RemoveGroup { .. }
            | ClusterCommand::AddAddress { .. }
            | ClusterCommand::RemoveAddress { .. }
            | ClusterCommand::SetAudit { .. }
            | ClusterCommand::ChangePrivileges { .. }
            | ClusterCommand::SetSnapshotSchedule { .. }
            | ClusterCommand::SetEncryption { .. }
            | ClusterCommand::SetDomain { .. }
    )
}
