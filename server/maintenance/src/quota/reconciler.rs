//! The rules by which the quota of a directory follows its order. Every step can be interrupted and repeated.
//!
//! The caller must hold the volume's lock for restores.

use std::path::Path;

use anyhow::bail;
use holdfast_admin::pb::LimitOrder;
use holdfast_node::home_budget::HomeBudget;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::QuotaMeans;
use holdfast_vfs::{DirectoryQuota, VolumePath};

use super::directory::{LimitedDirectory, QuotaState};
use super::homes::Homes;
use super::record::{LimitRecord, RecordedQuota};
use crate::tree::walk::{is_within, shown};

/// How long a pass waits for btrfs to count. A large volume takes longer, and a later pass finds the result.
const COUNT_WAIT_SECONDS: u64 = 5;

/// Is called before each change, and with the number of files during a walk. An error ends the work.
pub(crate) type Checkpoint<'c> = dyn FnMut(Option<u64>) -> CommandResult + 'c;

pub(crate) struct Reconciler<'r> {
    root: &'r Path,
    record: LimitRecord,
    /// The node's orders, and a removal for each other directory in the record.
    pub orders: Vec<LimitOrder>,
}

impl<'r> Reconciler<'r> {
    pub fn new(root: &'r Path, mut orders: Vec<LimitOrder>) -> anyhow::Result<Reconciler<'r>> {
        let record = LimitRecord::load(root)?;
        let mut removed = record.paths();
        removed.retain(|path| orders.iter().all(|order| order.path != *path));
        orders.extend(removed.into_iter().map(|path| LimitOrder { path, ..Default::default() }));
        // A removal can make room for the project of a directory above or beneath it.
        orders.sort_by_key(|order| order.limit.is_some());
        Ok(Reconciler { root, record, orders })
    }

    /// The error says why the quota differs from the order, and what to do.
    pub fn reconcile(
        &mut self,
        order: &LimitOrder,
        checkpoint: &mut Checkpoint<'_>,
    ) -> CommandResult {
        match (LimitedDirectory::open(self.root, &order.path)?, order.limit) {
            (Some(directory), Some(limit)) => self.enforce(&directory, order, limit, checkpoint),
            // The node reports the missing directory.
            (None, Some(_)) => Ok(()),
            (directory, None) => self.remove(directory.as_ref(), order, checkpoint),
        }
    }

    fn enforce(
        &mut self,
        directory: &LimitedDirectory,
        order: &LimitOrder,
        limit: u64,
        checkpoint: &mut Checkpoint<'_>,
    ) -> CommandResult {
        let Some(quota) = self.prepare(directory, order, limit, checkpoint)? else { return Ok(()) };
        let recorded = self.record.get(&order.path);
        if recorded.limit.is_none() && !order.is_confirmed && quota.limit.is_none() {
            directory.sync()?;
            let mut quota = await_count(directory)?;
            quota.used = quota.used.saturating_add(self.budget(order, quota)?.uncounted);
            if quota.would_newly_exceed(limit) {
                bail!(
                    "it has never been, and the share holds {} already, so clients could not write any more. Raise the limit \
                     or delete files. To enforce it as it is, repeat it with `holdfast share set NAME --size-limit SIZE`",
                    format_bytes(quota.used)
                );
            }
        }
        let target = self.budget(order, quota)?.share_target(limit);
        let is_met =
            target.is_met_by(&quota) && recorded.limit.is_some_and(|limit| quota.has_limit(limit));
        let limit = if is_met { recorded.limit } else { Some(target.bytes) };
        let enforced = RecordedQuota { limit, project: directory.project()?, ..recorded };
        if !is_met || recorded != enforced {
            checkpoint(None)?;
            // The record counts for a limit of the whole volume, so there may be room for it only before or only afterwards.
            let early_attempt = self.record.set(&order.path, enforced);
            directory.set_limit(limit)?;
            early_attempt.or_else(|_| self.record.set(&order.path, enforced))?;
        }
        await_count(directory).map(drop)
    }

    /// Makes the storage count the files of the directory. None if an administrator's quota enforces the limit already.
    fn prepare(
        &mut self,
        directory: &LimitedDirectory,
        order: &LimitOrder,
        limit: u64,
        checkpoint: &mut Checkpoint<'_>,
    ) -> anyhow::Result<Option<DirectoryQuota>> {
        let recorded = self.record.get(&order.path);
        match directory.state()? {
            QuotaState::Impossible(reason) => bail!(reason),
            QuotaState::Foreign { quota, .. } if quota.has_limit(limit) => return Ok(None),
            QuotaState::Foreign { project, .. } => bail!(
                "the directory is in the XFS project {project}, which Holdfast has not made and does not change. Give that \
                 project the same limit, or remove the share's"
            ),
            QuotaState::Off | QuotaState::Ready(DirectoryQuota { is_counted: false, .. }) => {
                checkpoint(None)?;
                directory.start_counting()?;
            }
            // A limit is set only after the walk.
            QuotaState::Ready(quota) if quota.limit.is_some() => return Ok(Some(quota)),
            QuotaState::Ready(quota)
                if directory.project()?.is_none_or(|project| recorded.project == Some(project)) =>
            {
                return Ok(Some(quota));
            }
            QuotaState::Ready(_) | QuotaState::WithoutProject => {
                self.ensure_no_nested_project(&order.path)?;
                self.record.set(&order.path, RecordedQuota { project: None, ..recorded })?;
                directory.assign_project(|count| checkpoint(Some(count)))?;
                let project = directory.project()?;
                self.record.set(&order.path, RecordedQuota { project, ..recorded })?;
            }
        }
        ready_quota(directory).map(Some)
    }

    fn ensure_no_nested_project(&self, path: &str) -> CommandResult {
        for other in self.orders.iter().filter(|other| other.limit.is_some() && other.path != path)
        {
            if (is_within(&other.path, path) || is_within(path, &other.path))
                && let Some(directory) = LimitedDirectory::open(self.root, &other.path)?
                && directory.project()?.is_some()
            {
                bail!(
                    "a file of XFS counts for one quota only, and the share of \"/{}\" has a size limit, too. Remove one of \
                     the two limits",
                    other.path
                );
            }
        }
        Ok(())
    }

    /// A quota with another size than Holdfast's is an administrator's.
    fn remove(
        &mut self,
        directory: Option<&LimitedDirectory>,
        order: &LimitOrder,
        checkpoint: &mut Checkpoint<'_>,
    ) -> CommandResult {
        let own_limits = [self.record.get(&order.path).limit, order.former_limit];
        if let Some(directory) = directory
            && let QuotaState::Ready(quota) = directory.state()?
            && own_limits.into_iter().flatten().any(|limit| quota.has_limit(limit))
        {
            checkpoint(None)?;
            directory.set_limit(None)?;
        }
        let limits_homes = self.record.get(&order.path).limits_homes;
        self.record.set(&order.path, RecordedQuota { limits_homes, ..RecordedQuota::default() })
    }

    fn homes(&self, order: &LimitOrder) -> anyhow::Result<Homes<'r>> {
        Homes::survey(self.root, &order.path, &self.orders)
    }

