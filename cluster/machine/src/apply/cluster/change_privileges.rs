//! Grants and revokes the privileges of a user or group.

use holdfast_proto::types::{Privileges, Sid};

use crate::apply::*;
use crate::state::{PrivilegeGrant, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn change_privileges(
        &mut self,
        sid: &Sid,
        granted: Privileges,
        revoked: Privileges,
    ) -> CommandResult {
        let grants = &mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.privileges;
        match grants.binary_search_by(|grant| grant.sid.cmp(sid)) {
            Ok(index) => {
                grants[index].privileges = grants[index].privileges.without(revoked) | granted
            }
            Err(_) if granted.is_empty() => {}
            Err(_) if grants.len() >= limits::PRIVILEGED_ACCOUNTS => {
                return Err(CommandRefusal::InsufficientResources);
            }
            Err(index) => {
                grants.insert(index, PrivilegeGrant { sid: sid.clone(), privileges: granted })
            }
        }
        grants.retain(|grant| !grant.privileges.is_empty());
        Ok(Outcome::Done)
    }
}
