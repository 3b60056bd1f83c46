//! Names in lists of users never admit somebody whom Samba kept out.

use std::path::Path;

use holdfast_proto::types::{FoldedName, Sid, VolumeId};

use super::super::accounts::{SambaAccounts, SambaGroup, SambaUser};
use super::super::name_service::{AccountKind, NameService};
use super::super::{SambaConfig, SambaConversion};
use super::key_of_last_share;

const MEMBER: &str = "security = ads\nworkgroup = X";
const CLOSED: &str = r#""Everyone"]"#;

/// A host on which `temps` is both a Unix group and a netgroup, and `daemons` a group without users of Samba.
struct ExampleHost;

impl NameService for ExampleHost {
    fn lacks_netgroup(&self, name: &str) -> bool {
        !matches!(name, "temps" | "guests")
    }

    fn has_unix_group(&self, name: &str) -> bool {
        matches!(name, "temps" | "staff" | "daemons")
    }

    fn domain_account_kind(&self, name: &str) -> Option<AccountKind> {
        match name {
            r"X\joe" => Some(AccountKind::User),
            r"X\sales" => Some(AccountKind::Group),
            _ => None,
        }
    }
}

fn key_of_share(global: &str, share: &str, key: &str) -> String {
    let group = |gid, name: &str| SambaGroup {
        unix_name: name.to_owned(),
        sid: Sid::unix_group(gid),
        members: ["jane".to_owned()].into(),
        is_in_cluster: true,
        windows_name: None,
    };
    let jane = SambaUser { name: "jane".to_owned(), ..SambaUser::default() };
    let accounts = SambaAccounts {
        users: [(FoldedName::new("jane"), jane)].into(),
        groups: [(1, group(1, "temps")), (2, group(2, "staff"))].into(),
        names: Box::new(ExampleHost),
        ..SambaAccounts::default()
    };
    let text = format!("{global}\n[data]\npath = /tank/data\nread only = no\n{share}");
    let config = SambaConfig::parse(&text, Path::new("smb.conf")).unwrap();
    let volumes = [(VolumeId(1), "/tank".into())].into();
    key_of_last_share(&SambaConversion::new(config, Some(accounts), &volumes).unwrap(), key)
}

#[test]
fn a_denied_group_that_may_have_further_users_closes_the_share() {
    for list in ["invalid users", "read list"] {
        for word in ["@guests", "@temps", "+&temps", "@unknown", r"SERVER\jane"] {
            let line = format!("{list} = {word}");
            assert!(key_of_share("", &line, "deny").ends_with(CLOSED), "{line}");
        }
        assert!(key_of_share(MEMBER, &format!("{list} = @staff"), "deny").ends_with(CLOSED));
    }
    let certain = "invalid users = +temps @staff @daemons root former";
    assert_eq!(key_of_share("", certain, "deny"), r#"["temps", "staff"]"#);
    assert_eq!(key_of_share("", "valid users = @temps @guests", "deny"), "");
}

#[test]
fn a_name_of_a_domain_grants_only_with_the_prefix_of_its_kind() {
    assert_eq!(key_of_share(MEMBER, r"valid users = X\sales @X\joe", "full"), "[]");
    let fitting = r"valid users = @X\sales X\joe";
    assert_eq!(key_of_share(MEMBER, fitting, "full"), r"['X\sales', 'X\joe']");
    assert_eq!(key_of_share(MEMBER, fitting, "deny"), "");
    assert!(key_of_share(MEMBER, r"valid users = X\unknown", "deny").ends_with(CLOSED));
    assert!(super::key_of_share(MEMBER, r"write list = X\joe", "deny").ends_with(CLOSED));
}

#[test]
fn a_local_name_that_the_default_domain_may_have_too_closes_the_share() {
    let global = format!("{MEMBER}\nwinbind use default domain = yes");
    assert!(key_of_share(&global, "invalid users = jane", "deny").ends_with(CLOSED));
    assert_eq!(key_of_share(&global, "invalid users = joe", "deny"), r"['X\joe']");
}
