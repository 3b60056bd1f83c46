//! The user for whom a session acts.

use holdfast_cluster::state::{ClusterState, PrivilegeGrant};
use holdfast_proto::types::{Privileges, Sid};

/// Last part of the SID of the group that contains all users of a domain.
const DOMAIN_USERS: u32 = 513;
/// Sub-authorities of the built-in group Backup Operators.
const BACKUP_OPERATORS: [u32; 2] = [32, 551];

/// A user, with the groups of every user who has logged on, and those in the user's settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AccessToken<'a> {
    /// The user.
    pub user: &'a Sid,
    /// The groups in the user's settings, or in the ticket of a domain user.
    pub groups: &'a [Sid],
    /// Groups to which only entries apply that deny rights.
    pub deny_only: &'a [Sid],
    /// The primary group of a domain user. None: the group of all users in the user's domain.
    pub primary_group: Option<&'a Sid>,
    /// What was granted to the user and the groups. Checks use [`AccessToken::has_privilege`].
    pub granted_privileges: Privileges,
}

impl<'a> AccessToken<'a> {
    /// A user with these groups. The primary group is that of all users in the user's domain.
    pub fn new(user: &'a Sid, groups: &'a [Sid]) -> AccessToken<'a> {
        AccessToken {
            user,
            groups,
            deny_only: &[],
            primary_group: None,
            granted_privileges: Privileges::NONE,
        }
    }

    /// Adds the privileges that the cluster grants to the user and the user's groups.
    pub fn with_grants(mut self, grants: &[PrivilegeGrant]) -> AccessToken<'a> {
        // One grant may make the user a Backup Operator, and an earlier one name that group.
        for grant in grants.iter().chain(grants) {
            if self.contains_sid(&grant.sid) {
                self.granted_privileges |= grant.privileges;
            }
        }
        self
    }

    /// True if the user holds all of these privileges. Administrators hold every one, and Backup
    /// Operators those to back up and restore.
    pub fn has_privilege(&self, privileges: Privileges) -> bool {
        let mut held = self.granted_privileges;
        if held.contains(Privileges::BACKUP_OPERATOR) || self.groups.iter().any(is_backup_operators)
        {
            held |= Privileges::BACKUP_OPERATOR | Privileges::BACKUP | Privileges::RESTORE;
        }
        held.contains(privileges) || self.is_administrator()
    }

    /// True if an entry for `sid` applies to this user.
    pub fn contains_sid(&self, sid: &Sid) -> bool {
        // Everyone, Network, Authenticated Users, and the built-in group Users.
        sid == self.user
            || matches!(
                (sid.authority, sid.sub_authorities.as_slice()),
                (1, [0]) | (5, [2] | [11] | [32, 545])
            )
            || *sid == self.primary_group()
            || self.groups.contains(sid)
            || self.granted_privileges.contains(Privileges::BACKUP_OPERATOR)
                && is_backup_operators(sid)
    }

    /// True if an entry that denies rights to `sid` applies to this user.
    pub fn matches_deny_entry(&self, sid: &Sid) -> bool {
        self.contains_sid(sid) || self.deny_only.contains(sid)
    }

    /// True for members of the built-in group of administrators.
    pub fn is_administrator(&self) -> bool {
        self.contains_sid(&Sid::administrators())
    }

    /// The group that new files get.
    pub fn primary_group(&self) -> Sid {
        if let Some(group) = self.primary_group {
            return group.clone();
        }
        let mut group = self.user.clone();
        if let Some(last) = group.sub_authorities.last_mut() {
            *last = DOMAIN_USERS;
        }
        group
    }
}

/// The argument of [`AccessToken::with_grants`].
pub fn privilege_grants(state: &ClusterState) -> &[PrivilegeGrant] {
    state.cluster().map_or(&[], |cluster| &cluster.privileges)
}

fn is_backup_operators(sid: &Sid) -> bool {
    sid.authority == 5 && sid.sub_authorities == BACKUP_OPERATORS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_holds_its_groups_and_the_common_ones() {
        let user = Sid::new(5, &[21, 1, 2, 3, 1000]);
        let group = Sid::new(5, &[21, 4, 5, 6, 1200]);
        let token = AccessToken::new(&user, std::slice::from_ref(&group));
        assert!(token.contains_sid(&group));
        let member_of = [user.clone(), Sid::everyone(), Sid::authenticated_users(), Sid::users()];
        assert!(member_of.iter().all(|sid| token.contains_sid(sid)));
        assert!(token.contains_sid(&Sid::new(5, &[21, 1, 2, 3, 513])));
        for other in
            [Sid::administrators(), Sid::creator_owner(), Sid::new(5, &[21, 1, 2, 3, 1001])]
        {
            assert!(!token.contains_sid(&other), "{other}");
        }
    }

    #[test]
    fn privileges_come_through_groups_but_not_those_for_denials_only() {
        let user = Sid::new(5, &[21, 1, 2, 3, 1000]);
        let groups = [Sid::new(5, &[21, 4, 5, 6, 1200])];
        let operators = [Sid::new(5, &BACKUP_OPERATORS)];
        let grants = [
            PrivilegeGrant { sid: operators[0].clone(), privileges: Privileges::SECURITY },
            PrivilegeGrant { sid: groups[0].clone(), privileges: Privileges::BACKUP_OPERATOR },
        ];
        for groups in [&groups, &operators] {
            let token = AccessToken::new(&user, groups).with_grants(&grants);
            assert!(
                token
                    .has_privilege(Privileges::BACKUP | Privileges::RESTORE | Privileges::SECURITY)
            );
            assert!(token.contains_sid(&operators[0]) && !token.is_administrator());
            assert!(!token.has_privilege(Privileges::BACKUP | Privileges::MANAGE_VOLUME));
            let denied = AccessToken { deny_only: groups, ..AccessToken::new(&user, &[]) };
            assert!(!denied.with_grants(&grants).has_privilege(Privileges::BACKUP));
        }
    }

    #[test]
    fn a_ticket_may_name_another_primary_group_and_groups_for_denials_only() {
        let [user, guests, denied] =
            [1000, 514, 1300].map(|last| Sid::new(5, &[21, 1, 2, 3, last]));
        let token = AccessToken {
            user: &user,
            groups: &[],
            deny_only: std::slice::from_ref(&denied),
            primary_group: Some(&guests),
            granted_privileges: Privileges::NONE,
        };
        assert_eq!(token.primary_group(), guests);
        assert!(
            token.contains_sid(&guests) && !token.contains_sid(&Sid::new(5, &[21, 1, 2, 3, 513]))
        );
        assert!(token.matches_deny_entry(&denied) && !token.contains_sid(&denied));
    }
}
