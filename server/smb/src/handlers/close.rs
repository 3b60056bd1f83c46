//! CLOSE ([MS-SMB2] 3.3.5.10).

use std::sync::Arc;

use holdfast_cluster::command::{Command, OpenRef};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::sometimes;
use holdfast_node::Node;
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::{barrier, break_wait};
use holdfast_node::duties;
use holdfast_node::gate::IoKind;
use holdfast_node::opens::emptiness::{self, DirectoryContent};
use holdfast_node::opens::file_access::FileAccessError;
use holdfast_node::opens::{end, file_access, syncs, teardown};
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, SessionOpen};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::close::{CloseFlags, CloseRequest, CloseResponse};
use holdfast_proto::types::{CompletionFilter, CreateOptions, FileKey};
use holdfast_vfs::{FileStat, VfsError, VfsResult};
use tracing::warn;

use crate::handlers::{audit, forbidden_content, name_policy};

/// Serves a CLOSE of a file or directory.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: CloseRequest,
) -> HandlerResult {
    match close(&ctx, &open, request).await {
        Err(failure) => Err(fail_after_other_close(&ctx.node, open.open_ref, failure).await),
        closed => closed,
    }
}

/// Delays the FILE_CLOSED of a CLOSE while another CLOSE, an application instance or an administrator closes the open. After
/// that response, its client relies on the end of the open's share mode and locks.
pub async fn fail_after_other_close(
    node: &Node,
    open: OpenRef,
    failure: RequestFailure,
) -> RequestFailure {
    if failure == NtStatus::FILE_CLOSED.into() {
        drop(node.active_work.claim(WorkItem::Open(open)).await);
    }
    failure
}

async fn close(
    ctx: &RequestContext,
    open: &Arc<LocalOpen>,
    request: CloseRequest,
) -> HandlerResult {
    // On a share that is not continuously available, data has to be stable by the time of the
    // CLOSE.
    let first_sync =
        if open.descriptor.is_unsynced() { sync_through_gate(ctx, open).await? } else { Ok(()) };
    if open.open_ref.is_transient() {
        return Box::pin(close_transient(ctx, open, request)).await;
    }
    let delete_on_close = open.create_options.contains(CreateOptions::DELETE_ON_CLOSE);
    forbidden_content::remove_before_close(ctx, open).await?;
    let _claim = ctx.node.active_work.claim(WorkItem::Open(open.open_ref)).await;
    let earlier_requests = open.requests.begin_close();
    earlier_requests.wait_until_blocked().await;
    // The open stays in its session's table until it is synced, so that an end of the session waits for that.
    let sync_result = teardown::seal_for_close(&ctx.node, open, first_sync).await;
    if let Err(FileAccessError::Storage(_)) = sync_result {
        return Err(leave_open_to_client(ctx));
    }
    // Only now does the size include every write that succeeds.
    let stat =
        final_attributes(ctx, open, request.flags, file_access::stat_sealed(&ctx.node, open)).await;
    if let Err(RequestFailure::NotReady) = stat {
        return Err(leave_open_to_client(ctx));
    }
    let undecided = ctx.node.active_work.claim(WorkItem::Close(open.open_ref)).await;
    if ctx.session.remove_open(open.volatile).is_none() {
        // Another CLOSE, or the end of the session, came first.
        return Err(NtStatus::FILE_CLOSED.into());
    }
    let sync_result = sync_result?;
    let stat = stat?;
    let (parent, base_file) = parent_and_base_file(ctx, open);
    let unchanged = !open.descriptor.is_listing_stale();
    let watches = ctx.node.watches.detach(std::slice::from_ref(open));
    let changed = open.descriptor.changes();
    if let Some(path) = audit::audited_path(ctx, open) {
        audit::record_write(ctx, path, changed);
    }
    let outcome = submit_close(ctx, open, unchanged, changed).await;
    drop(undecided);
    watches.complete().await;
    if outcome.is_err() && !changed.is_empty() {
        // The open is put back, so that the end of the session reports its changes. If that end has
        // begun, it closes the open itself.
        let reinserted = SessionOpen::File(open.clone());
        let _ = ctx.session.insert_open(open.volatile, open.tree, reinserted);
    }
    complete_deletions(ctx, open, outcome?, base_file).await?;
    earlier_requests.end().await;
    if ctx.node.cluster.state().delete_pending(open.file) {
        if delete_on_close && open.directory {
            Box::pin(barrier::wait_until_replicated(ctx, open.file)).await?;
        }
        break_wait::wait_for_handle_breaks(&ctx.node, open.file).await;
    }
    if let Some(parent) = parent {
        break_wait::wait_for_directory_breaks(&ctx.node, parent).await;
    }
    // The open is closed all the same. This response is the last chance to report lost data.
    sync_result?;
    Ok(HandlerResponse::success(response(request.flags, stat.as_ref())))
}

/// The cluster has no record of a transient open, and nothing waits for its end.
async fn close_transient(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: CloseRequest,
) -> HandlerResult {
    let stat =
        final_attributes(ctx, open, request.flags, file_access::stat(&ctx.node, open)).await?;
    let removed = ctx.session.remove_open(open.volatile).ok_or(NtStatus::FILE_CLOSED)?;
    if let SessionOpen::File(recorded) = removed
        && recorded.open_ref != open.open_ref
    {
        // A concurrent request has recorded the open, to make it resilient.
        Box::pin(end::end_open(&ctx.node, None, recorded.open_ref)).await;
    }
    Ok(HandlerResponse::success(response(request.flags, stat.as_ref())))
}

