//! `holdfast backup`: copies of a volume with btrfs at another site, by `btrfs send` through ssh.
//!
//! The sender keeps its settings and snapshots on the volume, so the next owner continues. docs/design/backup.md has the reasons.

mod archive;
mod authorization;
mod manifest;
mod receiver;
mod recovery_key;
mod remote;
mod restore;
mod sender;
mod settings;

use std::io;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::{Args, Subcommand};
use holdfast_admin::pb;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::subvolumes;

pub use self::settings::is_configured;
use crate::maintenance::{MaintenanceArguments, StateDirectory, read_status};
use crate::tree_copy::entry_names;
use crate::volume_job::{ServedVolume, run_until_terminated};

pub const LONG_ABOUT: &str = "Copy a volume to another site, and restore it from there.\n\n\
    The volume and the other site need btrfs. A copy has all shares of the volume with their ACLs and streams, and the cluster's \
    users and settings. After the first one, only changes are sent. The cluster's key cannot read, change or delete a copy. \
    Run these commands as root. See docs/offsite-backup.md.";

pub const EXAMPLES: &str = "On the host that serves the volume, then at the other site, then on the first host again:\n  \
    holdfast backup set root@backup.example.org --every 1h --recovery-key /root/recovery.key\n  \
    holdfast backup accept /srv/backup/files --key KEY\n  \
    holdfast backup run\n\n\
    On a new cluster, after the loss of the old one:\n  \
    holdfast backup restore root@backup.example.org /srv/backup/files --recovery-key /root/recovery.key\n\n\
    To save only users, shares and settings, on any storage:\n  \
    holdfast cluster export FILE";

#[derive(Subcommand)]
pub enum BackupCommand {
    /// Schedule copies of a volume, or change their target or interval
    Set(settings::SetBackupArguments),
    /// At the other site: let a cluster's key add copies to a directory
    Accept(authorization::AcceptBackupArguments),
    /// Make a copy now
    Run {
        /// Send everything, and not only the changes
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        volume: BackupVolume,
    },
    /// Make no more copies. Those at the other site stay
    Stop(BackupVolume),
    /// List the complete copies at the other site
    List(restore::BackupSource),
    /// Fill the empty volume of a new cluster from a copy
    #[command(long_about = restore::LONG_ABOUT)]
    Restore(restore::RestoreBackupArguments),
    /// Take one step of a copy, as the forced command of a cluster's key
    #[command(hide = true)]
    Receive {
        directory: PathBuf,
        #[arg(long)]
        keep_days: usize,
    },
}

#[derive(Args)]
pub struct BackupVolume {
    /// Number of the volume
    #[arg(long, value_name = "ID", default_value = "1", value_parser = parse_volume_id)]
    volume: u64,
    #[command(flatten)]
    host: MaintenanceArguments,
}

pub fn run(command: BackupCommand) -> CommandResult {
    match command {
        BackupCommand::Set(arguments) => settings::set(&arguments),
        BackupCommand::Accept(arguments) => authorization::accept(&arguments),
        BackupCommand::Run { full, volume } => {
            run_until_terminated(move || sender::run(&volume, full))
        }
        BackupCommand::Stop(volume) => settings::stop(&volume),
        BackupCommand::List(source) => restore::list(&source),
        BackupCommand::Restore(arguments) => run_until_terminated(move || restore::run(&arguments)),
        BackupCommand::Receive { directory, keep_days } => receiver::serve(&directory, keep_days),
    }
}

/// What the commands on the owner begin with.
struct BackupContext<'s> {
    config: NodeConfig,
    status: pb::StatusReply,
    volume: ServedVolume,
    state: &'s StateDirectory,
}

impl BackupVolume {
    fn open(&self) -> anyhow::Result<BackupContext<'_>> {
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
    fn latest_record(&self) -> pb::Backup {
        let volume = self.volume.id;
        let known = self.status.latest_backups().cloned().chain(self.state.backups());
        let latest = known.filter(|it| it.volume == volume).max_by_key(|it| it.updated_micros);
        latest.unwrap_or_default()
    }

    /// The record supersedes the latest one even if that host's clock was ahead.
    fn record(&self, record: pb::Backup) -> CommandResult {
        let updated_micros = now_micros().max(self.latest_record().updated_micros + 1);
        self.state.record_backup(&pb::Backup { volume: self.volume.id, updated_micros, ..record })
    }
}

fn now_micros() -> u64 {
    HostClock.wall().as_micros() as u64
}

/// Leaves out names that are not UTF-8, which no backup has made.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let names = entry_names(directory, &|_| false)?;
    Ok(names.into_iter().filter_map(|name| name.into_string().ok()).collect())
}
