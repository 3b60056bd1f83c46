//! The file that `holdfast cluster export` writes: TOML that people can read and edit.
//!
//! A test compares the fields of the replicated records with those that the file has, so that none
//! is forgotten.

use std::net::IpAddr;

use holdfast_auth::{groups_in_settings, keytab, sid_of_group, sid_of_user};
use holdfast_cluster::command::{DomainSettings, KerberosKeys, Keytab, NtlmRule, UserSettings};
use holdfast_cluster::ports::RandomSource;
use holdfast_cluster::state::{ClusterState, GroupRecord, ShareRecord, UserRecord};
use holdfast_host::random::HostRandom;
use holdfast_proto::types::{Guid, Sid};
use holdfast_system::duration::format_interval;
use serde::{Deserialize, Serialize};

use super::formats::{hex, hex_bytes, is_default, optional_sid};
use super::former_sids::exported_group_sids;
use super::problems::FileLines;
use super::share_section::{ShareSection, account_names};
use crate::audit::{self, UnknownAuditKind};
use crate::users::members_by_group;

/// The version of the format. Files with another one are refused.
pub(super) const FORMAT_VERSION: u32 = 1;
const FILE_HEADER: &str = "\
# Settings of a Holdfast cluster, for `holdfast cluster import`.
# SECRET: whoever has this file can log on as any of these users.
# You can change or remove whole parts before the import.

";
/// The name of the last section. A file without it is truncated.
pub(super) const END_SECTION: &str = "end";

/// Why a section that has the right syntax cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidSection {
    #[error("group {text}: {reason}")]
    GroupSid { text: String, reason: String },
    #[error(transparent)]
    Keytab(#[from] keytab::KeytabError),
    #[error("ntlm = \"{0}\" is no rule")]
    NtlmRule(String),
    #[error("the file has no keys for it: run `holdfast domain join` first")]
    NoKeytab,
}

/// Settings of a cluster, as the file has them.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub struct SettingsFile {
    format: u32,
    /// The version of the program that wrote the file.
    #[serde(default, skip_serializing_if = "is_default")]
    program: String,
    pub(super) cluster: Option<ClusterSection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) domain: Option<DomainSection>,
    #[serde(default, rename = "user", skip_serializing_if = "Vec::is_empty")]
    pub(super) users: Vec<UserSection>,
    #[serde(default, rename = "share", skip_serializing_if = "Vec::is_empty")]
    pub(super) shares: Vec<ShareSection>,
    #[serde(default, rename = "group", skip_serializing_if = "Vec::is_empty")]
    pub(super) groups: Vec<GroupSection>,
    #[serde(default, rename = "address", skip_serializing_if = "Vec::is_empty")]
    pub(super) addresses: Vec<AddressSection>,
    #[serde(default, rename = "privilege", skip_serializing_if = "Vec::is_empty")]
    pub(super) privileges: Vec<PrivilegeSection>,
    #[serde(default, rename = "snapshot_schedule", skip_serializing_if = "Vec::is_empty")]
    pub(super) schedules: Vec<ScheduleSection>,
    #[serde(skip)]
    pub(super) lines: FileLines,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterSection {
    #[serde(default)]
    name: String,
    #[serde(default)]
    pub id: String,
    /// The last log entry that the settings contain.
    #[serde(default, skip_serializing_if = "is_default")]
    entry: u64,
    #[serde(default)]
    pub encryption_required: bool,
    /// Absent in files of release 0.5.0, which therefore get the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub encrypt_marked_shares_only: bool,
    #[serde(default)]
    pub accept_unencrypted: bool,
    /// Kinds of events in the audit log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    audit: Vec<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct UserSection {
    pub name: String,
    #[serde(default, with = "hex", skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<[u8; 16]>,
    #[serde(default)]
    pub disabled: bool,
    #[serde(default, with = "optional_sid", skip_serializing_if = "Option::is_none")]
    pub sid: Option<Sid>,
    /// SIDs, as text.
    #[serde(default)]
    pub groups: Vec<String>,
    #[serde(default, with = "hex_bytes", skip_serializing_if = "Vec::is_empty")]
    pub kerberos_keys: Vec<u8>,
}

