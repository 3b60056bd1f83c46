//! `holdfast backup restore`: fills the empty volume of a new cluster from a copy.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin::format_timestamp;
use holdfast_system::files::{entry_names, with_path, write_atomically};
use holdfast_system::input::printable;
use holdfast_system::program::Program;
use holdfast_system::shell::shell_quote;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{RESTORATION_DIRECTORY, STREAMS_DIRECTORY};
use zeroize::Zeroizing;

use super::context::{BackupContext, BackupVolume};
use super::copies::{self, CopySummary};
use super::distant_times;
use super::manifest::Manifest;
use super::recovery_key::read_secret;
use super::source::RecoveryArguments;
use super::target::CopyReader;
use super::volume_root::is_of_cluster;
use super::work_directory::WorkDirectory;
use crate::local_node::connect;
use crate::quota::directory::{lift_restored_limit, limit_restored_directory};

pub const LONG_ABOUT: &str = "Fill the empty volume of a new cluster from a copy.\n\n\
    Run this as root on the host that serves the volume, which must have neither files nor shares. The command fetches all \
    files, gives them their size limits, and decrypts the users and settings of the old cluster into a file for `holdfast \
    cluster import`. A copy by btrfs send needs a volume with btrfs.\n\n\
    After an interruption, run it again. It does not fetch again what it has already.\n\n\
    To get a file, a folder or a share back into a running cluster, use `holdfast restore`.";

#[derive(Args)]
pub struct RestoreBackupArguments {
    /// The target, as for `holdfast backup set`
    target: String,
    /// At a site of btrfs send: the directory with the copies
    directory: Option<String>,
    /// The copy, as `holdfast backup list` names it [default: the newest]
    #[arg(long, value_name = "NAME")]
    copy: Option<String>,
    #[command(flatten)]
    recovery: RecoveryArguments,
    /// Restore only the files of a copy by btrfs send, if the recovery key is lost
    #[arg(long, conflicts_with = "recovery_key", required_unless_present = "recovery_key")]
    without_settings: bool,
    /// The file that gets the users and settings
    #[arg(long, value_name = "FILE", default_value = "/root/restored-settings.toml")]
    settings: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    volume: BackupVolume,
}

pub fn run(arguments: &RestoreBackupArguments) -> CommandResult {
    let RestoreBackupArguments { target, directory, copy, recovery, yes, volume, .. } = arguments;
    let context = volume.open()?;
    let _lock = context.volume.lock()?;
    WorkDirectory::open(&context.volume.root)?;
    let progress = context.volume.root.join(RESTORATION_DIRECTORY);
    ensure_unused(&context, progress.exists())?;
    let reader = recovery.open(target, directory.as_deref(), context.state)?;
    let copy = copies::select(reader.copies()?, copy.as_deref())?;
    let description = reader.description(&copy)?;
    // A wrong key is noticed before hours of transfer.
    let settings = recovery
        .recovery_key
        .as_ref()
        .map(|key| decrypt(&description.settings, key))
        .transpose()?;
    announce(&copy, &description.manifest, "");
    confirm(&format!("Its files will be put on volume {} here.", context.volume.id), *yes)?;
    if let Some(settings) = &settings {
        write_atomically(&arguments.settings, settings, 0o600)
            .map_err(|error| with_path(&arguments.settings, &error))?;
    }
    fill_volume(&context, &*reader, &copy, &description.manifest, &progress)?;
    println!("The files of {} are restored.", copy.name);
    if settings.is_some() {
        let file = shell_quote(&arguments.settings.to_string_lossy());
        println!(
            "The users, shares and addresses are in {file}. Correct its addresses if this is another network, import it, \
             and delete it:\n  holdfast cluster import {file}"
        );
    }
    println!("This cluster has no backup until you run `holdfast backup set`.");
    Ok(())
}

/// Says what a copy is, and what it lacks at, in or above `path`.
pub fn announce(copy: &CopySummary, manifest: &Manifest, path: &str) {
    println!(
        "The copy {} has volume {} of the cluster {}, as it was on {}.",
        copy.name,
        manifest.volume,
        printable(&manifest.cluster_name),
        format_timestamp(Duration::from_micros(manifest.taken_micros)),
    );
    if manifest.is_live {
        println!(
            "It was read while clients wrote, so a file that was in use can be half old and half new."
        );
    }
    if copy.is_damaged {
        println!("It is DAMAGED: a repair of the target has cut or removed some of its files.");
    }
    if manifest.lacks_any_of(path) {
        println!("It lacks:");
        manifest.print_gaps(path);
    }
}

