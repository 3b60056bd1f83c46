//! A `[[share]]` of a settings file.

use std::collections::BTreeMap;

use holdfast_auth::{cluster_sid, sid_of_group};
use holdfast_cluster::command::{DfsLink, DirectoryLeases, ShareEntry, SharePolicy, ShareSettings};
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_node::access::{SHARE_CHANGE, SHARE_READ};
use holdfast_proto::types::{AccessMask, Sid, VolumeId};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::formats::{
    deserialize_from_str, is_default, lease_rule, networks, octal, serialize_display, size,
};
use crate::audit::{self, UnknownAuditKind};
use crate::built_in_names;

/// A key that lists users and groups, and the entry that each of them gets.
pub(super) struct NamedRight {
    pub key: &'static str,
    pub access: AccessMask,
    pub denied: bool,
}

const NAMED_RIGHTS: [NamedRight; 5] = [
    NamedRight { key: "full", access: AccessMask::FILE_ALL, denied: false },
    NamedRight { key: "change", access: SHARE_CHANGE, denied: false },
    NamedRight { key: "read", access: SHARE_READ, denied: false },
    NamedRight { key: "deny", access: AccessMask::FILE_ALL, denied: true },
    NamedRight {
        key: "deny_write",
        access: AccessMask(AccessMask::FILE_ALL.0 & !SHARE_READ.0),
        denied: true,
    },
];

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ShareSection {
    pub name: String,
    #[serde(default)]
    comment: String,
    #[serde(default = "first_volume")]
    volume: u64,
    /// Has no default, so that a forgotten key cannot expose the whole volume.
    path: String,
    #[serde(default = "enabled")]
    continuously_available: bool,
    #[serde(default)]
    encrypt: bool,
    #[serde(default)]
    read_only: bool,
    #[serde(default = "default_ca_timeout")]
    ca_timeout_millis: u64,
    #[serde(default)]
    timed: bool,
    #[serde(default)]
    accept_unsigned: bool,
    #[serde(default = "enabled")]
    follow_links: bool,
    #[serde(default)]
    hide_unreadable: bool,
    #[serde(default)]
    record_durable_first: bool,
    #[serde(default, with = "octal", skip_serializing_if = "Option::is_none")]
    file_mode: Option<u32>,
    #[serde(default, with = "octal", skip_serializing_if = "Option::is_none")]
    directory_mode: Option<u32>,
    #[serde(default, with = "lease_rule", skip_serializing_if = "is_default")]
    directory_leases: DirectoryLeases,
    #[serde(default, with = "size", skip_serializing_if = "is_default")]
    size_limit: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    home_directories: bool,
    #[serde(default, with = "size", skip_serializing_if = "is_default")]
    home_limit: Option<u64>,
    #[serde(default, with = "networks", skip_serializing_if = "is_default")]
    allowed_networks: Vec<IpNet>,
    #[serde(default, with = "networks", skip_serializing_if = "is_default")]
    denied_networks: Vec<IpNet>,
    #[serde(default, skip_serializing_if = "is_default")]
    recycle_days: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    recycle_exclude: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    hidden_names: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    forbidden_names: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    unlisted: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    strict_permissions: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    acl_xattr_rules: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    min_dialect: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    scale_out: bool,
    #[serde(default, with = "size", skip_serializing_if = "is_default")]
    time_machine_limit: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    by_user_name: Option<bool>,
    #[serde(default, skip_serializing_if = "is_default")]
    home_domain: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    unix_owners: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    delete_forbidden_names: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    keep_acls_after_chmod: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    allow_overlap: bool,
    /// An order for a new share, and no setting.
    #[serde(default, skip_serializing)]
    pub create_directory: bool,
    /// The targets of each link.
    #[serde(default, skip_serializing_if = "is_default")]
    dfs_links: BTreeMap<String, Vec<String>>,
    full: Option<Vec<String>>,
    change: Option<Vec<String>>,
    read: Option<Vec<String>>,
    deny: Option<Vec<String>>,
    deny_write: Option<Vec<String>>,
    /// Kinds of events in the audit log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    audit: Vec<String>,
    /// Access list of the share. An empty one admits every user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    access: Vec<AccessSection>,
}

/// What a share lets a user or a group do. Imported users keep the SIDs of their old cluster.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
struct AccessSection {
    #[serde(serialize_with = "serialize_display", deserialize_with = "deserialize_from_str")]
    sid: Sid,
    rights: u32,
    denied: bool,
}

