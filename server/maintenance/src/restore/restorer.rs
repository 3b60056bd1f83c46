//! One restore from beginning to end.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use anyhow::{anyhow, bail};
use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_system::input::printable;
use holdfast_system::size::format_bytes;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::restore::{RestoreDirectory, RestorePhase, open_directory};
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{MAX_NAME_BYTES, STAGING_DIRECTORY};
use holdfast_vfs::{RestoreId, VolumePath};
use rustix::io::Errno;

use super::fixed_directories::FixedDirectories;
use super::job::{DAYS_KEPT, FETCHED_DIRECTORY, Job, JobRecord};
use super::keeping::IMAGE_DIRECTORY;
use super::limits::LimitScope;
use super::locked_volume::LockedVolume;
use super::locks::wait_for_live_backup;
use super::lookup::{FoundPath, HiddenNames, look_up};
use super::needed_subvolumes::needed_subvolumes;
use super::staging::Staging;
use crate::local_node::connect;
use crate::tree::copy::TreeCopier;
use crate::tree::removal::remove_entry;
use crate::tree::streams::StreamCopier;
use crate::tree::walk::{in_path, join, shown, split_last};
use crate::volume_job::ServedVolume;

/// A longer end of a name does not count as its extension.
const EXTENSION_BYTES_MAX: usize = 32;

/// Fills an empty directory with an image of the volume that has the given path, and its large streams.
pub type Fetch<'f> = &'f dyn Fn(&VolumePath, &Path) -> CommandResult;

/// Each is a directory that looks like the root of the volume.
pub enum RestoreSource<'s> {
    Snapshot(&'s pb::Snapshot),
    Backup {
        name: &'s str,
        fetch: Fetch<'s>,
    },
    /// What an earlier restore has replaced.
    Replaced(RestoreId),
}

impl RestoreSource<'_> {
    pub fn describe(&self) -> String {
        match self {
            RestoreSource::Snapshot(snapshot) => format!("snapshot {}", snapshot.name),
            RestoreSource::Backup { name, .. } => format!("backup {name}"),
            RestoreSource::Replaced(id) => format!("replaced files {id}"),
        }
    }
}

pub struct RestoreRequest<'r> {
    pub share: &'r str,
    /// Begins with the home directory, if there is one.
    pub path_in_share: &'r str,
    /// The restored path, from the root of the volume, in any case.
    pub path: &'r str,
    pub source: RestoreSource<'r>,
    pub placement: Placement,
    /// The id of the job, if the maintenance service runs the restore.
    pub job: Option<&'r str>,
}

impl RestoreRequest<'_> {
    /// The share, followed by the path in it.
    pub fn subject(&self) -> String {
        join(self.share, self.path_in_share).trim_end_matches('/').to_owned()
    }

    /// Finds the obstacles that show without copying anything. With `ignores_opens`, open files are none.
    pub fn check(
        &self,
        config: &NodeConfig,
        volume: &ServedVolume,
        ignores_opens: bool,
    ) -> CommandResult {
        let root = File::open(&volume.root)?;
        let hidden = HiddenNames::of(config, volume);
        let present = look_up(root.as_fd(), self.path, &hidden)?;
        if !ignores_opens {
            self.ensure_unused(config, volume.id, &present)?;
        }
        if let RestoreSource::Snapshot(snapshot) = self.source {
            self.find_source(hidden.open_snapshot(root.as_fd(), snapshot)?.as_fd(), &hidden)?;
        }
        Ok(())
    }

    fn ensure_unused(
        &self,
        config: &NodeConfig,
        volume: u64,
        present: &FoundPath,
    ) -> CommandResult {
        if self.placement != Placement::InPlace {
            return Ok(());
        }
        let check = pb::CheckRestoreRequest { volume, path: present.path.clone() };
        block_on(async { Ok(connect(config).await?.check_restore(check).await?) })
    }

    fn find_source(
        &self,
        image: BorrowedFd<'_>,
        hidden: &HiddenNames,
    ) -> anyhow::Result<FoundPath> {
        let origin = printable(&self.source.describe());
        let source =
            look_up(image, self.path, hidden).map_err(|error| anyhow!("in {origin}, {error}"))?;
        let is_missing = source.first_missing.is_some()
            || open_directory(image, &source.path).is_ok_and(subvolumes::is_placeholder);
        if is_missing {
            bail!(
                "{origin} has no {}. Check the path, or choose another one",
                shown(&self.subject())
            );
        }
        Ok(source)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    InPlace,
    /// Under another name in the same directory.
    Beside,
    /// As a new directory in the original, which is the top of what its users see.
    Inside,
}

impl LockedVolume {
    /// Prints what was done.
    pub(crate) fn restore(&self, request: &RestoreRequest<'_>) -> CommandResult {
        if let Err(error) = self.tidy() {
            eprintln!("warning: {error}");
        }
        let hidden = self.hidden_names();
        let present = look_up(self.root.as_fd(), request.path, &hidden).map_err(unchanged)?;
        request.ensure_unused(&self.config, self.volume.id, &present).map_err(unchanged)?;
        let share = request.share.to_owned();
        let path_in_share = request.path_in_share.to_owned();
        let mut record =
            JobRecord::new(share, path_in_share, present.path, request.source.describe());
        record.job = request.job.map(str::to_owned);
        let (job, staged) =
            self.stage_and_commit(record, |job| self.stage(request, &hidden, job))?;
        self.conclude(job, &staged)
    }

