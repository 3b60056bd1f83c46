//! The directory on a volume with the settings, key and snapshots of its backup, and the commands that change them.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use clap::Args;
use holdfast_admin::pb;
use holdfast_system::duration::{format_interval, parse_interval};
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::input::{SizeLimit, printable};
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::print_success;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::BACKUP_DIRECTORY;
use serde::{Deserialize, Serialize};

use super::context::{BackupVolume, now_micros};
use super::manifest::PartName;
use super::receiver::LIST;
use super::recovery_key::{ChosenKey, RecoveryKeyArguments, check_recipient};
use super::remote::{RemoteHost, parse_destination};

const SETTINGS_FILE: &str = "settings.json";
const KEY_FILE: &str = "key";
const KNOWN_HOSTS_FILE: &str = "known_hosts";
/// The key of a host that the administrator has yet to confirm.
const NEW_HOST_FILE: &str = "new_host";

#[derive(Args)]
pub struct SetBackupArguments {
    /// The host at the other site: root@HOST, or ssh://root@HOST:PORT
    #[arg(value_parser = parse_destination)]
    target: String,
    /// The interval, such as 1h or 1d
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    every: u64,
    #[command(flatten)]
    recovery_key: RecoveryKeyArguments,
    /// Do not ask whether the host's key is the right one
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    volume: BackupVolume,
}

#[derive(Serialize, Deserialize)]
pub struct BackupSettings {
    pub target: String,
    pub interval_seconds: u64,
    /// The public key of `age` that belongs to the recovery key.
    pub recipient: String,
    pub configured_micros: u64,
}

impl BackupSettings {
    /// The record with these settings. It keeps the results of `latest` if those are of the same target.
    pub fn applied_to(&self, latest: pb::Backup) -> pb::Backup {
        let results = if latest.target == self.target { latest } else { pb::Backup::default() };
        pb::Backup {
            target: self.target.clone(),
            interval_seconds: self.interval_seconds,
            configured_micros: self.configured_micros,
            failure: String::new(),
            ..results
        }
    }
}

/// Blocks for as long as the volume's storage does.
pub fn is_configured(volume: &Path) -> bool {
    volume.join(BACKUP_DIRECTORY).join(SETTINGS_FILE).exists()
}

pub struct BackupDirectory {
    path: PathBuf,
}

