//! Reaches a target through ssh, and keeps the keys for that.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, anyhow, bail};
use holdfast_system::files::write_atomically;
use holdfast_system::input::printable;
use holdfast_system::program::{Program, RunningProgram};
use holdfast_system::shell::shell_quote;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;

pub const KEY_FILE: &str = "key";
pub const KNOWN_HOSTS_FILE: &str = "known_hosts";
/// The key of a host that the administrator has yet to confirm.
const NEW_HOST_FILE: &str = "new_host";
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

#[derive(Clone)]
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

    /// With the key and the known hosts of `directory` alone, so that every owner of the volume connects alike. Relative names
    /// keep ssh from expanding characters of the directory's path.
    pub fn for_cluster(destination: &str, directory: &Path) -> RemoteHost {
        let settings = [
            "BatchMode=yes",
            "IdentitiesOnly=yes",
            "IdentityAgent=none",
            "StrictHostKeyChecking=yes",
            "UpdateHostKeys=no",
            "LogLevel=ERROR",
            "GlobalKnownHostsFile=/dev/null",
            &format!("UserKnownHostsFile=./{KNOWN_HOSTS_FILE}"),
            &format!("IdentityFile=./{KEY_FILE}"),
        ];
        let mut options = vec!["-F".to_owned(), "none".to_owned()];
        options.extend(settings.map(|setting| format!("-o{setting}")));
        RemoteHost { destination: destination.to_owned(), options, directory: directory.to_owned() }
    }

    /// Logs on with this key, and never with a password.
    pub fn with_key(mut self, key: &Path) -> RemoteHost {
        self.options.retain(|option| !option.starts_with("-oIdentityFile="));
        let options = ["-oIdentitiesOnly=yes", "-oPreferredAuthentications=publickey", "-i"];
        self.options.extend(options.map(str::to_owned));
        self.options.push(key.display().to_string());
        self
    }

    fn arguments(&self) -> impl Iterator<Item = &str> {
        self.options.iter().map(String::as_str).chain(TIMEOUT_OPTIONS)
    }

    /// A shell at the other site reads `line`, unless the key has a forced command.
    pub fn start(&self, line: &str, input: Stdio, output: Stdio) -> anyhow::Result<RunningProgram> {
        let ssh = Program::confined("ssh", "openssh-client", &[])?.args(self.arguments()).args([
            "-T",
            "--",
            &self.destination,
            line,
        ]);
        Ok(ssh.current_dir(&self.directory).spawn(&self.destination, input, output)?)
    }

    /// Returns the output of a command.
    pub fn call(&self, line: &str, input: &[u8]) -> anyhow::Result<Vec<u8>> {
        self.start(line, Stdio::piped(), Stdio::piped())?
            .exchange(input)
            .map_err(|error| self.explain(error))
    }

    /// Opens and closes a session of SFTP, because restic can end before it has passed ssh's complaint on.
    pub fn try_sftp(&self) -> CommandResult {
        let ssh = Program::confined("ssh", "openssh-client", &[])?.args(self.sftp_arguments());
        let session = ssh.current_dir(&self.directory).spawn(
            &self.destination,
            Stdio::null(),
            Stdio::null(),
        )?;
        session.finish().map_err(|error| self.explain(error))
    }

    fn sftp_arguments(&self) -> impl Iterator<Item = &str> {
        self.arguments().chain(["-s", "--", &self.destination, "sftp"])
    }

    /// ssh takes fifteen lines to say that a key has changed, and advises to edit a file.
    fn explain(&self, error: io::Error) -> anyhow::Error {
        if !error.to_string().contains("Host key verification failed") {
            return error.into();
        }
        anyhow!(
            "{}: the host's key is unknown or has changed. If the host was installed anew, confirm its key by `holdfast backup \
             set`, or for a restoration by logging on once with ssh. Otherwise another host poses as the target",
            self.destination
        )
    }

    /// The command by which restic reaches this host. ssh must end with restic, because it keeps the volume busy.
    pub fn sftp_command(&self) -> String {
        let directory = self.directory.to_string_lossy();
        let start = ["setpriv", "--pdeathsig", "KILL", "env", "--chdir", &directory, "ssh"];
        start
            .into_iter()
            .chain(self.sftp_arguments())
            .map(shell_quote)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// Creates the key `name` in `directory` if it is missing, and returns its public half in Base64.
pub fn public_key(directory: &Path, name: &str) -> anyhow::Result<String> {
    if !directory.join(name).exists() {
        ssh_keygen(directory, &["-q", "-t", "ed25519", "-N", "", "-C", "", "-f", name])?;
    }
    let public = ssh_keygen(directory, &["-y", "-f", name])?;
    Ok(public.split_whitespace().nth(1).context("ssh-keygen has printed no key")?.to_owned())
}

/// Shows the key of a host, and adds it to the known hosts of `directory` once the administrator has confirmed it.
pub fn learn_host_key(destination: &str, directory: &Path, is_confirmed: bool) -> CommandResult {
    let file = directory.join(NEW_HOST_FILE);
    write_atomically(&file, b"", 0o600)?;
    let mut host = RemoteHost::for_cluster(destination, directory);
    // The first value of an option counts.
    let learning = [
        "-oStrictHostKeyChecking=accept-new".to_owned(),
        format!("-oUserKnownHostsFile=./{NEW_HOST_FILE}"),
    ];
    host.options.splice(..0, learning.into_iter().chain(["-oPubkeyAuthentication=no".to_owned()]));
    // The logon fails, but the host has shown its key by then.
    let refusal = host.call("true", b"").err();
    let learned = fs::read_to_string(&file)?;
    let Some(name) = learned.split_whitespace().next() else {
        return Err(refusal.unwrap_or_else(|| anyhow!("{destination} has shown no key")));
    };
    let known = match fs::read_to_string(directory.join(KNOWN_HOSTS_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    if !known.lines().any(|line| line == learned.trim_end()) {
        let listing = ssh_keygen(directory, &["-l", "-f", NEW_HOST_FILE])?;
        let fingerprint = printable(listing.split_whitespace().nth(1).unwrap_or_default());
        let prompt = format!(
            "All files will be sent to the host with the key {fingerprint}. Compare that with `ssh-keygen -l -f \
             /etc/ssh/ssh_host_ed25519_key` there."
        );
        confirm(&prompt, is_confirmed)?;
    }
    // The present target stays known, because the new one may yet be refused.
    let others = known.lines().filter(|line| line.split_whitespace().next() != Some(name));
    let hosts: String = others.chain(learned.lines()).map(|line| format!("{line}\n")).collect();
    write_atomically(&directory.join(KNOWN_HOSTS_FILE), hosts.as_bytes(), 0o600)?;
    Ok(fs::remove_file(file)?)
}

fn ssh_keygen(directory: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    Ok(Program::system("ssh-keygen", "openssh-client", arguments)?.current_dir(directory).run()?)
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
