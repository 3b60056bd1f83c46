//! Makes one copy: takes a snapshot of each subvolume, sends what has changed, and has the other site put the parts together.
//!
//! Between two copies, the volume has at most one snapshot of each subvolume for the backup.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use holdfast_admin::pb;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::VolumeId;
use holdfast_system::input::printable;
use holdfast_system::program::Program;
use holdfast_system::size::format_bytes;
use holdfast_terminal::node_account::NodeAccount;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::SnapshotAccess;
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::BTRFS_SNAPSHOT_DIRECTORY;
use zeroize::Zeroizing;

use super::context::{BackupContext, BackupVolume, now_micros};
use super::manifest::{FORMAT_VERSION, Manifest, Part, PartName};
use super::receiver::{COMMIT, GREETING, LIST, RECEIVE};
use super::remote::RemoteHost;
use super::settings::{BackupDirectory, BackupSettings};
use crate::local_node::{connect, read_status};
use crate::quota::limit_of;
use crate::volume_job::served_epoch;

pub fn run(volume: &BackupVolume, is_full: bool) -> CommandResult {
    let context = volume.open()?;
    let id = context.volume.id;
    let _lock = context.volume.lock()?;
    let directory = BackupDirectory::open(&context.volume.root)?;
    let settings = directory.settings()?;
    let settings = settings
        .with_context(|| format!("volume {id} has no backup: see `holdfast backup set --help`"))?;
    let record = settings.applied_to(context.latest_record());
    let started_micros = now_micros();
    let sender = BackupSender {
        target: directory.target(&settings),
        context: &context,
        directory,
        settings,
    };
    match sender.copy(is_full) {
        Ok(CompleteCopy { name, taken_micros, sent_bytes }) => {
            let duration = Duration::from_micros(now_micros().saturating_sub(started_micros));
            println!(
                "The copy {name} is complete: {} sent in {:.1} s.",
                format_bytes(sent_bytes),
                duration.as_secs_f64()
            );
            let duration_millis = duration.as_millis() as u64;
            context.record(pb::Backup {
                copied_micros: taken_micros,
                sent_bytes,
                duration_millis,
                ..record
            })
        }
        Err(error) => {
            // A host that has lost the volume fails for that reason, and the next owner's result counts.
            let status = block_on(async { Ok(read_status(&context.config).await?) });
            if status.is_ok_and(|it| {
                served_epoch(&context.config, &it, id) == Some(context.volume.epoch)
            }) {
                context.record(pb::Backup { failure: error.to_string(), ..record })?;
            }
            Err(error)
        }
    }
}

struct CompleteCopy {
    name: String,
    taken_micros: u64,
    sent_bytes: u64,
}

struct BackupSender<'c> {
    context: &'c BackupContext<'c>,
    directory: BackupDirectory,
    settings: BackupSettings,
    target: RemoteHost,
}

