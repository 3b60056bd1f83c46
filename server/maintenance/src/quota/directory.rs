//! The quota of one directory, on any storage.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use anyhow::Context;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::{
    QuotaMeans, directory_quota, projects, set_directory_limit, share_directory, start_counting,
    subvolumes,
};
use holdfast_vfs::{DirectoryQuota, QuotaError, VolumePath};
use rustix::io::Errno;

use super::xfs::{ProjectQuotas, ProjectReport, is_foreign};

pub(crate) enum QuotaState {
    /// A limit can be set.
    Ready(DirectoryQuota),
    /// Quotas are off on this btrfs.
    Off,
    /// The directory is on XFS, and not the top of a project.
    WithoutProject,
    /// The directory is in a project of XFS that an administrator has made.
    Foreign { project: u32, quota: DirectoryQuota },
    /// The reason, with the remedy.
    Impossible(String),
}

pub(crate) struct LimitedDirectory {
    directory: OwnedFd,
    means: QuotaMeans,
}

impl LimitedDirectory {
    /// None if `path` leads to no directory. `root` is that of the volume, without symbolic links.
    pub fn open(root: &Path, path: &str) -> anyhow::Result<Option<LimitedDirectory>> {
        let directory = match share_directory::open(File::open(root)?, path) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            opened => opened?,
        };
        let means = QuotaMeans::of(root, &VolumePath::parse(path)?)?;
        Ok(Some(LimitedDirectory { directory, means }))
    }

    fn projects(&self) -> Option<ProjectQuotas> {
        let QuotaMeans::Projects { mount_point } = &self.means else { return None };
        Some(ProjectQuotas { mount_point: mount_point.clone() })
    }

    pub fn is_limited_by_project(&self) -> bool {
        self.projects().is_some()
    }

    /// The project of XFS whose top this directory is.
    pub fn project(&self) -> anyhow::Result<Option<u32>> {
        Ok(self.projects().map(|_| projects::own_project(&self.directory)).transpose()?.flatten())
    }

    pub fn state(&self) -> anyhow::Result<QuotaState> {
        self.state_by(&mut ProjectReport::default())
    }

    /// For many directories of one file system, which share the `report`.
    pub(super) fn state_by(&self, report: &mut ProjectReport) -> anyhow::Result<QuotaState> {
        if let QuotaMeans::Missing(reason) = self.means {
            return Ok(QuotaState::Impossible(reason.to_owned()));
        }
        let Some(quotas) = self.projects() else {
            return match directory_quota(&self.directory) {
                Ok(quota) => Ok(QuotaState::Ready(quota)),
                Err(QuotaError::Disabled) => Ok(QuotaState::Off),
                Err(QuotaError::Storage(error)) => Err(error.into()),
                Err(error) => Ok(QuotaState::Impossible(error.to_string())),
            };
        };
        let inherited = projects::project_of(self.directory.as_fd())?;
        Ok(match (inherited.filter(|project| is_foreign(*project)), self.project()?) {
            (Some(project), _) => {
                QuotaState::Foreign { project, quota: report.quota(&quotas, project)? }
            }
            (None, Some(project)) => QuotaState::Ready(report.quota(&quotas, project)?),
            (None, None) => QuotaState::WithoutProject,
        })
    }

    /// Turns the quotas of btrfs on, or has it count again. The kernel goes on after this has returned.
    pub fn start_counting(&self) -> CommandResult {
        Ok(start_counting(&self.directory)?)
    }

    /// Gives all files of the directory one project of XFS. Files in projects of administrators stay there. `on_file` gets the
    /// number of files so far, and can end the walk.
    pub fn assign_project(&self, mut on_file: impl FnMut(u64) -> CommandResult) -> CommandResult {
        let quotas = self.projects().context("the directory is not on XFS with quotas")?;
        let project = self.project()?.map_or_else(|| quotas.unused_project(), Ok)?;
        let mut count = 0;
        let on_object = || {
            count += 1;
            on_file(count).map_err(io::Error::other)
        };
        projects::assign(&self.directory, project, is_foreign, on_object)?;
        self.sync()
    }

    /// The state must be [`QuotaState::Ready`].
    pub fn set_limit(&self, limit: Option<u64>) -> CommandResult {
        self.set_limit_unsynced(limit).and_then(|()| self.sync())
    }

    /// The limit is stable only after a [`LimitedDirectory::sync`] of any directory of its file system.
    pub fn set_limit_unsynced(&self, limit: Option<u64>) -> CommandResult {
        match self.projects().zip(self.project()?) {
            Some((quotas, project)) => quotas.set_limit(project, limit),
            None => Ok(set_directory_limit(&self.directory, limit)?),
        }
    }

    /// Also brings the figures of btrfs up to date.
    pub fn sync(&self) -> CommandResult {
        Ok(rustix::fs::syncfs(&self.directory)?)
    }
}

/// Gives a directory of a restored volume the quota that it had, on btrfs and on XFS with project quotas. No share leads there
/// yet, so the log knows of no limit.
pub(crate) fn limit_restored_directory(
    root: &Path,
    path: &str,
    limit: Option<u64>,
) -> CommandResult {
    let Some(directory) = LimitedDirectory::open(root, path)? else { return Ok(()) };
    match directory.state()? {
        QuotaState::Off => directory.start_counting()?,
        QuotaState::Ready(_) if subvolumes::is_on_btrfs(root) => {}
        QuotaState::Ready(_) | QuotaState::WithoutProject if directory.projects().is_some() => {
            let mut progress = ProgressPoller::without_limit();
            directory.assign_project(|count| {
                progress.report(&format!("{count} files count for the quota"));
                Ok(())
            })?;
        }
        _ => return Ok(()),
    }
    directory.set_limit(limit)
}

/// Undoes [`limit_restored_directory`].
pub(crate) fn lift_restored_limit(root: &Path, path: &str) -> CommandResult {
    let Some(directory) = LimitedDirectory::open(root, path)? else { return Ok(()) };
    match directory.state()? {
        QuotaState::Ready(DirectoryQuota { limit: Some(_), .. }) => directory.set_limit(None),
        _ => Ok(()),
    }
}
