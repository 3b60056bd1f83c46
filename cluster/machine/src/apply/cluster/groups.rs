//! Groups of the cluster's users, and their members.

use holdfast_proto::types::{FoldedName, Sid};

use super::share_access::SUB_AUTHORITIES_MAX;
use crate::apply::*;
use crate::state::{GroupRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn put_group(&mut self, name: &str) -> CommandResult {
        self.add_group(name, None)
    }

    pub(in crate::apply) fn import_group(&mut self, name: &str, sid: &Sid) -> CommandResult {
        let folded = FoldedName::new(name);
        let has_same_sid = |(other, group): (&FoldedName, &GroupRecord)| {
            *other != folded && group.sid.as_ref() == Some(sid)
        };
        if sid.sub_authorities.len() > SUB_AUTHORITIES_MAX
            || self.state.groups.iter().any(has_same_sid)
        {
            return Err(CommandRefusal::InvalidParameter);
        }
        let Some(group) = self.state.groups.get_mut(&folded) else {
            return self.add_group(name, Some(sid));
        };
        group.sid = Some(sid.clone());
        Ok(Outcome::Done)
    }

    fn add_group(&mut self, name: &str, sid: Option<&Sid>) -> CommandResult {
        if name.is_empty() || name.len() > limits::TEXT_BYTES {
            return Err(CommandRefusal::InvalidParameter);
        }
        let folded = FoldedName::new(name);
        if self.state.groups.contains_key(&folded) || self.state.users.contains_key(&folded) {
            return Err(CommandRefusal::Exists);
        }
        if self.state.groups.len() >= limits::GROUPS {
            return Err(CommandRefusal::InsufficientResources);
        }
        let group = GroupRecord { rid: self.next_rid(), name: name.to_owned(), sid: sid.cloned() };
        self.state.groups.insert(folded, group);
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn remove_group(&mut self, name: &str) -> CommandResult {
        let group =
            self.state.groups.remove(&FoldedName::new(name)).ok_or(CommandRefusal::NotFound)?;
        let members =
            self.state.users.iter().filter(|(_, user)| user.member_of.contains(&group.rid));
        let members: Vec<FoldedName> = members.map(|(name, _)| name.clone()).collect();
        for member in members {
            self.set_member(&member, group.rid, false);
        }
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn change_members(
        &mut self,
        group: &str,
        added: &[String],
        removed: &[String],
    ) -> CommandResult {
        if added.len() + removed.len() > limits::CHANGED_MEMBERS {
            return Err(CommandRefusal::InvalidParameter);
        }
        let group =
            self.state.groups.get(&FoldedName::new(group)).ok_or(CommandRefusal::NotFound)?.rid;
        let folded = |names: &[String]| -> Vec<FoldedName> {
            names.iter().map(|name| FoldedName::new(name)).collect()
        };
        let added = folded(added);
        let removed = folded(removed);
        for name in added.iter().chain(&removed) {
            let user = self.state.users.get(name).ok_or(CommandRefusal::NotFound)?;
            let is_full = user.member_of.len() >= limits::USER_GROUPS;
            if is_full && !user.member_of.contains(&group) && added.contains(name) {
                return Err(CommandRefusal::InsufficientResources);
            }
        }
        added.iter().for_each(|name| self.set_member(name, group, true));
        removed.iter().for_each(|name| self.set_member(name, group, false));
        Ok(Outcome::Done)
    }

    fn set_member(&mut self, user: &FoldedName, group: u32, is_member: bool) {
        let Some(user) = self.state.users.get_mut(user) else { return };
        match user.member_of.binary_search(&group) {
            Ok(at) if !is_member => {
                user.member_of.remove(at);
            }
            Err(at) if is_member => user.member_of.insert(at, group),
            Ok(_) | Err(_) => {}
        }
    }
}
