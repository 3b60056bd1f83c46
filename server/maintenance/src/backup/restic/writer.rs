//! Stores a copy in the cluster's repository, reads it back, and repairs the repository.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_system::files::parent_of;
use holdfast_system::program::Finished;
use holdfast_terminal::CommandResult;
use serde::Deserialize;
use serde_json::Value;

use super::cluster_access::restic_of_cluster;
use super::locks::{self, Locked};
use super::options::ResticSettings;
use super::patterns::pattern_file;
use super::program::{SOURCE_UNREADABLE, complaint, follow};
use super::repository::{DESCRIPTION_FILE, HOST, Repository, Snapshots};
use crate::backup::context::BackupContext;
use crate::backup::copies::{self, CopySummary, copy_name};
use crate::backup::digest::{FileDigest, Probe, digests};
use crate::backup::gap::{Gap, GapCause};
use crate::backup::manifest::Description;
use crate::backup::settings::{BackupSettings, SettingsDirectory};
use crate::backup::source_tree::{SourceTree, TreeKind};
use crate::backup::target::{BeforeCommit, CopyReader, CopyWriter, Damage};
use crate::tree::removal::remove_path;

/// A proof fetches so much in files, and as much again in pack files of any copy, which covers the larger files.
const PROOF_BYTES: u64 = 256 << 20;
/// The free space of a volume that a proof leaves alone.
const UNUSED_BYTES: u64 = 16 << 20;
/// A lock behind which the expired copies of more days pile up is not going to become stale.
const POSTPONED_DAYS_MAX: usize = 2;

pub struct ResticWriter<'a> {
    repository: Repository,
    settings: &'a ResticSettings,
    /// For the files of a proof. It is on the volume, whose file system can hold all their attributes.
    scratch: PathBuf,
    /// As they were before this copy.
    snapshots: Snapshots,
    is_full: bool,
}

#[derive(Deserialize)]
pub struct BackupSummary {
    pub snapshot_id: String,
    data_added_packed: u64,
}

impl BackupSummary {
    pub fn of(output: &str) -> anyhow::Result<BackupSummary> {
        let summary = output.lines().find_map(|line| serde_json::from_str(line).ok());
        summary.context("restic has not named its snapshot")
    }
}

