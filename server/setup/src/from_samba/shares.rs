//! Converts one section of `smb.conf` to a `[[share]]`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::ensure;
use holdfast_admin::check_share_name;
use holdfast_cluster::command::SharePolicy;
use holdfast_cluster::state::limits;
use holdfast_proto::types::{FoldedName, VolumeId};

use super::accounts::SambaAccounts;
use super::converter::{ConvertedShare, ShareConverter};
use super::networks::{self, HostList, HostRules};
use super::parameters::{ParameterStatus, key_of, parse_boolean};
use super::paths::ShareDirectory;
use super::rights::EVERYONE;
use super::smb_conf::{ConfSection, SambaConfig, split_list};

/// VFS modules whose work Holdfast does anyway, or which only tune Samba.
const BUILT_IN_MODULES: [&str; 7] =
    ["streams_xattr", "fruit", "catia", "io_uring", "aio_pthread", "readahead", "btrfs"];
/// VFS modules that restrict nobody.
const OPTIONAL_MODULES: [&str; 7] = [
    "shadow_copy2",
    "snapper",
    "ceph_snapshots",
    "streams_depot",
    "fileid",
    "dirsort",
    "crossrename",
];

/// Fails with the reason if the section cannot be a share.
pub fn convert(
    config: &SambaConfig,
    section: &ConfSection,
    accounts: Option<&SambaAccounts>,
    volumes: &BTreeMap<VolumeId, PathBuf>,
) -> anyhow::Result<ConvertedShare> {
    let mut converter = ShareConverter {
        config,
        section,
        accounts,
        denied: Vec::new(),
        result: ConvertedShare::default(),
    };
    let is_for_printers = converter.value("printable") == "yes"
        || matches!(&*key_of(&section.name), "printers" | "print$");
    ensure!(!is_for_printers, "Holdfast serves no printers");
    check_share_name(&section.name)?;
    converter.set("name", section.name.as_str());
    let directory = converter.convert_path(volumes)?;
    converter.convert_options();
    converter.convert_min_protocol();
    converter.convert_names();
    converter.convert_modules();
    converter.check_unused_acl(&directory);
    converter.convert_dfs_links(&directory);
    converter.convert_networks();
    converter.convert_rights();
    converter.close_if_restricted();
    Ok(converter.result)
}

