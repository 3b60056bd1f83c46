//! The volume, node and records with which the commands on the owner work.

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::subvolumes;

use crate::local_node::{MaintenanceArguments, read_status};
use crate::state_directory::StateDirectory;
use crate::volume_job::ServedVolume;

#[derive(Args)]
pub struct BackupVolume {
    /// Number of the volume
    #[arg(long, value_name = "ID", default_value = "1", value_parser = parse_volume_id)]
    pub volume: u64,
    #[command(flatten)]
    pub host: MaintenanceArguments,
}

/// What the commands on the owner begin with.
pub struct BackupContext<'s> {
    pub config: NodeConfig,
    pub status: pb::StatusReply,
    pub volume: ServedVolume,
    pub state: &'s StateDirectory,
}

impl BackupVolume {
    pub fn open(&self) -> anyhow::Result<BackupContext<'_>> {
        let config = self.host.config.load()?;
        let status = block_on(async { Ok(read_status(&config).await?) })?;
        let volume = ServedVolume::find(&config, &status, self.volume)?;
        if !subvolumes::is_subvolume(&volume.root) {
            bail!(
                "{} is not the root of a btrfs or of one of its subvolumes. Use another backup program: see docs/backup.md",
                volume.root.display()
            );
        }
        self.host.state.create()?;
        Ok(BackupContext { config, status, volume, state: &self.host.state })
    }
}

impl BackupContext<'_> {
    /// The newest record that this host or its node knows.
    pub fn latest_record(&self) -> pb::Backup {
        let volume = self.volume.id;
        let known = self.status.latest_backups().cloned().chain(self.state.backups());
        let latest = known.filter(|it| it.volume == volume).max_by_key(|it| it.updated_micros);
        latest.unwrap_or_default()
    }

    /// The record supersedes the latest one even if that host's clock was ahead.
    pub fn record(&self, record: pb::Backup) -> CommandResult {
        let updated_micros = now_micros().max(self.latest_record().updated_micros + 1);
        self.state.record_backup(&pb::Backup { volume: self.volume.id, updated_micros, ..record })
    }
}

pub fn now_micros() -> u64 {
    HostClock.wall().as_micros() as u64
}
