//! The rights of a domain user on this server, from the authorization data of a domain controller.

use holdfast_cluster::command::DomainSettings;
use holdfast_proto::auth::pac::LogonInformation;
use holdfast_proto::types::Sid;

use super::domain_names::DomainAccount;

/// Last part of the SID of the group Domain Admins.
const DOMAIN_ADMINS: u32 = 512;

/// A user of a Windows domain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainUser {
    /// Name with its domain, such as `EXAMPLE\jane`.
    pub name: String,
    pub sid: Sid,
    pub primary_group: Sid,
    pub groups: Vec<Sid>,
    /// Groups to which only entries apply that deny rights.
    pub deny_only: Vec<Sid>,
}

impl DomainUser {
    /// Derives the user from what a domain controller reports without a ticket.
    pub fn from_account(account: DomainAccount, domain: &DomainSettings) -> DomainUser {
        let is_own_domain = account.realm.eq_ignore_ascii_case(&domain.realm);
        DomainUser::new(account.user, is_own_domain, &domain.administrators)
    }

    /// Derives the user from the data in a ticket. `is_own_domain`: the user belongs to the domain
    /// of the cluster, whose Domain Admins are administrators here. `administrators` are further
    /// groups with this right.
    pub fn new(info: LogonInformation, is_own_domain: bool, administrators: &[Sid]) -> DomainUser {
        let mut groups = Vec::new();
        let mut deny_only = Vec::new();
        for group in info.groups.into_iter().filter(|group| !is_machine_local_group(&group.sid)) {
            if group.enabled {
                groups.push(group.sid);
            } else if group.deny_only {
                deny_only.push(group.sid);
            }
        }
        let mut domain_admins = info.sid.clone();
        if let Some(last) = domain_admins.sub_authorities.last_mut() {
            *last = DOMAIN_ADMINS;
        }
        let administers = |group: &Sid| {
            is_own_domain && *group == domain_admins || administrators.contains(group)
        };
        if administrators.contains(&info.sid) || groups.iter().any(administers) {
            groups.push(Sid::administrators());
        }
        DomainUser {
            name: format!(r"{}\{}", printable(&info.domain), printable(&info.user)),
            sid: info.sid,
            primary_group: info.primary_group,
            groups,
            deny_only,
        }
    }
}

/// True for groups that have another meaning on each machine: the built-in ones, and those of Unix
/// hosts. A domain cannot make its users members of them here.
fn is_machine_local_group(group: &Sid) -> bool {
    matches!((group.authority, group.sub_authorities.first()), (5, Some(32)) | (22, _))
}

/// The name without control characters, which could forge lines of logs and lists.
fn printable(name: &str) -> String {
    let plain = |c: char| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c };
    name.chars().map(plain).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_proto::auth::pac::GroupMembership;

    use super::*;

    fn sid(last: u32) -> Sid {
        Sid::new(5, &[21, 1, 2, 3, last])
    }

    fn info(groups: &[(Sid, bool, bool)]) -> LogonInformation {
        let group = |(sid, enabled, deny_only): &(Sid, bool, bool)| GroupMembership {
            sid: sid.clone(),
            enabled: *enabled,
            deny_only: *deny_only,
        };
        LogonInformation {
            user: "jane".to_owned(),
            domain: "EXAMPLE".to_owned(),
            sid: sid(1104),
            primary_group: sid(514),
            groups: groups.iter().map(group).collect(),
        }
    }

    #[test]
    fn groups_count_as_the_ticket_says() {
        let groups =
            [(sid(1200), true, false), (sid(1201), false, true), (sid(1202), false, false)];
        let user = DomainUser::new(info(&groups), true, &[]);
        assert_eq!((&*user.name, &user.primary_group), (r"EXAMPLE\jane", &sid(514)));
        assert_eq!((user.groups, user.deny_only), (vec![sid(1200)], vec![sid(1201)]));
    }

    #[test]
    fn only_admins_of_the_own_domain_and_named_groups_are_administrators() {
        let administers = |group: Sid, is_own_domain, named: &[Sid]| {
            let user = DomainUser::new(info(&[(group, true, false)]), is_own_domain, named);
            user.groups.contains(&Sid::administrators())
        };
        assert!(administers(sid(512), true, &[]));
        assert!(!administers(sid(512), false, &[]));
        assert!(!administers(Sid::new(5, &[21, 7, 7, 7, 512]), true, &[]));
        assert!(administers(sid(1200), false, &[sid(1200)]));
        assert!(administers(sid(1200), false, &[sid(1104)]));
        for foreign in [Sid::administrators(), Sid::unix_group(0), Sid::unix_user(0)] {
            let user = DomainUser::new(info(&[(foreign, true, false)]), true, &[]);
            assert_eq!(user.groups, []);
        }
    }

    #[test]
    fn admins_of_the_own_domain_are_recognised_without_a_ticket() {
        let administers = |realm: &str| {
            let user = info(&[(sid(512), true, false)]);
            let account = DomainAccount { user, realm: realm.to_owned() };
            let domain =
                DomainSettings { realm: "EXAMPLE.ORG".to_owned(), ..DomainSettings::default() };
            DomainUser::from_account(account, &domain).groups.contains(&Sid::administrators())
        };
        assert!(administers("example.org"));
        assert!(!administers("other.org") && !administers(""));
    }

    #[test]
    fn names_keep_quotes_and_markup_but_no_control_characters() {
        let odd = LogonInformation { user: "a\"<b>'\n\u{1b}[31m".to_owned(), ..info(&[]) };
        let name = DomainUser::new(odd, true, &[]).name;
        assert_eq!(name, "EXAMPLE\\a\"<b>'\u{fffd}\u{fffd}[31m");
    }
}