    /// `quota` is that of the order's own directory.
    fn budget(&self, order: &LimitOrder, quota: DirectoryQuota) -> anyhow::Result<HomeBudget> {
        if !order.has_homes {
            return Ok(HomeBudget::default());
        }
        Ok(self.homes(order)?.budget(order.home_limit, order.limit.zip(Some(quota))))
    }

    /// Follows [`Reconciler::reconcile`]. Returns why some home directories cannot have their quotas, with the remedy.
    pub fn reconcile_homes(
        &mut self,
        order: &LimitOrder,
        checkpoint: &mut Checkpoint<'_>,
    ) -> anyhow::Result<Option<String>> {
        let recorded = self.record.get(&order.path);
        let is_own =
            recorded.limits_homes || order.home_limit.or(order.former_home_limit).is_some();
        if !order.has_homes && !is_own {
            return Ok(None);
        }
        let Some(directory) = LimitedDirectory::open(self.root, &order.path)? else {
            return self
                .record
                .set(&order.path, RecordedQuota { limits_homes: false, ..recorded })
                .map(|()| None);
        };
        if order.home_limit.is_some() {
            let any_home = VolumePath::parse(&order.path)?.join("home");
            if let QuotaMeans::Missing(reason) = QuotaMeans::of(self.root, &any_home)? {
                return Ok(Some(reason.to_owned()));
            }
            let homes = self.homes(order)?;
            if homes.needs_counting() || matches!(directory.state()?, QuotaState::Off) {
                checkpoint(None)?;
                directory.start_counting()?;
            }
            homes.assign_projects(|count| checkpoint(Some(count)))?;
        }
        let homes = self.homes(order)?;
        // A limit of the share that waits for its administrator does not limit the homes either.
        let share = match directory.state()? {
            QuotaState::Ready(quota) if order.has_homes && recorded.limit.is_some() => {
                order.limit.zip(Some(quota))
            }
            _ => None,
        };
        let budget = homes.budget(order.home_limit, share);
        let limits_homes = budget.home_target(0).is_some();
        if !is_own && let Some(foreign) = homes.limited().next() {
            return Ok(limits_homes.then(|| {
                format!("{} has a quota that Holdfast has not set. Remove that quota, or give the share a --home-limit", shown(&foreign.path))
            }));
        }
        if !limits_homes {
            homes.remove_limits(|_| true, || checkpoint(None))?;
        }
        // Without a home limit, only homes that are subvolumes or projects already get a quota.
        let limits_homes =
            limits_homes && (order.home_limit.is_some() || homes.first_counted().is_some());
        self.record.set(&order.path, RecordedQuota { limits_homes, ..recorded })?;
        homes.follow(&budget, || checkpoint(None))?;
        if let Some(home) = homes.first_counted().filter(|_| limits_homes)
            && let Some(home) = LimitedDirectory::open(self.root, home)?
            && let Err(error) = await_count(&home)
        {
            return Ok(Some(error.to_string()));
        }
        Ok(order.home_limit.and_then(|_| homes.obstacle()))
    }

