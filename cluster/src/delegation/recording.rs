//! Moves delegated state into the Raft log: single files, or all open files of a directory whose delegation is
//! returned. Also submits the promises of deletions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep, timeout};

use super::machine::{PromiseUpdate, Recording};
use crate::command::{Command, RecordedFile};
use crate::handle::SubmitError;
use crate::outcome::{CommandRefusal, Outcome};
use crate::raft::submit::submitter::CommandSubmitter;
use crate::state::limits;
use crate::{sometimes, task};

/// How long one attempt to record files may take.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long recording a file is retried while it conflicts with the replicated state, and the pause between attempts.
/// After the timeout, the opens of the file are dropped.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(10);
const CONFLICT_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How long the return of a tree waits for storage steps, before it goes on without their directories.
const NARROW_AFTER: Duration = Duration::from_millis(200);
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
    wait_for_deferred_ends(submitter).await;
    let files_to_record =
        || replica.wait_for_delegated(|machine| machine.files_to_record_for_return(dir));
    let files = loop {
        match timeout(NARROW_AFTER, files_to_record()).await {
            Ok(files) => break files,
            Err(_) => narrow_tree(submitter, dir).await?,
        }
    };
    let Some(files) = files else { return Ok(()) };
    sometimes!("delegated_directory_is_returned_with_open_files", !files.is_empty());
    let result = move_to_log(submitter, &files, Some(dir)).await;
    let now = submitter.clock.boot();
    replica.with_delegated(|machine| machine.finish_return(dir, now));
    result
}

/// Returns what no storage step needs of the tree of `top`, so that one stalled directory does not block all others.
async fn narrow_tree(submitter: &Arc<CommandSubmitter>, top: FileKey) -> Result<(), SubmitError> {
    let replica = &submitter.replica;
    let Some((command, parts)) =
        replica.with_delegated(|machine| machine.start_narrowing(top)).flatten()
    else {
        return Ok(());
    };
    sometimes!("stalled_tree_is_narrowed");
    wait_for_deferred_ends(submitter).await;
    // After a refusal the parts are no delegations, and their return only records their files.
    submit_until_known(submitter, &command).await?;
    return_in_background(submitter, parts);
    Ok(())
}

/// Returns delegations that are marked as being returned. Those without files to record share their entries.
pub fn return_in_background(submitter: &Arc<CommandSubmitter>, dirs: Vec<FileKey>) {
    let (unused, used): (Vec<_>, Vec<_>) = dirs.into_iter().partition(|dir| {
        submitter.replica.delegated_satisfies(|machine| machine.may_return_in_batch(*dir))
    });
    // Errors are ignored here: they mean that this incarnation has ended.
    for dir in used {
        let submitter = Arc::clone(submitter);
        task::spawn(async move { return_delegation(&submitter, dir).await });
    }
    if !unused.is_empty() {
        let submitter = Arc::clone(submitter);
        task::spawn(async move { return_unused(&submitter, &unused).await });
    }
}

async fn return_unused(submitter: &CommandSubmitter, dirs: &[FileKey]) -> Result<(), SubmitError> {
    wait_for_deferred_ends(submitter).await;
    for batch in dirs.chunks(limits::RETURNED_BATCH) {
        let command = Command::ReturnDelegations { directories: batch.to_vec() };
        submit_until_done(submitter, &command).await?;
        let now = submitter.clock.boot();
        submitter.replica.with_delegated(|machine| {
            batch.iter().for_each(|dir| machine.finish_return(*dir, now))
        });
    }
    Ok(())
}

/// The end of a deletion would break a lease that the next user of its directory gets.
async fn wait_for_deferred_ends(submitter: &CommandSubmitter) {
    submitter.deferred_ends.wait_until_submitted().await;
}

