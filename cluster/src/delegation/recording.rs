//! Moves delegated state into the Raft log: single files, or all open files of a directory whose delegation is
//! returned.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep};

use crate::command::{Command, RecordedFile};
use crate::handle::SubmitError;
use crate::outcome::{CommandRefusal, Outcome};
use crate::planted::{self, PlantedBug};
use crate::raft::submit::submitter::CommandSubmitter;
use crate::sometimes;

/// How long one attempt to record files may take.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long recording a file is retried while it conflicts with the replicated state, and the pause between attempts.
/// After the timeout, the opens of the file are dropped.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(10);
const CONFLICT_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Limits of one log entry: its number of files, and the number of opens at which no further file is added.
const FILES_PER_ENTRY_MAX: usize = 256;
const OPENS_PER_ENTRY_MAX: usize = 1_024;

/// Records the state of files in the log, where they are decided from then on.
///
/// # Errors
/// This incarnation has ended.
pub async fn record_files(
    submitter: &Arc<CommandSubmitter>,
    files: BTreeSet<FileKey>,
) -> Result<(), SubmitError> {
    sometimes!("file_moves_from_its_node_into_the_log");
    move_to_log(submitter, &files, None).await
}

/// Records the open files of `dir` and returns its delegation, so that other nodes can use the directory.
///
/// # Errors
/// This incarnation has ended.
pub async fn return_delegation(
    submitter: &Arc<CommandSubmitter>,
    dir: FileKey,
) -> Result<(), SubmitError> {
    let replica = &submitter.replica;
    // The end of a deletion would break a lease that the next user of the directory gets.
    if !planted::is(PlantedBug::ReturnOvertakesEnd) {
        submitter.deferred_ends.wait_until_submitted().await;
    }
    let files = replica.wait_for_delegated(|machine| machine.files_to_record_for_return(dir));
    let Some(files) = files.await else { return Ok(()) };
    sometimes!("delegated_directory_is_returned_with_open_files", !files.is_empty());
    let result = move_to_log(submitter, &files, Some(dir)).await;
    let now = submitter.clock.boot();
    replica.with_delegated(|machine| machine.finish_return(dir, now));
    result
}

/// Freezes `files`, waits for their storage steps, and records their state. The last entry also returns the delegation
/// of `returned_dir`.
async fn move_to_log(
    submitter: &Arc<CommandSubmitter>,
    files: &BTreeSet<FileKey>,
    returned_dir: Option<FileKey>,
) -> Result<(), SubmitError> {
    let replica = &submitter.replica;
    replica.wait_for_delegated(|machine| machine.try_start_recording(files).then_some(())).await;
    let states = replica.wait_for_delegated(|machine| machine.states_to_record(files));
    let Some(states) = states.await else { return Ok(()) };
    let mut parts = split_into_entries(states);
    let last = parts.pop().unwrap_or_default();
    for files in parts {
        submit_until_recorded(submitter, files, None).await?;
    }
    if !last.is_empty() || returned_dir.is_some() {
        submit_until_recorded(submitter, last, returned_dir).await?;
    }
    replica.finish_recording(files);
    Ok(())
}

/// Divides files into parts that fit into one entry each.
fn split_into_entries(files: Vec<RecordedFile>) -> Vec<Vec<RecordedFile>> {
    let mut parts: Vec<Vec<RecordedFile>> = Vec::new();
    let mut opens = OPENS_PER_ENTRY_MAX;
    for file in files {
        if opens >= OPENS_PER_ENTRY_MAX
            || parts.last().is_none_or(|part| part.len() >= FILES_PER_ENTRY_MAX)
        {
            parts.push(Vec::new());
            opens = 0;
        }
        opens += file.state.open_count();
        parts.last_mut().expect("a part was added").push(file);
    }
    parts
}

/// Submits `files` until they are recorded. Meanwhile no command about them is decided.
///
/// A retry after an unknown outcome keeps its submit id: recording a state twice would reopen closed files. A refused
/// batch is halved until the conflicting file is isolated. Once conflicts have lasted for [`CONFLICT_TIMEOUT`], such a
/// file is left out, and its opens are lost. Only the last batch carries `returned_dir`.
async fn submit_until_recorded(
    submitter: &Arc<CommandSubmitter>,
    files: Vec<RecordedFile>,
    returned_dir: Option<FileKey>,
) -> Result<(), SubmitError> {
    let mut parts = vec![(submitter.next_id(), files)];
    let mut first_conflict_at = None;
    while let Some((id, mut files)) = parts.pop() {
        let returned_dir = returned_dir.filter(|_| parts.is_empty());
        let command =
            Command::RecordFiles { files: files.clone(), returned_directory: returned_dir };
        match submitter.submit_as(id, command, SUBMIT_TIMEOUT).await {
            Ok(Outcome::Refused(CommandRefusal::NodeGone)) => return Err(SubmitError::Ended),
            Ok(Outcome::Refused(_)) if files.len() > 1 => {
                let rest = files.split_off(files.len() / 2);
                parts.extend([rest, files].map(|files| (submitter.next_id(), files)));
            }
            Ok(Outcome::Refused(refusal)) => {
                sleep(CONFLICT_RETRY_INTERVAL).await;
                if first_conflict_at.get_or_insert_with(Instant::now).elapsed() >= CONFLICT_TIMEOUT
                {
                    log_dropped_opens(&std::mem::take(&mut files), refusal);
                }
                parts.push((submitter.next_id(), files));
            }
            Ok(_) => {}
            Err(SubmitError::Ended) => return Err(SubmitError::Ended),
            Err(SubmitError::Unknown) => {
                tracing::warn!("cannot record delegated files in the log: trying again");
                parts.push((id, files));
            }
        }
    }
    Ok(())
}

fn log_dropped_opens(files: &[RecordedFile], refusal: CommandRefusal) {
    for open in files.iter().flat_map(|file| file.state.opens()) {
        tracing::error!(
            path = open.location.path,
            ?refusal,
            "closing an open that conflicts with another node's: was the file moved or linked on the \
             host while it was open? If programs on the host do that, set delegation = false"
        );
    }
}
