//! Creates many users, or none.

use std::collections::BTreeSet;

use holdfast_proto::types::FoldedName;

use crate::apply::*;
use crate::command::UserSettings;
use crate::state::{UserRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn import_users(
        &mut self,
        users: &[UserSettings],
        replace: bool,
    ) -> CommandResult {
        let is_valid = |user: &UserSettings| {
            !user.name.is_empty()
                && user.name.len() <= limits::TEXT_BYTES
                && user.sid.is_none()
                && user.groups.is_empty()
                && user.kerberos_keys.is_valid()
        };
        let names: BTreeSet<_> = users.iter().map(|user| FoldedName::new(&user.name)).collect();
        if users.len() > limits::IMPORTED_USERS
            || names.len() < users.len()
            || !users.iter().all(is_valid)
        {
            return Err(CommandRefusal::InvalidParameter);
        }
        let existing = names.iter().filter(|name| self.state.users.contains_key(*name)).count();
        let is_group = names.iter().any(|name| self.state.groups.contains_key(name));
        if is_group || existing > 0 && !replace {
            return Err(CommandRefusal::Exists);
        }
        if self.state.users.len() + names.len() - existing > limits::USERS {
            return Err(CommandRefusal::InsufficientResources);
        }
        for user in users {
            let name = FoldedName::new(&user.name);
            if let Some(existing) = self.state.users.get_mut(&name) {
                existing.settings.nt_hash = user.nt_hash;
                existing.settings.kerberos_keys = user.kerberos_keys.clone();
                continue;
            }
            let rid = self.next_rid();
            let settings = user.clone();
            self.state.users.insert(name, UserRecord { rid, settings, member_of: Vec::new() });
        }
        Ok(Outcome::Done)
    }
}
