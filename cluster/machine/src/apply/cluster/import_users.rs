//! Creates many users, or none.

use std::collections::BTreeSet;

use holdfast_proto::types::FoldedName;

use crate::apply::*;
use crate::command::UserSettings;
use crate::state::{UserRecord, limits};

impl Transition<'_> {
    pub(in crate::apply) fn import_users(
        &mut self,
        users: &[UserSettings],
        replace: bool,
    ) -> Verdict {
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
            return Err(Refusal::InvalidParameter);
        }
        let known = names.iter().filter(|name| self.state.users.contains_key(*name)).count();
        let is_group = names.iter().any(|name| self.state.groups.contains_key(name));
        if is_group || known > 0 && !replace {
            return Err(Refusal::Exists);
        }
        if self.state.users.len() + names.len() - known > limits::USERS {
            return Err(Refusal::InsufficientResources);
        }
        for user in users {
            let name = FoldedName::new(&user.name);
            if let Some(known) = self.state.users.get_mut(&name) {
                known.settings.nt_hash = user.nt_hash;
                known.settings.kerberos_keys = user.kerberos_keys.clone();
                continue;
            }
            let rid = self.next_rid();
            let settings = user.clone();
            self.state.users.insert(name, UserRecord { rid, settings, member_of: Vec::new() });
        }
        Ok(Outcome::Done)
    }
}
