//! Runs restic for one repository. Secrets reach it through its environment, which only root can read.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_system::files::write_atomically;
use holdfast_system::input::printable;
use holdfast_system::program::{Finished, Program};
use holdfast_terminal::progress_poller::ProgressPoller;
use serde_json::Value;
use zeroize::Zeroizing;

use super::options::Access;
use crate::backup::address::TargetAddress;
use crate::backup::ssh::RemoteHost;
use crate::state_directory::StateDirectory;

const VERSION_MIN: (u32, u32) = (0, 17);
const WHERE_TO_GET: &str = "Debian 13 has restic 0.18. On other systems, put the program from \
    https://github.com/restic/restic/releases into /usr/local/bin, on each server";
/// In the state directory.
const CACHE_DIRECTORY: &str = "restic";
/// restic tries an unreachable target for 15 minutes, without a word to its caller.
const CONTACT_TIME_LIMIT: Duration = Duration::from_secs(60);
const QUOTED_CHARS_MAX: usize = 600;

/// The exit statuses of restic.
pub const SOURCE_UNREADABLE: i32 = 3;
pub const NO_REPOSITORY: i32 = 10;
pub const LOCKED: i32 = 11;

#[derive(Clone)]
pub struct Restic {
    pub address: TargetAddress,
    pub password: Zeroizing<String>,
    /// For every command.
    pub options: Vec<OsString>,
    /// How ssh reaches a repository by SFTP.
    pub sftp_host: Option<RemoteHost>,
    variables: BTreeMap<String, String>,
}

impl Restic {
    pub fn new(
        address: &TargetAddress,
        access: &Access,
        password: Zeroizing<String>,
        state: &StateDirectory,
    ) -> anyhow::Result<Restic> {
        check_version()?;
        state.create()?;
        let cache = std::path::absolute(state.path().join(CACHE_DIRECTORY))?;
        fs::create_dir_all(&cache)?;
        let mut options = vec!["--cache-dir".into(), cache.clone().into()];
        if let Some(certificate) = &access.ca_certificate {
            let file = cache.join(format!("ca-{:08x}.pem", crc32c::crc32c(certificate.as_bytes())));
            write_atomically(&file, certificate.as_bytes(), 0o600)?;
            options.extend(["--cacert".into(), file.into()]);
        }
        Ok(Restic {
            address: address.clone(),
            password,
            options,
            sftp_host: address.sftp_destination()?.map(|host| RemoteHost::for_administrator(&host)),
            variables: access.variables.clone(),
        })
    }

    /// The environment is that of the service, so that what works for the administrator works on the schedule.
    pub fn command(&self, arguments: &[&str]) -> anyhow::Result<Program> {
        let mut program = Program::confined("restic", "restic", arguments)?
            .keep_only_variables(&["PATH", "SSH_AUTH_SOCK"])
            .args(&self.options)
            .env("RESTIC_REPOSITORY", self.address.as_str())
            .env("RESTIC_PASSWORD", &*self.password)
            .env("RESTIC_PROGRESS_FPS", "0.2")
            // Each snapshot of btrfs has a new device number, which would make restic store every directory anew.
            .env("RESTIC_FEATURES", "device-id-for-hardlinks");
        for (name, value) in &self.variables {
            program = program.env(name, value);
        }
        Ok(program)
    }

    /// Runs a short command without a lock, and gives up if the target is away.
    pub fn contact(&self, arguments: &[&str]) -> anyhow::Result<Finished> {
        let mut program =
            self.command(arguments)?.arg("--no-lock").time_limit(Some(CONTACT_TIME_LIMIT));
        program.finish_in_time()?.map_err(|killed| {
            anyhow!("{} has not answered for a minute: {}", self.address, complaint(&killed))
        })
    }

    /// Returns the output of [`Restic::contact`].
    pub fn query(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.succeeded(self.contact(arguments)?)
    }

    /// Returns the standard output.
    pub fn succeeded(&self, finished: Finished) -> anyhow::Result<String> {
        let address = &self.address;
        match finished.status.code() {
            Some(0) => Ok(finished.stdout),
            Some(NO_REPOSITORY) => bail!(
                "there is no repository at {address}. If it is on a disk, mount that. If it is lost, `holdfast backup set` \
                 with the recovery key makes a new one"
            ),
            _ if is_wrong_password(&finished) => bail!(
                "the key does not open {address}. Use the recovery key of that repository, also for `holdfast backup set`"
            ),
            _ if finished.stderr.contains("no space left on device") => bail!(
                "restic: {}. Enlarge the disk that is full. `holdfast backup delete` makes room at the target",
                complaint(&finished)
            ),
            _ => {
                if finished.stderr.contains("unable to start the sftp session") {
                    self.sftp_host.iter().try_for_each(RemoteHost::try_sftp)?;
                }
                bail!("restic: {}", complaint(&finished))
            }
        }
    }
}

/// Runs a long command, and prints its progress. The result has the output without the lines of progress.
pub fn follow(mut program: Program, activity: &str) -> anyhow::Result<Finished> {
    let mut progress = ProgressPoller::without_limit();
    Ok(program.finish_filtering(|line| {
        let status = serde_json::from_str::<Value>(line)
            .ok()
            .filter(|message| message["message_type"] == "status");
        match status
            .as_ref()
            .and_then(|status| status["bytes_done"].as_u64().or(status["bytes_restored"].as_u64()))
        {
            Some(bytes) => progress.report_bytes(activity, bytes),
            None => progress.report(activity),
        }
        status.is_none()
    })?)
}

/// restic 0.17.0 has no exit status for that.
pub fn is_wrong_password(finished: &Finished) -> bool {
    !finished.status.success() && finished.stderr.contains("wrong password or no key found")
}

/// The end of what restic has complained of, on one line.
pub fn complaint(finished: &Finished) -> String {
    let unwrap = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(message) => message["message"]
            .as_str()
            .or(message["error"]["message"].as_str())
            .unwrap_or(line)
            .to_owned(),
        Err(_) => line.to_owned(),
    };
    let lines: Vec<String> = finished.stderr.lines().map(unwrap).collect();
    let text = printable(&lines.join(" ").split_whitespace().collect::<Vec<_>>().join(" "));
    match text.char_indices().nth_back(QUOTED_CHARS_MAX) {
        _ if text.is_empty() => finished.status.to_string(),
        Some((start, _)) => format!("…{}", &text[start..]),
        None => text,
    }
}

fn check_version() -> anyhow::Result<()> {
    let output = Program::confined("restic", "restic", &["version"]).and_then(Program::run);
    let output = output.map_err(|error| anyhow!("{error} {WHERE_TO_GET}"))?;
    let version = output.split_whitespace().nth(1).unwrap_or_default();
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    if numbers.next().flatten().zip(numbers.next().flatten()) < Some(VERSION_MIN) {
        bail!(
            "this host has restic {}, but 0.17 or later is needed. {WHERE_TO_GET}",
            printable(version)
        );
    }
    Ok(())
}