impl<'a> ResticWriter<'a> {
    pub fn new(
        context: &BackupContext<'_>,
        settings: &'a BackupSettings,
        directory: &SettingsDirectory,
    ) -> anyhow::Result<ResticWriter<'a>> {
        let restic = restic_of_cluster(context, &settings.target, &settings.restic, directory)?;
        // A full volume must still be copied. The cost is that a lock of this host lasts until it is stale.
        if let Err(error) = locks::record_host_name(context, directory) {
            eprintln!("cannot record the name of this host: {error}");
        }
        Ok(ResticWriter {
            repository: Repository {
                restic,
                fenced_hosts: locks::fenced_hosts(context, directory)?,
            },
            settings: &settings.restic,
            scratch: directory.path.join("proof"),
            snapshots: Snapshots(Vec::new()),
            is_full: false,
        })
    }

    /// Removes damaged data from the index, so that the next backup stores it anew.
    fn remove_damaged_packs(&self) -> CommandResult {
        let Repository { restic, .. } = &self.repository;
        self.repository.change("repairing the index", &["repair", "index"])?;
        let checked =
            follow(restic.command(&["check", "--no-lock", "--read-data"])?, "reading all data")?;
        let advice = checked
            .stderr
            .lines()
            .find_map(|line| line.trim().strip_prefix("restic repair packs "));
        if let Some(packs) = advice {
            // restic leaves a copy of each pack in its working directory.
            let leftovers = tempfile::tempdir()?;
            let repair = || {
                Ok(restic
                    .command(&["repair", "packs"])?
                    .args(packs.split_whitespace())
                    .current_dir(leftovers.path()))
            };
            restic.succeeded(self.repository.run_locking("repairing", repair)?)?;
        }
        Ok(())
    }

    fn store_files(&self, tree: &mut SourceTree, tags: &str) -> anyhow::Result<BackupSummary> {
        let Repository { restic, .. } = &self.repository;
        let parent = self.snapshots.0.iter().rfind(|snapshot| !snapshot.is_description());
        let parent = match parent.filter(|_| !self.is_full) {
            Some(parent) => format!("--parent={}", parent.id),
            None => "--force".to_owned(),
        };
        let excluded =
            tree.survey.foreign.iter().chain(tree.survey.gaps.iter().map(|gap| &gap.path));
        let excluded = pattern_file(&tree.root, excluded);
        let options = [
            "backup",
            ".",
            "--json",
            "--no-scan",
            "--exclude-file=/dev/stdin",
            "--host",
            HOST,
            "--tag",
            tags,
            &parent,
        ];
        let backup = || Ok(restic.command(&options)?.current_dir(&tree.root).input(&excluded)?);
        let finished = self.repository.run_locking("reading and sending", backup)?;
        if finished.status.code() != Some(SOURCE_UNREADABLE) {
            return BackupSummary::of(&restic.succeeded(finished)?);
        }
        tree.survey.gaps.extend(unreadable_entries(&finished, tree)?);
        BackupSummary::of(&finished.stdout)
    }

    /// A copy has the time of its snapshot, or the next second that no other copy has.
    fn unused_name(&self, taken: Duration) -> String {
        let is_used = |name: &String| {
            self.snapshots.0.iter().any(|snapshot| snapshot.tag("copy") == Some(name))
        };
        let mut names = (0..).map(|seconds| copy_name(taken + Duration::from_secs(seconds)));
        names.find(|name| !is_used(name)).unwrap_or_default()
    }

    /// A failure of the line or of this host says nothing about the data.
    fn require_intact(&self, finished: &Finished, is_damage: bool) -> CommandResult {
        if finished.status.success() {
            return Ok(());
        }
        let complaint = complaint(finished);
        if ["no space left", "quota exceeded"].iter().any(|text| finished.stderr.contains(text)) {
            bail!("the volume or this host has no room for the sample: {complaint}");
        }
        self.repository.snapshots()?;
        if is_damage { bail!(Damage(complaint)) } else { bail!("restic: {complaint}") }
    }

    fn fetch_sample(
        &self,
        copy: &CopySummary,
        probes: &[Probe],
    ) -> anyhow::Result<Vec<FileDigest>> {
        std::fs::create_dir(&self.scratch).context("the volume has no room for the sample")?;
        let paths: Vec<String> = probes.iter().map(|probe| probe.path.clone()).collect();
        let restored = self.repository.restore(copy, &paths, &self.scratch)?;
        self.require_intact(&restored, !errors_of_entries(&restored).is_empty())?;
        Ok(digests(&self.scratch, probes)?)
    }
}

fn errors_of_entries(finished: &Finished) -> Vec<Value> {
    let messages =
        finished.stderr.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    messages.filter(|message| message["message_type"] == "error").collect()
}

/// The entries that restic has left out of a backup.
fn unreadable_entries(finished: &Finished, tree: &SourceTree) -> anyhow::Result<Vec<Gap>> {
    let errors = errors_of_entries(finished);
    if errors.is_empty() {
        bail!("restic has left out files without naming them: {}", complaint(finished));
    }
    let mut gaps: Vec<Gap> = Vec::new();
    for error in errors {
        let item = Path::new(error["item"].as_str().unwrap_or_default());
        let path = item.strip_prefix(&tree.root).or(item.strip_prefix("/")).unwrap_or(item);
        let path = path.to_string_lossy().into_owned();
        // A client may delete a file of a volume without snapshots after restic has listed it.
        let reason = error["error"]["message"].as_str().unwrap_or_default();
        let is_deleted =
            tree.kind == TreeKind::Live && reason.ends_with("no such file or directory");
        if !is_deleted && gaps.last().is_none_or(|gap| gap.path != path) {
            gaps.push(Gap { path, cause: GapCause::Unreadable });
        }
    }
    Ok(gaps)
}

