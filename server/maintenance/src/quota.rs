//! Sets the quotas of btrfs and XFS for the size limits of shares. That takes root, which a node does not have.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_proto::types::VolumeId;
use holdfast_system::input::printable;
use holdfast_system::mounts::MountTable;
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::QuotaError;
use holdfast_vfs::local::{projects, restore, set_directory_limit, subvolumes};
use rustix::io::Errno;

use crate::volume_job::directory_of;

/// Far above the ids that administrators choose for /etc/projid.
const FIRST_PROJECT: u32 = 1_000_000_000;

pub fn limit_of(share: &pb::Share) -> Option<u64> {
    share.policy.as_ref()?.size_limit
}

/// The quota that the node expects: the smallest limit among the shares of the directory. `share` replaces the one of its name.
pub(crate) fn directory_limit(
    volume: &Path,
    share: &pb::Share,
    existing: &[pb::Share],
) -> Option<u64> {
    let is_neighbor = |other: &&pb::Share| {
        other.name != share.name
            && other.volume == share.volume
            && directory_of(volume, other) == directory_of(volume, share)
    };
    existing.iter().filter(is_neighbor).chain([share]).filter_map(limit_of).min()
}

/// The path of the share's volume, if this process could set quotas there.
fn volume_for_root(node: &NodeSelector, share: &pb::Share) -> anyhow::Result<Option<PathBuf>> {
    Ok(node
        .volumes()?
        .remove(&VolumeId(share.volume))
        .filter(|_| rustix::process::geteuid().is_root()))
}

/// Sets the btrfs quota of `share` if the node has refused a request only for want of that, so that the request can be repeated.
/// Otherwise returns the refusal.
pub async fn remedy(refusal: AdminError, node: &NodeSelector, share: &pb::Share) -> CommandResult {
    let is_cause = |cause: &QuotaError| refusal.to_string().ends_with(&cause.to_string());
    if ![QuotaError::Disabled, QuotaError::NeedsRoot].iter().any(is_cause) {
        return Err(refusal.into());
    }
    let Some(volume) = volume_for_root(node, share)?.filter(|it| subvolumes::is_on_btrfs(it))
    else {
        return Err(refusal.into());
    };
    let limit = directory_limit(&volume, share, &node.connect().await?.shares().await?);
    limit_subvolume(&volume, &directory_of(&volume, share), limit)
}

/// Gives a directory of a restored volume the quota that it had. On XFS, that needs a mount with project quotas.
pub fn limit_restored_directory(
    volume: &Path,
    directory: &Path,
    limit: Option<u64>,
) -> CommandResult {
    if subvolumes::is_on_btrfs(volume) {
        return limit_subvolume(volume, directory, limit);
    }
    match project_mount(volume, directory)? {
        Some(mount_point) => ProjectQuotas { mount_point: &mount_point }.set_limit(
            directory,
            projects::own_project(directory)?,
            limit,
        ),
        None => Ok(()),
    }
}

/// The mount point of the XFS on which `directory` can have a project quota.
fn project_mount(volume: &Path, directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    let mounts = MountTable::mounted()?;
    let mount = mounts
        .entry_containing(directory)
        .filter(|mount| mount.fs_type == "xfs" && mount.has_option("prjquota"));
    // The root of a volume has the server's own directories, whose files must move to and from all projects.
    Ok(mount.filter(|_| directory != volume).map(|mount| mount.mount_point.clone()))
}

pub fn limit_subvolume(volume: &Path, subvolume: &Path, limit: Option<u64>) -> CommandResult {
    let btrfs = |arguments: &[&str], directory: &Path| {
        let directory = directory.to_string_lossy();
        let arguments = [arguments, &[&directory]].concat();
        Program::system("btrfs", "btrfs-progs", &arguments)?.time_limit(None).run()
    };
    btrfs(&["quota", "enable"], volume)?;
    btrfs(&["qgroup", "limit", &limit.map_or("none".to_owned(), |it| it.to_string())], subvolume)?;
    // The limit is stable only once its transaction commits.
    Ok(btrfs(&["filesystem", "sync"], volume).map(drop)?)
}

