//! Options of `share add` and `share set` that limit who reaches a share and what it stores.

use anyhow::Context;
use clap::Args;
use holdfast_admin::pb;
use holdfast_admin::policy_values::{InvalidValue, check_single_pattern};
use holdfast_proto::types::FoldedName;
use holdfast_system::size::{format_size, parse_size};
use holdfast_terminal::argument_values::parse_yes_or_no;
use serde_json::{Value, json};

/// The value that switches a setting off, or empties a list.
const NONE: &str = "none";

/// The value of a setting that can be switched off.
#[derive(Clone, Copy)]
struct OptionalNumber<T>(Option<T>);

fn parse_optional<T, E>(
    text: &str,
    parse: fn(&str) -> Result<T, E>,
) -> Result<OptionalNumber<T>, E> {
    (text != NONE).then(|| parse(text)).transpose().map(OptionalNumber)
}

/// A link without targets stands for its removal.
fn parse_dfs_link(text: &str) -> anyhow::Result<pb::DfsLink> {
    let (name, targets) = text
        .split_once('=')
        .context("write PATH=//SERVER/SHARE, or PATH=none to remove the link")?;
    let targets = match targets {
        NONE => Vec::new(),
        _ => targets.split(',').map(|target| target.trim().replace('/', r"\")).collect(),
    };
    Ok(pb::DfsLink { name: name.replace('\\', "/"), targets })
}

/// The result is ordered by name, like the links of a settings file.
fn merge_dfs_links(mut links: Vec<pb::DfsLink>, changes: Vec<pb::DfsLink>) -> Vec<pb::DfsLink> {
    for change in changes {
        links.retain(|link| FoldedName::new(&link.name) != FoldedName::new(&change.name));
        if !change.targets.is_empty() {
            links.push(change);
        }
    }
    links.sort_by(|a, b| a.name.cmp(&b.name));
    links
}

/// Changes of a policy. None keeps the old value. They join the group of which `share set` requires one option.
#[derive(Args, Clone)]
#[group(skip)]
pub(super) struct PolicyOptions {
    /// The size of the disk that clients see, such as 500GiB. On CephFS, btrfs and XFS, a quota enforces it
    #[arg(long, group = "ShareChanges", value_name = "SIZE|none", value_parser = |text: &str| parse_optional(text, parse_size))]
    size_limit: Option<OptionalNumber<u64>>,
    /// Show each user only a subdirectory with that user's name, which is created on first use
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    home_directories: Option<bool>,
    /// The size of the disk that each user sees in a share of home directories, such as 20GiB. A quota enforces it as with --size-limit
    #[arg(long, group = "ShareChanges", value_name = "SIZE|none", value_parser = |text: &str| parse_optional(text, parse_size))]
    home_limit: Option<OptionalNumber<u64>>,
    /// Let users reach the share under their own names, as in //server/jane [default: the first share with home directories]
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    by_user_name: Option<bool>,
    /// Give users of this domain the home directory jane, instead of jane@example
    #[arg(long, group = "ShareChanges", value_name = "DOMAIN|none")]
    home_domain: Option<String>,
    /// Admit only clients in these networks, such as 192.0.2.0/24
    #[arg(long, group = "ShareChanges", value_name = "NETWORK,...|none", value_delimiter = ',')]
    allowed_networks: Option<Vec<String>>,
    /// Refuse clients in these networks, even if they are allowed
    #[arg(long, group = "ShareChanges", value_name = "NETWORK,...|none", value_delimiter = ',')]
    denied_networks: Option<Vec<String>>,
    /// Keep deleted files in a recycle bin for so many days
    #[arg(long, group = "ShareChanges", value_name = "DAYS|none", value_parser = |text: &str| parse_optional(text, str::parse::<u32>))]
    recycle_days: Option<OptionalNumber<u32>>,
    /// Delete files permanently if their name or that of a directory above them matches, such as '*.tmp'
    #[arg(long, group = "ShareChanges", value_name = "PATTERN,...|none", value_delimiter = ',', value_parser = parse_pattern)]
    recycle_exclude: Option<Vec<String>>,
    /// Give the attribute "hidden" to matching names, such as '.*'
    #[arg(long, group = "ShareChanges", value_name = "PATTERN,...|none", value_delimiter = ',', value_parser = parse_pattern)]
    hidden_names: Option<Vec<String>>,
    /// Do not let clients list, open or create matching names, such as '*.exe'
    #[arg(long, group = "ShareChanges", value_name = "PATTERN,...|none", value_delimiter = ',', value_parser = parse_pattern)]
    forbidden_names: Option<Vec<String>>,
    /// Let users delete a directory that contains only forbidden names. These are deleted permanently with it
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    delete_forbidden_names: Option<bool>,
    /// Leave the share out of the list of shares. Clients can still connect to it by its name
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    unlisted: Option<bool>,
    /// As Samba does, enforce modes also for files of root, and require the traverse right on every directory of a path
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    strict_permissions: Option<bool>,
    /// With strict permissions, also grant what Samba's module acl_xattr grants, such as deleting a writable file
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    acl_xattr_rules: Option<bool>,
    /// With strict permissions, apply an ACL that Samba wrote even if owner, mode or POSIX ACL have changed since
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    keep_acls_after_chmod: Option<bool>,
    /// Give new files to the Unix user and primary group of their creator. The nodes must run as root
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    unix_owners: Option<bool>,
    /// Accept that another share leads to the same files with more or less protection. Also ends the warning about that
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    allow_overlap: Option<bool>,
    /// Refuse clients with an older version of SMB
    #[arg(long, group = "ShareChanges", value_name = "2.1|3.0|3.0.2|3.1.1|none")]
    min_dialect: Option<String>,
    /// Tell clients that all nodes serve the share at once. They then cache no writes
    #[arg(long, group = "ShareChanges", value_name = "yes|no", num_args = 0..=1, default_missing_value = "true", value_parser = parse_yes_or_no)]
    scale_out: Option<bool>,
    /// Refer clients from a path in the share to other shares, such as archive=//server/share. Repeat it for several links
    #[arg(long, group = "ShareChanges", value_name = "PATH=TARGET,...|none", value_parser = parse_dfs_link)]
    dfs_link: Vec<pb::DfsLink>,
    /// The size of the disk that Time Machine sees, such as 500GiB
    #[arg(long, group = "ShareChanges", value_name = "SIZE|none", value_parser = |text: &str| parse_optional(text, parse_size))]
    time_machine_limit: Option<OptionalNumber<u64>>,
}

fn parse_pattern(text: &str) -> Result<String, InvalidValue> {
    check_single_pattern(text).map(|()| text.to_owned())
}

impl PolicyOptions {
    pub fn names_size_limit(&self) -> bool {
        self.size_limit.is_some()
    }

    pub fn names_home_limit(&self) -> bool {
        self.home_limit.is_some()
    }

    pub(super) fn apply_to(self, old: pb::SharePolicy) -> pb::SharePolicy {
        let list = |new: Option<Vec<String>>, old| match new {
            Some(items) if items == [NONE] => Vec::new(),
            Some(items) => items.iter().map(|item| item.trim().to_owned()).collect(),
            None => old,
        };
        pb::SharePolicy {
            size_limit: self.size_limit.map_or(old.size_limit, |new| new.0),
            recycle_days: self.recycle_days.map_or(old.recycle_days, |new| new.0),
            allowed_networks: list(self.allowed_networks, old.allowed_networks),
            denied_networks: list(self.denied_networks, old.denied_networks),
            recycle_exclude: list(self.recycle_exclude, old.recycle_exclude),
            hidden_names: list(self.hidden_names, old.hidden_names),
            forbidden_names: list(self.forbidden_names, old.forbidden_names),
            home_directories: self.home_directories.unwrap_or(old.home_directories),
            home_limit: self.home_limit.map_or(old.home_limit, |new| new.0),
            unlisted: self.unlisted.unwrap_or(old.unlisted),
            strict_permissions: self.strict_permissions.unwrap_or(old.strict_permissions),
            acl_xattr_rules: self.acl_xattr_rules.unwrap_or(old.acl_xattr_rules),
            min_dialect: self.min_dialect.or(old.min_dialect).filter(|dialect| dialect != NONE),
            scale_out: self.scale_out.unwrap_or(old.scale_out),
            dfs_links: merge_dfs_links(old.dfs_links, self.dfs_link),
            time_machine_limit: self.time_machine_limit.map_or(old.time_machine_limit, |new| new.0),
            by_user_name: self.by_user_name.or(old.by_user_name),
            home_domain: self.home_domain.or(old.home_domain).filter(|domain| domain != NONE),
            unix_owners: self.unix_owners.unwrap_or(old.unix_owners),
            delete_forbidden_names: self
                .delete_forbidden_names
                .unwrap_or(old.delete_forbidden_names),
            keep_acls_after_chmod: self.keep_acls_after_chmod.unwrap_or(old.keep_acls_after_chmod),
            allow_overlap: self.allow_overlap.unwrap_or(old.allow_overlap),
        }
    }
}

/// The settings that differ from their defaults, for `share list`.
pub(super) fn describe(share: &pb::Share) -> Vec<String> {
    let Some(policy) = &share.policy else { return Vec::new() };
    let flag = |name: &str, is_on: bool| is_on.then(|| name.to_owned());
    let list = |name: &str, items: &[String]| {
        (!items.is_empty()).then(|| format!("{name} {}", items.join(",")))
    };
    let descriptions = [
        policy.size_limit.map(|bytes| format!("size limit {}", format_size(bytes))),
        policy.recycle_days.map(|days| format!("recycle bin ({days} d)")),
        list("allowed networks", &policy.allowed_networks),
        list("denied networks", &policy.denied_networks),
        list("recycle exclude", &policy.recycle_exclude),
        list("hidden names", &policy.hidden_names),
        list("forbidden names", &policy.forbidden_names),
        flag("home directories", policy.home_directories),
        policy.home_limit.map(|bytes| format!("home limit {}", format_size(bytes))),
        flag("by user name", policy.by_user_name == Some(true)),
        flag("not by user name", policy.by_user_name == Some(false)),
        policy.home_domain.as_ref().map(|domain| format!("home domain {domain}")),
        flag("delete forbidden names", policy.delete_forbidden_names),
        flag("unlisted", policy.unlisted),
        flag("strict permissions", policy.strict_permissions),
        flag("acl_xattr rules", policy.acl_xattr_rules),
        flag("ACLs kept after chmod", policy.keep_acls_after_chmod),
        flag("overlap allowed", policy.allow_overlap),
        flag("Unix owners", policy.unix_owners),
        policy.min_dialect.as_ref().map(|dialect| format!("SMB {dialect} or later")),
        flag("scale-out", policy.scale_out),
        policy.time_machine_limit.map(|bytes| format!("Time Machine limit {}", format_size(bytes))),
    ];
    let links = policy
        .dfs_links
        .iter()
        .map(|link| format!("DFS link {}={}", link.name, link.targets.join(",")));
    descriptions.into_iter().flatten().chain(links).collect()
}

pub(super) fn to_json(share: &pb::Share) -> Value {
    let policy = share.policy.clone().unwrap_or_default();
    let dfs_links: Value =
        policy.dfs_links.into_iter().map(|link| (link.name, link.targets)).collect();
    json!({
        "size_limit": policy.size_limit,
        "recycle_days": policy.recycle_days,
        "allowed_networks": policy.allowed_networks,
        "denied_networks": policy.denied_networks,
        "recycle_exclude": policy.recycle_exclude,
        "hidden_names": policy.hidden_names,
        "forbidden_names": policy.forbidden_names,
        "home_directories": policy.home_directories,
        "home_limit": policy.home_limit,
        "unlisted": policy.unlisted,
        "strict_permissions": policy.strict_permissions,
        "acl_xattr_rules": policy.acl_xattr_rules,
        "min_dialect": policy.min_dialect,
        "scale_out": policy.scale_out,
        "dfs_links": dfs_links,
        "time_machine_limit": policy.time_machine_limit,
        "by_user_name": policy.by_user_name,
        "home_domain": policy.home_domain,
        "unix_owners": policy.unix_owners,
        "delete_forbidden_names": policy.delete_forbidden_names,
        "allow_overlap": policy.allow_overlap,
        "keep_acls_after_chmod": policy.keep_acls_after_chmod,
    })
}
