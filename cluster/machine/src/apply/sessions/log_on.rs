//! Records a successful logon, so that every node knows the session.

use core::ops::Bound;

use holdfast_proto::types::Sid;
use imbl::OrdMap;

use crate::apply::*;
use crate::state::{LeaseId, SessionRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn log_on(&mut self, command: &Command) -> CommandResult {
        let Command::LogOn {
            incarnation,
            session: id,
            user,
            client_guid,
            dialect,
            path,
            domain_sid,
        } = command
        else {
            return Err(CommandRefusal::InvalidParameter);
        };
        let id = *id;
        let client_guid = *client_guid;
        let prefix = self.state.node(incarnation.node).map(|record| record.session_prefix);
        if *incarnation != self.submitter() || prefix != Some(id.prefix()) {
            return Err(CommandRefusal::InvalidParameter);
        }
        self.check_user(user, domain_sid.as_ref())?;
        // The connection matters only if this incarnation holds the address.
        let path =
            path.filter(|path| self.state.address_holder(path.address) == Some(*incarnation));
        let session = SessionRecord {
            incarnation: *incarnation,
            user: user.clone(),
            client_guid,
            dialect: *dialect,
            path,
            domain_sid: domain_sid.clone(),
            moves: 0,
            is_suspended: false,
        };
        match self.state.session(id) {
            // The client logs on again within its session. The connection need not be the same.
            Some(existing)
                if (SessionRecord { path: existing.path, ..session.clone() }) == *existing =>
            {
                return Ok(Outcome::Done);
            }
            Some(_) => return Err(CommandRefusal::Exists),
            None => {}
        }
        // A client uses the same dialect on all of its connections in the cluster ([MS-SMB2] 3.3.5.4).
        if self.state.client_dialect(client_guid).is_some_and(|current| current != *dialect) {
            return Err(CommandRefusal::OtherDialect);
        }
        if self.state.sessions.len() >= limits::SESSIONS {
            return Err(CommandRefusal::InsufficientResources);
        }
        if let Some(sid) = domain_sid {
            record_domain_user(&mut self.state.domain_users, limits::DOMAIN_USERS, sid, user);
        }
        let served = |(_, incarnation)| self.state.is_active(incarnation);
        let was_disconnected = !self.state.client_sessions(client_guid).any(served);
        self.state.indexes.link_session(id, &session);
        self.state.sessions.insert(id, session);
        if was_disconnected {
            // Notifications of breaks that began while the client was disconnected have not been sent yet.
            let breaks: Vec<LeaseId> =
                self.state.leases_with_pending_notifications(client_guid).collect();
            sometimes!("told_at_logon_what_broke_meanwhile", !breaks.is_empty());
            for lease in breaks {
                self.send_break_notification(lease);
            }
        }
        Ok(Outcome::Done)
    }

    /// A user of the cluster must exist. A user of the domain must have a name, and the cluster must be a member.
    fn check_user(&self, user: &str, domain_sid: Option<&Sid>) -> Result<(), CommandRefusal> {
        match domain_sid {
            None => self.state.user_by_name(user).map(|_| ()).ok_or(CommandRefusal::NotFound),
            Some(_) if user.is_empty() || user.len() > limits::TEXT_BYTES => {
                Err(CommandRefusal::InvalidParameter)
            }
            Some(_) => self.state.domain().map(|_| ()).ok_or(CommandRefusal::NotFound),
        }
    }
}

/// Records the name of a domain user for lists. If there are too many, another name is forgotten until that user logs
/// on again.
fn record_domain_user(users: &mut OrdMap<Sid, String>, max: usize, sid: &Sid, name: &str) {
    if users.get(sid).is_some_and(|existing| existing == name) {
        return;
    }
    if !users.contains_key(sid) && users.len() >= max {
        let after = (Bound::Excluded(sid.clone()), Bound::Unbounded);
        let next = users.range(after).next().or_else(|| users.iter().next());
        if let Some(forgotten) = next.map(|(sid, _)| sid.clone()) {
            users.remove(&forgotten);
        }
    }
    users.insert(sid.clone(), name.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_remembered_names_is_bounded() {
        let mut users = OrdMap::new();
        let sid = |number| Sid::new(5, &[21, 1, 2, 3, number]);
        for (number, name) in [(7, "a"), (5, "b"), (9, "c"), (9, "d"), (8, "e"), (10, "f")] {
            record_domain_user(&mut users, 3, &sid(number), name);
        }
        let remaining: Vec<&str> = users.values().map(String::as_str).collect();
        assert_eq!(remaining, ["a", "e", "f"]);
    }
}
