//! The quotas of the home directories in one share. [`HomeBudget`] says what they should be.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::anyhow;
use holdfast_admin::pb::LimitOrder;
use holdfast_node::home_budget::HomeBudget;
use holdfast_terminal::CommandResult;
use holdfast_terminal::plural::pluralize;
use holdfast_vfs::DirectoryQuota;

use super::directory::{LimitedDirectory, QuotaState};
use super::xfs::ProjectReport;
use crate::tree::homes::home_paths;
use crate::tree::walk::shown;

pub(super) struct Home {
    pub path: String,
    state: QuotaState,
    /// False if the home is the directory of a share with a size limit, which takes the place of the home's.
    is_ordinary: bool,
}

impl Home {
    pub fn quota(&self) -> Option<DirectoryQuota> {
        match self.state {
            QuotaState::Ready(quota) => Some(quota),
            _ => None,
        }
    }
}

/// The state of the home directories at one time.
pub(super) struct Homes<'r> {
    root: &'r Path,
    homes: Vec<Home>,
}

impl<'r> Homes<'r> {
    /// `orders` are all those of the volume.
    pub fn survey(root: &'r Path, share: &str, orders: &[LimitOrder]) -> anyhow::Result<Homes<'r>> {
        let mut report = ProjectReport::default();
        let mut homes = Vec::new();
        for path in home_paths(File::open(root)?.as_fd(), share)? {
            if let Some(directory) = LimitedDirectory::open(root, &path)? {
                let is_ordinary =
                    !orders.iter().any(|order| order.path == path && order.limit.is_some());
                homes.push(Home { state: directory.state_by(&mut report)?, path, is_ordinary });
            }
        }
        Ok(Homes { root, homes })
    }

    /// `share` has the limit and the quota of the share's own directory.
    pub fn budget(
        &self,
        home_limit: Option<u64>,
        share: Option<(u64, DirectoryQuota)>,
    ) -> HomeBudget {
        HomeBudget::new(home_limit, share, self.homes.iter().filter_map(Home::quota))
    }

    fn ordinary(&self) -> impl Iterator<Item = &Home> {
        self.homes.iter().filter(|home| home.is_ordinary)
    }

    /// The path of a home that the storage counts by itself.
    pub fn first_counted(&self) -> Option<&str> {
        self.ordinary().find(|home| home.quota().is_some()).map(|home| home.path.as_str())
    }

    /// True if the quotas of btrfs are off, or inconsistent.
    pub fn needs_counting(&self) -> bool {
        self.homes.iter().any(|home| {
            matches!(
                home.state,
                QuotaState::Off | QuotaState::Ready(DirectoryQuota { is_counted: false, .. })
            )
        })
    }

    /// The homes with a limit on the storage.
    pub fn limited(&self) -> impl Iterator<Item = &Home> {
        self.ordinary().filter(|home| home.quota().is_some_and(|quota| quota.limit.is_some()))
    }

    /// On XFS, gives a project of its own to each home without a limit. A limit is set only after this walk, so a walk that was
    /// interrupted is repeated. `on_file` gets the number of files so far, and can end the walk.
    pub fn assign_projects(&self, mut on_file: impl FnMut(u64) -> CommandResult) -> CommandResult {
        for home in self.ordinary() {
            if matches!(
                home.state,
                QuotaState::WithoutProject | QuotaState::Ready(DirectoryQuota { limit: None, .. })
            ) && let Some(directory) = LimitedDirectory::open(self.root, &home.path)?
                && directory.is_limited_by_project()
            {
                directory.assign_project(&mut on_file)?;
            }
        }
        Ok(())
    }

    /// Sets the quotas that differ from the budget. `checkpoint` is called before each change, and can end the work.
    pub fn follow(
        &self,
        budget: &HomeBudget,
        checkpoint: impl FnMut() -> CommandResult,
    ) -> CommandResult {
        let changes = self.ordinary().filter_map(|home| {
            let quota = home.quota()?;
            let target = budget.home_target(quota.used)?;
            (!target.is_met_by(&quota)).then_some((home, Some(target.bytes)))
        });
        self.set_limits(changes, checkpoint)
    }

    /// Takes the limits off the homes that `is_selected` chooses by their paths.
    pub fn remove_limits(
        &self,
        is_selected: impl Fn(&str) -> bool,
        checkpoint: impl FnMut() -> CommandResult,
    ) -> CommandResult {
        self.set_limits(
            self.limited().filter(|home| is_selected(&home.path)).map(|home| (home, None)),
            checkpoint,
        )
    }

    /// Syncs once for all, because each sync of btrfs commits a transaction.
    fn set_limits<'h>(
        &self,
        changes: impl Iterator<Item = (&'h Home, Option<u64>)>,
        mut checkpoint: impl FnMut() -> CommandResult,
    ) -> CommandResult {
        let mut last_changed = None;
        for (home, limit) in changes {
            checkpoint()?;
            if let Some(directory) = LimitedDirectory::open(self.root, &home.path)? {
                directory
                    .set_limit_unsynced(limit)
                    .map_err(|error| anyhow!("{}: {error}", shown(&home.path)))?;
                last_changed = Some(directory);
            }
        }
        last_changed.map_or(Ok(()), |directory| directory.sync())
    }

    /// Why some homes cannot have a quota, with the remedy.
    pub fn obstacle(&self) -> Option<String> {
        let mut obstacles = self.ordinary().filter_map(|home| match &home.state {
            QuotaState::Impossible(reason) => Some((home, reason.clone())),
            QuotaState::Foreign { project, .. } => Some((
                home,
                format!("it is in the XFS project {project}, which Holdfast has not made and does not change. Take it out of that project"),
            )),
            QuotaState::Ready(_) | QuotaState::Off | QuotaState::WithoutProject => None,
        });
        let (first, reason) = obstacles.next()?;
        Some(match obstacles.count() as u64 {
            0 => format!("{}: {reason}", shown(&first.path)),
            more => format!("{} and {}: {reason}", shown(&first.path), pluralize(more, "other")),
        })
    }
}
