//! `holdfast backup set`, `stop` and `release`.

use std::path::Path;

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb;
use holdfast_system::duration::{format_interval, parse_interval};
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::print_success;
use holdfast_vfs::local::subvolumes;

use super::address::TargetAddress;
use super::context::{BackupVolume, now_micros};
use super::recovery_key::RecoveryKeyArguments;
use super::restic::options::{ResticArguments, ResticSettings};
use super::restic::setup::RepositorySetup;
use super::settings::{self, BackupSettings, PROOF_INTERVAL_DEFAULT, SettingsDirectory};
use super::source_tree::{self, TreeKind};
use super::ssh;
use super::work_directory::WorkDirectory;

const LIVE_STATEMENT: &str = "This volume has no snapshots, so its files are read while clients write. A file that changes \
    meanwhile, such as a database or a virtual disk, can be copied half old and half new. A file that is moved meanwhile can \
    be missing from that copy.";

#[derive(Args)]
pub struct SetBackupArguments {
    /// For restic: /DIRECTORY, s3:URL/BUCKET, sftp:USER@HOST:/DIRECTORY or rest:URL. For btrfs send: root@HOST, or
    /// ssh://root@HOST:PORT
    // clap would quote a refused address, with its password.
    target: String,
    /// The interval, such as 1h or 1d
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    every: u64,
    /// How often a sample of a new copy is read back and compared [default: as before, or 1d]
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    prove_every: Option<u64>,
    #[command(flatten)]
    recovery_key: RecoveryKeyArguments,
    /// Do not ask whether the host's key and the repository are the right ones
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    volume: BackupVolume,
    #[command(flatten)]
    restic: ResticArguments,
}

pub fn set(arguments: &SetBackupArguments) -> CommandResult {
    let SetBackupArguments { every, prove_every, recovery_key, yes, volume, restic, .. } =
        arguments;
    let target = TargetAddress::parse(&arguments.target)?;
    let context = volume.open()?;
    let root = &context.volume.root;
    let kind = TreeKind::of(root)?;
    let directory = SettingsDirectory::open(&context)?;
    check_target(arguments, &target, kind, &directory)?;
    let _lock = context.volume.take_lock_over()?;
    let _shared_lock = directory.lock()?;

    let present = directory.settings()?;
    let key = recovery_key.choose(present.as_ref().map(|settings| settings.recipient.clone()))?;
    let proof_interval =
        prove_every.or(present.as_ref().map(|settings| settings.proof_interval_seconds));
    let of_same_target =
        present.filter(|settings| settings.target == target).map(|settings| settings.restic);
    let (restic, next_step) = match &target {
        TargetAddress::Site(host) => {
            let public_key = ssh::public_key(&directory.pinned_path(), ssh::KEY_FILE)?;
            ssh::learn_host_key(host, &directory.pinned_path(), *yes)?;
            let accept = format!("holdfast backup accept /srv/backup/files --key {public_key}");
            (
                ResticSettings::default(),
                format!("At the other site, as root, with a directory on btrfs:\n  {accept}"),
            )
        }
        TargetAddress::Restic(_) => {
            let setup = RepositorySetup {
                context: &context,
                directory: &directory,
                address: &target,
                key: &key,
                is_confirmed: *yes,
            };
            let settings = setup.run(restic, of_same_target)?;
            let next_step = format!(
                "{}\nMake a copy now:\n  holdfast backup run",
                settings.describe_retention()
            );
            (settings, next_step)
        }
    };
    let settings = BackupSettings {
        target,
        interval_seconds: *every,
        proof_interval_seconds: proof_interval.unwrap_or(PROOF_INTERVAL_DEFAULT),
        recipient: key.recipient,
        configured_micros: now_micros(),
        restic,
    };
    directory.store(&settings)?;
    let record = settings.applied_to(context.latest_record());
    context.record(pb::Backup { has_protected_settings: directory.is_protected, ..record })?;
    if matches!(settings.target, TargetAddress::Restic(_)) {
        delete_snapshots(root)?;
    }
    println!(
        "Volume {} is copied to {} every {}.",
        context.volume.id,
        settings.target,
        format_interval(*every)
    );
    if kind == TreeKind::Live {
        println!("{LIVE_STATEMENT}");
    }
    println!("{}", key.explanation);
    print_success(format_args!("\n{next_step}"))
}

fn check_target(
    arguments: &SetBackupArguments,
    target: &TargetAddress,
    kind: TreeKind,
    directory: &SettingsDirectory,
) -> CommandResult {
    match target {
        TargetAddress::Site(_) if kind != TreeKind::Btrfs => bail!(
            "the volume is not the root of a btrfs or of one of its subvolumes, so `btrfs send` cannot copy it. Name a target \
             of restic, such as sftp:USER@HOST:/DIRECTORY"
        ),
        TargetAddress::Site(_) if arguments.restic.is_any_given() => bail!(
            "the options for restic do not apply to `btrfs send`. `holdfast backup accept` sets how long its copies are kept"
        ),
        TargetAddress::Restic(_) if !directory.is_protected => {
            bail!("restic can be used once all nodes are updated: see `holdfast status`")
        }
        _ => Ok(()),
    }
}

fn delete_snapshots(volume: &Path) -> CommandResult {
    source_tree::remove_snapshots(volume)?;
    WorkDirectory::open(volume)?.delete_snapshots(|_| true)?;
    if subvolumes::is_on_btrfs(volume) {
        subvolumes::reclaim_space(volume)?;
    }
    Ok(())
}

pub fn stop(volume: &BackupVolume) -> CommandResult {
    let context = volume.open()?;
    let _lock = context.volume.take_lock_over()?;
    delete_snapshots(&context.volume.root)?;
    settings::remove(&context.volume.root)?;
    context.record(pb::Backup::default())?;
    print_success(format_args!(
        "Volume {} is not copied any more. The copies at the target stay.",
        context.volume.id
    ))
}

pub fn release(volume: &BackupVolume, is_confirmed: bool) -> CommandResult {
    let context = volume.open()?;
    confirm(
        "This ends a running copy and deletes the backup's snapshots. The next copy by `btrfs send` sends everything.",
        is_confirmed,
    )?;
    let _lock = context.volume.take_lock_over()?;
    delete_snapshots(&context.volume.root)?;
    print_success("The backup's snapshots are deleted. Their space becomes free within a minute.")
}