    /// Begins a job, lets `stage` leave a stable copy with its plan, and has the node put that in place. The caller must settle
    /// the job that is returned.
    pub(super) fn stage_and_commit<T>(
        &self,
        record: JobRecord,
        stage: impl FnOnce(&mut Job) -> anyhow::Result<T>,
    ) -> anyhow::Result<(Job, T)> {
        let create = || Job::create(self.root.as_fd(), self.owner, record);
        let mut job = self.limits.without(LimitScope::VolumeRoot, create).map_err(unchanged)?;
        let committed = stage(&mut job).and_then(|staged| self.commit(&job).map(|()| staged));
        let error = match committed {
            Ok(staged) => return Ok((job, staged)),
            Err(error) => error,
        };
        if matches!(
            job.directory.phase(),
            Ok(RestorePhase::Emptying | RestorePhase::Filling | RestorePhase::Done)
        ) {
            bail!(
                "{error}\nThe cluster has begun to put the files in place, and finishes that when a node serves the volume. \
                 Clients wait until then"
            );
        }
        if let Err(error) = self.settle(job, true) {
            eprintln!(
                "warning: the maintenance service has to remove the staged files, and set the size limits again: {error}"
            );
        }
        Err(unchanged(error))
    }

    fn conclude(&self, job: Job, staged: &StagedFiles) -> CommandResult {
        let id = job.id;
        let subject = shown(&job.record.subject());
        let new_name = staged
            .new_name
            .as_ref()
            .map(|name| format!(", as {}", shown(name)))
            .unwrap_or_default();
        let files = pluralize(staged.file_count, "file");
        println!("Restored {subject} from {}{new_name}: {files}.", printable(&job.record.source));
        if let Some(bytes) = self.keep_replaced(job)? {
            println!(
                "The replaced files ({}) are kept for {DAYS_KEPT} days. To undo this: holdfast replaced restore {id}",
                format_bytes(bytes)
            );
        }
        Ok(())
    }

    /// Settles a job whose files are in place. Returns the space of the replaced files, if there are any.
    pub(super) fn keep_replaced(&self, job: Job) -> anyhow::Result<Option<u64>> {
        let id = job.id;
        let kept = self.settle(job, true).map_err(|error| {
            anyhow!(
                "the files are restored, but tidying up has failed: {error}\nThe maintenance service tries again. If the \
                 replaced files cannot be kept, give them up: holdfast replaced delete {id}"
            )
        })?;
        Ok(kept.and_then(|job| job.record.kept_bytes))
    }

    pub(super) fn hidden_names(&self) -> HiddenNames {
        HiddenNames::of(&self.config, &self.volume)
    }

    /// Leaves a complete and stable copy with its plan.
    fn stage(
        &self,
        request: &RestoreRequest<'_>,
        hidden: &HiddenNames,
        job: &mut Job,
    ) -> anyhow::Result<StagedFiles> {
        let root = self.root.as_fd();
        let image = self.open_image(&request.source, job)?;
        let source = request.find_source(image.as_fd(), hidden)?;
        let mut destination = look_up(root, &source.path, hidden)?;
        let mut new_name = None;
        if request.placement != Placement::InPlace {
            destination =
                self.free_name(&destination.path, source.is_directory, request.placement, hidden)?;
            new_name = Some(split_last(&destination.path).1.to_owned());
        }
        let shares = self.limits.shares()?;
        let copier = self.copier(&request.source, &image, job, &shares)?;
        let find_fixed = || {
            FixedDirectories::find((root, &self.volume.root), &destination.path, &shares, hidden)
        };
        let fixed = destination.is_directory.then(find_fixed).transpose()?;
        if fixed.as_ref().is_some_and(|fixed| fixed.contains(&destination.path)) {
            wait_for_live_backup(root)?;
        }
        self.limits.lift(LimitScope::Around(&job.record.path))?;
        let mut staging = Staging { root, image: image.as_fd(), hidden, job, copier };
        let plan = match fixed.filter(|fixed| fixed.contains(&destination.path)) {
            None => staging.stage_entry(&source.path, &destination)?,
            Some(fixed) if fixed.is_untouched(&destination.path) => {
                bail!("{} is a mount point, or read-only", shown(&destination.path))
            }
            Some(fixed) if source.is_directory => {
                staging.stage_contents(&source.path, &destination.path, &fixed)?
            }
            Some(_) => bail!(
                "{} was a file, but is or contains a share, a subvolume or a mount point now. Rename it",
                shown(&destination.path)
            ),
        };
        let file_count = staging.copier.file_count;
        if let RestoreSource::Snapshot(snapshot) = request.source {
            self.ensure_still_exists(snapshot)?;
        }
        job.directory.set_plan(&plan)?;
        rustix::fs::syncfs(root)?;
        Ok(StagedFiles { file_count, new_name })
    }