/// Gives a CLOSE up after its open was sealed, because the storage does not answer. Only the end of the session releases a
/// sealed open, so the session loses all its channels.
fn leave_open_to_client(ctx: &RequestContext) -> RequestFailure {
    const REASON: &str = "the storage does not answer";
    for connection in ctx.session.connections() {
        connection.close(REASON);
    }
    RequestFailure::Disconnect(REASON)
}

/// Submits the close of a sealed open. [MS-FSA] 2.1.5.5: delete-on-close keeps a directory that is not
/// empty, and no client is notified of a deletion.
async fn submit_close(
    ctx: &RequestContext,
    open: &LocalOpen,
    unchanged: bool,
    changed: CompletionFilter,
) -> Result<Outcome, RequestFailure> {
    loop {
        let mut abandoned = false;
        let mut empty_at = None;
        if open.directory && open.create_options.contains(CreateOptions::DELETE_ON_CLOSE) {
            match Box::pin(emptiness::check(&ctx.node, open)).await {
                Ok(DirectoryContent::Empty(version)) => empty_at = version,
                Ok(DirectoryContent::Entries) => abandoned = true,
                Err(FileAccessError::Storage(VfsError::Fenced)) => {
                    return Err(RequestFailure::Fenced);
                }
                // The log has the directory checked again.
                Err(FileAccessError::Storage(_)) => {}
                Err(access_error) => return Err(access_error.into()),
            }
        }
        let command =
            Command::CloseOpen { open: open.open_ref, abandoned, empty_at, unchanged, changed };
        match ctx.node.cluster.submit(command).await? {
            Outcome::Refused(CommandRefusal::PlaceChanged) if empty_at.is_some() => {}
            outcome => return Ok(outcome),
        }
    }
}

/// Carries out the deletion that the log has decided with the close, or waits until another request
/// or node has. The close of a stream can delete both the stream and its `base_file`. CLOSE does
/// not report whether a name could be removed.
async fn complete_deletions(
    ctx: &RequestContext,
    open: &LocalOpen,
    outcome: Outcome,
    base_file: Option<FileKey>,
) -> Result<(), RequestFailure> {
    match outcome {
        Outcome::Closed { duty: Some(duty) } => {
            let _ = duties::run(&ctx.node, &duty).await;
        }
        Outcome::Refused(CommandRefusal::StaleOpen) => return Err(NtStatus::FILE_CLOSED.into()),
        Outcome::Refused(refusal) => return Err(refusal.into()),
        _ => {
            // The open is closing while a storage step holds its guards.
            ctx.wait_for_state(|state| state.open(open.open_ref.open).is_none()).await?;
            wait_for_deletion(ctx, open.file).await?;
        }
    }
    if let Some(base_file) = base_file {
        wait_for_deletion(ctx, base_file).await?;
    }
    Ok(())
}

/// Waits until another request or node has carried out the deletions of a file that are in progress.
async fn wait_for_deletion(ctx: &RequestContext, file: FileKey) -> Result<(), RequestFailure> {
    ctx.wait_for_state(|state| {
        let is_deleting = state.deletion_in_progress(file).is_some();
        sometimes!("close_waits_for_another_step_of_its_file", is_deleting);
        !is_deleting
    })
    .await
}

/// The directory that lists the open's name, and the file of which it has opened a named stream.
fn parent_and_base_file(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> (Option<FileKey>, Option<FileKey>) {
    let state = ctx.node.cluster.state();
    let Some(found) = state.open_by_ref(open.open_ref) else { return (None, None) };
    let location = &found.location;
    (Some(location.listing_directory()), location.is_stream().then_some(location.parent))
}

async fn sync_through_gate(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<VfsResult<()>, RequestFailure> {
    let permit = ctx.node.gate.enter(open.open_ref, open.file, &IoKind::Other).await?;
    let synced = syncs::make_stable(&ctx.node, open).await;
    ctx.node.gate.leave(permit).await?;
    Ok(synced)
}

/// Runs `stat` if the client asks for the attributes. If they cannot be read, the open is closed all the same, and they are zeros
/// (3.3.5.10).
async fn final_attributes(
    ctx: &RequestContext,
    open: &LocalOpen,
    flags: CloseFlags,
    stat: impl Future<Output = Result<FileStat, FileAccessError>>,
) -> Result<Option<FileStat>, RequestFailure> {
    if !flags.contains(CloseFlags::POSTQUERY_ATTRIB) {
        return Ok(None);
    }
    match stat.await {
        Ok(stat) => Ok(Some(name_policy::stat_of_open(&ctx.tree, open, stat))),
        // A fenced node must not respond.
        Err(FileAccessError::Storage(VfsError::Fenced)) => Err(RequestFailure::Fenced),
        Err(FileAccessError::Storage(error)) if teardown::outlives_error(open, &error) => {
            Err(RequestFailure::NotReady)
        }
        Err(error @ (FileAccessError::Storage(_) | FileAccessError::Cluster(_))) => {
            warn!(
                open = %open.open_ref.open, ?error,
                "closing a file without returning its attributes: they cannot be read"
            );
            Ok(None)
        }
        Err(FileAccessError::Gate(error)) => Err(error.into()),
    }
}

fn response(flags: CloseFlags, stat: Option<&FileStat>) -> CloseResponse {
    let Some(stat) = stat else { return CloseResponse::default() };
    CloseResponse {
        flags: flags & CloseFlags::POSTQUERY_ATTRIB,
        creation_time: stat.times.creation,
        last_access_time: stat.times.access,
        last_write_time: stat.times.write,
        change_time: stat.times.change,
        allocation_size: stat.allocated,
        end_of_file: stat.len,
        file_attributes: stat.attributes,
    }
}
