//! The volume, node and records with which the commands on the owner work.

use clap::Args;
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::node_account::NodeAccount;
use holdfast_terminal::{CommandResult, block_on};

use super::gap::Gap;
use super::manifest::Manifest;
use crate::local_node::{MaintenanceArguments, connect, read_status};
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
        BackupContext::open(&self.host, self.volume)
    }
}

impl BackupContext<'_> {
    pub fn open(host: &MaintenanceArguments, volume: u64) -> anyhow::Result<BackupContext<'_>> {
        BackupContext::of(host.config.load()?, &host.state, volume)
    }

    pub fn of(
        config: NodeConfig,
        state: &StateDirectory,
        volume: u64,
    ) -> anyhow::Result<BackupContext<'_>> {
        let status = block_on(async { Ok(read_status(&config).await?) })?;
        let volume = ServedVolume::find(&config, &status, volume)?;
        state.create()?;
        Ok(BackupContext { config, status, volume, state })
    }

    pub fn node_account(&self) -> NodeAccount {
        NodeAccount::of(&DataDirectory::at(&self.config.data_directory))
    }

    /// The gaps of the last copy that this host has made, and when that was taken.
    pub fn recorded_gaps(&self) -> (u64, Vec<Gap>) {
        self.state.backup_gaps(self.volume.id)
    }

    pub fn record_gaps(&self, manifest: &Manifest) -> CommandResult {
        self.state.record_backup_gaps(self.volume.id, &(manifest.taken_micros, &manifest.gaps))
    }

    /// The newest record that this host or its node knows.
    pub fn latest_record(&self) -> pb::Backup {
        let volume = self.volume.id;
        let known = self.status.latest_backups().cloned().chain(self.state.backups());
        let latest = known.filter(|it| it.volume == volume).max_by_key(|it| it.updated_micros);
        latest.unwrap_or_default()
    }

    /// The record supersedes the latest one even if that host's clock was ahead.
    pub fn record(&self, record: pb::Backup) -> CommandResult {
        let attempted_micros = now_micros();
        let updated_micros =
            attempted_micros.max(self.latest_record().updated_micros.saturating_add(1));
        let volume = self.volume.id;
        let record = pb::Backup { volume, updated_micros, attempted_micros, ..record };
        self.state.record_backup(&record)?;
        // The service reports it, too, but only within seconds, and only if it runs.
        let report = pb::MaintenanceReport {
            backups: vec![record],
            is_without_service: true,
            ..Default::default()
        };
        if let Err(error) =
            block_on(async { Ok(connect(&self.config).await?.report_maintenance(report).await?) })
        {
            eprintln!("The node has not taken the result, so the status shows it later: {error}");
        }
        Ok(())
    }
}

pub fn now_micros() -> u64 {
    HostClock.wall().as_micros() as u64
}
