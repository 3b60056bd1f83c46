//! The rules by which the quota of a directory follows its order. Every step can be interrupted and repeated.
//!
//! The caller must hold the volume's lock for restores.

use std::path::Path;

use anyhow::bail;
use holdfast_admin::pb::LimitOrder;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::DirectoryQuota;

use super::directory::{LimitedDirectory, QuotaState};
use super::record::{LimitRecord, RecordedQuota};
use crate::tree::walk::is_within;

/// How long a pass waits for btrfs to count. A large volume takes longer, and a later pass finds the result.
const COUNT_WAIT_SECONDS: u64 = 5;

/// Is called before each change, and with the number of files during a walk. An error ends the work.
pub(crate) type Checkpoint<'c> = dyn FnMut(Option<u64>) -> CommandResult + 'c;

pub(crate) struct Reconciler<'r> {
    root: &'r Path,
    record: LimitRecord,
    /// Those of the node, and a removal for each other directory in the record.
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
            let quota = await_count(directory)?;
            if quota.would_newly_exceed(limit) {
                bail!(
                    "it has never been, and the share holds {} already, so clients could not write any more. Raise the limit \
                     or delete files. To enforce it as it is, repeat it with `holdfast share set NAME --size-limit SIZE`",
                    format_bytes(quota.used)
                );
            }
        }
        let enforced = RecordedQuota { limit: Some(limit), project: directory.project()? };
        if !quota.has_limit(limit) || recorded != enforced {
            checkpoint(None)?;
            // The record counts for a limit of the whole volume, so there may be room for it only before or only afterwards.
            let early_attempt = self.record.set(&order.path, enforced);
            directory.set_limit(Some(limit))?;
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
        self.record.set(&order.path, RecordedQuota::default())
    }

    /// Takes a quota away for a restore. The record keeps it as enforced, so it returns even if the share is beyond it then.
    pub fn lift(&mut self, order: &LimitOrder) -> CommandResult {
        if let Some(directory) = LimitedDirectory::open(self.root, &order.path)?
            && let QuotaState::Ready(DirectoryQuota { limit: limit @ Some(_), .. }) =
                directory.state()?
        {
            directory.set_limit(None)?;
            self.record.set(&order.path, RecordedQuota { limit, project: directory.project()? })?;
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
    pub fn reinstate(&self, order: &LimitOrder) -> CommandResult {
        if self.is_lifted(order)?
            && let Some(directory) = LimitedDirectory::open(self.root, &order.path)?
            && directory.project()? == self.record.get(&order.path).project
        {
            // A quota of btrfs counts deleted files until their transaction commits.
            directory.sync()?;
            directory.set_limit(order.limit)?;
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