impl ShareConverter<'_> {
    fn convert_options(&mut self) {
        if !self.value("comment").is_empty() {
            self.set("comment", self.value("comment"));
        }
        let encryption = key_of(self.value("server smb encrypt"));
        let global_encryption = key_of(
            self.config.value(&self.config.global, "server smb encrypt").unwrap_or_default(),
        );
        // The value "desired" is the default of a cluster.
        let encrypts = |value: &str| {
            matches!(value, "required" | "mandatory" | "force" | "forced" | "enforced")
        };
        for (key, value, differs_from_default) in [
            ("encrypt", true, encrypts(&encryption) || encrypts(&global_encryption)),
            // For [homes], Samba then lists the user's own name instead.
            ("unlisted", true, self.value("browseable") == "no" && !self.is_homes()),
            ("hide_unreadable", true, self.value("hide unreadable") == "yes"),
            ("delete_forbidden_names", true, self.value("delete veto files") == "yes"),
            ("follow_links", false, self.value("follow symlinks") == "no"),
        ] {
            if differs_from_default {
                self.set(key, value);
            }
        }
        self.set("strict_permissions", true);
        self.set("unix_owners", true);
        let mode = |parameter, default| {
            u32::from_str_radix(self.value(parameter), 8).unwrap_or(default) & 0o777
        };
        let file_mode = mode("create mask", 0o744) & 0o666 | mode("force create mode", 0) | 0o600;
        let directory_mode =
            mode("directory mask", 0o755) | mode("force directory mode", 0) | 0o700;
        self.set("file_mode", format!("{file_mode:04o}"));
        self.set("directory_mode", format!("{directory_mode:04o}"));
    }

    fn convert_min_protocol(&mut self) {
        let protocol = self.config.value(&self.config.global, "server min protocol");
        let dialect = match &*key_of(protocol.unwrap_or_default()) {
            "smb2" | "smb2_10" => "2.1",
            "smb2_22" | "smb2_24" | "smb3_00" => "3.0",
            "smb3_02" => "3.0.2",
            "smb3" | "smb3_10" | "smb3_11" => "3.1.1",
            _ => return,
        };
        self.set("min_dialect", dialect);
    }

    fn convert_names(&mut self) {
        let mut hidden =
            Vec::from_iter((self.value("hide dot files") != "no").then(|| ".*".to_owned()));
        self.add_patterns(&mut hidden, "hide files", &['/'], ParameterStatus::Unsupported);
        self.set_list("hidden_names", hidden);
        let mut forbidden = Vec::new();
        self.add_patterns(&mut forbidden, "veto files", &['/'], ParameterStatus::Restricts);
        self.set_list("forbidden_names", forbidden);
    }

    fn add_patterns(
        &mut self,
        patterns: &mut Vec<String>,
        parameter: &str,
        separators: &[char],
        if_left_out: fn(String) -> ParameterStatus,
    ) {
        let mut left_out = Vec::new();
        for pattern in self.value(parameter).split(separators).filter(|pattern| !pattern.is_empty())
        {
            // `..` introduces a pattern for one user or group.
            let is_valid =
                SharePolicy::is_valid_pattern(pattern) && pattern != ".." && !pattern.contains('%');
            if is_valid && patterns.len() < limits::POLICY_ENTRIES {
                patterns.push(pattern.to_owned())
            } else {
                left_out.push(pattern)
            }
        }
        if let Some(first) = left_out.first() {
            let reason = format!(
                "patterns left out: {}, the first is {first}; a list has at most {} plain names with * and ?",
                left_out.len(),
                limits::POLICY_ENTRIES
            );
            self.report(parameter, if_left_out(reason));
        }
    }

    fn convert_modules(&mut self) {
        let mut modules = split_list(self.value("vfs objects"));
        let mut take = |names: &[&str]| {
            modules.extract_if(.., |module| names.contains(&module.as_str())).collect::<Vec<_>>()
        };
        if !take(&["recycle"]).is_empty() {
            // Samba keeps deleted files for ever.
            self.set("recycle_days", limits::RECYCLE_DAYS);
            let mut excluded = Vec::new();
            for parameter in ["recycle:exclude", "recycle:exclude_dir"] {
                self.add_patterns(
                    &mut excluded,
                    parameter,
                    &[',', ';', ' ', '\t'],
                    ParameterStatus::Unsupported,
                );
            }
            self.set_list("recycle_exclude", excluded);
        }
        if !take(&["audit", "extd_audit", "full_audit"]).is_empty() {
            self.set("audit", vec!["refusals", "opens", "changes", "deletions"]);
        }
        if !take(&["acl_xattr"]).is_empty() {
            self.set("acl_xattr_rules", true);
            if parse_boolean(self.value("acl_xattr:ignore system acls")) == Some(true) {
                self.set("keep_acls_after_chmod", true);
            }
        }
        take(&BUILT_IN_MODULES);
        for module in take(&OPTIONAL_MODULES) {
            self.report(
                "vfs objects",
                ParameterStatus::unsupported(format!("{module} is left out")),
            );
        }
        for module in modules {
            self.report(
                "vfs objects",
                ParameterStatus::restricts(format!("there is no module {module}; if it kept users out, restrict them with deny or `holdfast acl set`")),
            );
        }
    }

    /// Without `acl_xattr`, Samba ignores the ACLs that the module has stored earlier or for another share. Holdfast does not.
    fn check_unused_acl(&mut self, directory: &ShareDirectory) {
        let (ShareDirectory::Common(path) | ShareDirectory::ParentOfHomes(path)) = directory;
        let has_acl = rustix::fs::getxattr(path, "security.NTACL", &mut [0_u8; 0]).is_ok();
        if has_acl && !self.uses_acl_xattr() {
            self.close(format!(
                "{path:?} has an ACL, which Samba ignored without acl_xattr, but which overrides the mode here; \
                 check it and those beneath it with `holdfast acl show`"
            ));
        }
    }

    /// Samba checks the global lists when a client connects, and those of the share afterwards.
    fn convert_networks(&mut self) {
        let rules = [&self.config.global, self.section].map(|section| HostRules {
            allow: self.host_list(section, "hosts allow"),
            deny: self.host_list(section, "hosts deny"),
        });
        let (key, networks) = networks::convert(&rules);
        self.set_list(key, networks.iter().map(ToString::to_string).collect());
    }

    fn host_list(&mut self, section: &ConfSection, parameter: &str) -> HostList {
        let value = self.config.value(section, parameter).unwrap_or_default();
        let list = HostList::parse(value);
        if !list.unsupported.is_empty() {
            let reason = format!("write these as networks: {}", list.unsupported.join(" "));
            let may_deny = parameter == "hosts deny" || key_of(value).contains("except");
            self.report_in(
                section,
                parameter,
                if may_deny {
                    ParameterStatus::Restricts(reason)
                } else {
                    ParameterStatus::Unsupported(reason)
                },
            );
        }
        list
    }

    fn close_if_restricted(&mut self) {
        let parameters = &self.config.parameters;
        // An include that was not read can have sections for any share.
        let statuses = self
            .section
            .effective
            .values()
            .chain(&self.config.unread_include)
            .filter(|index| {
                self.uses_acl_xattr() || !parameters[**index].key.starts_with("acl_xattr:")
            })
            .map(|index| (*index, &parameters[*index].status));
        let statuses =
            statuses.chain(self.result.findings.iter().map(|(index, status)| (*index, status)));
        let mut reasons: Vec<String> = statuses
            .filter_map(|(index, status)| match status {
                ParameterStatus::Restricts(reason) => {
                    Some(format!("{}: {reason}", parameters[index].text))
                }
                _ => None,
            })
            .collect();
        reasons.dedup();
        reasons.extend(self.accounts.and_then(|accounts| accounts.pam.unsupported.clone()));
        if self.value("available") == "no" || self.value("-valid") == "no" {
            reasons.push("it is switched off in Samba".to_owned());
        }
        if self.accounts.is_some_and(|accounts| {
            accounts.shares_with_permissions.contains(&FoldedName::new(&self.section.name))
        }) {
            reasons.push("Samba's database has further permissions for it: compare them with `sharesec --view-all`".to_owned());
        }
        self.result.closed_because.extend(reasons);
        let mut denied = std::mem::take(&mut self.denied);
        if !self.result.closed_because.is_empty() {
            denied.push(EVERYONE.to_owned());
        }
        self.set_list("deny", denied);
    }
}
