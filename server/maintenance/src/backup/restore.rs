//! `holdfast backup list` and `restore`. Both read the other site with the administrator's own logon, because a cluster's key cannot.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_admin::format_timestamp;
use holdfast_host::data_directory::DataDirectory;
use holdfast_system::files::entry_names;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::input::printable;
use holdfast_system::program::Program;
use holdfast_system::shell::shell_quote;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_account::NodeAccount;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::{remove_orphans_of_subvolumes, subvolumes};
use holdfast_vfs::name_rules::{
    BTRFS_SNAPSHOT_DIRECTORY, STREAMS_DIRECTORY, is_internal_directory,
};
use zeroize::Zeroizing;

use super::archive::{self, FILES, MANIFEST_FILE, SETTINGS_FILE};
use super::context::{BackupContext, BackupVolume};
use super::manifest::{Manifest, Part};
use super::receiver::{UNFINISHED, publish, start_receiving};
use super::remote::{RemoteHost, parse_destination};
use super::sender::path_on_host;
use super::settings::BackupDirectory;
use crate::local_node::connect;
use crate::quota::limit_subvolume;
use crate::tree_copy::{self};

pub const LONG_ABOUT: &str = "Fill the empty volume of a new cluster from a copy.\n\n\
    Run this as root on the host that serves the volume, which must have btrfs, and neither files nor shares. You must be able to \
    log on to the other site as root. The command fetches all files, gives them their size limits, and decrypts the users and \
    settings of the old cluster into a file for `holdfast cluster import`.\n\n\
    After an interruption, run it again. It does not fetch the subvolumes again that it has already.";

/// In the volume's backup directory: a subvolume with what has been fetched. It also shows that the volume's files are those of an
/// interrupted restoration.
const FETCHED: &str = "restoration";

#[derive(Args)]
pub struct BackupSource {
    /// The host at the other site: root@HOST, or ssh://root@HOST:PORT
    #[arg(value_parser = parse_destination)]
    host: String,
    /// The directory with the copies
    directory: String,
}

#[derive(Args)]
pub struct RestoreBackupArguments {
    #[command(flatten)]
    source: BackupSource,
    /// The copy, as `holdfast backup list` names it [default: the newest]
    #[arg(long, value_name = "NAME")]
    copy: Option<String>,
    /// The file that `holdfast backup set` has written
    #[arg(long, value_name = "FILE", required_unless_present = "without_settings")]
    recovery_key: Option<PathBuf>,
    /// Restore only the files, if the recovery key is lost
    #[arg(long, conflicts_with = "recovery_key")]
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

impl BackupSource {
    fn remote(&self) -> RemoteHost {
        RemoteHost::for_administrator(&self.host)
    }

    /// Oldest first, and at least one.
    fn copies(&self) -> anyhow::Result<Vec<String>> {
        let listing = self.remote().call(&format!("ls -- {}", self.quote("")), b"")?;
        let listing = String::from_utf8_lossy(&listing);
        let mut names: Vec<String> =
            listing.lines().filter(|it| archive::is_copy_name(it)).map(Into::into).collect();
        if names.is_empty() {
            bail!("{} has no complete copy in {}", self.host, printable(&self.directory));
        }
        names.sort();
        Ok(names)
    }

    /// A word for the other site's shell that stands for a path in the directory, whatever bytes it has. It must not end in a line
    /// feed.
    fn quote(&self, path: &str) -> String {
        let path = format!("{}/{path}", self.directory);
        let escaped: String =
            encode_name(&path).iter().map(|byte| format!("\\{byte:03o}")).collect();
        format!("\"$(printf '{escaped}')\"")
    }

