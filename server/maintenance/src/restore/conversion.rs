//! Makes ordinary directories of btrfs subvolumes: a restore whose source is the directory itself.
//!
//! Clients can work while the files are cloned. The node therefore exchanges the two trees only if the old one has not changed.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use holdfast_admin::{BESIDE_REMEDY, pb};
use holdfast_host::config::NodeConfig;
use holdfast_terminal::block_on;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::VolumePath;
use holdfast_vfs::local::restore::{Fingerprint, entry_names, open_directory};
use holdfast_vfs::local::subvolumes::{self, is_subvolume_root};
use holdfast_vfs::name_rules::is_internal_directory;

use super::fixed_directories::FixedDirectories;
use super::job::{Job, JobRecord};
use super::limits::LimitScope;
use super::locked_volume::LockedVolume;
use super::lookup::{FoundPath, HiddenNames, look_up};
use super::needed_subvolumes::limited_homes;
use super::restorer::unchanged;
use super::staging::Staging;
use crate::local_node::connect;
use crate::tree::copy::TreeCopier;
use crate::tree::streams::{StreamCopier, large_streams};
use crate::tree::walk::{in_path, is_within, join, shown};
use crate::volume_job::ServedVolume;

/// The source that `holdfast replaced list` shows.
const SOURCE: &str = "its conversion";
/// Longer than a tick of the kernel's clock. A change within one tick can leave the ctime as it is.
const CLOCK_TICK_MAX: Duration = Duration::from_millis(20);

/// One directory that is replaced in one step.
pub struct Conversion {
    share: String,
    /// Empty for the share's own directory, and otherwise the name of a home directory.
    path_in_share: String,
    /// From the root of the volume.
    path: String,
    /// The paths of the directory, and of all that are or become subvolumes in it.
    subvolumes: BTreeSet<String>,
}

impl Conversion {
    /// The conversions that a share needs: that of its directory with all limited home directories, or else one for each of those.
    pub fn all_of(
        config: &NodeConfig,
        volume: &ServedVolume,
        share: &pb::Share,
    ) -> anyhow::Result<Vec<Conversion>> {
        ensure!(
            subvolumes::is_subvolume(&volume.root),
            "volume {} is not the root of a btrfs or of one of its subvolumes. Only there do shares need a conversion",
            volume.id
        );
        let root = File::open(&volume.root)?;
        let hidden = HiddenNames::of(config, volume);
        let found = look_up(root.as_fd(), &share.path, &hidden)?;
        ensure!(
            found.is_directory,
            "the share's directory {} is missing: see `holdfast status`",
            shown(&found.path)
        );
        let existing =
            BTreeSet::from_iter(subvolumes::list(&volume.root, hidden.snapshots.as_deref())?);
        let homes = limited_homes(root.as_fd(), share)?;
        let tops = match found.path.is_empty() || existing.contains(&found.path) {
            true => homes.iter().filter(|home| !existing.contains(*home)).collect(),
            false => vec![&found.path],
        };
        let conversion = |top: &String| {
            let all = existing.iter().chain(&homes).chain([top]);
            Conversion {
                share: share.name.clone(),
                path_in_share: top
                    .strip_prefix(&found.path)
                    .unwrap_or(top)
                    .trim_matches('/')
                    .to_owned(),
                path: top.clone(),
                subvolumes: all.filter(|path| is_within(path, top)).cloned().collect(),
            }
        };
        Ok(tops.into_iter().map(conversion).collect())
    }

    /// The share, followed by the name of the home directory.
    pub fn subject(&self) -> String {
        shown(join(&self.share, &self.path_in_share).trim_end_matches('/'))
    }

    /// Finds the obstacles that show without copying anything.
    pub fn check(&self, config: &NodeConfig, volume: &ServedVolume) -> anyhow::Result<()> {
        let root = File::open(&volume.root)?;
        let hidden = HiddenNames::of(config, volume);
        let fixed = FixedDirectories::find((root.as_fd(), &volume.root), &self.path, &[], &hidden)?;
        if let Some(path) = fixed.untouched_within(&self.path) {
            bail!(
                "{} is a mount point, or read-only. Unmount it, or move it out of the share",
                shown(path)
            );
        }
        for path in &self.subvolumes {
            let directory = open_directory(&root, path).map_err(|errno| in_path(path, errno))?;
            let names = entry_names(directory.as_fd()).map_err(|errno| in_path(path, errno))?;
            if let Some(name) = names.iter().find(|name| is_internal_directory(name))
                && !is_subvolume_root(directory.as_fd())
            {
                bail!(
                    "the name of {} is reserved at the top of a subvolume. Rename it",
                    shown(&join(path, name))
                );
            }
        }
        let request = pb::CheckRestoreRequest { volume: volume.id, path: self.path.clone() };
        block_on(async { Ok(connect(config).await?.check_restore(request).await?) })
            .map_err(without_beside)
    }

    /// Returns the number of files.
    pub fn carry_out(&self, volume: &LockedVolume) -> anyhow::Result<u64> {
        self.check(&volume.config, &volume.volume).map_err(unchanged)?;
        let record = JobRecord::new(
            self.share.clone(),
            self.path_in_share.clone(),
            self.path.clone(),
            SOURCE.to_owned(),
        );
        let (job, copier) = volume
            .stage_and_commit(record, |job| self.stage(volume, job))
            .map_err(without_beside)?;
        for path in copier.separated_links() {
            eprintln!(
                "warning: {} is no hard link any more: it had another name outside of its subvolume",
                shown(path)
            );
        }
        let file_count = copier.file_count;
        drop(copier);
        volume.keep_replaced(job).map(|_| file_count)
    }

    fn stage(&self, volume: &LockedVolume, job: &mut Job) -> anyhow::Result<TreeCopier> {
        let root = volume.root.as_fd();
        // A stream that becomes large after the first fingerprint changes its file.
        let mut fingerprints = vec![fingerprint(root, &self.path)?];
        for stream in large_streams(&volume.volume.root, &VolumePath::parse(&self.path)?)? {
            fingerprints.push(fingerprint(root, stream.as_str())?);
        }
        block_on(async {
            tokio::time::sleep(CLOCK_TICK_MAX).await;
            Ok(())
        })?;

        let sources = vec![volume.root.try_clone()?];
        let streams = StreamCopier::new(
            sources,
            volume.root.try_clone()?,
            volume.owner,
            job.record.stream_prefix,
        );
        let mut copier = TreeCopier::new("cloning the files", Some(streams));
        copier.subvolumes.clone_from(&self.subvolumes);
        copier.keeps_inode_times = true;
        volume.limits.lift(LimitScope::Around(&self.path))?;
        let mut staging =
            Staging { root, image: root, hidden: &volume.hidden_names(), job, copier };
        let destination =
            FoundPath { path: self.path.clone(), first_missing: None, is_directory: true };
        let mut plan = staging.stage_entry(&self.path, &destination)?;
        plan.unchanged = fingerprints;
        staging.job.directory.set_plan(&plan)?;
        rustix::fs::syncfs(root)?;
        Ok(staging.copier)
    }
}

fn fingerprint(root: BorrowedFd<'_>, path: &str) -> anyhow::Result<Fingerprint> {
    let mut progress = ProgressPoller::without_limit();
    let taken = Fingerprint::take(root, path, || progress.report("looking at the files"));
    taken.map_err(|(path, errno)| in_path(&path, errno))
}

/// A conversion has no counterpart to a restore under another name.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn without_beside(error: anyhow::Error) -> anyhow::Error {
    anyhow!(error.to_string().replace(BESIDE_REMEDY, ""))
}
