//! What an administrator says about a repository: credentials, a certificate authority, the rate and the retention.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_system::input::{SizeLimit, read_text_file};
use holdfast_system::size::parse_size;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::backup::copies::KEEP_DAYS_DEFAULT;

/// The variables with which restic logs on to a target. Others, such as `RESTIC_PASSWORD_COMMAND`, could run programs.
const VARIABLE_PREFIXES: [&str; 10] = [
    "AWS_",
    "B2_",
    "AZURE_",
    "GOOGLE_",
    "OS_",
    "ST_",
    "RESTIC_REST_",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];

#[derive(Args)]
#[command(next_help_heading = "Options for restic")]
pub struct AccessArguments {
    /// A file with lines such as AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…, or RESTIC_REST_USERNAME=… and
    /// RESTIC_REST_PASSWORD=…
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    /// The certificate authority of the target's HTTPS, if the system does not know it
    #[arg(long, value_name = "FILE")]
    ca_certificate: Option<PathBuf>,
}

#[derive(Args)]
#[command(next_help_heading = "Options for restic")]
pub struct ResticArguments {
    #[command(flatten)]
    access: AccessArguments,
    /// Keep the first copy of so many days that have one. All copies of the last three such days are kept [default: as before,
    /// or 30]
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u16).range(1..))]
    keep_days: Option<u16>,
    /// Send at most so many bytes a second, such as 5MB. 0 removes the limit [default: as before]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    limit_rate: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Access {
    pub variables: BTreeMap<String, String>,
    /// In PEM.
    pub ca_certificate: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ResticSettings {
    pub access: Access,
    pub keep_days: u16,
    /// In bytes a second. 0: none.
    pub rate_limit: u64,
    pub refuses_deletions: bool,
    /// Names the key of the cluster's password, because trying a key costs half a second.
    pub key_id: String,
}

impl Default for ResticSettings {
    fn default() -> ResticSettings {
        ResticSettings {
            access: Access::default(),
            keep_days: KEEP_DAYS_DEFAULT,
            rate_limit: 0,
            refuses_deletions: false,
            key_id: String::new(),
        }
    }
}

impl ResticSettings {
    pub fn describe_retention(&self) -> String {
        match self.refuses_deletions {
            true => "The target refuses deletions, so an attacker on the cluster cannot destroy older copies. The cluster deletes \
                     none: run `holdfast backup prune` on a trusted host."
                .to_owned(),
            false => format!(
                "The target does not refuse deletions, so an attacker on the cluster can destroy all copies: see \
                 docs/offsite-backup.md. Every copy is kept for at least two days, and the first one of each day for {} days.",
                self.keep_days
            ),
        }
    }
}

impl AccessArguments {
    pub fn apply_to(&self, mut access: Access) -> anyhow::Result<Access> {
        let read = |file: &PathBuf, limit| {
            read_text_file(file, limit).map_err(|error| anyhow!("{}: {error}", file.display()))
        };
        if let Some(file) = &self.credentials {
            let text = Zeroizing::new(read(file, SizeLimit::CONFIGURATION)?);
            access.variables =
                parse_credentials(&text).map_err(|error| anyhow!("{}: {error}", file.display()))?;
        }
        if let Some(file) = &self.ca_certificate {
            access.ca_certificate = Some(read(file, SizeLimit::PEM_FILE)?);
        }
        Ok(access)
    }
}

impl ResticArguments {
    pub fn is_any_given(&self) -> bool {
        let AccessArguments { credentials, ca_certificate } = &self.access;
        credentials.is_some()
            || ca_certificate.is_some()
            || self.keep_days.is_some()
            || self.limit_rate.is_some()
    }

    pub fn apply_to(&self, present: ResticSettings) -> anyhow::Result<ResticSettings> {
        Ok(ResticSettings {
            access: self.access.apply_to(present.access)?,
            keep_days: self.keep_days.unwrap_or(present.keep_days),
            rate_limit: self.limit_rate.unwrap_or(present.rate_limit),
            ..present
        })
    }
}

/// Reads the assignments of a shell script, or the profile `[default]` of AWS. An error never quotes the text, which is secret.
fn parse_credentials(text: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') || line == "[default]" {
            continue;
        }
        let Some((name, value)) = line.strip_prefix("export ").unwrap_or(line).split_once('=')
        else {
            bail!("line {number} is not NAME=VALUE");
        };
        let name = name.trim().to_ascii_uppercase();
        let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_word || !VARIABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            bail!(
                "the name in line {number} must begin with one of {}",
                VARIABLE_PREFIXES.join(", ")
            );
        }
        let value = value.trim();
        let unquoted =
            ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
        let value = unquoted.unwrap_or(value);
        if value.contains(char::is_control) || variables.insert(name, value.to_owned()).is_some() {
            bail!("line {number} repeats a name, or has a control character");
        }
    }
    if variables.is_empty() {
        bail!("there is no line NAME=VALUE");
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_people_keep_them() {
        for text in [
            "AWS_ACCESS_KEY_ID=a=b",
            "# the bucket\n\nexport AWS_ACCESS_KEY_ID=\"a=b\"  \n",
            "[default]\naws_access_key_id = 'a=b'\n",
        ] {
            let expected = BTreeMap::from([("AWS_ACCESS_KEY_ID".to_owned(), "a=b".to_owned())]);
            assert_eq!(parse_credentials(text).unwrap(), expected);
        }
    }

    #[test]
    fn a_refusal_quotes_no_secret() {
        for text in [
            "",
            "secret",
            "secret=",
            "LD_PRELOAD=secret",
            "RESTIC_PASSWORD_COMMAND=secret",
            "B2_A=secret\nB2_A=1",
            "B2_A=secret\0",
        ] {
            assert!(
                !parse_credentials(text).unwrap_err().to_string().to_lowercase().contains("secret"),
                "{text}"
            );
        }
    }
}