impl CopyWriter for ResticWriter<'_> {
    fn prepare(&mut self, is_full: bool) -> CommandResult {
        self.is_full = is_full;
        self.snapshots = self.repository.snapshots()?;
        remove_path(&self.scratch)?;
        if self.settings.refuses_deletions {
            return Ok(());
        }
        if is_full {
            return self.remove_damaged_packs();
        }
        // restic records what it has sent every ten minutes. This also finds the rest of an interrupted first copy.
        if self.snapshots.0.is_empty()
            && let Err(error) =
                self.repository.change("looking for data that has arrived", &["repair", "index"])
            && !error.is::<Locked>()
        {
            return Err(error);
        }
        Ok(())
    }

    fn store(
        &mut self,
        tree: &mut SourceTree,
        description: &mut Description,
        before_commit: &BeforeCommit<'_>,
    ) -> anyhow::Result<CopySummary> {
        let Repository { restic, .. } = &self.repository;
        let name = self.unused_name(Duration::from_micros(tree.taken_micros));
        let latest = self.snapshots.0.last().and_then(|snapshot| snapshot.number("arrival"));
        let tags = format!("copy={name},arrival={}", latest.unwrap_or(0).saturating_add(1));
        let BackupSummary { snapshot_id: files, data_added_packed: added } =
            self.store_files(tree, &tags)?;

        description.manifest.set_results(&tree.survey.gaps, added);
        before_commit(&description.manifest)?;
        let missing = description.manifest.gap_count;
        let tags = format!(
            "{tags},files={files},missing={missing},size={},added={added}",
            tree.survey.size_bytes
        );
        let options = [
            "backup",
            "--json",
            "--stdin",
            "--stdin-filename",
            DESCRIPTION_FILE,
            "--host",
            HOST,
            "--tag",
            &tags,
        ];
        let encoded = description.encode()?;
        let finished = self.repository.run_locking("describing the copy", || {
            Ok(restic.command(&options)?.input(&encoded)?)
        })?;
        let id = BackupSummary::of(&restic.succeeded(finished)?)?.snapshot_id;
        if self.is_full && !self.settings.refuses_deletions {
            // What the new copy has not brought back is lost to the older ones.
            self.repository.change(
                "repairing older copies",
                &["repair", "snapshots", "--forget", "--host", HOST],
            )?;
        }
        Ok(CopySummary { name, id, added_bytes: Some(added), missing, ..Default::default() })
    }

    /// The sample must not fill the volume for its clients.
    fn sample_bytes_max(&self) -> anyhow::Result<u64> {
        let space = rustix::fs::statvfs(parent_of(&self.scratch))?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        Ok(PROOF_BYTES.min(free_bytes.saturating_sub(UNUSED_BYTES) / 2))
    }

    fn read_back(&self, copy: &CopySummary, probes: &[Probe]) -> anyhow::Result<Vec<FileDigest>> {
        let subset = format!("--read-data-subset={}M", PROOF_BYTES >> 20);
        let checked = follow(
            self.repository.restic.command(&["check", "--no-lock", &subset])?,
            "checking the repository",
        )?;
        let is_damage = ["contains errors", "LoadIndex returned errors", "repository is damaged"];
        self.require_intact(&checked, is_damage.iter().any(|text| checked.stderr.contains(text)))?;
        self.repository.description(copy)?;
        if probes.is_empty() {
            return Ok(Vec::new());
        }
        let digests = self.fetch_sample(copy, probes);
        remove_path(&self.scratch)?;
        digests
    }

    fn prune(&self) -> CommandResult {
        if self.settings.refuses_deletions {
            return Ok(());
        }
        let present = self.repository.copies()?;
        let keep_days = usize::from(self.settings.keep_days);
        let expired: Vec<CopySummary> =
            copies::expired(&present, keep_days).into_iter().cloned().collect();
        if expired.is_empty() {
            return Ok(());
        }
        match self.repository.delete(&expired) {
            // The next copy tries again, when the lock of a lost owner has become stale.
            Err(error)
                if error.is::<Locked>() && copies::day_count(&expired) <= POSTPONED_DAYS_MAX =>
            {
                Ok(())
            }
            deleted => deleted,
        }
    }
}
