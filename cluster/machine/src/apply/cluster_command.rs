//! Hands each command on the cluster to its rule.

use crate::apply::*;

impl StateTransition<'_> {
    #[expect(clippy::too_many_lines, reason = "one match, a line or two for each command")]
    pub(super) fn execute_cluster_command(&mut self, command: &ClusterCommand) -> CommandResult {
        match command {
            ClusterCommand::BootstrapCluster { cluster_id, server_guid, name, timers } => {
                self.bootstrap_cluster(*cluster_id, *server_guid, name, *timers)
            }
            ClusterCommand::ActivateVersion { version } => self.activate_version(*version),
            ClusterCommand::JoinNode { node, identity, proof } => {
                self.join_node(*node, identity, proof)
            }
            ClusterCommand::LeaveNode { incarnation } => self.leave_node(*incarnation),
            ClusterCommand::RemoveNode { node } => self.remove_node(*node),
            ClusterCommand::SuspectNode { incarnation, fencer } => {
                self.suspect_node(*incarnation, *fencer)
            }
            ClusterCommand::RecordFencing { incarnation, fencer, in_progress } => {
                self.record_fencing(*incarnation, *fencer, *in_progress)
            }
            ClusterCommand::ClearSuspicion { incarnation } => self.clear_suspicion(*incarnation),
            ClusterCommand::FenceNode { incarnation, proof, volumes } => {
                self.fence_node(*incarnation, proof, volumes)
            }
            ClusterCommand::PutShare { settings, replace } => self.put_share(settings, *replace),
            ClusterCommand::RemoveShare { name } => self.remove_share(name),
            ClusterCommand::IfShareUnchanged { settings, entries, command } => {
                self.if_share_unchanged(settings, entries, command)
            }
            ClusterCommand::RenameShare { name, new_name } => self.rename_share(name, new_name),
            ClusterCommand::ChangeSettings { transaction, part, parts, commands, next_rid } => {
                self.stage_settings(*transaction, *part, commands)?;
                if part + 1 == *parts { self.commit_settings(*next_rid) } else { Ok(Outcome::Done) }
            }
            ClusterCommand::AddConsoleToken { token } => self.add_console_token(token),
            ClusterCommand::RemoveConsoleToken { name } => self.remove_console_token(name),
            ClusterCommand::ChangePrivileges { sid, granted, revoked } => {
                self.change_privileges(sid, *granted, *revoked)
            }
            ClusterCommand::ChangePassword { user, old, new } => {
                self.change_password(user, old, new)
            }
            ClusterCommand::SetSnapshotSchedule { schedule } => {
                self.set_snapshot_schedule(*schedule)
            }
            ClusterCommand::ChangeSnapshot { snapshot, attempt, step } => {
                self.change_snapshot(*snapshot, *attempt, step)
            }
            ClusterCommand::CountDay { day } => self.count_day(*day),
            ClusterCommand::ChangeShadowCopySet { set, step } => {
                self.change_shadow_copy_set(*set, step)
            }
            ClusterCommand::PutUser { settings, replace } => self.put_user(settings, *replace),
            ClusterCommand::RemoveUser { name } => self.remove_user(name),
            ClusterCommand::ChangeShareAccess { share, entries, removed, allow_everyone } => {
                self.change_share_access(share, entries, removed, *allow_everyone)
            }
            ClusterCommand::SetAudit { share, kinds } => self.set_audit(share.as_deref(), *kinds),
            ClusterCommand::ImportUsers { users, replace } => self.import_users(users, *replace),
            ClusterCommand::PutGroup { name } => self.put_group(name),
            ClusterCommand::RemoveGroup { name } => self.remove_group(name),
            ClusterCommand::ChangeMembers { group, added, removed } => {
                self.change_members(group, added, removed)
            }
            ClusterCommand::ImportShare { settings, entries, audit, replace } => {
                self.import_share(settings, entries, *audit, *replace)
            }
            ClusterCommand::ImportGroup { name, sid } => self.import_group(name, sid),
            ClusterCommand::SetEncryption { required, accept_unencrypted, marked_shares_only } => {
                self.set_encryption(*required, *accept_unencrypted, *marked_shares_only)
            }
            ClusterCommand::SetDomain { settings } => self.set_domain(settings.as_ref()),
            ClusterCommand::UpdateMachineAccount { update } => self.update_machine_account(update),
            ClusterCommand::JudgeVolume { volume, unfit } => {
                self.judge_volume(*volume, unfit.as_deref())
            }
            ClusterCommand::RecordCoherence { volume, result } => {
                self.record_coherence(*volume, *result)
            }
            ClusterCommand::ReportVolumes { troubles } => self.report_volumes(troubles),
            ClusterCommand::RecordVolumeGuid { volume, guid, replace } => {
                self.record_volume_guid(*volume, *guid, *replace)
            }
            ClusterCommand::ChangeVolume { volume, epoch, step } => {
                self.change_volume(*volume, *epoch, step)
            }
            ClusterCommand::AddAddress { address, volume } => self.add_address(*address, *volume),
            ClusterCommand::RemoveAddress { address } => self.remove_address(*address),
            ClusterCommand::MoveAddress { address, to } => self.move_address(*address, *to),
            ClusterCommand::SpreadAddresses => self.spread_addresses(),
            ClusterCommand::SetAddressEligibility { incarnation, eligible } => {
                self.set_address_eligibility(*incarnation, *eligible)
            }
            ClusterCommand::ReleaseAddress { incarnation, address } => {
                self.release_address(*incarnation, *address)
            }
            ClusterCommand::ConnectionsReset { incarnation, address } => {
                self.connections_reset(*incarnation, *address)
            }
            ClusterCommand::RecordAuthenticator { time, digest, now } => {
                self.record_authenticator(*time, *digest, *now)
            }
        }
    }
}
