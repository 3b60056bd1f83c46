//! Settings of a share that limit who reaches it and what it stores.

use core::net::IpAddr;
use holdfast_proto::types::Dialect;

use ipnet::IpNet;

use super::{DfsLink, ShareSettings};
use crate::state::limits;

const DIALECTS: [(&str, Dialect); 4] = [
    ("2.1", Dialect::SMB_2_1),
    ("3.0", Dialect::SMB_3_0),
    ("3.0.2", Dialect::SMB_3_0_2),
    ("3.1.1", Dialect::SMB_3_1_1),
];
const NETBIOS_NAME_CHARS_MAX: usize = 15;

/// Restrictions and optional features of a share. The default has none.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SharePolicy {
    /// The size of the disk that clients see, in bytes. Only the storage's quota enforces it.
    pub size_limit: Option<u64>,
    /// The root of each user is a subdirectory of the share's directory.
    pub home_directories: bool,
    /// Empty: every network.
    pub allowed_networks: Vec<IpNet>,
    /// Overrides `allowed_networks`.
    pub denied_networks: Vec<IpNet>,
    /// How long deleted files are kept. `None`: there is no recycle bin.
    pub recycle_days: Option<u32>,
    /// Patterns of the names of files and directories that bypass the recycle bin.
    pub recycle_exclude: Vec<String>,
    /// Patterns of names that clients see with FILE_ATTRIBUTE_HIDDEN.
    pub hidden_names: Vec<String>,
    /// Patterns of names that clients cannot list, open or create.
    pub forbidden_names: Vec<String>,
    /// The list of shares leaves this one out.
    pub unlisted: bool,
    /// Modes also count for files of the server's account, and every directory on a path needs the traverse right.
    pub strict_permissions: bool,
    /// Strict permissions follow Samba's module `acl_xattr` where that grants more than the kernel.
    pub acl_xattr_rules: bool,
    /// The oldest dialect that clients may use, such as "3.0".
    pub min_dialect: Option<String>,
    /// Clients are told that all nodes serve the share at once, and get the caching that [MS-SMB2] allows for that.
    pub scale_out: bool,
    pub dfs_links: Vec<DfsLink>,
    /// The size of the disk that Time Machine sees, in bytes.
    pub time_machine_limit: Option<u64>,
    /// Whether users reach the share under their own names. `None`: only if it has home directories, and no share has `true`.
    pub by_user_name: Option<bool>,
    /// The NetBIOS name of a domain whose users have home directories without the domain in the name.
    pub home_domain: Option<String>,
    /// New files and directories belong to the Unix ids of their user, instead of the node's account.
    pub unix_owners: bool,
    /// A directory that contains only forbidden names counts as empty, and they are deleted with it.
    pub delete_forbidden_names: bool,
    /// With strict permissions, an ACL that Samba wrote still applies after a change of owner, mode or POSIX ACL.
    pub keep_acls_after_chmod: bool,
    /// An administrator accepts that another share leads to the same files, and protects them differently.
    pub allow_overlap: bool,
    /// Like `size_limit`, for each home directory.
    pub home_limit: Option<u64>,
}

/// Why a share cannot have a policy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidPolicy {
    #[error("the oldest dialect is 2.1, 3.0, 3.0.2 or 3.1.1")]
    MinDialect,
    #[error("the rules of acl_xattr need strict permissions")]
    AclXattrRules,
    #[error("keeping ACLs after chmod needs strict permissions")]
    KeepAclsAfterChmod,
    #[error(
        "the domain of home directories is a NetBIOS name of 1 to {NETBIOS_NAME_CHARS_MAX} characters, such as EXAMPLE"
    )]
    HomeDomain,
    #[error("a limit for each home directory needs a share with home directories")]
    HomeLimit,
    #[error("a size limit is between 1 MiB and 4 EiB; name the unit, as in 500GiB")]
    SizeLimit(&'static str),
    #[error("DFS link {0:?}: {1}")]
    DfsLink(String, &'static str),
    #[error("a recycle bin keeps files for 1 to {} days", limits::RECYCLE_DAYS)]
    RecycleDays,
    #[error("a list of names or networks has at most {} entries", limits::POLICY_ENTRIES)]
    TooManyEntries(&'static str),
    #[error(
        "{1:?} is no pattern for one name: use up to 255 bytes, with * and ? but without / \\ < > and quotation marks"
    )]
    Pattern(&'static str, String),
}

impl InvalidPolicy {
    /// The name of the invalid field.
    pub fn key(&self) -> &'static str {
        match self {
            InvalidPolicy::MinDialect => "min_dialect",
            InvalidPolicy::AclXattrRules => "acl_xattr_rules",
            InvalidPolicy::KeepAclsAfterChmod => "keep_acls_after_chmod",
            InvalidPolicy::HomeDomain => "home_domain",
            InvalidPolicy::HomeLimit => "home_limit",
            InvalidPolicy::DfsLink(..) => "dfs_links",
            InvalidPolicy::RecycleDays => "recycle_days",
            InvalidPolicy::SizeLimit(key)
            | InvalidPolicy::TooManyEntries(key)
            | InvalidPolicy::Pattern(key, _) => key,
        }
    }
}