/// The membership in a domain, with the keys of the cluster's account.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct DomainSection {
    pub realm: String,
    short_name: String,
    #[serde(default, with = "hex_bytes", skip_serializing_if = "Vec::is_empty")]
    keytab: Vec<u8>,
    maps_names: bool,
    /// As in `holdfast domain set --ntlm`.
    ntlm: String,
    /// SIDs, as text.
    administrators: Vec<String>,
    /// As in `holdfast domain set --password-days`. Absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password_days: Option<u32>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupSection {
    pub name: String,
    #[serde(default, with = "optional_sid", skip_serializing_if = "Option::is_none")]
    pub sid: Option<Sid>,
    #[serde(default)]
    pub members: Vec<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct AddressSection {
    pub address: IpAddr,
    /// The moving volume that the address follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<u64>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct PrivilegeSection {
    /// The name or SID of a user or group.
    pub account: String,
    pub grant: Vec<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ScheduleSection {
    #[serde(default = "super::share_section::first_volume")]
    pub volume: u64,
    pub every: String,
    pub keep: u32,
}

impl SettingsFile {
    /// The settings in a state, whose last entry is `entry`. None if the state has no cluster.
    pub fn from_state(state: &ClusterState, entry: u64) -> Option<SettingsFile> {
        let cluster = state.cluster()?;
        let group_sids = exported_group_sids(state, cluster.cluster_id);
        let exported = |sid: &Sid| group_sids.get(sid).unwrap_or(sid).clone();
        let share_section = |record: &ShareRecord| {
            let mut record = record.clone();
            record.access.iter_mut().for_each(|entry| entry.sid = exported(&entry.sid));
            ShareSection::from_record(&record)
        };
        Some(SettingsFile {
            format: FORMAT_VERSION,
            program: env!("CARGO_PKG_VERSION").to_owned(),
            lines: FileLines::default(),
            cluster: Some(ClusterSection {
                name: cluster.name.clone(),
                id: cluster.cluster_id.to_string(),
                entry,
                encryption_required: cluster.encrypt_data,
                encrypt_marked_shares_only: cluster.encrypt_marked_shares_only,
                accept_unencrypted: cluster.accept_unencrypted,
                audit: audit::names_from_mask(cluster.audit),
            }),
            domain: state.domain().map(DomainSection::from_settings),
            groups: GroupSection::all_from_state(state, cluster.cluster_id),
            users: state
                .users()
                .map(|user| UserSection::from_record(user, cluster.cluster_id))
                .collect(),
            shares: state.configured_shares().map(share_section).collect(),
            privileges: cluster
                .privileges
                .iter()
                .map(|grant| PrivilegeSection {
                    account: exported(&grant.sid).to_string(),
                    grant: grant.privileges.names(),
                })
                .collect(),
            schedules: state
                .snapshots()
                .schedules
                .iter()
                .map(|schedule| ScheduleSection {
                    volume: schedule.volume.0,
                    every: format_interval(schedule.interval_seconds),
                    keep: schedule.keep,
                })
                .collect(),
            addresses: state
                .addresses()
                .iter()
                .map(|(address, record)| AddressSection {
                    address,
                    volume: record.volume.map(|it| it.0),
                })
                .collect(),
        })
    }

    /// The content of the file.
    ///
    /// # Errors
    /// The settings cannot be written as TOML.
    pub fn to_text(&self) -> Result<String, toml::ser::Error> {
        let sections = toml::to_string(self)?;
        Ok(format!("{FILE_HEADER}{sections}\n[{END_SECTION}]\n"))
    }

    /// Describes which secrets the file contains, for the audit log.
    pub fn summary(&self) -> String {
        let domain = self.domain.as_ref().map(|domain| format!(", the keys for {}", domain.realm));
        format!(
            "read the password hashes of {} users{}",
            self.users.len(),
            domain.unwrap_or_default()
        )
    }

    /// The content of a file for version control, which changes only when the settings do.
    ///
    /// # Errors
    /// The settings cannot be written as TOML.
    pub fn into_text_without_secrets(
        mut self,
        state: &ClusterState,
    ) -> Result<String, toml::ser::Error> {
        self.program.clear();
        self.cluster.iter_mut().for_each(|cluster| cluster.entry = 0);
        self.domain.iter_mut().for_each(|domain| domain.keytab.clear());
        for user in &mut self.users {
            user.password_hash = None;
            user.kerberos_keys.clear();
        }
        let names = account_names(state);
        for section in &mut self.privileges {
            if let Some(name) = section.account.parse().ok().and_then(|sid: Sid| names.get(&sid)) {
                section.account.clone_from(name);
            }
        }
        self.shares =
            self.shares.into_iter().map(|share| share.with_named_rights(&names)).collect();
        let sections = toml::to_string(&self)?;
        Ok(format!(
            "# Settings of a Holdfast cluster, for `holdfast apply`.\n\n{sections}\n[{END_SECTION}]\n"
        ))
    }
}

impl ClusterSection {
    /// The kinds of events in the audit log, as a bit mask.
    pub fn audit(&self) -> Result<u32, UnknownAuditKind> {
        audit::mask_from_names(&self.audit)
    }
}

impl UserSection {
    pub fn from_record(record: &UserRecord, cluster_id: Guid) -> UserSection {
        // Access control lists keep the SID that the user has in the old cluster.
        let UserSettings { name, nt_hash, disabled, kerberos_keys, .. } = &record.settings;
        UserSection {
            name: name.clone(),
            password_hash: Some(*nt_hash),
            disabled: *disabled,
            sid: Some(sid_of_user(cluster_id, record)),
            groups: groups_in_settings(cluster_id, record).iter().map(Sid::to_string).collect(),
            kerberos_keys: kerberos_keys.0.clone(),
        }
    }

    /// Password and SID stay those of `existing` if the section has none. A new user then gets a password that nobody knows.
    #[allow(clippy::needless_update, reason = "a new field is reported by a test")]
    pub fn settings(
        &self,
        existing: Option<&UserSettings>,
    ) -> Result<UserSettings, InvalidSection> {
        let nt_hash =
            self.password_hash.or(existing.map(|user| user.nt_hash)).unwrap_or_else(|| {
                let mut hash = [0; 16];
                HostRandom.fill(&mut hash);
                hash
            });
        let kerberos_keys = match existing {
            Some(user) if user.nt_hash == nt_hash && self.kerberos_keys.is_empty() => {
                user.kerberos_keys.clone()
            }
            _ => KerberosKeys(self.kerberos_keys.clone()),
        };
        Ok(UserSettings {
            name: self.name.clone(),
            nt_hash,
            disabled: self.disabled,
            sid: self.sid.clone().or_else(|| existing?.sid.clone()),
            groups: self
                .groups
                .iter()
                .map(|text| parse_group_sid(text))
                .collect::<Result<_, _>>()?,
            kerberos_keys,
            ..UserSettings::default()
        })
    }
}

/// The names of the rules for NTLM.
const NTLM_RULES: [(&str, NtlmRule); 3] = [
    ("cluster-users", NtlmRule::ClusterUsers),
    ("all-users", NtlmRule::AllUsers),
    ("nobody", NtlmRule::Nobody),
];

/// The name of a rule for NTLM, as in `holdfast domain set --ntlm`.
pub fn ntlm_rule_name(rule: NtlmRule) -> &'static str {
    NTLM_RULES.iter().find(|(_, known)| *known == rule).map_or("", |(name, _)| name)
}

