//! Records the identity of the domain, and the steps of a change of the cluster's password there.

use crate::apply::*;
use crate::command::{DomainSettings, Keytab, MachineAccountUpdate, NtlmRule};
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn update_machine_account(
        &mut self,
        update: &MachineAccountUpdate,
    ) -> CommandResult {
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        let settings = cluster.domain.as_mut().ok_or(CommandRefusal::NotFound)?;
        let account = &mut cluster.machine_account;
        if !is_within_limits(update) {
            return Err(CommandRefusal::InvalidParameter);
        }
        match update {
            MachineAccountUpdate::RecordDomain { info } => {
                if !info.dns_name.eq_ignore_ascii_case(&settings.realm) {
                    return Err(CommandRefusal::NotFound);
                }
                account.domain = Some(info.clone());
            }
            // winbind shares the account, and would lose it.
            MachineAccountUpdate::RequestChange | MachineAccountUpdate::BeginChange { .. }
                if settings.ntlm == NtlmRule::AllUsers =>
            {
                return Err(CommandRefusal::AccessDenied);
            }
            MachineAccountUpdate::RequestChange => {
                account.change_requests = account.change_requests.saturating_add(1);
                account.failure = None;
            }
            MachineAccountUpdate::BeginChange { previous, keytab, password } => {
                if account.pending_password.is_some() {
                    return Err(CommandRefusal::Exists);
                }
                replace_keytab(settings, previous, keytab)?;
                account.pending_password = Some(password.clone());
            }
            MachineAccountUpdate::FinishChange { previous, keytab } => {
                if account.pending_password.is_none() {
                    return Err(CommandRefusal::NotFound);
                }
                replace_keytab(settings, previous, keytab)?;
                account.pending_password = None;
                account.owns_password = true;
                account.change_requests = 0;
                account.failure = None;
            }
            MachineAccountUpdate::RecordFailure { key_generation, reason } => {
                if *key_generation != settings.key_generation {
                    return Err(CommandRefusal::InUse);
                }
                account.failure = Some(reason.clone());
            }
        }
        Ok(Outcome::Done)
    }
}

fn is_within_limits(update: &MachineAccountUpdate) -> bool {
    match update {
        MachineAccountUpdate::RecordDomain { info } => {
            info.netbios_name.len().max(info.forest_name.len()) <= limits::TEXT_BYTES
                && matches!(info.sid.sub_authorities[..], [21, _, _, _])
        }
        MachineAccountUpdate::RequestChange => true,
        MachineAccountUpdate::BeginChange { keytab, password, .. } => {
            keytab.0.len() <= limits::KEYTAB_BYTES && password.0.len() <= limits::TEXT_BYTES
        }
        MachineAccountUpdate::FinishChange { keytab, .. } => keytab.0.len() <= limits::KEYTAB_BYTES,
        MachineAccountUpdate::RecordFailure { reason, .. } => reason.len() <= limits::TEXT_BYTES,
    }
}

fn replace_keytab(
    settings: &mut DomainSettings,
    previous: &Keytab,
    keytab: &Keytab,
) -> Result<(), CommandRefusal> {
    if settings.keytab != *previous {
        return Err(CommandRefusal::InUse);
    }
    settings.keytab = keytab.clone();
    settings.key_generation = settings.key_generation.wrapping_add(1);
    Ok(())
}
