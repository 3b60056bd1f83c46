//! Has the restores on each volume that this host serves tidied: interrupted ones ended, and expired files deleted.
//!
//! The tidying is a process of its own, so that the mount helper can end it when the volume moves.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::CommandResult;

use crate::restore::needs_tidying;
use crate::volume_job::served_epoch;

const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// The report travels with every contact between two nodes. The service's log has the whole text.
const FAILURE_CHARS_MAX: usize = 500;

#[derive(Default)]
pub(super) struct RestoreTidier {
    running: BTreeMap<u64, JoinHandle<CommandResult>>,
    /// On the boot clock, by volume.
    paused_until: BTreeMap<u64, Duration>,
    /// Why the latest tidying of each volume has failed, for the status.
    pub failures: BTreeMap<u64, String>,
}

impl RestoreTidier {
    pub fn poll(
        &mut self,
        config_file: &Path,
        config: &NodeConfig,
        status: &pb::StatusReply,
    ) -> CommandResult {
        for (id, thread) in self.running.extract_if(.., |_, thread| thread.is_finished()) {
            let Err(error) =
                thread.join().unwrap_or_else(|_| Err(anyhow!("a thread has panicked")))
            else {
                self.failures.remove(&id);
                continue;
            };
            self.paused_until.insert(id, HostClock.boot() + PAUSE_AFTER_FAILURE);
            self.failures.insert(id, error.to_string().chars().take(FAILURE_CHARS_MAX).collect());
        }
        // The next owner's result counts.
        self.failures.retain(|id, _| served_epoch(config, status, *id).is_some());
        // Only root restores.
        if status.nodes.is_empty() || !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        for (id, path) in &config.volumes {
            let is_paused =
                self.paused_until.get(&id.0).is_some_and(|until| HostClock.boot() < *until);
            if is_paused
                || self.running.contains_key(&id.0)
                || served_epoch(config, status, id.0).is_none()
            {
                continue;
            }
            // After an update of the package, this is still the program of the service.
            let mut command = Command::new("/proc/self/exe");
            command
                .args(["replaced", "tidy", "--volume", &id.0.to_string(), "--config"])
                .arg(config_file);
            let path = path.clone();
            let thread = thread::Builder::new()
                .name("restores".to_owned())
                .spawn(move || tidy(&path, command))?;
            self.running.insert(id.0, thread);
        }
        Ok(())
    }
}

/// Runs in a thread, because the volume's storage may hang.
fn tidy(volume: &Path, mut command: Command) -> CommandResult {
    // The command names a record that cannot be read, and tidies the others.
    if !needs_tidying(volume).unwrap_or(true) {
        return Ok(());
    }
    let output = command.stdout(Stdio::inherit()).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    eprint!("{errors}");
    match errors.split_once("holdfast: ") {
        _ if output.status.success() => Ok(()),
        Some((_, error)) => bail!("{}", error.trim_end().replace('\n', "; ")),
        None => bail!("`holdfast replaced tidy` has ended with {}", output.status),
    }
}