impl BackupSender<'_> {
    fn copy(&self, is_full: bool) -> anyhow::Result<CompleteCopy> {
        // Comes first, so that a target that is away costs no snapshot.
        let mut arrived = self.arrived_parts()?;
        arrived.retain(|_| !is_full);
        self.keep_only(&arrived)?;
        let copied = self.send_all(&mut arrived);
        // Also after a failure, the parts that have arrived spare the next attempt their transfer.
        let cleaned = self.keep_only(&arrived);
        copied.and_then(|copy| cleaned.map(|()| copy))
    }

    fn arrived_parts(&self) -> anyhow::Result<Vec<PartName>> {
        let reply = String::from_utf8_lossy(&self.target.call(LIST, b"")?).into_owned();
        let mut lines = reply.lines().skip_while(|line| *line != GREETING);
        if lines.next().is_none() {
            bail!(
                "{} does not take copies: run `holdfast backup accept` there",
                self.settings.target
            );
        }
        lines.map(|line| line.to_owned().try_into()).collect()
    }

    /// Only a snapshot that the other site has, too, can be the parent of a stream.
    fn keep_only(&self, arrived: &[PartName]) -> CommandResult {
        let mut useless =
            self.directory.snapshots()?.into_iter().filter(|name| !arrived.contains(name));
        Ok(useless.try_for_each(|name| self.directory.delete_snapshot(&name))?)
    }

    /// Keeps `arrived` in step with the parts of the other site.
    fn send_all(&self, arrived: &mut Vec<PartName>) -> anyhow::Result<CompleteCopy> {
        let parents = self.directory.snapshots()?;
        let (settings, shares) = block_on(async {
            let mut client = connect(&self.context.config).await?;
            Ok((Zeroizing::new(client.export_settings().await?), client.shares().await?))
        })?;
        let settings = self.encrypt(&settings)?;
        let manifest = self.take_snapshots(&shares, settings.len())?;
        let mut sent_bytes = 0;
        for part in &manifest.parts {
            sent_bytes += self.send(
                part,
                parents.iter().filter(|it| it.is_of_same_subvolume(&part.name)).max(),
            )?;
            arrived.retain(|other| !other.is_of_same_subvolume(&part.name));
            arrived.push(part.name.clone());
        }
        let request = [serde_json::to_vec(&manifest)?, b"\n".to_vec(), settings].concat();
        let name = String::from_utf8_lossy(&self.target.call(COMMIT, &request)?).into_owned();
        *arrived = manifest.parts.into_iter().map(|part| part.name).collect();
        let name = printable(name.lines().last().unwrap_or_default()).to_string();
        Ok(CompleteCopy { name, taken_micros: manifest.taken_micros, sent_bytes })
    }

    fn encrypt(&self, settings: &str) -> anyhow::Result<Vec<u8>> {
        let age = Program::confined(
            "age",
            "age",
            &["--encrypt", "--recipient", &self.settings.recipient],
        )?;
        Ok(age.spawn("age", Stdio::piped(), Stdio::piped())?.exchange(settings.as_bytes())?)
    }

    fn take_snapshots(
        &self,
        shares: &[pb::Share],
        settings_bytes: usize,
    ) -> anyhow::Result<Manifest> {
        let BackupContext { config, status, volume, .. } = self.context;
        let configured =
            config.snapshots.get(&VolumeId(volume.id)).map(|it| it.pattern.hidden_directory());
        let nested = subvolumes::list(&volume.root, configured.or(Some(BTRFS_SNAPSHOT_DIRECTORY)))?;
        let taken_micros = now_micros();
        let mut parts = Vec::new();
        for path in [String::new()].into_iter().chain(nested) {
            let source = path_on_host(&volume.root, &path);
            let snapshot = || {
                let name = PartName::new(subvolumes::id(&source)?, taken_micros);
                subvolumes::snapshot(
                    &source,
                    &self.directory.join(name.as_str()),
                    SnapshotAccess::ReadOnly,
                )
                .map(|()| name)
            };
            let name = snapshot().map_err(|error| {
                anyhow!("cannot take a snapshot of /{}: {error}", printable(&path))
            })?;
            let sharers = shares
                .iter()
                .filter(|it| it.volume == volume.id && it.path.trim_matches('/') == path);
            parts.push(Part { size_limit: sharers.filter_map(limit_of).min(), path, name });
        }
        let account = NodeAccount::of(&DataDirectory::at(&config.data_directory));
        Ok(Manifest {
            version: FORMAT_VERSION,
            cluster_name: status.cluster_name.clone(),
            volume: volume.id,
            taken_micros,
            node_user: account.user_id(),
            node_group: account.group_id(),
            settings_bytes: settings_bytes as u64,
            parts,
        })
    }

    fn send(&self, part: &Part, parent: Option<&PartName>) -> anyhow::Result<u64> {
        let mut btrfs = Program::confined("btrfs", "btrfs-progs", &["--quiet", "send"])?;
        if let Some(parent) = parent {
            btrfs = btrfs.arg("-p").arg(self.directory.join(parent.as_str()));
        }
        let btrfs = btrfs.arg(self.directory.join(part.name.as_str()));
        let request = format!("{RECEIVE} {}", part.name.as_str());
        let sink = self.target.start(&request, Stdio::piped(), Stdio::null())?;
        let activity = format!("sending {}", part.subject());
        let mut progress = ProgressPoller::without_limit();
        let report = |bytes| progress.report_bytes(&activity, bytes);
        Ok(btrfs.spawn("btrfs send", Stdio::null(), Stdio::piped())?.pipe_to(sink, report)?)
    }
}

/// `path` is in the spelling of a volume, which stands for any bytes.
pub fn path_on_host(root: &Path, path: &str) -> PathBuf {
    root.join(OsStr::from_bytes(&encode_name(path))).components().collect()
}
