//! The user for whom a session acts.

use holdfast_proto::types::Sid;

/// Last part of the SID of the group that contains all users of a domain.
const DOMAIN_USERS: u32 = 513;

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
}

impl<'a> AccessToken<'a> {
    /// A user with these groups. The primary group is that of all users in the user's domain.
    pub fn new(user: &'a Sid, groups: &'a [Sid]) -> AccessToken<'a> {
        AccessToken { user, groups, deny_only: &[], primary_group: None }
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
    fn a_ticket_may_name_another_primary_group_and_groups_for_denials_only() {
        let [user, guests, denied] =
            [1000, 514, 1300].map(|last| Sid::new(5, &[21, 1, 2, 3, last]));
        let token = AccessToken {
            user: &user,
            groups: &[],
            deny_only: std::slice::from_ref(&denied),
            primary_group: Some(&guests),
        };
        assert_eq!(token.primary_group(), guests);
        assert!(
            token.contains_sid(&guests) && !token.contains_sid(&Sid::new(5, &[21, 1, 2, 3, 513]))
        );
        assert!(token.matches_deny_entry(&denied) && !token.contains_sid(&denied));
    }
}
