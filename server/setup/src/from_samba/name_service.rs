//! What the names in lists of users denote on Samba's host, if they are not users of Samba or their groups.

use holdfast_system::program::Program;

/// Whether a name of a domain is that of a user. Samba ignores a name whose kind does not fit its prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccountKind {
    User,
    Group,
}

pub trait NameService {
    /// True only if it is certain that the host has no netgroup of this name.
    fn lacks_netgroup(&self, name: &str) -> bool;

    fn has_unix_group(&self, name: &str) -> bool;

    /// `None` if winbind cannot be asked, or does not know the name.
    fn domain_account_kind(&self, name: &str) -> Option<AccountKind>;
}

pub struct HostNameService;

impl NameService for HostNameService {
    fn lacks_netgroup(&self, name: &str) -> bool {
        /// The exit status of getent(1) for a key that is not in the database.
        const NOT_FOUND: i32 = 2;
        let output = Program::of_user("getent", "libc-bin", &["netgroup", "--", name]).finish();
        output.is_ok_and(|output| output.status.code() == Some(NOT_FOUND))
    }

    fn has_unix_group(&self, name: &str) -> bool {
        uzers::get_group_by_name(name).is_some()
    }

    fn domain_account_kind(&self, name: &str) -> Option<AccountKind> {
        let output =
            Program::of_user("wbinfo", "winbind", &[&format!("--name-to-sid={name}")]).run();
        parse_account_kind(&output.ok()?)
    }
}

/// `wbinfo` prints a line such as `S-1-5-21-1-2-3-513 SID_DOM_GROUP (2)`. The number is a SID_NAME_USE ([MS-LSAT] 2.2.13).
fn parse_account_kind(line: &str) -> Option<AccountKind> {
    match line.split_whitespace().next_back()? {
        "(1)" => Some(AccountKind::User),
        "(2)" | "(4)" | "(5)" => Some(AccountKind::Group),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_users_and_groups_have_a_kind() {
        for (line, kind) in [
            ("S-1-5-21-1-2-3-1104 SID_USER (1)\n", Some(AccountKind::User)),
            ("S-1-5-21-1-2-3-513 SID_DOM_GROUP (2)\n", Some(AccountKind::Group)),
            ("S-1-5-32-545 SID_ALIAS (4)\n", Some(AccountKind::Group)),
            ("S-1-5-21-1-2-3 SID_DOMAIN (3)\n", None),
            ("", None),
        ] {
            assert_eq!(parse_account_kind(line), kind, "{line}");
        }
    }
}