    fn open_image(&self, source: &RestoreSource<'_>, job: &Job) -> anyhow::Result<OwnedFd> {
        let path = match source {
            RestoreSource::Snapshot(snapshot) => {
                return self.hidden_names().open_snapshot(self.root.as_fd(), snapshot);
            }
            RestoreSource::Replaced(id) => join(&RestoreDirectory::path(*id), IMAGE_DIRECTORY),
            RestoreSource::Backup { fetch, .. } => {
                let path = join(&RestoreDirectory::path(job.id), FETCHED_DIRECTORY);
                self.limits.lift(LimitScope::VolumeRoot)?;
                self.owner.ensure_directory(&self.root, &path)?;
                fetch(&VolumePath::parse(&job.record.path)?, &self.volume.root.join(&path))?;
                self.remove_staging_directories(&path)?;
                path
            }
        };
        open_directory(&self.root, &path).map_err(|errno| in_path(&path, errno))
    }

    /// A fetched image does not show which of its directories were subvolumes, and so had a staging directory.
    fn remove_staging_directories(&self, image: &str) -> CommandResult {
        if !subvolumes::is_subvolume_root(self.root.as_fd()) {
            return Ok(());
        }
        for subvolume in
            subvolumes::list(&self.volume.root, self.hidden_names().snapshots.as_deref())?
        {
            match open_directory(&self.root, &join(image, &subvolume)) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                copy => remove_entry(copy?.as_fd(), STAGING_DIRECTORY)?,
            }
        }
        Ok(())
    }

    fn copier(
        &self,
        source: &RestoreSource<'_>,
        image: &OwnedFd,
        job: &Job,
        shares: &[pb::Share],
    ) -> anyhow::Result<TreeCopier> {
        let mut sources = vec![image.try_clone()?];
        if matches!(source, RestoreSource::Replaced(_)) {
            sources.push(self.root.try_clone()?);
        }
        let streams = StreamCopier::new(
            sources,
            self.root.try_clone()?,
            self.owner,
            job.record.stream_prefix,
        );
        let mut copier = TreeCopier::new("copying the files", Some(streams));
        if subvolumes::is_subvolume_root(self.root.as_fd()) {
            copier.subvolumes = needed_subvolumes(image.as_fd(), shares)?;
        }
        Ok(copier)
    }

    /// A path beside or inside `original` that nothing has.
    fn free_name(
        &self,
        original: &str,
        is_directory: bool,
        placement: Placement,
        hidden: &HiddenNames,
    ) -> anyhow::Result<FoundPath> {
        let (directory, name) =
            if placement == Placement::Inside { (original, "") } else { split_last(original) };
        let mut number = 1;
        loop {
            let path = join(directory, &restored_name(name, is_directory, number));
            let found = look_up(self.root.as_fd(), &path, hidden)?;
            if found.first_missing.is_some() {
                return Ok(found);
            }
            number += 1;
        }
    }

    /// The files of a snapshot that is being deleted vanish without an error.
    fn ensure_still_exists(&self, snapshot: &pb::Snapshot) -> CommandResult {
        let listed = block_on(async { Ok(connect(&self.config).await?.list_snapshots().await?) })?;
        let is_same = |other: &pb::Snapshot| {
            other.volume == snapshot.volume
                && other.name == snapshot.name
                && other.status == snapshot.status
        };
        if !listed.snapshots.iter().any(is_same) {
            bail!(
                "the snapshot has been deleted meanwhile. Choose another one, and keep that from expiring"
            );
        }
        Ok(())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn unchanged(error: anyhow::Error) -> anyhow::Error {
    anyhow!("no file was changed: {error}")
}

struct StagedFiles {
    file_count: u64,
    /// The name of a copy that is not in the original's place.
    new_name: Option<String>,
}

/// "plan (restored).txt", then "plan (restored 2).txt". Without a name, "Restored".
fn restored_name(name: &str, is_directory: bool, number: u32) -> String {
    let number = if number == 1 { String::new() } else { format!(" {number}") };
    if name.is_empty() {
        return format!("Restored{number}");
    }
    let dot = name
        .rfind('.')
        .filter(|dot| !is_directory && *dot > 0 && name.len() - dot <= EXTENSION_BYTES_MAX);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let suffix = format!(" (restored{number}){extension}");
    let mut stem = stem.to_owned();
    while encode_name(&stem).len() + suffix.len() > MAX_NAME_BYTES {
        stem.pop();
    }
    stem + &suffix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_beside_its_original_keeps_the_extension_and_fits() {
        assert_eq!(restored_name("plan.txt", false, 1), "plan (restored).txt");
        assert_eq!(restored_name("v1.2", true, 2), "v1.2 (restored 2)");
        assert_eq!(restored_name(".profile", false, 1), ".profile (restored)");
        assert_eq!(restored_name("", true, 3), "Restored 3");
        let longest = restored_name(&format!("{}.txt", "ä".repeat(125)), false, 1);
        assert!(longest.len() <= MAX_NAME_BYTES && longest.ends_with("ä (restored).txt"));
    }
}
