//! Sets the domain in which the cluster is a member.

use crate::apply::*;
use crate::command::{DomainSettings, MachineAccount, NtlmRule};
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn set_domain(
        &mut self,
        settings: Option<&DomainSettings>,
    ) -> CommandResult {
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        if settings.is_some_and(|settings| {
            settings.realm.len().max(settings.short_name.len()) > limits::TEXT_BYTES
                || settings.keytab.0.len() > limits::KEYTAB_BYTES
                || settings.administrators.len() > limits::USER_GROUPS
                // winbind shares the account, and would lose it.
                || (settings.ntlm == NtlmRule::AllUsers && settings.password_days != 0)
        }) {
            return Err(CommandRefusal::InvalidParameter);
        }
        match cluster.domain.as_ref().zip(settings).filter(|(old, new)| old.realm == new.realm) {
            Some((old, new)) if old.key_generation != new.key_generation => {
                return Err(CommandRefusal::InUse);
            }
            Some((old, new)) if old.keytab == new.keytab => {}
            // A keytab that is handed over supersedes a password change.
            Some(_) => {
                let domain = cluster.machine_account.domain.take();
                cluster.machine_account = MachineAccount { domain, ..MachineAccount::default() };
            }
            None => cluster.machine_account = MachineAccount::default(),
        }
        cluster.domain = settings.cloned();
        if settings.is_none() {
            // The remedy after the clocks of the whole domain were set back.
            self.state.replay_cache.forgotten_before = 0;
        }
        Ok(Outcome::Done)
    }
}
