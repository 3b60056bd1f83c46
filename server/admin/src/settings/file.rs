//! The file that `holdfast cluster export` writes: TOML that people can read and edit.
//!
//! A test compares the fields of the replicated records with those that the file has, so that none
//! is forgotten.

use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;

use holdfast_cluster::command::{
    DirectoryLeases, DomainSettings, KerberosKeys, Keytab, NtlmRule, ShareEntry, ShareSettings,
    UserSettings,
};
use holdfast_cluster::state::{ClusterState, GroupRecord, ShareRecord, UserRecord};
use holdfast_node::auth::{groups_in_settings, keytab, sid_of_group, sid_of_user};
use holdfast_proto::types::{AccessMask, Guid, Sid, VolumeId};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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
}

/// Settings of a cluster, as the file has them.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub struct SettingsFile {
    format: u32,
    /// The version of the program that wrote the file.
    program: String,
    cluster: ClusterSection,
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
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterSection {
    name: String,
    id: String,
    /// The last log entry that the settings contain.
    entry: u64,
    pub encryption_required: bool,
    pub accept_unencrypted: bool,
    /// Kinds of events in the audit log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    audit: Vec<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct UserSection {
    pub name: String,
    #[serde(with = "hex")]
    password_hash: [u8; 16],
    disabled: bool,
    #[serde(serialize_with = "serialize_display", deserialize_with = "deserialize_from_str")]
    pub sid: Sid,
    /// SIDs, as text.
    groups: Vec<String>,
    #[serde(default, with = "hex_bytes", skip_serializing_if = "Vec::is_empty")]
    kerberos_keys: Vec<u8>,
}

