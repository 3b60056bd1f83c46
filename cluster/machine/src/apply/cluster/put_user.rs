//! Creates a user or changes it. A change keeps its relative identifier and its groups of the cluster.

use holdfast_proto::types::FoldedName;

use crate::apply::*;
use crate::command::UserSettings;
use crate::state::{UserRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn put_user(
        &mut self,
        settings: &UserSettings,
        replace: bool,
    ) -> CommandResult {
        if settings.name.is_empty() || settings.name.len() > limits::TEXT_BYTES {
            return Err(CommandRefusal::InvalidParameter);
        }
        if settings.groups.len() > limits::USER_GROUPS
            || settings.sid.is_none() && !settings.groups.is_empty()
            || !settings.kerberos_keys.is_valid()
        {
            return Err(CommandRefusal::InvalidParameter);
        }
        let name = FoldedName::new(&settings.name);
        if self.state.groups.contains_key(&name) {
            return Err(CommandRefusal::Exists);
        }
        if let Some(sid) = &settings.sid
            && self.state.indexes.users_with_sid(sid).any(|other| *other != name)
        {
            return Err(CommandRefusal::InUse);
        }
        let settings = settings.clone();
        let record = match self.state.users.get(&name) {
            Some(_) if !replace => return Err(CommandRefusal::Exists),
            Some(user) => UserRecord { settings, ..user.clone() },
            None if self.state.users.len() >= limits::USERS => {
                return Err(CommandRefusal::InsufficientResources);
            }
            None => UserRecord { rid: self.next_rid(), settings, member_of: Vec::new() },
        };
        if let Some(before) = self.state.users.get(&name) {
            self.state.indexes.unlink_user(&name, before);
        }
        self.state.indexes.link_user(&name, &record);
        self.state.users.insert(name, record);
        Ok(Outcome::Done)
    }

    /// A relative identifier that no user or group ever had.
    pub(super) fn next_rid(&mut self) -> u32 {
        let rid = self.state.counters.rid;
        self.state.counters.rid += 1;
        rid
    }
}