impl DomainSection {
    pub fn from_settings(settings: &DomainSettings) -> DomainSection {
        DomainSection {
            realm: settings.realm.clone(),
            short_name: settings.short_name.clone(),
            keytab: settings.keytab.0.clone(),
            maps_names: settings.maps_names,
            password_days: Some(settings.password_days).filter(|days| *days != 0),
            ntlm: ntlm_rule_name(settings.ntlm).to_owned(),
            administrators: settings.administrators.iter().map(Sid::to_string).collect(),
        }
    }

    #[allow(clippy::needless_update, reason = "a new field is reported by a test")]
    pub fn settings(
        &self,
        existing: Option<&DomainSettings>,
    ) -> Result<DomainSettings, InvalidSection> {
        let rule = NTLM_RULES.iter().find(|(name, _)| *name == self.ntlm);

        let existing = existing.filter(|domain| domain.realm == self.realm);
        let keytab = match existing {
            // The cluster changes its password itself, so that the file's keys may be outdated.
            Some(domain) if domain.key_generation != 0 => domain.keytab.clone(),
            _ if !self.keytab.is_empty() => Keytab(self.keytab.clone()),
            Some(domain) => domain.keytab.clone(),
            _ => return Err(InvalidSection::NoKeytab),
        };
        keytab::entries(&keytab.0)?;
        Ok(DomainSettings {
            realm: self.realm.clone(),
            short_name: self.short_name.clone(),
            keytab,
            maps_names: self.maps_names,
            password_days: self.password_days.unwrap_or(0),
            key_generation: existing.map_or(0, |domain| domain.key_generation),
            ntlm: rule.ok_or_else(|| InvalidSection::NtlmRule(self.ntlm.clone()))?.1,
            administrators: self
                .administrators
                .iter()
                .map(|text| parse_group_sid(text))
                .collect::<Result<_, _>>()?,
            ..DomainSettings::default()
        })
    }
}

