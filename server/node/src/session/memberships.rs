//! The groups of a session's user, which a reauthentication replaces ([MS-SMB2] 3.3.5.5.2).

use std::iter::successors;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_cluster::state::PrivilegeGrant;
use holdfast_proto::types::{Privileges, Sid};

use super::{LoggedOnUser, SessionFullError};
use crate::access::AccessToken;

/// The most different sets of groups that one session has while it lasts.
const VERSIONS_MAX: usize = 64;

/// The groups that one authentication has named, and the privileges that the user had then.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct GroupMemberships {
    pub(super) groups: Vec<Sid>,
    /// Groups to which only entries apply that deny rights.
    pub(super) deny_only: Vec<Sid>,
    pub(super) primary_group: Option<Sid>,
    pub(super) privileges: Privileges,
}

impl GroupMemberships {
    pub(super) fn new(user: &LoggedOnUser, grants: &[PrivilegeGrant]) -> GroupMemberships {
        let mut memberships = GroupMemberships {
            groups: user.groups.clone(),
            deny_only: user.deny_only.clone(),
            primary_group: user.primary_group.clone(),
            privileges: Privileges::NONE,
        };
        memberships.privileges =
            memberships.token(&user.sid).with_grants(grants).granted_privileges;
        memberships
    }

    pub(super) fn token<'a>(&'a self, user: &'a Sid) -> AccessToken<'a> {
        AccessToken {
            user,
            groups: &self.groups,
            deny_only: &self.deny_only,
            primary_group: self.primary_group.as_ref(),
            granted_privileges: self.privileges,
        }
    }
}

/// The current memberships of a session. Earlier ones stay until the session ends, because requests
/// in progress borrow them without a lock.
#[derive(Debug)]
pub(super) struct MembershipHistory {
    first: MembershipVersion,
    /// Position of the current version in the list.
    current: AtomicUsize,
}

#[derive(Debug)]
struct MembershipVersion {
    memberships: GroupMemberships,
    next: OnceLock<Box<MembershipVersion>>,
}

impl MembershipHistory {
    pub(super) fn new(memberships: GroupMemberships) -> MembershipHistory {
        let first = MembershipVersion { memberships, next: OnceLock::new() };
        MembershipHistory { first, current: AtomicUsize::new(0) }
    }

    pub(super) fn current(&self) -> &GroupMemberships {
        let version = self.versions().nth(self.current.load(Ordering::Acquire));
        &version.expect("a version is appended before it becomes current").memberships
    }

    /// True if the session has ever had other groups than now.
    pub(super) fn has_changed(&self) -> bool {
        self.first.next.get().is_some()
    }

    /// Makes these memberships current. Callers must not run at the same time.
    pub(super) fn replace(&self, memberships: GroupMemberships) -> Result<(), SessionFullError> {
        let existing = self.versions().position(|version| version.memberships == memberships);
        let position = match existing {
            Some(position) => position,
            None => self.append(memberships)?,
        };
        self.current.store(position, Ordering::Release);
        Ok(())
    }

    fn append(&self, memberships: GroupMemberships) -> Result<usize, SessionFullError> {
        let position = self.versions().count();
        let last =
            self.versions().last().filter(|_| position < VERSIONS_MAX).ok_or(SessionFullError)?;
        let version = Box::new(MembershipVersion { memberships, next: OnceLock::new() });
        last.next.set(version).map_err(|_| SessionFullError)?;
        Ok(position)
    }

    fn versions(&self) -> impl Iterator<Item = &MembershipVersion> {
        successors(Some(&self.first), |version| version.next.get().map(Box::as_ref))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_group(number: usize) -> GroupMemberships {
        let groups = vec![Sid::unix_group(number as u32)];
        GroupMemberships {
            groups,
            deny_only: Vec::new(),
            primary_group: None,
            privileges: Privileges::NONE,
        }
    }

    #[test]
    fn only_new_sets_of_groups_count_towards_the_limit() {
        let history = MembershipHistory::new(of_group(0));
        for number in (0..VERSIONS_MAX).chain(0..VERSIONS_MAX) {
            assert_eq!(history.replace(of_group(number)), Ok(()));
            assert_eq!(history.current(), &of_group(number));
        }
        assert_eq!(history.replace(of_group(VERSIONS_MAX)), Err(SessionFullError));
    }
}
