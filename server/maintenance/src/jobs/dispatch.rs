//! Runs a job in this process, for a command and for the maintenance service alike.

use anyhow::bail;
use holdfast_admin::pb;
use holdfast_admin::pb::job_request::Kind;
use holdfast_admin::pb::job_result::Kind as Answer;
use holdfast_terminal::{CommandResult, block_on};

use super::change::Change;
use super::convert::ConvertShare;
use super::replaced::{DeleteReplaced, UndoRestore};
use super::restore::Restore;
use super::{browse, meter, replaced, space};
use crate::backup::fetch::list_copies;
use crate::local_node::{LocalHost, read_status};
use crate::restore::LockedVolume;
use crate::volume_job::ServedVolume;

/// None for a kind of job that only reads.
pub fn change_of<'r>(
    host: &'r LocalHost,
    request: &'r pb::JobRequest,
) -> Option<Box<dyn Change + 'r>> {
    let job_id = Some(request.id.as_str()).filter(|id| !id.is_empty());
    match request.kind.as_ref()? {
        Kind::Restore(job) => Some(Box::new(Restore { host, job_id, job })),
        Kind::ConvertShare(name) => Some(Box::new(ConvertShare { config: &host.config, name })),
        Kind::UndoRestore(name) => Some(Box::new(UndoRestore { job_id, name })),
        Kind::DeleteReplaced(name) => Some(Box::new(DeleteReplaced { name })),
        _ => None,
    }
}

/// Says why this process cannot run the job.
pub fn check_host(host: &LocalHost, request: &pb::JobRequest) -> CommandResult {
    match request.kind {
        // The node's user can measure, too.
        Some(Kind::MeasureSpace(_)) => block_on(meter::ensure_served(&host.config, request.volume)),
        _ => served_volume(host, request.volume).map(drop),
    }
}

/// A change has no answer besides what it prints. Blocks.
pub fn run(host: &LocalHost, request: &pb::JobRequest) -> anyhow::Result<Option<Answer>> {
    let volume = || served_volume(host, request.volume);
    if let Some(change) = change_of(host, request) {
        if request.dry_run {
            return Ok(Some(Answer::Preview(change.preview(&volume()?)?)));
        }
        change.carry_out(&LockedVolume::wait_for(&host.config, request.volume)?)?;
        return Ok(None);
    }
    Ok(Some(match &request.kind {
        Some(Kind::ListReplaced(_)) => {
            Answer::Replaced(pb::ReplacedList { files: replaced::list(&volume()?)? })
        }
        Some(Kind::Browse(job)) => Answer::Folder(browse::browse(host, &volume()?, job)?),
        Some(Kind::MeasureSpace(job)) => {
            Answer::Space(block_on(space::measure_space(host, request.volume, *job))?)
        }
        Some(Kind::MeasureFolders(job)) => {
            Answer::FolderSizes(block_on(space::measure_folders(host, &volume()?, job))?)
        }
        Some(Kind::ListBackups(_)) => {
            let copies = list_copies(host, request.volume)?.into_iter().map(pb::BackupCopy::from);
            Answer::Backups(pb::BackupCopies { copies: copies.collect() })
        }
        _ => bail!(
            "the maintenance service of the volume's host does not know that job: update and restart it"
        ),
    }))
}

fn served_volume(host: &LocalHost, id: u64) -> anyhow::Result<ServedVolume> {
    let status = block_on(async { Ok(read_status(&host.config).await?) })?;
    ServedVolume::find(&host.config, &status, id)
}
