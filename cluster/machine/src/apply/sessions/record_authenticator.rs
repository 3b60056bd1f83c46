//! Records a Kerberos authenticator, so that every node refuses it from now on.

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn record_authenticator(
        &mut self,
        time: u64,
        digest: [u8; 16],
        now: u64,
    ) -> CommandResult {
        self.state.replay_cache.record(time, digest, now)?;
        Ok(Outcome::Done)
    }
}