    fn read(&self, copy: &str, file: &str) -> anyhow::Result<Vec<u8>> {
        self.remote().call(&format!("cat -- {}", self.quote(&format!("{copy}/{file}"))), b"")
    }
}

pub fn list(source: &BackupSource) -> CommandResult {
    source.copies()?.iter().for_each(|name| println!("{name}"));
    Ok(())
}

pub fn run(arguments: &RestoreBackupArguments) -> CommandResult {
    let RestoreBackupArguments { source, copy, recovery_key, yes, volume, .. } = arguments;
    let context = volume.open()?;
    let _lock = context.volume.lock()?;
    let fetched = BackupDirectory::open(&context.volume.root)?.join(FETCHED);
    ensure_unused(&context, fetched.exists())?;
    let found =
        source.copies()?.into_iter().rfind(|name| copy.as_ref().is_none_or(|it| it == name));
    let copy = found.context("there is no such copy: `holdfast backup list` shows them")?;
    let manifest = Manifest::parse(&source.read(&copy, MANIFEST_FILE)?)?;
    // A wrong key is noticed before hours of transfer.
    let decrypt_with = |key: &PathBuf| decrypt(&source.read(&copy, SETTINGS_FILE)?, key);
    let settings = recovery_key.as_ref().map(decrypt_with).transpose()?;
    let prompt = format!(
        "The copy {copy} has volume {} of the cluster {}, as it was on {}. Its files will be put on volume {} here.",
        manifest.volume,
        printable(&manifest.cluster_name),
        format_timestamp(Duration::from_micros(manifest.taken_micros)),
        context.volume.id
    );
    confirm(&prompt, *yes)?;
    if let Some(settings) = &settings {
        write_atomically(&arguments.settings, settings, 0o600)
            .map_err(|error| with_path(&arguments.settings, &error))?;
    }
    let restoration = Restoration { context, source, copy, manifest, fetched };
    restoration.carry_out()?;
    println!("The files of {} are restored.", restoration.copy);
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

/// The entries of a volume's root that belong to the cluster that serves it, and not to its files.
fn is_of_cluster(name: &OsStr) -> bool {
    name == BTRFS_SNAPSHOT_DIRECTORY
        || name != STREAMS_DIRECTORY && name.to_str().is_some_and(is_internal_directory)
}

fn ensure_unused(context: &BackupContext<'_>, is_repetition: bool) -> CommandResult {
    let id = context.volume.id;
    let shares = block_on(async { Ok(connect(&context.config).await?.shares().await?) })?;
    let remedy = "Restore to the empty volume of a new cluster. To get single files back, copy them from the other site";
    if let Some(share) = shares.iter().find(|share| share.volume == id) {
        bail!("volume {id} has the share \"{}\". {remedy}", printable(&share.name));
    }
    let entries = entry_names(&context.volume.root, &|name| {
        is_of_cluster(name) || name == STREAMS_DIRECTORY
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
    let age = Program::confined("age", "age", &["--decrypt", "--identity"])?;
    let age =
        age.arg(std::path::absolute(recovery_key)?).spawn("age", Stdio::piped(), Stdio::piped())?;
    let decrypted = age.exchange(settings).map(Zeroizing::new);
    decrypted.map_err(|error| {
        anyhow!("{} does not decrypt the settings of this copy: {error}", recovery_key.display())
    })
}

struct Restoration<'a> {
    context: BackupContext<'a>,
    source: &'a BackupSource,
    copy: String,
    manifest: Manifest,
    fetched: PathBuf,
}

impl Restoration<'_> {
    fn carry_out(&self) -> CommandResult {
        let root = &self.context.volume.root;
        if !self.fetched.exists() {
            subvolumes::create(&self.fetched)?;
        }
        let sources = self
            .manifest
            .parts
            .iter()
            .map(|part| self.fetch(part))
            .collect::<anyhow::Result<Vec<_>>>()?;
        for earlier in subvolumes::list(root, Some(BTRFS_SNAPSHOT_DIRECTORY))?.iter().rev() {
            subvolumes::delete(&path_on_host(root, earlier))?;
        }
        for (part, source) in self.manifest.parts.iter().zip(&sources) {
            match part.volume_path()? {
                // The root of a mounted file system cannot be replaced. Its files share their blocks with the fetched ones.
                path if path.is_root() => tree_copy::replace_content(source, root, &is_of_cluster)?,
                path => subvolumes::graft(source, root, &path)?,
            }
        }
        remove_orphans_of_subvolumes(root)?;
        self.give_to_node()?;
        for part in self.manifest.parts.iter().filter(|part| part.size_limit.is_some()) {
            limit_subvolume(root, &path_on_host(root, &part.path), part.size_limit)?;
        }
        let directory = File::open(root)?;
        rustix::fs::syncfs(&directory)?;
        subvolumes::delete(&self.fetched)?;
        Ok(rustix::fs::syncfs(&directory)?)
    }

    /// Returns the path of the received subvolume.
    fn fetch(&self, part: &Part) -> anyhow::Result<PathBuf> {
        let mut progress = ProgressPoller::without_limit();
        let directory = self.fetched.join(part.name.as_str());
        if !directory.exists() {
            println!("Fetching {}", part.subject());
            let unfinished = self.fetched.join(UNFINISHED);
            subvolumes::delete(&unfinished)?;
            let path = self.source.quote(&format!("{}/{FILES}/{}/", self.copy, part.path));
            let source = self.source.remote().start(
                &format!("btrfs --quiet send {path}"),
                Stdio::null(),
                Stdio::piped(),
            )?;
            source.pipe_to(start_receiving(&unfinished, Stdio::piped())?, |bytes| {
                progress.report_bytes(&format!("fetching {}", part.subject()), bytes)
            })?;
            publish(&unfinished, &directory)?;
        }
        let received = entry_names(&directory, &|_| false)?.pop().map(|name| directory.join(name));
        received.with_context(|| format!("the other site has sent nothing for {}", part.subject()))
    }

    /// The package chooses the ids of its user on each host anew.
    fn give_to_node(&self) -> CommandResult {
        let root = &self.context.volume.root;
        let account = NodeAccount::of(&DataDirectory::at(&self.context.config.data_directory));
        let changes = [
            (self.manifest.node_user.to_string(), account.user_id().to_string()),
            (format!(":{}", self.manifest.node_group), format!(":{}", account.group_id())),
        ];
        let mut progress = ProgressPoller::without_limit();
        for (old, new) in changes.iter().filter(|(old, new)| old != new) {
            let mut chown = |options: &[&str], path: &Path| {
                let chown = Program::confined("chown", "coreutils", options)?
                    .args(["--no-dereference", "--from", old, "--", new])
                    .arg(path);
                let running = chown.spawn("chown", Stdio::null(), Stdio::inherit())?;
                anyhow::Ok(
                    running
                        .finish_with(|| progress.block("giving the files to the node's user"))?,
                )
            };
            chown(&[], root)?;
            entry_names(root, &is_of_cluster)?
                .iter()
                .try_for_each(|name| chown(&["--recursive"], &root.join(name)))?;
        }
        Ok(())
    }
}