/// Brings the log's promises of deletions up to date. If it has no room for a new one, it gets the file instead.
///
/// # Errors
/// This incarnation has ended.
pub async fn update_promises(
    submitter: &Arc<CommandSubmitter>,
    update: PromiseUpdate,
) -> Result<(), SubmitError> {
    sometimes!("deletion_is_promised_or_withdrawn");
    let is_new =
        matches!(&update.command, Command::PromiseDeletions { files, .. } if !files.is_empty());
    let is_promised = if is_new {
        submit_until_known(submitter, &update.command).await? == Outcome::Done
    } else {
        submit_until_done(submitter, &update.command).await?;
        true
    };
    submitter.replica.finish_delegated_work(|machine| machine.finish_promise_update(&update));
    if is_promised { Ok(()) } else { record_files(submitter, update.files).await }
}

/// Submits an idempotent command that no rule refuses. The log refuses it only if its id has dropped out of the history of
/// submits, and a new id cures that.
async fn submit_until_done(
    submitter: &CommandSubmitter,
    command: &Command,
) -> Result<(), SubmitError> {
    while submit_until_known(submitter, command).await? != Outcome::Done {
        sleep(CONFLICT_RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Submits a command under one id until its outcome is known, so that it is applied once at most.
///
/// # Errors
/// This incarnation has ended.
pub async fn submit_until_known(
    submitter: &CommandSubmitter,
    command: &Command,
) -> Result<Outcome, SubmitError> {
    // Once its delegation is returned, the loss of this node no longer tells watches that changes may be missing.
    submitter.wait_until_forwarded().await?;
    let id = submitter.next_id();
    loop {
        match submitter.submit_as(id, command.clone(), SUBMIT_TIMEOUT).await {
            Ok(Outcome::Refused(CommandRefusal::NodeGone)) => return Err(SubmitError::Ended),
            Err(SubmitError::Unknown) => {
                tracing::warn!(
                    "cannot record a change of delegations because no leader replies: trying again"
                );
            }
            result => return result,
        }
    }
}

/// Waits for the storage steps of `files`, freezes them, and records their state. The last entry also returns the delegation
/// of `returned_dir`.
async fn move_to_log(
    submitter: &Arc<CommandSubmitter>,
    files: &BTreeSet<FileKey>,
    returned_dir: Option<FileKey>,
) -> Result<(), SubmitError> {
    let replica = &submitter.replica;
    let recording = replica.wait_for_delegated(|machine| machine.try_begin_recording(files));
    let Some(Recording { keys, files }) = recording.await else { return Ok(()) };
    let mut parts = split_into_entries(files);
    let last = parts.pop().unwrap_or_default();
    for files in parts {
        submit_until_recorded(submitter, files, None).await?;
    }
    if !last.is_empty() || returned_dir.is_some() {
        submit_until_recorded(submitter, last, returned_dir).await?;
    }
    replica.finish_recording(&keys);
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
/// A refused batch is halved until the conflicting file is isolated. Once conflicts have lasted for [`CONFLICT_TIMEOUT`], such a
/// file is left out, and its opens are lost. Only the last batch carries `returned_dir`.
async fn submit_until_recorded(
    submitter: &Arc<CommandSubmitter>,
    files: Vec<RecordedFile>,
    returned_dir: Option<FileKey>,
) -> Result<(), SubmitError> {
    let mut parts = vec![files];
    let mut first_conflict_at = None;
    while let Some(mut files) = parts.pop() {
        let returned_directory = returned_dir.filter(|_| parts.is_empty());
        let command = Command::RecordFiles { files: files.clone(), returned_directory };
        match submit_until_known(submitter, &command).await? {
            Outcome::Refused(_) if files.len() > 1 => {
                let rest = files.split_off(files.len() / 2);
                parts.extend([rest, files]);
            }
            Outcome::Refused(refusal) => {
                sleep(CONFLICT_RETRY_INTERVAL).await;
                if first_conflict_at.get_or_insert_with(Instant::now).elapsed() >= CONFLICT_TIMEOUT
                {
                    log_dropped_opens(&std::mem::take(&mut files), refusal);
                }
                parts.push(files);
            }
            _ => {}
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
