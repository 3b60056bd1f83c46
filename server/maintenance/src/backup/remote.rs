//! Runs commands at the other site through ssh.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::bail;
use holdfast_system::program::{Program, RunningProgram};

const DESTINATION_LENGTH_MAX: usize = 300;
/// A host that has vanished is given up after a minute.
const TIMEOUT_OPTIONS: [&str; 3] =
    ["-oConnectTimeout=20", "-oServerAliveInterval=15", "-oServerAliveCountMax=4"];

/// Accepts `USER@HOST` and `ssh://USER@HOST:PORT`, and nothing that ssh or a shell could take for more.
pub fn parse_destination(text: &str) -> anyhow::Result<String> {
    let plain = text.strip_prefix("ssh://").unwrap_or(text);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "@.-_:[]".contains(c);
    let starts_well = plain.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[');
    if !starts_well || !plain.chars().all(is_allowed) || text.len() > DESTINATION_LENGTH_MAX {
        bail!("write USER@HOST, or ssh://USER@HOST:PORT");
    }
    Ok(text.to_owned())
}

pub struct RemoteHost {
    destination: String,
    options: Vec<String>,
    /// The directory against which ssh resolves the names in `options`.
    directory: PathBuf,
}

impl RemoteHost {
    /// With the keys and the configuration of the user who runs the command.
    pub fn for_administrator(destination: &str) -> RemoteHost {
        RemoteHost {
            destination: destination.to_owned(),
            options: Vec::new(),
            directory: "/".into(),
        }
    }

    /// With the files `key` and `known_hosts` of `directory` alone, so that every owner of the volume connects alike. Relative names
    /// keep ssh from expanding characters of the directory's path.
    pub fn for_cluster(
        destination: &str,
        directory: &Path,
        key: &str,
        known_hosts: &str,
    ) -> RemoteHost {
        let settings = [
            "BatchMode=yes",
            "IdentitiesOnly=yes",
            "IdentityAgent=none",
            "StrictHostKeyChecking=yes",
            "UpdateHostKeys=no",
            "LogLevel=ERROR",
            "GlobalKnownHostsFile=/dev/null",
            &format!("UserKnownHostsFile=./{known_hosts}"),
            &format!("IdentityFile=./{key}"),
        ];
        let mut options = vec!["-F".to_owned(), "none".to_owned()];
        options.extend(settings.map(|setting| format!("-o{setting}")));
        RemoteHost { destination: destination.to_owned(), options, directory: directory.to_owned() }
    }

    /// Has ssh record the key of a host that it does not know.
    pub fn trusting_new_key(mut self) -> RemoteHost {
        // The first value of an option counts.
        self.options.insert(0, "-oStrictHostKeyChecking=accept-new".to_owned());
        self
    }

    /// A shell at the other site reads `line`, unless the key has a forced command.
    pub fn start(&self, line: &str, input: Stdio, output: Stdio) -> anyhow::Result<RunningProgram> {
        let ssh = Program::confined("ssh", "openssh-client", &[])?
            .args(&self.options)
            .args(TIMEOUT_OPTIONS)
            .args(["-T", "--", &self.destination, line]);
        Ok(ssh.current_dir(&self.directory).spawn(&self.destination, input, output)?)
    }

    /// Returns the output of a command.
    pub fn call(&self, line: &str, input: &[u8]) -> anyhow::Result<Vec<u8>> {
        Ok(self.start(line, Stdio::piped(), Stdio::piped())?.exchange(input)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_is_no_option_and_no_command() {
        for text in ["root@backup.example.org", "ssh://root@[2001:db8::1]:2222", "192.0.2.20"] {
            assert!(parse_destination(text).is_ok(), "{text}");
        }
        for text in ["", "-oProxyCommand=x", "ssh://-x", "a b", "a;b", "a/b", "$(x)", "a\nb"] {
            assert!(parse_destination(text).is_err(), "{text}");
        }
    }
}