impl SharePolicy {
    /// # Errors
    /// A setting is out of its range.
    pub fn check(&self) -> Result<(), InvalidPolicy> {
        self.problems().into_iter().next().map_or(Ok(()), Err)
    }

    /// All settings that are out of their ranges.
    pub fn problems(&self) -> Vec<InvalidPolicy> {
        let mut problems = Vec::new();
        if !self.admits_dialect(Dialect::SMB_3_1_1) {
            problems.push(InvalidPolicy::MinDialect);
        }
        if self.acl_xattr_rules && !self.strict_permissions {
            problems.push(InvalidPolicy::AclXattrRules);
        }
        if self.keep_acls_after_chmod && !self.strict_permissions {
            problems.push(InvalidPolicy::KeepAclsAfterChmod);
        }
        if self.home_domain.as_deref().is_some_and(|domain| !is_netbios_name(domain)) {
            problems.push(InvalidPolicy::HomeDomain);
        }
        if self.home_limit.is_some() && !self.home_directories {
            problems.push(InvalidPolicy::HomeLimit);
        }
        for (key, limit) in [
            ("size_limit", self.size_limit),
            ("time_machine_limit", self.time_machine_limit),
            ("home_limit", self.home_limit),
        ] {
            if limit.is_some_and(|bytes| !(1 << 20..=1 << 62).contains(&bytes)) {
                problems.push(InvalidPolicy::SizeLimit(key));
            }
        }
        if self.recycle_days.is_some_and(|days| !(1..=limits::RECYCLE_DAYS).contains(&days)) {
            problems.push(InvalidPolicy::RecycleDays);
        }
        let check_length = |key, length| {
            (length > limits::POLICY_ENTRIES).then_some(InvalidPolicy::TooManyEntries(key))
        };
        problems.extend(check_length("dfs_links", self.dfs_links.len()));
        for (index, link) in self.dfs_links.iter().enumerate().take(limits::POLICY_ENTRIES) {
            let problem = link.problem(&self.dfs_links[..index]);
            problems
                .extend(problem.map(|reason| InvalidPolicy::DfsLink(link.name.clone(), reason)));
        }
        problems.extend(check_length("allowed_networks", self.allowed_networks.len()));
        problems.extend(check_length("denied_networks", self.denied_networks.len()));
        for (key, patterns) in [
            ("recycle_exclude", &self.recycle_exclude),
            ("hidden_names", &self.hidden_names),
            ("forbidden_names", &self.forbidden_names),
        ] {
            problems.extend(check_length(key, patterns.len()));
            let invalid = patterns.iter().filter(|pattern| !Self::is_valid_pattern(pattern));
            problems.extend(invalid.map(|pattern| InvalidPolicy::Pattern(key, pattern.clone())));
        }
        problems
    }

    /// False for paths, and for the wildcards of DOS.
    pub fn is_valid_pattern(pattern: &str) -> bool {
        (1..=255).contains(&pattern.len()) && !pattern.contains(['/', '\\', '<', '>', '"'])
    }

    /// An unknown `min_dialect` admits none.
    pub fn admits_dialect(&self, dialect: Dialect) -> bool {
        self.min_dialect.as_ref().is_none_or(|minimum| {
            DIALECTS.iter().any(|(name, oldest)| name == minimum && dialect >= *oldest)
        })
    }

    /// True if a client at this address may use the share. An unknown address passes only if no network is named.
    pub fn admits(&self, client: Option<IpAddr>) -> bool {
        let Some(client) = client.map(|client| client.to_canonical()) else {
            return self.allowed_networks.is_empty() && self.denied_networks.is_empty();
        };
        let is_in = |networks: &[IpNet]| networks.iter().any(|network| network.contains(&client));
        (self.allowed_networks.is_empty() || is_in(&self.allowed_networks))
            && !is_in(&self.denied_networks)
    }
}

fn is_netbios_name(name: &str) -> bool {
    (1..=NETBIOS_NAME_CHARS_MAX).contains(&name.chars().count())
        && !name.contains(|c: char| c.is_control() || r#"\/:*?"<>|"#.contains(c))
}

impl ShareSettings {
    /// The part of a path on the volume that leads to the root of the tree connect: the share's directory, or a home
    /// directory in it.
    pub(crate) fn root_of(&self, path: &str) -> String {
        let share_depth = self.path.split('/').filter(|name| !name.is_empty()).count();
        let depth = share_depth + usize::from(self.policy.home_directories);
        path.split('/').take(depth).collect::<Vec<_>>().join("/")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_network_overrides_an_allowed_one_also_for_mapped_addresses() {
        let policy = SharePolicy {
            allowed_networks: vec!["192.0.2.0/24".parse().unwrap()],
            denied_networks: vec!["192.0.2.128/25".parse().unwrap()],
            ..SharePolicy::default()
        };
        for admitted in ["192.0.2.7", "::ffff:192.0.2.7"] {
            assert!(policy.admits(admitted.parse().ok()), "{admitted}");
        }
        for refused in ["192.0.2.200", "::ffff:192.0.2.200", "198.51.100.1", "::1", "unknown"] {
            assert!(!policy.admits(refused.parse().ok()), "{refused}");
        }
    }
}
