//! What the maintenance service keeps across restarts. The node's user must not be able to write there.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb;
use holdfast_admin::scrub::ScrubRecords;
use holdfast_host::notification::Delivery;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_terminal::CommandResult;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::incident::Incident;

const DEFAULT_PATH: &str = "/var/lib/holdfast-maintenance";
/// JSON.
const INCIDENT_FILE: &str = "incident.json";
/// Text: why the latest delivery has failed.
const FAILURE_FILE: &str = "delivery-failure";
/// An encoded `MaintenanceReport`, with only its scrubs.
const SCRUBS_FILE: &str = "scrubs";
/// An encoded `MaintenanceReport`, with only its backups.
const BACKUPS_FILE: &str = "backups";
/// With the number of a volume. JSON: what the last copy of this host lacks.
const GAPS_PREFIX: &str = "backup-gaps-";
/// With the number of a volume. Empty.
const PROTECTED_PREFIX: &str = "backup-protected-";
/// Empty. Locked during a scrub, and created at the first start.
const SCRUB_LOCK_FILE: &str = "scrub.lock";

#[derive(Args, Clone)]
pub struct StateDirectory {
    /// Where this host records its notifications, scrubs and backups
    #[arg(
        long = "state-directory",
        id = "state_directory",
        value_name = "DIR",
        default_value = DEFAULT_PATH
    )]
    path: PathBuf,
}

impl Default for StateDirectory {
    fn default() -> StateDirectory {
        StateDirectory { path: PathBuf::from(DEFAULT_PATH) }
    }
}

impl StateDirectory {
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn create(&self) -> CommandResult {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        let created = created.and_then(|()| self.open_scrub_lock());
        created
            .map(drop)
            .map_err(|error| anyhow::anyhow!("{}. Run this as root", with_path(&self.path, &error)))
    }

    fn open_scrub_lock(&self) -> io::Result<File> {
        File::options().create(true).append(true).open(self.path.join(SCRUB_LOCK_FILE))
    }

    /// A file that is missing or unusable reads as the default: that repeats a message or a scrub, but omits none.
    fn read<T: Default>(&self, name: &str, parse: fn(&[u8]) -> anyhow::Result<T>) -> T {
        let path = self.path.join(name);
        let parsed = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            read => read.map_err(Into::into).and_then(|bytes| parse(&bytes)),
        };
        let warn = |error: &anyhow::Error| tracing::warn!(path = %path.display(), %error, "ignoring a record");
        parsed.inspect_err(warn).unwrap_or_default()
    }

    fn write(&self, name: &str, content: &[u8]) -> CommandResult {
        let path = self.path.join(name);
        Ok(write_atomically(&path, content, 0o600).map_err(|error| with_path(&path, &error))?)
    }

    pub(super) fn incident(&self) -> Option<Incident> {
        self.read(INCIDENT_FILE, |bytes| Ok(serde_json::from_slice(bytes)?))
    }

    pub(super) fn record_incident(&self, incident: Option<&Incident>) -> CommandResult {
        self.write(INCIDENT_FILE, &serde_json::to_vec(&incident)?)
    }

    /// Empty if the latest delivery has succeeded.
    pub(super) fn delivery_failure(&self) -> String {
        self.read(FAILURE_FILE, |bytes| Ok(String::from_utf8_lossy(bytes).into_owned()))
    }

    pub(super) fn record_deliveries(&self, deliveries: &[Delivery]) -> CommandResult {
        let failures: Vec<String> = deliveries.iter().filter_map(|it| it.clone().err()).collect();
        self.write(FAILURE_FILE, failures.join("; ").as_bytes())
    }

    pub(super) fn scrubs(&self) -> ScrubRecords {
        self.read_report(SCRUBS_FILE).scrubs.into_iter().collect()
    }

    /// Adds those of `scrubs` that are newer than this host's records.
    pub(super) fn record_scrubs(&self, scrubs: Vec<pb::Scrub>) -> CommandResult {
        let directory = File::open(&self.path).map_err(|error| with_path(&self.path, &error))?;
        directory.lock()?;
        let known = self.read_report(SCRUBS_FILE);
        let merged: ScrubRecords = known.scrubs.iter().cloned().chain(scrubs).collect();
        let merged = pb::MaintenanceReport { scrubs: merged.into_vec(), ..Default::default() };
        if merged == known { Ok(()) } else { self.write(SCRUBS_FILE, &merged.encode_to_vec()) }
    }

    /// The latest record of each volume's backup.
    pub fn backups(&self) -> Vec<pb::Backup> {
        self.read_report(BACKUPS_FILE).backups
    }

    /// Keeps `backup`, unless a later record of its volume is there.
    pub fn record_backup(&self, backup: &pb::Backup) -> CommandResult {
        let directory = File::open(&self.path).map_err(|error| with_path(&self.path, &error))?;
        directory.lock()?;
        if backup.has_protected_settings {
            self.note_protected_backup(backup.volume)?;
        }
        let mut report = self.read_report(BACKUPS_FILE);
        let supersedes = |known: &pb::Backup| {
            known.volume == backup.volume && known.updated_micros >= backup.updated_micros
        };
        if report.backups.iter().any(supersedes) {
            return Ok(());
        }
        report.backups.retain(|known| known.volume != backup.volume);
        report.backups.push(backup.clone());
        self.write(BACKUPS_FILE, &report.encode_to_vec())
    }

    /// True once the backup of the volume has had settings that only root can write.
    pub fn has_seen_protected_backup(&self, volume: u64) -> bool {
        self.path.join(format!("{PROTECTED_PREFIX}{volume}")).exists()
    }

    pub fn note_protected_backup(&self, volume: u64) -> CommandResult {
        if self.has_seen_protected_backup(volume) {
            return Ok(());
        }
        self.write(&format!("{PROTECTED_PREFIX}{volume}"), b"")
    }

    pub fn backup_gaps<G: DeserializeOwned + Default>(&self, volume: u64) -> G {
        self.read(&format!("{GAPS_PREFIX}{volume}"), |bytes| Ok(serde_json::from_slice(bytes)?))
    }

    pub fn record_backup_gaps(&self, volume: u64, gaps: &impl Serialize) -> CommandResult {
        self.write(&format!("{GAPS_PREFIX}{volume}"), &serde_json::to_vec(gaps)?)
    }

    fn read_report(&self, name: &str) -> pb::MaintenanceReport {
        self.read(name, |bytes| Ok(pb::MaintenanceReport::decode(bytes)?))
    }

    /// When the service first ran on this host, as a time since the Unix epoch.
    pub(super) fn first_start(&self) -> anyhow::Result<Duration> {
        Ok(self.open_scrub_lock()?.metadata()?.modified()?.duration_since(UNIX_EPOCH)?)
    }

    /// Keeps other scrubs from starting on this host until the file is dropped.
    pub(super) fn lock_for_scrub(&self) -> anyhow::Result<File> {
        let file = self.open_scrub_lock()?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => bail!("a scrub is running on this host already"),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}
