//! Ends a restore, whichever process has begun it and wherever that has stopped. Lets replaced files expire.

use std::os::fd::AsFd;

use anyhow::{anyhow, bail};
use holdfast_admin::{AdminError, pb};
use holdfast_host::config::NodeConfig;
use holdfast_system::input::printable;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::RestoreId;
use holdfast_vfs::local::restore::{RestoreDirectory, RestorePhase};

use super::job::{Job, abandon_unless_begun};
use super::keeping::keep_replaced_files;
use super::limits::LimitScope;
use super::locked_volume::LockedVolume;
use super::receipts::{self, Receipt};
use crate::local_node::connect;
use crate::tree::streams::remove_copied_streams;

/// How long a command waits for a restore that the node has begun, and of which it has lost sight.
const WAIT_SECONDS_MAX: u64 = 120;

impl LockedVolume {
    /// Has the node put the staged files in place.
    ///
    /// # Errors
    /// The job's phase says whether the node has begun.
    pub(super) fn commit(&self, job: &Job) -> CommandResult {
        self.wait_for_snapshots()?;
        let description = format!("{} from {}", job.record.subject(), job.record.source);
        let request =
            pb::CommitRestoreRequest { volume: self.volume.id, id: job.id.0, description };
        let reply = block_on(async {
            Ok(async { connect(&self.config).await?.commit_restore(request).await }.await)
        })?;
        let Err(error) = reply else { return Ok(()) };
        abandon_unless_begun(&job.directory)?;
        let mut progress = ProgressPoller::start(WAIT_SECONDS_MAX);
        loop {
            match (job.directory.phase()?, &error) {
                (RestorePhase::Done, _) => return Ok(()),
                (RestorePhase::Abandoned, AdminError::OutcomeUnknown(_)) => {
                    bail!(
                        "the node has not carried the restore out. See `holdfast status`, and try again"
                    )
                }
                (RestorePhase::Abandoned, _) => return Err(error.into()),
                _ if progress.has_timed_out() => return Err(error.into()),
                _ => progress.block("waiting for the cluster to put the files in place"),
            }
        }
    }

    /// The log begins no restore while the storage takes a snapshot, and that can take longer than a request may.
    fn wait_for_snapshots(&self) -> CommandResult {
        let is_being_created = |snapshot: &pb::Snapshot| {
            snapshot.volume == self.volume.id && snapshot.status == "creating"
        };
        let mut progress = ProgressPoller::without_limit();
        loop {
            let listed =
                block_on(async { Ok(connect(&self.config).await?.list_snapshots().await?) })?;
            if !listed.snapshots.iter().any(is_being_created) {
                return Ok(());
            }
            progress.block("waiting for the end of a snapshot");
        }
    }

    /// Removes what a restore no longer needs, and keeps what it has replaced. Returns the job if something is kept.
    pub(super) fn settle(&self, mut job: Job, keeps_replaced: bool) -> anyhow::Result<Option<Job>> {
        abandon_unless_begun(&job.directory)?;
        let phase = job.directory.phase()?;
        if !matches!(phase, RestorePhase::Done | RestorePhase::Abandoned) {
            bail!("restore {} is not finished: see `holdfast status`, and the node's log", job.id);
        }
        let root = self.root.as_fd();
        if !job.record.is_settled {
            let path = job.record.path.clone();
            self.limits.without(LimitScope::Around(&path), || {
                if phase == RestorePhase::Abandoned {
                    remove_copied_streams(root, job.record.stream_prefix)?;
                } else if keeps_replaced && job.record.kept_bytes.is_none() {
                    job.record.kept_bytes = keep_replaced_files(root, &job)?;
                    job.save()?;
                }
                job.remove_work(root)?;
                match job.record.job.as_deref().filter(|_| phase == RestorePhase::Done) {
                    Some(id) => receipts::issue(root, Receipt::Done, id),
                    None => Ok(()),
                }
            })?;
        }
        if job.record.kept_bytes.is_none() || !keeps_replaced {
            self.limits.without(LimitScope::VolumeRoot, || Job::remove(root, job.id))?;
            return Ok(None);
        }
        if !job.record.is_settled {
            job.record.is_settled = true;
            self.limits.without(LimitScope::VolumeRoot, || job.save())?;
        }
        Ok(Some(job))
    }

    /// Ends all restores that were interrupted, and deletes the replaced files whose time is up. Goes on after an error.
    pub(crate) fn tidy(&self) -> CommandResult {
        let ids = RestoreDirectory::ids(self.root.as_fd())?;
        let problems: Vec<String> = ids
            .into_iter()
            .filter_map(|id| Some(format!("restore {id}: {}", self.tidy_job(id).err()?)))
            .collect();
        if problems.is_empty() { Ok(()) } else { Err(anyhow!(problems.join("\n"))) }
    }

    /// What `holdfast replaced tidy` does. A restore that is running tidies by itself.
    pub fn tidy_unless_busy(config: &NodeConfig, volume: u64) -> CommandResult {
        LockedVolume::try_lock(config, volume)?.map_or(Ok(()), |volume| volume.tidy())
    }

    /// Whether the restore of a job is done. If it is not, it never will be.
    ///
    /// # Errors
    /// A node is still putting the files in place.
    pub(crate) fn has_restored(&self, job_id: &str) -> anyhow::Result<bool> {
        let root = self.root.as_fd();
        let jobs = Job::all(root)?;
        let Some(job) = jobs.iter().find(|job| job.record.job.as_deref() == Some(job_id)) else {
            return receipts::exists(root, Receipt::Done, job_id);
        };
        abandon_unless_begun(&job.directory)?;
        match job.directory.phase()? {
            RestorePhase::Done => Ok(true),
            RestorePhase::Abandoned => Ok(false),
            _ => bail!("the cluster is putting the files in place"),
        }
    }

    /// Keeps a job from beginning, on whichever host it still waits.
    pub(crate) fn cancel(&self, job_id: &str) -> CommandResult {
        let issue = || receipts::issue(self.root.as_fd(), Receipt::Cancelled, job_id);
        self.limits.without(LimitScope::VolumeRoot, issue)
    }

    pub(crate) fn is_cancelled(&self, job_id: &str) -> anyhow::Result<bool> {
        receipts::exists(self.root.as_fd(), Receipt::Cancelled, job_id)
    }

    fn tidy_job(&self, id: RestoreId) -> CommandResult {
        let Some(mut job) = Job::open(self.root.as_fd(), id)? else {
            return Job::remove(self.root.as_fd(), id);
        };
        // The log has the duty, unless the cluster was recovered or set up anew. A second one is refused while it runs.
        if matches!(job.directory.phase()?, RestorePhase::Emptying | RestorePhase::Filling) {
            self.commit(&job)?;
        }
        if job.record.is_count_due() {
            self.limits.without(LimitScope::VolumeRoot, || job.count_day())?;
        }
        let subject = printable(&job.record.subject());
        let is_expired = job.record.days_left == 0;
        let was_interrupted = !job.record.is_settled;
        abandon_unless_begun(&job.directory)?;
        let is_done = job.directory.phase()? == RestorePhase::Done;
        self.settle(job, !is_expired)?;
        match (is_expired, was_interrupted, is_done) {
            (true, _, true) => println!(
                "Deleted the files that the restore of \"{subject}\" had replaced: their time is up."
            ),
            (_, true, true) => println!("Finished the interrupted restore of \"{subject}\"."),
            (_, _, false) => println!(
                "Removed an interrupted restore of \"{subject}\", which had changed nothing."
            ),
            (false, false, true) => {}
        }
        Ok(())
    }
}