impl BackupDirectory {
    /// Creates the directory if it is missing. It belongs to the node's user, who could take no snapshot of the volume with a
    /// subvolume in a directory that is closed to it.
    pub fn open(volume: &Path) -> anyhow::Result<BackupDirectory> {
        let path = volume.join(BACKUP_DIRECTORY);
        let create = || {
            match DirBuilder::new().mode(0o700).create(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => created?,
            }
            if path.canonicalize()? != path {
                return Err(io::Error::other("a symbolic link leads elsewhere"));
            }
            let owner = path.join("..").metadata()?;
            lchown(&path, Some(owner.uid()), Some(owner.gid()))
        };
        create().map_err(|error| with_path(&path, &error))?;
        Ok(BackupDirectory { path })
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn settings(&self) -> anyhow::Result<Option<BackupSettings>> {
        let file = self.join(SETTINGS_FILE);
        if !file.try_exists()? {
            return Ok(None);
        }
        let read = || {
            let text = holdfast_system::input::read_text_file(&file, SizeLimit::CONFIGURATION)?;
            let settings: BackupSettings = serde_json::from_str(&text)?;
            parse_destination(&settings.target)?;
            check_recipient(&settings.recipient)?;
            anyhow::Ok(Some(settings))
        };
        read().map_err(|error| {
            anyhow!("{}: {error}. Run `holdfast backup stop` and `set`", file.display())
        })
    }

    pub fn target(&self, settings: &BackupSettings) -> RemoteHost {
        RemoteHost::for_cluster(&settings.target, &self.path, KEY_FILE, KNOWN_HOSTS_FILE)
    }

    /// The snapshots that are kept as the parents of the next streams.
    pub fn snapshots(&self) -> io::Result<Vec<PartName>> {
        PartName::all_in(&self.path)
    }

    pub fn delete_snapshot(&self, name: &PartName) -> io::Result<()> {
        subvolumes::delete(&self.join(name.as_str()))
    }

    /// Creates the cluster's key if it is missing, and returns its public half in Base64.
    fn public_key(&self) -> anyhow::Result<String> {
        let key = self.join(KEY_FILE).display().to_string();
        if !Path::new(&key).exists() {
            ssh_keygen(&["-q", "-t", "ed25519", "-N", "", "-C", "", "-f", &key])?;
        }
        let public = ssh_keygen(&["-y", "-f", &key])?;
        Ok(public.split_whitespace().nth(1).context("ssh-keygen has printed no key")?.to_owned())
    }

    /// Shows the key of the target, and trusts it once the administrator has confirmed it.
    fn learn_host_key(&self, target: &str, is_confirmed: bool) -> CommandResult {
        let file = self.join(NEW_HOST_FILE);
        write_atomically(&file, b"", 0o600)?;
        let host = RemoteHost::for_cluster(target, &self.path, KEY_FILE, NEW_HOST_FILE);
        // The host does not accept the cluster's key yet, but has shown its own by then.
        let refusal = host.trusting_new_key().call(LIST, b"").err();
        let learned = fs::read(&file)?;
        if learned.is_empty() {
            return Err(refusal.unwrap_or_else(|| anyhow!("{target} has shown no key")));
        }
        if fs::read(self.join(KNOWN_HOSTS_FILE)).ok() != Some(learned) {
            let listing = ssh_keygen(&["-l", "-f", &file.to_string_lossy()])?;
            let fingerprint = printable(listing.split_whitespace().nth(1).unwrap_or_default());
            let prompt = format!(
                "All files will be sent to the host with the key {fingerprint}. Compare that with `ssh-keygen -l -f \
                 /etc/ssh/ssh_host_ed25519_key` at the other site."
            );
            confirm(&prompt, is_confirmed)?;
        }
        Ok(fs::rename(file, self.join(KNOWN_HOSTS_FILE))?)
    }
}

fn ssh_keygen(arguments: &[&str]) -> anyhow::Result<String> {
    Ok(Program::system("ssh-keygen", "openssh-client", arguments)?.run()?)
}

pub fn set(arguments: &SetBackupArguments) -> CommandResult {
    let SetBackupArguments { target, every, recovery_key, yes, volume } = arguments;
    let context = volume.open()?;
    let _lock = context.volume.take_lock_over()?;
    let directory = BackupDirectory::open(&context.volume.root)?;
    let present = directory.settings()?.map(|settings| settings.recipient);
    let ChosenKey { recipient, explanation } = recovery_key.choose(present)?;
    let key = directory.public_key()?;
    directory.learn_host_key(target, *yes)?;
    let settings = BackupSettings {
        target: target.clone(),
        interval_seconds: *every,
        recipient,
        configured_micros: now_micros(),
    };
    write_atomically(&directory.join(SETTINGS_FILE), &serde_json::to_vec(&settings)?, 0o600)?;
    rustix::fs::syncfs(fs::File::open(&directory.path)?)?;
    context.record(settings.applied_to(context.latest_record()))?;
    println!(
        "Volume {} is copied to {target} every {}.",
        context.volume.id,
        format_interval(*every)
    );
    println!("{explanation}");
    print_success(format_args!(
        "\nAt the other site, as root, with a directory on btrfs:\n  holdfast backup accept /srv/backup/files --key {key}"
    ))
}

pub fn stop(volume: &BackupVolume) -> CommandResult {
    let context = volume.open()?;
    let _lock = context.volume.take_lock_over()?;
    let directory = BackupDirectory::open(&context.volume.root)?;
    directory.snapshots()?.iter().try_for_each(|name| directory.delete_snapshot(name))?;
    fs::remove_dir_all(&directory.path).map_err(|error| with_path(&directory.path, &error))?;
    rustix::fs::syncfs(fs::File::open(&context.volume.root)?)?;
    context.record(pb::Backup::default())?;
    print_success(format_args!(
        "Volume {} is not copied any more. The copies at the other site stay.",
        context.volume.id
    ))
}