/// Gives the directory of `share` the project quota that its limit asks for, if this host has it on XFS with such quotas. The node
/// accepts a limit without one, and says whether it is enforced.
pub async fn update_project(
    client: &mut AdminClient,
    node: &NodeSelector,
    share: &pb::Share,
) -> CommandResult {
    let Some(Ok(volume)) = volume_for_root(node, share)?.map(|path| path.canonicalize()) else {
        return Ok(());
    };
    let directory = directory_of(&volume, share);
    let Some(mount_point) = project_mount(&volume, &directory)? else { return Ok(()) };
    let shares = client.shares().await?;
    let limit = directory_limit(&volume, share, &shares);
    let is_nested = |other: &&pb::Share| {
        let path = directory_of(&volume, other);
        let overlaps = path.starts_with(&directory) || directory.starts_with(&path);
        other.volume == share.volume
            && path != directory
            && path != volume
            && overlaps
            && limit_of(other).is_some()
    };
    let project = projects::own_project(&directory)?;
    if let Some(other) =
        shares.iter().find(is_nested).filter(|_| project.is_none() && limit.is_some())
    {
        let other = printable(&other.name);
        eprintln!(
            "warning: a file of XFS counts for one quota only, and the share \"{other}\" has a size limit, too"
        );
        return Ok(());
    }
    let quotas = ProjectQuotas { mount_point: &mount_point };
    quotas.set_limit(&directory, project, limit).map_err(|error| {
        anyhow!("cannot set the quota of {}: {error}", printable(&directory.to_string_lossy()))
    })
}

/// Changes the quota that enforces the limit of `share`, if there is one. The share's setting stays.
pub(crate) fn set_enforced_limit(
    volume: &Path,
    share: &pb::Share,
    limit: Option<u64>,
) -> CommandResult {
    let in_share = |error: &dyn std::fmt::Display| {
        anyhow!("cannot set the quota of the share \"{}\": {error}", printable(&share.name))
    };
    let directory = match restore::open_directory(File::open(volume)?, &share.path) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        opened => opened.map_err(|errno| in_share(&errno))?,
    };
    let path = directory_of(volume, share);
    let mounts = MountTable::mounted()?;
    match mounts.entry_containing(&path).filter(|mount| mount.fs_type == "xfs") {
        Some(mount) => match projects::own_project(&path)?.filter(|_| mount.has_option("prjquota"))
        {
            Some(project) => ProjectQuotas { mount_point: &mount.mount_point }
                .set_hard_limit(&path, project, limit),
            None => Ok(()),
        },
        None => match set_directory_limit(&directory, limit) {
            Err(QuotaError::Unsupported | QuotaError::NoSubvolume | QuotaError::Disabled) => Ok(()),
            set => set.map_err(|error| in_share(&error)),
        },
    }
}

struct ProjectQuotas<'m> {
    mount_point: &'m Path,
}

impl ProjectQuotas<'_> {
    fn run(&self, command: &str) -> anyhow::Result<String> {
        let arguments = ["-x", "-c", command, &self.mount_point.to_string_lossy()];
        let finished =
            Program::system("xfs_quota", "xfsprogs", &arguments)?.time_limit(None).finish()?;
        if !finished.status.success() {
            bail!("xfs_quota: {}", finished.message());
        }
        Ok(finished.stdout)
    }

    /// The ids of the projects with files or limits, and whether each has a hard limit.
    fn list(&self) -> anyhow::Result<Vec<(u32, bool)>> {
        let parse = |line: &str| {
            let columns: Vec<&str> = line.split_whitespace().collect();
            Some((columns.first()?.strip_prefix('#')?.parse().ok()?, *columns.get(3)? != "0"))
        };
        Ok(self.run("report -p -b -i -n -N")?.lines().filter_map(parse).collect())
    }

    /// The limit comes last, so that a repetition completes a tree that has none yet.
    fn set_limit(
        &self,
        directory: &Path,
        project: Option<u32>,
        limit: Option<u64>,
    ) -> CommandResult {
        let known = self.list()?;
        let is_unused = |id: &u32| known.iter().all(|(used, _)| used != id);
        let project = match project {
            Some(project) => project,
            None if limit.is_none() => return Ok(()),
            None => (FIRST_PROJECT..u32::MAX).find(is_unused).context("no project id is left")?,
        };
        if limit.is_some() && !known.contains(&(project, true)) {
            let mut progress = ProgressPoller::without_limit();
            let mut count = 0_u64;
            projects::assign(directory, project, || {
                count += 1;
                progress.report(&format!("{count} files count for the quota"));
            })?;
        }
        self.set_hard_limit(directory, project, limit)
    }

    fn set_hard_limit(&self, directory: &Path, project: u32, limit: Option<u64>) -> CommandResult {
        self.run(&format!("limit -p bhard={}k {project}", limit.unwrap_or(0).div_ceil(1024)))?;
        Ok(rustix::fs::syncfs(File::open(directory)?)?)
    }
}