impl GroupSection {
    /// All groups with their members. Access control lists keep the SID that a group has in the old
    /// cluster.
    fn all_from_state(state: &ClusterState, cluster_id: Guid) -> Vec<GroupSection> {
        let mut members = members_by_group(state);
        let section = |group: &GroupRecord| GroupSection {
            name: group.name.clone(),
            sid: Some(sid_of_group(cluster_id, group)),
            members: members.remove(&group.rid).unwrap_or_default(),
        };
        state.groups().map(section).collect()
    }
}

fn parse_group_sid(text: &str) -> Result<Sid, InvalidSection> {
    text.parse::<Sid>().map_err(|error| InvalidSection::GroupSid {
        text: text.to_owned(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{ClusterCommand, DirectoryLeases, ShareSettings};
    use holdfast_cluster::handle::Cluster;
    use holdfast_node::testing::SingleNodeCluster;

    use super::*;

    fn example() -> String {
        let cluster = SingleNodeCluster::new();
        let settings = UserSettings {
            name: "Jörg \"J\"".to_owned(),
            nt_hash: std::array::from_fn(|at| at as u8),
            kerberos_keys: KerberosKeys((0..64).collect()),
            ..UserSettings::default()
        };
        cluster.apply(ClusterCommand::PutUser { settings, replace: false }.into());
        let settings = ShareSettings {
            name: "plans".to_owned(),
            comment: "two\nlines".to_owned(),
            file_mode: Some(0o660),
            directory_leases: DirectoryLeases::Never,
            ..ShareSettings::default()
        };
        cluster.apply(ClusterCommand::PutShare { settings, replace: false }.into());
        SettingsFile::from_state(&cluster.state(), 7).unwrap().to_text().unwrap()
    }

    #[test]
    fn an_exported_file_can_be_read_again() {
        let text = example();
        let read = SettingsFile::parse(&text).unwrap();
        assert_eq!(read.to_text().unwrap(), text);
        let user = read.users[0].settings(None).unwrap();
        assert_eq!((user.name.as_str(), user.nt_hash[15]), ("Jörg \"J\"", 15));
        assert_eq!(user.kerberos_keys.0[63], 63);
        assert!(user.sid.is_some(), "access control lists name this SID");
        assert_eq!(read.shares[0].settings().comment, "two\nlines");
        let share = read.shares[0].settings();
        assert_eq!((share.file_mode, share.directory_mode), (Some(0o660), None));
        assert_eq!(share.directory_leases, DirectoryLeases::Never);
    }

    #[test]
    fn files_that_are_cut_short_or_edited_wrongly_are_refused() {
        let text = example();
        for length in (0..text.trim_end().len()).filter(|at| text.is_char_boundary(*at)) {
            assert!(SettingsFile::parse(&text[..length]).is_err(), "cut to {length} bytes");
        }
        let error_after_edit = |old: &str, new: &str| {
            assert!(text.contains(old), "{old} in {text}");
            SettingsFile::parse(&text.replacen(old, new, 1)).unwrap_err().to_string()
        };
        assert!(SettingsFile::parse(&text[..300]).unwrap_err().to_string().contains("cut short"));
        assert!(SettingsFile::parse("hello").unwrap_err().to_string().contains("not a file of"));
        let other =
            error_after_edit("format = 1\nprogram = \"", "format = 2\nnews = 1\nprogram = \"9.");
        assert!(other.contains("format 2") && other.contains("Holdfast 9."), "{other}");
        assert!(error_after_edit("timed = ", "tamed = ").contains("tamed"));
        assert!(error_after_edit("\"0660\"", "\"0680\"").contains("in octal"));
        assert!(error_after_edit("\"never\"", "\"no\"").contains("always"));
        assert!(error_after_edit("sid = \"S-", "sid = \"T-").contains("line"));
        assert!(error_after_edit("0f\"", "0\"").contains("32 hexadecimal digits"));
    }

    #[test]
    fn only_comments_may_follow_the_end() {
        let text = example();
        let clean = SettingsFile::parse(&text).unwrap();
        for end in ["[end]", "[end] # of the file\n", "[ end ]  \n\n# checked\n  \n"] {
            assert_eq!(SettingsFile::parse(&text.replace("[end]\n", end)).unwrap(), clean);
        }
        let problem = SettingsFile::parse(&format!("{text}\n[[user]]\n")).unwrap_err().to_string();
        let line = text.lines().count() + 2;
        assert!(problem.starts_with(&format!("line {line}: only comments")), "{problem}");
    }

    #[test]
    fn every_wrong_part_is_reported_with_its_line() {
        let text = example().replace("[end]", &format!("{}[end]", "[[user]]\n".repeat(70)));
        let problems = SettingsFile::parse(&text).unwrap_err().to_string();
        let last = format!("line {}: missing field", text.lines().count() - 1);
        assert!(problems.lines().count() == 70 && problems.contains(&last), "{problems}");
    }

    /// The names of a message's fields, as its definition lists them.
    fn fields(file: &str, message: &str) -> Vec<String> {
        let path = format!("{}/../../proto/proto/holdfast/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let body = text.split(&format!("\nmessage {message} {{")).nth(1).expect("the message");
        let body = body.split("\n}").next().unwrap_or_default();
        let fields = body.lines().filter(|line| !line.trim_start().starts_with("//"));
        let name = |line: &str| line.split(" = ").next()?.split(' ').next_back().map(str::to_owned);
        fields.filter(|line| line.contains(" = ")).filter_map(name).collect()
    }

    /// If this fails, a record has a new field. Add the field to the sections above, or to the list
    /// of fields that are specific to one cluster.
    #[test]
    fn every_field_of_the_state_is_exported_or_left_out_on_purpose() {
        let exported: &[(&str, &str, &str, &str)] = &[
            (
                "log.proto",
                "ShareSettings",
                "name comment volume path continuously_available encrypt read_only ca_timeout_millis timed \
                 accept_unsigned follow_links hide_unreadable record_durable_first file_mode directory_mode \
                 directory_leases policy",
                "",
            ),
            (
                "log.proto",
                "SharePolicy",
                "size_limit home_directories allowed_networks denied_networks recycle_days recycle_exclude \
                 hidden_names forbidden_names unlisted strict_permissions acl_xattr_rules min_dialect scale_out \
                 dfs_links time_machine_limit by_user_name home_domain unix_owners delete_forbidden_names \
                 keep_acls_after_chmod home_limit allow_overlap",
                "",
            ),
            ("log.proto", "UserSettings", "name nt_hash disabled sid groups kerberos_keys", ""),
            ("snapshot.proto", "Share", "settings access audit", "id"),
            ("snapshot.proto", "User", "settings member_of", "rid"),
            ("snapshot.proto", "Group", "name sid", "rid"),
            (
                "log.proto",
                "DomainSettings",
                "realm keytab maps_names ntlm administrators short_name password_days",
                "key_generation",
            ),
            (
                "snapshot.proto",
                "ClusterInfo",
                "cluster_id name encrypt_data encrypt_marked_shares_only accept_unencrypted audit domain \
                 privileges snapshots",
                "server_guid timers unfit_volumes version volume_marks access_changed coherence_records \
                 exempt_volumes console_tokens staged_settings machine_account counted_days",
            ),
            (
                "snapshot.proto",
                "Snapshot",
                "cluster shares users groups addresses",
                "format time counters nodes sessions files intents duties waits windows carriers removed_nodes \
                 delegations domain_users authenticators authenticators_forgotten_before lost_incarnations \
                 provisional_opens shared_delegations name_changes timeouts_restarted_at promised_deletions \
                 last_holder_loss tree_members moving_volumes unsynced_opens",
            ),
        ];
        for (file, message, kept, left_out) in exported {
            let known: Vec<&str> = kept.split(' ').chain(left_out.split(' ')).collect();
            let mut new = fields(file, message);
            assert!(new.len() > 1, "no fields of {message} were found");
            new.retain(|field| !known.contains(&field.as_str()));
            assert!(new.is_empty(), "`cluster export` leaves out {new:?} of {message}");
        }
    }
}
