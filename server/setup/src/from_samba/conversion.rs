//! The result of a conversion: the settings file, and the report on every parameter.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::ensure;
use holdfast_proto::types::{Sid, VolumeId};
use serde_json::{Value, json};

use super::accounts::SambaAccounts;
use super::converter::ConvertedShare;
use super::parameters::ParameterStatus;
use super::shares::{self};
use super::smb_conf::{ConfParameter, SambaConfig};
use super::{usershares, warnings};

pub struct SambaConversion {
    config: SambaConfig,
    accounts: SambaAccounts,
    /// In the order of the sections. An error is the reason why one is left out.
    shares: Vec<anyhow::Result<ConvertedShare>>,
    warnings: Vec<String>,
}

impl SambaConversion {
    /// Fails if no section becomes a share: `holdfast apply --delete` would remove every share of the cluster.
    pub fn new(
        mut config: SambaConfig,
        accounts: Option<SambaAccounts>,
        volumes: &BTreeMap<VolumeId, PathBuf>,
    ) -> anyhow::Result<SambaConversion> {
        let shares: Vec<_> = config
            .shares
            .iter()
            .map(|section| shares::convert(&config, section, accounts.as_ref(), volumes))
            .collect();
        let converted: Vec<_> = config
            .shares
            .iter()
            .zip(&shares)
            .filter(|(_, share)| share.is_ok())
            .map(|(section, _)| section)
            .collect();
        let usershares = usershares::warning(|name| config.value(&config.global, name));
        ensure!(
            !converted.is_empty(),
            "no section can become a share, so nothing was written:\n  {}",
            [share_notes(&config, &shares), Vec::from_iter(usershares)].concat().join("\n  ")
        );
        let mut warnings = warnings::differing_defaults(&config, &converted);
        warnings.extend(accounts.is_none().then_some(UNCHECKED_NAMES));
        let warnings = warnings.into_iter().map(str::to_owned).chain(usershares).collect();
        let in_effect: BTreeSet<usize> = converted
            .into_iter()
            .chain([&config.global])
            .flat_map(|section| section.effective.values().copied())
            .collect();
        for (index, parameter) in config.parameters.iter_mut().enumerate() {
            if in_effect.contains(&index) || matches!(&*parameter.key, "include" | "copy") {
                continue;
            }
            if parameter.share.is_some_and(|share| shares[share].is_err()) {
                parameter.status = ParameterStatus::unsupported("its section is left out");
            } else if !matches!(parameter.status, ParameterStatus::Needless(_)) {
                parameter.status = ParameterStatus::needless("a later line overrides it");
            }
        }
        let mut findings: BTreeMap<usize, BTreeSet<&str>> = BTreeMap::new();
        for (index, status) in shares.iter().flatten().flat_map(|share| &share.findings) {
            findings.entry(*index).or_default().insert(describe(status).1);
        }
        for (index, reasons) in findings {
            config.parameters[index].status = ParameterStatus::unsupported(format!(
                "only in part: {}",
                Vec::from_iter(reasons).join("; ")
            ));
        }
        Ok(SambaConversion { config, accounts: accounts.unwrap_or_default(), shares, warnings })
    }

    pub fn settings_file(&self) -> String {
        let mut text = "# Converted from Samba, for `holdfast apply`.\n".to_owned();
        if !self.accounts.users.is_empty() {
            text += "# SECRET: whoever has this file can log on as any of these users.\n";
        }
        text += "\nformat = 1\n\n";
        for share in self.shares.iter().flatten() {
            if !share.closed_because.is_empty() {
                text +=
                    "# CLOSED. Remove \"Everyone\" from `deny` once you have dealt with this:\n";
            }
            text.extend(
                share.closed_because.iter().map(|reason| format!("#   {}\n", printable(reason))),
            );
            text += &section("share", &share.keys);
        }
        for group in self.accounts.groups.values().filter(|group| group.is_in_cluster) {
            text += &section(
                "group",
                &[
                    ("name", group.unix_name.as_str().into()),
                    ("sid", group.sid.to_string().into()),
                    ("members", Vec::from_iter(group.members.clone()).into()),
                ],
            );
        }
        for user in self.accounts.users.values() {
            text += &section(
                "user",
                &[
                    ("name", user.name.as_str().into()),
                    ("password_hash", format!("{:032x}", u128::from_be_bytes(user.nt_hash)).into()),
                    ("disabled", user.disabled.into()),
                    ("sid", user.sid.to_string().into()),
                    ("groups", Vec::from_iter(user.extra_sids.iter().map(Sid::to_string)).into()),
                ],
            );
        }
        text + "[end]\n"
    }