/// The membership in a domain, with the keys of the cluster's account.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct DomainSection {
    pub realm: String,
    short_name: String,
    #[serde(with = "hex_bytes")]
    keytab: Vec<u8>,
    maps_names: bool,
    /// As in `holdfast domain set --ntlm`.
    ntlm: String,
    /// SIDs, as text.
    administrators: Vec<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupSection {
    pub name: String,
    #[serde(serialize_with = "serialize_display", deserialize_with = "deserialize_from_str")]
    pub sid: Sid,
    pub members: Vec<String>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct ShareSection {
    pub name: String,
    comment: String,
    volume: u64,
    path: String,
    continuously_available: bool,
    encrypt: bool,
    read_only: bool,
    ca_timeout_millis: u64,
    timed: bool,
    accept_unsigned: bool,
    follow_links: bool,
    #[serde(default)]
    hide_unreadable: bool,
    #[serde(default)]
    record_durable_first: bool,
    #[serde(default, with = "octal", skip_serializing_if = "Option::is_none")]
    file_mode: Option<u32>,
    #[serde(default, with = "octal", skip_serializing_if = "Option::is_none")]
    directory_mode: Option<u32>,
    #[serde(default, with = "lease_rule", skip_serializing_if = "lease_rule::is_default")]
    directory_leases: DirectoryLeases,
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

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(deny_unknown_fields)]
pub(super) struct AddressSection {
    pub address: IpAddr,
}

impl SettingsFile {
    /// The settings in a state, whose last entry is `entry`. None if the state has no cluster.
    pub fn from_state(state: &ClusterState, entry: u64) -> Option<SettingsFile> {
        let cluster = state.cluster()?;
        Some(SettingsFile {
            format: FORMAT_VERSION,
            program: env!("CARGO_PKG_VERSION").to_owned(),
            cluster: ClusterSection {
                name: cluster.name.clone(),
                id: cluster.cluster_id.to_string(),
                entry,
                encryption_required: cluster.encrypt_data,
                accept_unencrypted: cluster.accept_unencrypted,
                audit: audit::names_from_mask(cluster.audit),
            },
            domain: state.domain().map(DomainSection::from_settings),
            groups: GroupSection::all_from_state(state, cluster.cluster_id),
            users: state
                .users()
                .map(|user| UserSection::from_record(user, cluster.cluster_id))
                .collect(),
            shares: state.shares().map(ShareSection::from_record).collect(),
            addresses: state
                .addresses()
                .iter()
                .map(|(address, _)| AddressSection { address })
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

    pub(super) fn cluster(&self) -> &ClusterSection {
        &self.cluster
    }
}

impl ClusterSection {
    /// The kinds of events in the audit log, as a bit mask.
    pub fn audit(&self) -> Result<u32, UnknownAuditKind> {
        audit::mask_from_names(&self.audit)
    }
}

impl UserSection {
    fn from_record(record: &UserRecord, cluster_id: Guid) -> UserSection {
        // Access control lists keep the SID that the user has in the old cluster.
        let UserSettings { name, nt_hash, disabled, kerberos_keys, .. } = &record.settings;
        UserSection {
            name: name.clone(),
            password_hash: *nt_hash,
            disabled: *disabled,
            sid: sid_of_user(cluster_id, record),
            groups: groups_in_settings(cluster_id, record).iter().map(Sid::to_string).collect(),
            kerberos_keys: kerberos_keys.0.clone(),
        }
    }

    #[allow(clippy::needless_update, reason = "a new field is reported by a test")]
    pub fn settings(&self) -> Result<UserSettings, InvalidSection> {
        Ok(UserSettings {
            name: self.name.clone(),
            nt_hash: self.password_hash,
            disabled: self.disabled,
            sid: Some(self.sid.clone()),
            groups: self
                .groups
                .iter()
                .map(|text| parse_group_sid(text))
                .collect::<Result<_, _>>()?,
            kerberos_keys: KerberosKeys(self.kerberos_keys.clone()),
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
    fn from_settings(settings: &DomainSettings) -> DomainSection {
        DomainSection {
            realm: settings.realm.clone(),
            short_name: settings.short_name.clone(),
            keytab: settings.keytab.0.clone(),
            maps_names: settings.maps_names,
            ntlm: ntlm_rule_name(settings.ntlm).to_owned(),
            administrators: settings.administrators.iter().map(Sid::to_string).collect(),
        }
    }

    #[allow(clippy::needless_update, reason = "a new field is reported by a test")]
    pub fn settings(&self) -> Result<DomainSettings, InvalidSection> {
        let rule = NTLM_RULES.iter().find(|(name, _)| *name == self.ntlm);

        keytab::entries(&self.keytab)?;
        Ok(DomainSettings {
            realm: self.realm.clone(),
            short_name: self.short_name.clone(),
            keytab: Keytab(self.keytab.clone()),
            maps_names: self.maps_names,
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
            sid: sid_of_group(cluster_id, group),
            members: members.remove(&group.rid).unwrap_or_default(),
        };
        state.groups().map(section).collect()
    }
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
            audit: audit::names_from_mask(record.audit),
            access: record.access.iter().map(AccessSection::from_entry).collect(),
        }
    }

    /// Who may use the share.
    pub fn access(&self) -> Vec<ShareEntry> {
        self.access.iter().map(AccessSection::to_entry).collect()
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

fn parse_group_sid(text: &str) -> Result<Sid, InvalidSection> {
    text.parse::<Sid>().map_err(|error| InvalidSection::GroupSid {
        text: text.to_owned(),
        reason: error.to_string(),
    })
}

fn serialize_display<T: Display, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn deserialize_from_str<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: FromStr<Err: Display>,
    D: Deserializer<'de>,
{
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

/// A mode as a string of octal digits. A TOML number would be read as decimal.
mod octal {
    use super::*;

    pub fn serialize<S: Serializer>(mode: &Option<u32>, serializer: S) -> Result<S::Ok, S::Error> {
        mode.map(|mode| format!("{mode:04o}")).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<u32>, D::Error> {
        let mode = u32::from_str_radix(&String::deserialize(deserializer)?, 8);
        mode.map(Some).map_err(|_| D::Error::custom("write a mode in octal, such as \"0660\""))
    }
}

/// [`DirectoryLeases`] by its name.
mod lease_rule {
    use super::*;

    pub fn is_default(rule: &DirectoryLeases) -> bool {
        *rule == DirectoryLeases::default()
    }

    pub fn serialize<S: Serializer>(
        rule: &DirectoryLeases,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(rule.name())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<DirectoryLeases, D::Error> {
        DirectoryLeases::from_name(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("write \"auto\", \"always\" or \"never\""))
    }
}

/// Bytes as hexadecimal digits.
mod hex_bytes {
    use super::*;

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer
            .serialize_str(&bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        let byte = |digits: &[u8]| {
            let digits =
                std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
            (digits.len() == 2).then(|| u8::from_str_radix(digits, 16).ok())?
        };
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
        bytes.ok_or_else(|| D::Error::custom("keys are written as pairs of hexadecimal digits"))
    }
}

/// Bytes of a password's hash as hexadecimal digits.
mod hex {
    use super::*;

    pub fn serialize<S: Serializer>(hash: &[u8; 16], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:032x}", u128::from_be_bytes(*hash)))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 16], D::Error> {
        let text = String::deserialize(deserializer)?;
        let digits = text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = digits.then(|| u128::from_str_radix(&text, 16).ok()).flatten();
        number
            .map(u128::to_be_bytes)
            .ok_or_else(|| D::Error::custom("a password's hash has 32 hexadecimal digits"))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::Command;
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
        cluster.apply(Command::PutUser { settings, replace: false });
        let settings = ShareSettings {
            name: "plans".to_owned(),
            comment: "two\nlines".to_owned(),
            file_mode: Some(0o660),
            directory_leases: DirectoryLeases::Never,
            ..ShareSettings::default()
        };
        cluster.apply(Command::PutShare { settings, replace: false });
        SettingsFile::from_state(&cluster.state(), 7).unwrap().to_text().unwrap()
    }

    #[test]
    fn an_exported_file_can_be_read_again() {
        let text = example();
        let read = SettingsFile::parse(&text).unwrap();
        assert_eq!(read.to_text().unwrap(), text);
        let user = read.users[0].settings().unwrap();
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
                 directory_leases",
                "",
            ),
            ("log.proto", "UserSettings", "name nt_hash disabled sid groups kerberos_keys", ""),
            ("snapshot.proto", "Share", "settings access audit", "id"),
            ("snapshot.proto", "User", "settings member_of", "rid"),
            ("snapshot.proto", "Group", "name sid", "rid"),
            (
                "log.proto",
                "DomainSettings",
                "realm keytab maps_names ntlm administrators short_name",
                "",
            ),
            (
                "snapshot.proto",
                "ClusterInfo",
                "cluster_id name encrypt_data accept_unencrypted audit domain",
                "server_guid timers unfit_volumes version volume_marks access_changed coherence_records \
                 exempt_volumes",
            ),
            (
                "snapshot.proto",
                "Snapshot",
                "cluster shares users groups addresses",
                "format time counters nodes sessions files intents duties waits windows carriers removed_nodes \
                 delegations domain_users authenticators authenticators_forgotten_before",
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
