//! Sends what has changed in each subvolume, and has the other site put the parts together.
//!
//! Between two copies, the volume has at most one snapshot of each subvolume for the backup.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, anyhow, bail};
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::SnapshotAccess;
use holdfast_vfs::local::subvolumes;

use super::changes::is_unchanged;
use super::reader::UPDATE_SITE;
use super::receiver::{COMMIT, DIGEST, GREETING, LIST, RECEIVE, REFUSAL, TAKES_HOLES};
use super::stream::{can_send_holes, send_command};
use super::zero_runs;
use crate::backup::context::BackupContext;
use crate::backup::copies::CopySummary;
use crate::backup::digest::{FileDigest, Probe};
use crate::backup::gap::Gap;
use crate::backup::manifest::{Description, Part, PartName};
use crate::backup::settings::SettingsDirectory;
use crate::backup::source_tree::{SourceTree, TreeKind};
use crate::backup::ssh::RemoteHost;
use crate::backup::target::{BeforeCommit, CopyWriter};
use crate::backup::work_directory::WorkDirectory;
use crate::tree::paths::{open_beneath, pinned_path};

const SEND: &str = "btrfs send";

pub struct SiteWriter {
    site: RemoteHost,
    directory: WorkDirectory,
    /// The gaps of the last copy.
    suspects: Vec<Gap>,
    /// The parts that the other site has.
    arrived: Vec<PartName>,
    sends_holes: bool,
}

impl SiteWriter {
    pub fn new(
        context: &BackupContext<'_>,
        host: &str,
        settings: &SettingsDirectory,
    ) -> anyhow::Result<SiteWriter> {
        Ok(SiteWriter {
            site: RemoteHost::for_cluster(host, &settings.path),
            directory: WorkDirectory::open(&context.volume.root)?,
            suspects: context.recorded_gaps().1,
            arrived: Vec::new(),
            sends_holes: false,
        })
    }

    /// Only a snapshot that the other site has, too, can be the parent of a stream.
    fn delete_useless_snapshots(&self) -> CommandResult {
        Ok(self
            .directory
            .delete_snapshots(|name| !name.is_whole_tree() && !self.arrived.contains(name))?)
    }

    fn send_all(
        &mut self,
        tree: &mut SourceTree,
        description: &mut Description,
        before_commit: &BeforeCommit<'_>,
    ) -> anyhow::Result<CopySummary> {
        tree.remove_unsendable(&self.suspects)?;
        let parents = self.directory.snapshots()?;
        let mut sent_bytes = 0;
        let mut progress = ProgressPoller::without_limit();
        for part in &mut description.manifest.parts {
            progress.report(&format!("looking for changes in {}", part.subject()));
            let snapshot = self.take_snapshot(tree, part)?;
            let parent = parents.iter().find(|name| name.is_of_same_subvolume(&part.name));
            if let Some(parent) = parent
                && is_unchanged(&snapshot, &self.directory.join(parent.as_str()))?
            {
                // The other site builds the copy with the part that it has.
                part.name = parent.clone();
                continue;
            }
            sent_bytes += self.send_what_can_be_read(tree, part, parent)?;
            self.arrived.retain(|other| !other.is_of_same_subvolume(&part.name));
            self.arrived.push(part.name.clone());
        }
        description.manifest.set_results(&tree.survey.gaps, sent_bytes);
        before_commit(&description.manifest)?;
        let reply = String::from_utf8_lossy_owned(self.site.call(COMMIT, &description.encode()?)?);
        self.arrived = description.manifest.parts.iter().map(|part| part.name.clone()).collect();
        let name = printable(reply.lines().last().unwrap_or_default());
        Ok(CopySummary { name, added_bytes: Some(sent_bytes), ..Default::default() })
    }

