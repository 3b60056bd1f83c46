//! `holdfast backup`: copies of a volume with btrfs at another site, by `btrfs send` through ssh.
//!
//! The sender keeps its settings and snapshots on the volume, so the next owner continues. docs/design/backup.md has the reasons.

mod archive;
mod authorization;
mod context;
mod manifest;
mod receiver;
mod recovery_key;
mod remote;
mod restore;
mod sender;
mod settings;

use std::path::PathBuf;

use clap::Subcommand;
use holdfast_terminal::CommandResult;

use self::context::BackupVolume;
pub use self::settings::is_configured;
use crate::volume_job::run_until_terminated;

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