impl ShareSection {
    pub(super) fn from_record(record: &ShareRecord) -> ShareSection {
        let settings = &record.settings;
        ShareSection {
            name: settings.name.clone(),
            comment: settings.comment.clone(),
            volume: settings.volume.0,
            path: settings.path.clone(),
            continuously_available: settings.continuously_available,
            encrypt: settings.encrypt,
            read_only: settings.read_only,
            ca_timeout_millis: settings.ca_timeout_millis,
            timed: settings.timed,
            accept_unsigned: settings.accept_unsigned,
            follow_links: settings.follow_links,
            hide_unreadable: settings.hide_unreadable,
            record_durable_first: settings.record_durable_first,
            file_mode: settings.file_mode,
            directory_mode: settings.directory_mode,
            directory_leases: settings.directory_leases,
            size_limit: settings.policy.size_limit,
            home_directories: settings.policy.home_directories,
            home_limit: settings.policy.home_limit,
            allowed_networks: settings.policy.allowed_networks.clone(),
            denied_networks: settings.policy.denied_networks.clone(),
            recycle_days: settings.policy.recycle_days,
            recycle_exclude: settings.policy.recycle_exclude.clone(),
            hidden_names: settings.policy.hidden_names.clone(),
            forbidden_names: settings.policy.forbidden_names.clone(),
            unlisted: settings.policy.unlisted,
            strict_permissions: settings.policy.strict_permissions,
            acl_xattr_rules: settings.policy.acl_xattr_rules,
            min_dialect: settings.policy.min_dialect.clone(),
            scale_out: settings.policy.scale_out,
            time_machine_limit: settings.policy.time_machine_limit,
            by_user_name: settings.policy.by_user_name,
            home_domain: settings.policy.home_domain.clone(),
            unix_owners: settings.policy.unix_owners,
            delete_forbidden_names: settings.policy.delete_forbidden_names,
            keep_acls_after_chmod: settings.policy.keep_acls_after_chmod,
            allow_overlap: settings.policy.allow_overlap,
            create_directory: false,
            dfs_links: settings
                .policy
                .dfs_links
                .iter()
                .map(|link| (link.name.clone(), link.targets.clone()))
                .collect(),
            full: None,
            change: None,
            read: None,
            deny: None,
            deny_write: None,
            audit: audit::names_from_mask(record.audit),
            access: record.access.iter().map(AccessSection::from_entry).collect(),
        }
    }

    /// The section of a share of the whole first volume that has no other keys.
    pub fn with_defaults(name: &str) -> Option<ShareSection> {
        let keys =
            [("name", name), ("path", "")].map(|(key, value)| (key.to_owned(), value.into()));
        toml::Table::from_iter(keys).try_into().ok()
    }

    /// Moves the entries that a [`NamedRight`] can express to its key.
    pub fn with_named_rights(mut self, names: &BTreeMap<Sid, String>) -> ShareSection {
        if !self.access.is_empty() && self.access.iter().all(|entry| entry.denied) {
            self.full = Some(Vec::new());
        }
        let lists = [
            &mut self.full,
            &mut self.change,
            &mut self.read,
            &mut self.deny,
            &mut self.deny_write,
        ];
        for (right, list) in NAMED_RIGHTS.iter().zip(lists) {
            for entry in self.access.extract_if(.., |entry| {
                entry.rights == right.access.0 && entry.denied == right.denied
            }) {
                list.get_or_insert_default()
                    .push(names.get(&entry.sid).cloned().unwrap_or_else(|| entry.sid.to_string()));
            }
        }
        self
    }

    /// The users and groups that the section names, with their rights.
    pub fn named_rights(&self) -> impl Iterator<Item = (&NamedRight, &String)> {
        let lists = [&self.full, &self.change, &self.read, &self.deny, &self.deny_write];
        NAMED_RIGHTS
            .iter()
            .zip(lists)
            .flat_map(|(right, names)| names.iter().flatten().map(move |name| (right, name)))
    }

