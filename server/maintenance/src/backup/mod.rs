//! `holdfast backup`: copies of a volume in a repository of restic, or at another site by `btrfs send`.
//!
//! The settings lie on the volume, so the next owner continues. docs/design/backup.md has the reasons.

mod address;
mod configure;
mod context;
mod copies;
mod deletion;
mod digest;
mod distant_times;
pub(crate) mod fetch;
mod gap;
mod listing;
mod manifest;
mod proof;
mod recovery_key;
mod restic;
mod restore;
mod run;
mod send;
mod settings;
mod source;
mod source_tree;
mod ssh;
mod survey;
mod target;
mod volume_root;
mod work_directory;

use std::path::PathBuf;

use clap::Subcommand;
use holdfast_terminal::CommandResult;
use holdfast_terminal::listing::ListFormat;

use self::context::BackupVolume;
use self::send::{authorization, lender, receiver};
pub use self::settings::is_configured;
use crate::volume_job::run_until_terminated;

pub const LONG_ABOUT: &str = "Copy a volume to another site, and restore it from there.\n\n\
    The target is a repository of restic on S3, SFTP, its REST server or a disk, or a Linux host that receives snapshots of \
    btrfs. A copy has all shares of the volume with their ACLs and streams, and the cluster's users and settings. After the \
    first one, only changes are sent. Run these commands as root. See docs/offsite-backup.md.";

pub const EXAMPLES: &str = "On the host that serves the volume:\n  \
    holdfast backup set s3:https://s3.example.org/files --every 1h --credentials /root/s3.env --recovery-key /root/recovery.key\n  \
    holdfast backup run\n\n\
    To get one folder back:\n  \
    holdfast restore projects bids --backup latest\n\n\
    On a new cluster, after the loss of the old one:\n  \
    holdfast backup restore s3:https://s3.example.org/files --credentials /root/s3.env --recovery-key /root/recovery.key\n\n\
    To save only users, shares and settings, on any storage:\n  \
    holdfast cluster export FILE";

#[derive(Subcommand)]
pub enum BackupCommand {
    /// Schedule copies of a volume, or change their target or interval
    Set(configure::SetBackupArguments),
    /// Make a copy now
    Run(run::RunBackupArguments),
    /// List the copies, oldest first, with their sizes
    List(listing::ListCopiesArguments),
    /// List what the newest copy lacks, with the remedies
    Missing {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        volume: BackupVolume,
    },
    /// Fill the empty volume of a new cluster from a copy
    #[command(long_about = restore::LONG_ABOUT)]
    Restore(restore::RestoreBackupArguments),
    /// Delete one copy
    Delete {
        #[command(flatten)]
        deletion: deletion::DeletionArguments,
        /// The copy, as `holdfast backup list` names it
        copy: String,
    },
    /// On a trusted host: delete the expired copies of a target that refuses the cluster's deletions
    Prune(deletion::PruneArguments),
    /// Free the space that the backup's snapshots take on the volume
    Release {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        volume: BackupVolume,
    },
    /// Make no more copies. Those at the target stay
    Stop(BackupVolume),
    /// At a site of btrfs send: let a cluster's key add copies to a directory
    Accept(authorization::AcceptBackupArguments),
    /// At a site of btrfs send: let a host read the copies for a time, to restore them
    Lend(authorization::LendBackupArguments),
    /// Take one step of a copy, as the forced command of a cluster's key
    #[command(hide = true)]
    Receive {
        directory: PathBuf,
        #[arg(long)]
        keep_days: usize,
    },
    /// Answer one request of a restoration
    #[command(hide = true)]
    Read {
        directory: PathBuf,
        /// In seconds since 1970
        #[arg(long)]
        until: Option<u64>,
    },
}

pub fn run(command: BackupCommand) -> CommandResult {
    match command {
        BackupCommand::Set(arguments) => configure::set(&arguments),
        BackupCommand::Run(arguments) => run_until_terminated(move || run::run(&arguments)),
        BackupCommand::List(arguments) => listing::list(&arguments),
        BackupCommand::Missing { format, volume } => listing::missing(&volume, &format),
        BackupCommand::Restore(arguments) => run_until_terminated(move || restore::run(&arguments)),
        BackupCommand::Delete { deletion, copy } => deletion::delete(&deletion, &copy),
        BackupCommand::Prune(arguments) => deletion::prune(&arguments),
        BackupCommand::Release { yes, volume } => configure::release(&volume, yes),
        BackupCommand::Stop(volume) => configure::stop(&volume),
        BackupCommand::Accept(arguments) => authorization::accept(&arguments),
        BackupCommand::Lend(arguments) => authorization::lend(&arguments),
        BackupCommand::Receive { directory, keep_days } => receiver::serve(&directory, keep_days),
        BackupCommand::Read { directory, until } => lender::serve(&directory, until),
    }
}
