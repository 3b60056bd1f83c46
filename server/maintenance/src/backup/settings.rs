//! The schedule, target and secrets of a volume's backup. They lie on the volume, so that they follow it, in a directory that
//! only root can write: root's programs act on them.

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use holdfast_admin::pb;
use holdfast_machine::version::RELEASE_0_6;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::input::{SizeLimit, read_bytes};
use holdfast_terminal::CommandResult;
use holdfast_vfs::name_rules::{BACKUP_DIRECTORY, BACKUP_TARGET_DIRECTORY};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::address::TargetAddress;
use super::context::BackupContext;
use super::recovery_key::check_recipient;
use super::restic::options::ResticSettings;
use super::ssh::{KEY_FILE, KNOWN_HOSTS_FILE};
use super::work_directory::WorkDirectory;
use crate::tree::paths::{open_beneath, pinned_path};
use crate::tree::removal::remove_path;

const SETTINGS_FILE: &str = "settings.json";
/// Keeps two hosts of a shared volume from copying at once.
const LOCK_FILE: &str = "lock";
pub const PROOF_INTERVAL_DEFAULT: u64 = 86_400;
const START_OVER: &str =
    "Run `holdfast backup stop`, and `holdfast backup set` with the recovery key";

#[derive(Serialize, Deserialize)]
pub struct BackupSettings {
    pub target: TargetAddress,
    pub interval_seconds: u64,
    #[serde(default = "proof_interval_default")]
    pub proof_interval_seconds: u64,
    /// The public key of `age` that belongs to the recovery key.
    pub recipient: String,
    pub configured_micros: u64,
    #[serde(default)]
    pub restic: ResticSettings,
}

fn proof_interval_default() -> u64 {
    PROOF_INTERVAL_DEFAULT
}

impl BackupSettings {
    /// The record with these settings. It keeps the results of `latest` if those are of the same target.
    pub fn applied_to(&self, latest: pb::Backup) -> pb::Backup {
        let results =
            if latest.target == self.target.as_str() { latest } else { pb::Backup::default() };
        pb::Backup {
            target: self.target.to_string(),
            interval_seconds: self.interval_seconds,
            configured_micros: self.configured_micros,
            failure: String::new(),
            ..results
        }
    }
}

/// Blocks for as long as the volume's storage does.
pub fn is_configured(volume: &Path) -> bool {
    [BACKUP_TARGET_DIRECTORY, BACKUP_DIRECTORY]
        .iter()
        .any(|directory| volume.join(directory).join(SETTINGS_FILE).exists())
}

/// Removes the settings of any release, whoever owns them.
pub fn remove(volume: &Path) -> CommandResult {
    for directory in [BACKUP_TARGET_DIRECTORY, BACKUP_DIRECTORY] {
        remove_path(&volume.join(directory))?;
    }
    Ok(rustix::fs::syncfs(File::open(volume)?)?)
}

pub struct SettingsDirectory {
    directory: File,
    /// For programs. The node's user could put another directory there, so nothing that is read through this path may name
    /// a command.
    pub path: PathBuf,
    /// False during the update from release 0.5.0, whose hosts expect the settings in a directory of the node's user.
    pub is_protected: bool,
}

