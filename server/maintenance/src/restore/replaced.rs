//! Lists, puts back and deletes the files that restores have replaced.

use std::os::fd::{AsFd, BorrowedFd};

use anyhow::{Context, bail};
use holdfast_admin::pb;
use holdfast_terminal::CommandResult;
use holdfast_vfs::RestoreId;
use holdfast_vfs::local::restore::RestorePhase;

use super::job::Job;
use super::locked_volume::LockedVolume;
use super::restorer::{Placement, RestoreRequest, RestoreSource};

pub const UNKNOWN_NAME: &str =
    "there are no replaced files of that name: `holdfast replaced list` shows them";

/// Oldest first.
pub fn list_replaced(root: BorrowedFd<'_>, volume: u64) -> anyhow::Result<Vec<pb::ReplacedFiles>> {
    let done = Job::all(root)?.into_iter().filter(is_done);
    let mut listed = Vec::from_iter(done.map(|Job { id, record, .. }| pb::ReplacedFiles {
        name: id.to_string(),
        volume,
        share: record.share,
        path: record.path_in_share,
        replaced_micros: record.began_at.as_micros() as u64,
        source: record.source,
        bytes: record.kept_bytes,
        days_left: record.days_left,
    }));
    listed.sort_by_key(|files| files.replaced_micros);
    Ok(listed)
}

fn is_done(job: &Job) -> bool {
    job.directory.phase() == Ok(RestorePhase::Done)
}

impl LockedVolume {
    fn find_replaced(&self, name: &str) -> anyhow::Result<Option<Job>> {
        let Some(id) = RestoreId::parse(name) else { return Ok(None) };
        Ok(Job::open(self.root.as_fd(), id)?.filter(is_done))
    }

    pub(crate) fn has_replaced(&self, name: &str) -> anyhow::Result<bool> {
        Ok(self.find_replaced(name)?.is_some())
    }

    /// Restores the replaced files `name`. `job_id` is that of [`RestoreRequest::job`].
    pub(crate) fn put_back(&self, name: &str, job_id: Option<&str>) -> CommandResult {
        let job = self.find_replaced(name)?.context(UNKNOWN_NAME)?;
        let Some(Job { id, record, .. }) = self.settle(job, true)? else {
            bail!("that restore has replaced nothing")
        };
        self.restore(&RestoreRequest {
            share: &record.share,
            path_in_share: &record.path_in_share,
            path: &record.path,
            source: RestoreSource::Replaced(id),
            placement: Placement::InPlace,
            job: job_id,
        })
    }

    pub(crate) fn delete_replaced(&self, name: &str) -> CommandResult {
        self.settle(self.find_replaced(name)?.context(UNKNOWN_NAME)?, false)?;
        println!("Deleted the replaced files {name}.");
        Ok(())
    }
}