    /// Takes the quotas away from the home directories above and beneath `path`, for a restore.
    pub fn lift_homes(&self, order: &LimitOrder, path: &str) -> CommandResult {
        if order.home_limit.is_none() && !self.record.get(&order.path).limits_homes {
            return Ok(());
        }
        self.homes(order)?
            .remove_limits(|home| is_within(home, path) || is_within(path, home), || Ok(()))
    }

    /// Ends [`Reconciler::lift_homes`], and limits the homes that the restore has added. `status` reports what is in the way.
    pub fn reinstate_homes(&mut self, order: &LimitOrder) -> CommandResult {
        // A quota of btrfs counts deleted files until their transaction commits.
        if order.has_homes
            && let Some(directory) = LimitedDirectory::open(self.root, &order.path)?
        {
            directory.sync()?;
            self.reconcile_homes(order, &mut |_| Ok(()))?;
        }
        Ok(())
    }

    /// Takes a quota away for a restore. The record keeps it as enforced, so it returns even if the share is beyond it then.
    pub fn lift(&mut self, order: &LimitOrder) -> CommandResult {
        if let Some(directory) = LimitedDirectory::open(self.root, &order.path)?
            && let QuotaState::Ready(DirectoryQuota { limit: limit @ Some(_), .. }) =
                directory.state()?
        {
            directory.set_limit(None)?;
            let recorded = self.record.get(&order.path);
            self.record.set(
                &order.path,
                RecordedQuota { limit, project: directory.project()?, ..recorded },
            )?;
        }
        Ok(())
    }

    /// True if the directory has had a quota, and lacks it now.
    pub fn is_lifted(&self, order: &LimitOrder) -> anyhow::Result<bool> {
        let directory = LimitedDirectory::open(self.root, &order.path)?;
        let state = directory.map(|directory| directory.state()).transpose()?;
        Ok(self.record.get(&order.path).limit.is_some()
            && matches!(state, Some(QuotaState::Ready(DirectoryQuota { limit: None, .. }))))
    }

    /// Ends [`Reconciler::lift`]. Whatever else the directory needs is left to the next pass.
    pub fn reinstate(&mut self, order: &LimitOrder) -> CommandResult {
        if self.is_lifted(order)?
            && let Some(directory) = LimitedDirectory::open(self.root, &order.path)?
            && directory.project()? == self.record.get(&order.path).project
        {
            // A quota of btrfs counts deleted files until their transaction commits.
            directory.sync()?;
            let budget = self.budget(order, ready_quota(&directory)?)?;
            let limit = order.limit.map(|limit| budget.share_target(limit).bytes);
            let enforced = RecordedQuota { limit, ..self.record.get(&order.path) };
            // Without its quota, the directory has room for the record.
            let recorded = self.record.set(&order.path, enforced);
            directory.set_limit(limit).and(recorded)?;
        }
        Ok(())
    }
}

fn ready_quota(directory: &LimitedDirectory) -> anyhow::Result<DirectoryQuota> {
    match directory.state()? {
        QuotaState::Ready(quota) => Ok(quota),
        _ => bail!("the storage has not taken the quota. The maintenance service tries again"),
    }
}

fn await_count(directory: &LimitedDirectory) -> anyhow::Result<DirectoryQuota> {
    let mut wait = ProgressPoller::start(COUNT_WAIT_SECONDS);
    loop {
        let quota = ready_quota(directory)?;
        if quota.is_counted {
            return Ok(quota);
        }
        if wait.has_timed_out() {
            bail!("btrfs is counting the files of the volume for its quotas. That ends by itself");
        }
        wait.block("btrfs is counting the files of the volume");
    }
}