impl SettingsDirectory {
    /// Creates the directory if it is missing.
    pub fn open(context: &BackupContext<'_>) -> anyhow::Result<SettingsDirectory> {
        let volume = &context.volume.root;
        let path = volume.join(BACKUP_TARGET_DIRECTORY);
        WorkDirectory::open(volume)?;
        let earlier = SettingsDirectory::at(volume, BACKUP_DIRECTORY, false)?;
        let was_protected = context.state.has_seen_protected_backup(context.volume.id);
        if context.status.active_machine_version < RELEASE_0_6 && !was_protected && !path.exists() {
            return Ok(earlier);
        }
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created.map_err(|error| with_path(&path, &error))?,
        }
        let directory = SettingsDirectory::at(volume, BACKUP_TARGET_DIRECTORY, true)?;
        let metadata = directory.directory.metadata()?;
        if metadata.uid() != 0 || metadata.mode() & 0o077 != 0 {
            bail!("{} is open to other users than root. {START_OVER}", path.display());
        }
        // Once a volume had protected settings, any others were made by the node's user.
        if !was_protected {
            directory.take_over(&earlier)?;
            context.state.note_protected_backup(context.volume.id)?;
        }
        Ok(directory)
    }

    fn at(volume: &Path, name: &str, is_protected: bool) -> anyhow::Result<SettingsDirectory> {
        let path = volume.join(name);
        let directory =
            open_beneath(&File::open(volume)?, name).map_err(|error| with_path(&path, &error))?;
        Ok(SettingsDirectory { directory, path, is_protected })
    }

    /// Moves the files of release 0.5.0 here. The settings come last and go first, so that a repetition completes the move.
    fn take_over(&self, earlier: &SettingsDirectory) -> CommandResult {
        let names = [KEY_FILE, KNOWN_HOSTS_FILE, SETTINGS_FILE];
        if self.read(SETTINGS_FILE)?.is_none() && earlier.settings()?.is_some() {
            for name in names {
                let content = earlier.read(name)?;
                self.write(
                    name,
                    &content.with_context(|| {
                        format!("the backup has lost its file {name}. {START_OVER}")
                    })?,
                )?;
            }
        }
        for name in names.iter().rev() {
            remove_path(&earlier.pinned_path().join(name))?;
        }
        Ok(())
    }

    /// Valid in this process, and as the working directory of its children.
    pub fn pinned_path(&self) -> PathBuf {
        pinned_path(&self.directory)
    }

    pub fn read(&self, name: &str) -> anyhow::Result<Option<Zeroizing<Vec<u8>>>> {
        let file = match open_beneath(&self.directory, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| with_path(&self.path.join(name), &error))?,
        };
        let content = read_bytes(file, SizeLimit::CONFIGURATION);
        let content = content.map_err(|error| {
            anyhow!("{}: {error}. {START_OVER}", self.path.join(name).display())
        })?;
        Ok(Some(Zeroizing::new(content)))
    }

    pub fn write(&self, name: &str, content: &[u8]) -> CommandResult {
        let written = write_atomically(&self.pinned_path().join(name), content, 0o600);
        Ok(written.map_err(|error| with_path(&self.path.join(name), &error))?)
    }

    pub fn settings(&self) -> anyhow::Result<Option<BackupSettings>> {
        let Some(json) = self.read(SETTINGS_FILE)? else { return Ok(None) };
        // The parser's message could quote a secret.
        let settings = serde_json::from_slice::<BackupSettings>(&json).ok().filter(|settings| {
            let is_allowed = self.is_protected || matches!(settings.target, TargetAddress::Site(_));
            is_allowed && check_recipient(&settings.recipient).is_ok()
        });
        let file = self.path.join(SETTINGS_FILE);
        settings.map(Some).with_context(|| format!("{} is damaged. {START_OVER}", file.display()))
    }

    pub fn required_settings(&self) -> anyhow::Result<BackupSettings> {
        self.settings()?.context("the volume has no backup: see `holdfast backup set --help`")
    }

    pub fn store(&self, settings: &BackupSettings) -> CommandResult {
        self.write(SETTINGS_FILE, &Zeroizing::new(serde_json::to_vec(settings)?))?;
        Ok(rustix::fs::syncfs(&self.directory)?)
    }

    /// Until the result is dropped, no other host makes a copy. None while the settings are those of release 0.5.0.
    pub fn lock(&self) -> anyhow::Result<Option<File>> {
        if !self.is_protected {
            return Ok(None);
        }
        let file =
            File::options().create(true).append(true).open(self.pinned_path().join(LOCK_FILE))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => bail!("another host is making a copy of this volume"),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}