fn ensure_unused(context: &BackupContext<'_>, is_repetition: bool) -> CommandResult {
    let id = context.volume.id;
    let shares = block_on(async { Ok(connect(&context.config).await?.shares().await?) })?;
    let remedy = "Restore to the empty volume of a new cluster. To get files back into this one, use `holdfast restore`";
    if let Some(share) = shares.iter().find(|share| share.volume == id) {
        bail!("volume {id} has the share \"{}\". {remedy}", printable(&share.name));
    }
    let entries = entry_names(&context.volume.root, &|name: &OsStr| {
        is_of_cluster(name) || name == STREAMS_DIRECTORY || name == "lost+found"
    })?;
    if let Some(name) = entries.first().filter(|_| !is_repetition) {
        bail!(
            "volume {id} has files, such as \"{}\". {remedy}",
            printable(&name.to_string_lossy())
        );
    }
    Ok(())
}

fn decrypt(settings: &[u8], recovery_key: &Path) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let secret = read_secret(recovery_key)?;
    let mut encrypted = tempfile::NamedTempFile::new()?;
    encrypted.write_all(settings)?;
    let age =
        Program::confined("age", "age", &["--decrypt", "--identity", "-"])?.arg(encrypted.path());
    let decrypted = age.spawn("age", Stdio::piped(), Stdio::piped())?.exchange(secret.as_bytes());
    decrypted.map(Zeroizing::new).map_err(|error| {
        anyhow!("{} does not decrypt the settings of this copy: {error}", recovery_key.display())
    })
}

fn fill_volume(
    context: &BackupContext<'_>,
    reader: &dyn CopyReader,
    copy: &CopySummary,
    manifest: &Manifest,
    progress: &Path,
) -> CommandResult {
    let root = &context.volume.root;
    let directory = File::open(root)?;
    fs::create_dir_all(progress)?;
    rustix::fs::syncfs(&directory)?;
    let limited_parts = || manifest.parts.iter().filter(|part| part.size_limit.is_some());
    // An interrupted run may have set limits already, and a full share has no room for what is written again.
    limited_parts().try_for_each(|part| lift_restored_limit(root, &part.path))?;
    reader.fetch_volume(copy, manifest, root, progress)?;
    distant_times::restore(&manifest.distant_times, root)?;
    give_to_node(context, manifest, root)?;
    for part in limited_parts() {
        limit_restored_directory(root, &part.path, part.size_limit)?;
    }
    rustix::fs::syncfs(&directory)?;
    for name in entry_names(progress, &|_| false)? {
        if subvolumes::is_subvolume(&progress.join(&name)) {
            subvolumes::delete(&progress.join(name))?;
        }
    }
    fs::remove_dir_all(progress)?;
    Ok(rustix::fs::syncfs(&directory)?)
}

/// The package chooses the ids of its user on each host anew.
pub fn give_to_node(
    context: &BackupContext<'_>,
    manifest: &Manifest,
    root: &Path,
) -> CommandResult {
    let account = context.node_account();
    let changes = [
        (manifest.node_user.to_string(), account.user_id().to_string()),
        (format!(":{}", manifest.node_group), format!(":{}", account.group_id())),
    ];
    let mut progress = ProgressPoller::without_limit();
    for (old, new) in changes.iter().filter(|(old, new)| old != new) {
        let mut chown = |options: &[&str], path: &Path| {
            let chown = Program::confined("chown", "coreutils", options)?
                .args(["--no-dereference", "--from", old, "--", new])
                .arg(path);
            let running = chown.spawn("chown", Stdio::null(), Stdio::inherit())?;
            anyhow::Ok(
                running.finish_with(|| progress.block("giving the files to the node's user"))?,
            )
        };
        chown(&[], root)?;
        entry_names(root, &is_of_cluster)?
            .iter()
            .try_for_each(|name| chown(&["--recursive"], &root.join(name)))?;
    }
    Ok(())
}
