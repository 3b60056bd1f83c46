//! Where copies are kept, as administrators write it.

use std::fmt;

use anyhow::bail;
use holdfast_system::input::acts_on_display;
use serde::{Deserialize, Serialize};

use super::ssh::parse_destination;

const LENGTH_MAX: usize = 1000;
/// restic's `rclone:` is left out, because its addresses can contain secrets and commands.
const RESTIC_PREFIXES: [&str; 8] = ["/", "s3:", "sftp:", "rest:", "b2:", "azure:", "gs:", "swift:"];

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum TargetAddress {
    /// A host that receives streams of btrfs, as ssh names it.
    Site(String),
    /// A repository, as restic names it.
    Restic(String),
}

impl TargetAddress {
    /// An address reaches logs, the status and the arguments of programs, so it must not contain a password.
    pub fn parse(text: &str) -> anyhow::Result<TargetAddress> {
        if !RESTIC_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) {
            return parse_destination(text).map(TargetAddress::Site).map_err(|error| {
                anyhow::anyhow!(
                    "{error}, or for restic /DIRECTORY, s3:URL/BUCKET, sftp:USER@HOST:/DIRECTORY or rest:URL"
                )
            });
        }
        if text.len() > LENGTH_MAX || text.chars().any(acts_on_display) {
            bail!("the address has control characters, or more than {LENGTH_MAX} bytes");
        }
        let address = TargetAddress::Restic(text.to_owned());
        if address.sftp_destination()?.is_none() && !text.starts_with('/') && text.contains('@') {
            bail!(
                "the address has a user or password. Put them into the file of --credentials, such as RESTIC_REST_USERNAME \
                 and RESTIC_REST_PASSWORD"
            );
        }
        Ok(address)
    }

    pub fn as_str(&self) -> &str {
        let (TargetAddress::Site(text) | TargetAddress::Restic(text)) = self;
        text
    }

    /// The host of a repository that is reached by SFTP, as ssh names it.
    pub fn sftp_destination(&self) -> anyhow::Result<Option<String>> {
        let Some(rest) = self.as_str().strip_prefix("sftp:") else { return Ok(None) };
        let destination = match rest.strip_prefix("//") {
            Some(url) => url.split_once('/').map(|(host, _)| format!("ssh://{host}")),
            None => rest.split_once(':').map(|(host, _)| host.to_owned()),
        };
        let has_password = rest.rsplit_once('@').is_some_and(|(user, _)| user.contains(':'));
        match destination.filter(|host| !has_password && parse_destination(host).is_ok()) {
            Some(destination) => Ok(Some(destination)),
            None => bail!(
                "write sftp:USER@HOST:/DIRECTORY or sftp://USER@HOST:PORT//DIRECTORY, without a password"
            ),
        }
    }
}

impl fmt::Display for TargetAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl TryFrom<String> for TargetAddress {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<TargetAddress> {
        TargetAddress::parse(&text)
    }
}

impl From<TargetAddress> for String {
    fn from(address: TargetAddress) -> String {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_its_kind_and_its_host() {
        assert!(matches!(TargetAddress::parse("root@backup"), Ok(TargetAddress::Site(_))));
        for (text, destination) in [
            ("/mnt/usb disk@home", None),
            ("s3:https://s3.example.org/bucket", None),
            ("sftp:jane@nas:/backup", Some("jane@nas")),
            ("sftp://jane@[2001:db8::1]:22//backup", Some("ssh://jane@[2001:db8::1]:22")),
        ] {
            let address = TargetAddress::parse(text).unwrap();
            assert!(matches!(address, TargetAddress::Restic(_)), "{text}");
            assert_eq!(address.sftp_destination().unwrap().as_deref(), destination);
        }
    }

    #[test]
    fn an_address_has_no_password_and_no_command() {
        for text in [
            "rest:https://jane:secret@host/",
            "sftp://jane:secret@nas//backup",
            "sftp:jane:secret@nas:/backup",
            "sftp:-oProxyCommand=x:/backup",
            "sftp:nas",
            "rclone::sftp,ssh=x:",
            "relative/directory",
            "/a\nb",
        ] {
            let error = TargetAddress::parse(text).err().expect(text);
            assert!(!error.to_string().contains("secret"));
        }
    }
}
