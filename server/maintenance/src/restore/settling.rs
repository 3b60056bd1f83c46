//! Ends a restore, whichever process has begun it and wherever that has stopped. Lets replaced files expire.

use std::os::fd::AsFd;

use anyhow::{anyhow, bail};
use holdfast_admin::{AdminError, pb};
use holdfast_system::input::printable;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::RestoreId;
use holdfast_vfs::local::restore::{RestoreDirectory, RestorePhase};
use rustix::io::Errno;

use super::job::Job;
use super::keeping::keep_replaced_files;
use super::limits::LimitScope;
use super::locked_volume::LockedVolume;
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
        let description = format!("{} from {}", job.record.subject(), job.record.source);
        let request =
            pb::CommitRestoreRequest { volume: self.volume.id, id: job.id.0, description };
        let reply = block_on(async {
            Ok(async { connect(&self.config).await?.commit_restore(request).await }.await)
        })?;
        let Err(error) = reply else { return Ok(()) };
        abandon_unless_begun(job)?;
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

    /// Removes what a restore no longer needs, and keeps what it has replaced. Returns the job if something is kept.
    pub(super) fn settle(&self, mut job: Job, keeps_replaced: bool) -> anyhow::Result<Option<Job>> {
        abandon_unless_begun(&job)?;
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
                job.remove_work(root)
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
    pub(super) fn tidy(&self) -> CommandResult {
        let ids = RestoreDirectory::ids(self.root.as_fd())?;
        let problems: Vec<String> = ids
            .into_iter()
            .filter_map(|id| Some(format!("restore {id}: {}", self.tidy_job(id).err()?)))
            .collect();
        if problems.is_empty() { Ok(()) } else { Err(anyhow!(problems.join("\n"))) }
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
        abandon_unless_begun(&job)?;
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

fn abandon_unless_begun(job: &Job) -> CommandResult {
    match job.directory.change_phase(RestorePhase::Staging, RestorePhase::Abandoned) {
        // Stable before the staged files are removed, or a node could move a part of them in.
        Ok(()) => Ok(rustix::fs::fsync(&job.directory)?),
        Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
