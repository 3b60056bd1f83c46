//! Sets the domain in which the cluster is a member.

use crate::apply::*;
use crate::command::DomainSettings;
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn set_domain(
        &mut self,
        settings: Option<&DomainSettings>,
    ) -> CommandResult {
        let cluster = self.state.cluster.as_mut().ok_or(CommandRefusal::NotFound)?;
        if settings.is_some_and(|settings| {
            settings.realm.len().max(settings.short_name.len()) > limits::TEXT_BYTES
                || settings.keytab.0.len() > limits::KEYTAB_BYTES
                || settings.administrators.len() > limits::USER_GROUPS
        }) {
            return Err(CommandRefusal::InvalidParameter);
        }
        cluster.domain = settings.cloned();
        if settings.is_none() {
            // The remedy after the clocks of the whole domain were set back.
            self.state.replay_cache.forgotten_before = 0;
        }
        Ok(Outcome::Done)
    }
}
