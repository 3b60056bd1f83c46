//! A user changes their own password.

use crate::apply::*;
use crate::command::{Credentials, UserSettings};

impl StateTransition<'_> {
    pub(in crate::apply) fn change_password(
        &mut self,
        user: &str,
        old: &Credentials,
        new: &Credentials,
    ) -> CommandResult {
        let before = &self.state.user_by_name(user).ok_or(CommandRefusal::NotFound)?.settings;
        // An administrator may have reset the password since the node has checked it.
        if before.disabled || before.nt_hash != old.nt_hash {
            return Err(CommandRefusal::AccessDenied);
        }
        let Credentials { nt_hash, kerberos_keys } = new.clone();
        let settings = UserSettings { nt_hash, kerberos_keys, ..before.clone() };
        self.put_user(&settings, true)
    }
}