    /// A line for each parameter, followed by what needs attention.
    pub fn report(&self) -> String {
        let mut lines = Vec::new();
        for parameters in self.config.parameters.chunk_by(|one, next| one.share == next.share) {
            lines.push(format!("[{}]", self.section_name(&parameters[0])));
            for parameter in parameters {
                let (status, reason) = describe(&parameter.status);
                let place = parameter.place.rsplit('/').next().unwrap_or_default();
                let reason =
                    if reason.is_empty() { String::new() } else { format!("  ({reason})") };
                lines.push(format!("  {status:<13}  {place:<12}  {}{reason}", parameter.text));
            }
            lines.push(String::new());
        }
        lines.extend(self.warnings.iter().map(|warning| format!("Warning: {warning}")));
        lines.push(String::new());
        lines.extend(share_notes(&self.config, &self.shares));
        if self.shares.iter().flatten().any(|share| !share.closed_because.is_empty()) {
            lines.push(HOW_TO_OPEN.to_owned());
        }
        lines.extend(self.accounts.notes.iter().cloned());
        let count = |status| {
            self.config
                .parameters
                .iter()
                .filter(|parameter| describe(&parameter.status).0 == status)
                .count()
        };
        let counts =
            [TAKEN_OVER, NEEDLESS, UNSUPPORTED].map(|status| format!("{} {status}", count(status)));
        lines.push(format!(
            "Parameters: {}. Shares: {}. Users: {}.",
            counts.join(", "),
            self.shares.iter().flatten().count(),
            self.accounts.users.len()
        ));
        lines.iter().map(|line| printable(line) + "\n").collect()
    }

    pub fn report_json(&self) -> Value {
        let parameters = self.config.parameters.iter().map(|parameter| {
            let (status, reason) = describe(&parameter.status);
            let section = self.section_name(parameter);
            json!({ "section": section, "place": parameter.place, "text": parameter.text, "status": status, "reason": reason })
        });
        let shares = self.config.shares.iter().zip(&self.shares).map(|(section, share)| {
            let values: Value = section
                .effective
                .iter()
                .map(|(key, index)| (key, self.config.parameters[*index].value.as_str()))
                .collect();
            json!({
                "name": section.name,
                "values": values,
                "left_out_because": share.as_ref().err().map(ToString::to_string),
                "closed_because": share.as_ref().map_or(&[][..], |share| &share.closed_because),
            })
        });
        json!({ "parameters": Value::from_iter(parameters), "shares": Value::from_iter(shares), "accounts": self.accounts.notes, "warnings": self.warnings })
    }

    fn section_name(&self, parameter: &ConfParameter) -> &str {
        parameter.share.map_or("global", |share| &self.config.shares[share].name)
    }
}

const UNCHECKED_NAMES: &str = "With --without-users, neither share permissions nor the names in lists of users were checked. \
    Compare with `sharesec --view-all`, look for netgroups, and remove groups that smb.conf names without @.";
const HOW_TO_OPEN: &str = "To open a closed share, deal with each of its reasons, then remove \"Everyone\" from its `deny` in the settings file.";

/// A line for each section that is left out, and for each reason why a share is closed.
fn share_notes(config: &SambaConfig, shares: &[anyhow::Result<ConvertedShare>]) -> Vec<String> {
    let mut lines = Vec::new();
    for (section, share) in config.shares.iter().zip(shares) {
        let name = &section.name;
        match share {
            Ok(share) => lines.extend(
                share
                    .closed_because
                    .iter()
                    .map(|reason| format!("[{name}] is CLOSED to every user: {reason}")),
            ),
            Err(reason) => lines.push(format!("[{name}] is left out: {reason}")),
        }
    }
    lines.iter().map(|line| printable(line)).collect()
}

const TAKEN_OVER: &str = "taken over";
const NEEDLESS: &str = "needless";
const UNSUPPORTED: &str = "not supported";

/// The status and its reason.
fn describe(status: &ParameterStatus) -> (&'static str, &str) {
    match status {
        ParameterStatus::TakenOver => (TAKEN_OVER, ""),
        ParameterStatus::Needless(reason) => (NEEDLESS, reason),
        ParameterStatus::Unsupported(reason) | ParameterStatus::Restricts(reason) => {
            (UNSUPPORTED, reason)
        }
    }
}

fn section(name: &str, keys: &[(&str, toml::Value)]) -> String {
    let keys: String = keys.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    format!("[[{name}]]\n{keys}\n")
}

/// Control characters would end a comment, or command a terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
