//! Starts `holdfast backup run` on the host that serves a volume, whenever a copy is due.
//!
//! The copy is a process of its own, so that the mount helper can end it when the volume moves.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::CommandResult;

use crate::backup;
use crate::state_directory::StateDirectory;
use crate::volume_job::served_epoch;

/// The pause after an attempt that may have left no record.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct BackupScheduler {
    volumes: BTreeMap<u64, VolumeSchedule>,
}

#[derive(Default)]
struct VolumeSchedule {
    running: Option<JoinHandle<CommandResult>>,
    /// The grant under which the volume was last examined for settings of which no host has a record.
    examined_epoch: Option<u64>,
    /// On the boot clock.
    paused_until: Duration,
}

impl BackupScheduler {
    /// Adopts the records of other hosts, so that a new owner continues the schedule, and starts the copies that are due.
    pub fn poll(
        &mut self,
        config_file: &Path,
        config: &NodeConfig,
        state: &StateDirectory,
        status: &pb::StatusReply,
    ) -> CommandResult {
        status.latest_backups().try_for_each(|record| state.record_backup(record))?;
        // A copy that has just ended has written its record before.
        self.volumes.values_mut().try_for_each(VolumeSchedule::collect)?;
        let records = state.backups();
        for (id, path) in &config.volumes {
            let schedule = self.volumes.entry(id.0).or_default();
            let Some(epoch) = served_epoch(config, status, id.0)
                .filter(|_| !status.nodes.is_empty() && is_elected(status, id.0))
            else {
                continue;
            };
            let record =
                records.iter().find(|record| record.volume == id.0 && record.is_scheduled());
            let is_wanted = match record {
                Some(record) => record.is_due(HostClock.wall()),
                None => schedule.examined_epoch != Some(epoch),
            };
            if is_wanted && schedule.running.is_none() && HostClock.boot() >= schedule.paused_until
            {
                schedule.examined_epoch = Some(epoch);
                // After an update of the package, this is still the program of the service.
                let mut command = Command::new("/proc/self/exe");
                command
                    .args(["backup", "run", "--volume", &id.0.to_string(), "--config"])
                    .arg(config_file);
                command.arg("--state-directory").arg(state.path());
                let path = path.clone();
                let is_scheduled = record.is_some();
                let work = move || copy(&path, is_scheduled, command);
                schedule.running =
                    Some(thread::Builder::new().name("backup".to_owned()).spawn(work)?);
            }
        }
        Ok(())
    }
}

impl VolumeSchedule {
    fn collect(&mut self) -> CommandResult {
        let Some(finished) = self.running.take_if(|thread| thread.is_finished()) else {
            return Ok(());
        };
        let result = finished.join().unwrap_or_else(|_| Err(anyhow!("a backup has panicked")));
        result.inspect_err(|_| self.paused_until = HostClock.boot() + PAUSE_AFTER_FAILURE)
    }
}

/// Runs in a thread, because the volume's storage may hang. A schedule whose settings are gone fails, and so is reported.
fn copy(volume: &Path, is_scheduled: bool, mut command: Command) -> CommandResult {
    if (is_scheduled || backup::is_configured(volume)) && !command.status()?.success() {
        bail!("the backup of {} has not made a copy", volume.display());
    }
    Ok(())
}

/// Several hosts serve a volume that does not move. The one with the lowest number whose service runs makes its copies.
fn is_elected(status: &pb::StatusReply, volume: u64) -> bool {
    let precedes = |node: &pb::Node| {
        node.id < status.node && node.running_maintenance().is_some() && node.serves == Some(true)
    };
    status.moving_volumes.iter().any(|moving| moving.volume == volume)
        || !status.nodes.iter().any(precedes)
}