    /// `btrfs send` ends at its first obstacle, and does not say at which file.
    fn send_what_can_be_read(
        &self,
        tree: &mut SourceTree,
        part: &Part,
        mut parent: Option<&PartName>,
    ) -> anyhow::Result<u64> {
        loop {
            let error = match self.send(part, parent) {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error.to_string(),
            };
            let is_read_error = error.starts_with(SEND) && error.contains("Input/output error");
            // The changes can name a path that is too long although neither snapshot has one: they rename a directory, and
            // then delete what is in it.
            let is_path_error = ["name too long", "path invalid", "Cannot allocate"]
                .iter()
                .any(|text| error.contains(text));
            if is_path_error && parent.take().is_some() {
                println!(
                    "The changes of {} have a path that is too long, so all of it is sent.",
                    part.subject()
                );
            } else if is_read_error && tree.remove_damaged(&part.path)? {
                self.take_snapshot(tree, part)?;
            } else {
                bail!("cannot send {}: {error}", part.subject());
            }
        }
    }

    /// Returns the path of a new read-only snapshot of the part.
    fn take_snapshot(&self, tree: &SourceTree, part: &Part) -> anyhow::Result<PathBuf> {
        let snapshot = self.directory.join(part.name.as_str());
        let source = open_beneath(&File::open(&tree.root)?, &part.path)?;
        subvolumes::delete(&snapshot)?;
        subvolumes::snapshot(&pinned_path(&source), &snapshot, SnapshotAccess::ReadOnly)?;
        Ok(snapshot)
    }

    fn send(&self, part: &Part, parent: Option<&PartName>) -> anyhow::Result<u64> {
        let snapshot = self.directory.join(part.name.as_str());
        let mut btrfs = send_command()?;
        if self.sends_holes {
            btrfs = btrfs.args(["--proto", "2"]);
        }
        if let Some(parent) = parent {
            btrfs = btrfs.arg("-p").arg(self.directory.join(parent.as_str()));
        }
        let request = format!("{RECEIVE} {}", part.name.as_str());
        let sink = self.site.start(&request, Stdio::piped(), Stdio::null())?;
        let source = btrfs.arg(snapshot).spawn(SEND, Stdio::null(), Stdio::piped())?;
        let activity = format!("sending {}", part.subject());
        let mut progress = ProgressPoller::without_limit();
        let report = |bytes| progress.report_bytes(&activity, bytes);
        Ok(match self.sends_holes {
            true => source.pipe_through(zero_runs::copy, sink, report)?,
            false => source.pipe_to(sink, report)?,
        })
    }
}

impl CopyWriter for SiteWriter {
    fn prepare(&mut self, is_full: bool) -> CommandResult {
        let reply = String::from_utf8_lossy_owned(self.site.call(LIST, b"")?);
        let (abilities, parts) = reply
            .split_once(&format!("{GREETING}\n"))
            .context("the other site does not take copies: run `holdfast backup accept` there")?;
        self.sends_holes = abilities.contains(TAKES_HOLES) && can_send_holes()?;
        if !is_full {
            self.arrived = parts
                .lines()
                .map(|line| line.to_owned().try_into())
                .collect::<anyhow::Result<_>>()?;
        }
        self.delete_useless_snapshots()
    }

    fn store(
        &mut self,
        tree: &mut SourceTree,
        description: &mut Description,
        before_commit: &BeforeCommit<'_>,
    ) -> anyhow::Result<CopySummary> {
        if tree.kind != TreeKind::Btrfs {
            bail!(
                "the volume is not on btrfs any more. Name a target of restic with `holdfast backup set`"
            );
        }
        let sent = self.send_all(tree, description, before_commit);
        // Also after a failure, the parts that have arrived spare the next attempt their transfer.
        let cleaned = self.delete_useless_snapshots();
        sent.and_then(|copy| cleaned.map(|()| copy))
    }

    fn sample_bytes_max(&self) -> anyhow::Result<u64> {
        Ok(u64::MAX)
    }

    /// The other site reads its own disk, because the cluster's key must not get the content of a copy.
    fn read_back(&self, _: &CopySummary, probes: &[Probe]) -> anyhow::Result<Vec<FileDigest>> {
        let reply = self.site.call(DIGEST, &serde_json::to_vec(probes)?);
        let reply = reply.map_err(|error| {
            if error.to_string().contains(REFUSAL) { anyhow!(UPDATE_SITE) } else { error }
        })?;
        Ok(serde_json::from_slice(&reply)?)
    }

    /// The other site does that, when a copy arrives.
    fn prune(&self) -> CommandResult {
        Ok(())
    }
}