    /// Builds the share's access list. `entries` is [`ShareSection::named_rights`] with the names resolved to SIDs.
    pub fn access(&self, mut entries: Vec<ShareEntry>) -> Vec<ShareEntry> {
        let has_allow_key = self.full.is_some() || self.change.is_some() || self.read.is_some();
        let everyone =
            |denied| ShareEntry { sid: Sid::everyone(), access: AccessMask::FILE_ALL, denied };
        match (has_allow_key, entries.is_empty()) {
            _ if !self.access.is_empty() => {
                entries.extend(self.access.iter().map(AccessSection::to_entry))
            }
            // Removing the last name from a list must not open the share to every user.
            (true, true) => entries.push(everyone(true)),
            (false, false) => entries.push(everyone(false)),
            (true, false) | (false, true) => {}
        }
        entries
    }

    /// The kinds of events in the audit log, as a bit mask.
    pub fn audit(&self) -> Result<u32, UnknownAuditKind> {
        audit::mask_from_names(&self.audit)
    }

    #[allow(clippy::needless_update, reason = "a new field is reported by a test")]
    pub fn settings(&self) -> ShareSettings {
        ShareSettings {
            name: self.name.clone(),
            comment: self.comment.clone(),
            volume: VolumeId(self.volume),
            path: self.path.clone(),
            continuously_available: self.continuously_available,
            encrypt: self.encrypt,
            read_only: self.read_only,
            ca_timeout_millis: self.ca_timeout_millis,
            timed: self.timed,
            accept_unsigned: self.accept_unsigned,
            follow_links: self.follow_links,
            hide_unreadable: self.hide_unreadable,
            record_durable_first: self.record_durable_first,
            file_mode: self.file_mode,
            directory_mode: self.directory_mode,
            directory_leases: self.directory_leases,
            policy: SharePolicy {
                size_limit: self.size_limit,
                home_directories: self.home_directories,
                home_limit: self.home_limit,
                allowed_networks: self.allowed_networks.clone(),
                denied_networks: self.denied_networks.clone(),
                recycle_days: self.recycle_days,
                recycle_exclude: self.recycle_exclude.clone(),
                hidden_names: self.hidden_names.clone(),
                forbidden_names: self.forbidden_names.clone(),
                unlisted: self.unlisted,
                strict_permissions: self.strict_permissions,
                acl_xattr_rules: self.acl_xattr_rules,
                min_dialect: self.min_dialect.clone(),
                scale_out: self.scale_out,
                time_machine_limit: self.time_machine_limit,
                by_user_name: self.by_user_name,
                home_domain: self.home_domain.clone(),
                unix_owners: self.unix_owners,
                delete_forbidden_names: self.delete_forbidden_names,
                keep_acls_after_chmod: self.keep_acls_after_chmod,
                allow_overlap: self.allow_overlap,
                dfs_links: self
                    .dfs_links
                    .clone()
                    .into_iter()
                    .map(|(name, targets)| DfsLink { name, targets })
                    .collect(),
            },
            ..ShareSettings::default()
        }
    }
}

impl AccessSection {
    fn from_entry(entry: &ShareEntry) -> AccessSection {
        AccessSection { sid: entry.sid.clone(), rights: entry.access.0, denied: entry.denied }
    }

    fn to_entry(&self) -> ShareEntry {
        ShareEntry { sid: self.sid.clone(), access: AccessMask(self.rights), denied: self.denied }
    }
}

/// The SID by which the entry of a share names a user or group of the cluster.
pub(super) fn account_sid(state: &ClusterState, name: &str) -> Option<Sid> {
    let cluster_id = state.cluster()?.cluster_id;
    let name = built_in_names::account_name(name);
    let user = state.user_by_name(name).map(|user| cluster_sid(cluster_id, user.rid));
    user.or_else(|| Some(sid_of_group(cluster_id, state.group_by_name(name)?)))
}

/// The inverse of [`account_sid`], with `Everyone` unless that name is ambiguous.
pub(super) fn account_names(state: &ClusterState) -> BTreeMap<Sid, String> {
    const EVERYONE: &str = "Everyone";
    let users = state.users().map(|user| user.settings.name.as_str());
    let accounts = users.chain(state.groups().map(|group| group.name.as_str()));
    let mut names: BTreeMap<Sid, String> = accounts
        .filter_map(|name| Some((account_sid(state, name)?, built_in_names::name_in_rules(name))))
        .collect();
    if !built_in_names::has_account(state, EVERYONE) {
        names.insert(Sid::everyone(), EVERYONE.to_owned());
    }
    names
}

pub(super) fn first_volume() -> u64 {
    1
}

fn enabled() -> bool {
    true
}

fn default_ca_timeout() -> u64 {
    holdfast_cluster::command::ClusterTimers::default().persistent_millis
}
