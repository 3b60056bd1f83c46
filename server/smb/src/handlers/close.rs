//! CLOSE ([MS-SMB2] 3.3.5.10).

use holdfast_cluster::command::{Command, Place};
use holdfast_cluster::outcome::{Outcome, Refusal};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::break_wait;
use holdfast_node::duties;
use holdfast_node::opens::descriptors::Unreached;
use holdfast_node::opens::gate::Io;
use holdfast_node::opens::{descriptors, syncs};
use holdfast_node::request::{Failure, HandlerResult, Reply, RequestContext};
use holdfast_node::session::{LocalOpen, SessionOpen};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::close::{CloseFlags, CloseRequest, CloseResponse};
use holdfast_proto::types::{CreateOptions, FileKey};
use holdfast_vfs::{FileStat, VfsError, VfsResult};
use tracing::warn;

use crate::handlers::audit;

/// Serves a CLOSE of a file or directory.
pub async fn handle(
    ctx: RequestContext,
    open: std::sync::Arc<LocalOpen>,
    request: CloseRequest,
) -> HandlerResult {
    // On a share that is not continuously available, data has to be stable by the time of the
    // CLOSE.
    let mut stable =
        if open.descriptor.is_unsynced() { make_stable(&ctx, &open).await? } else { Ok(()) };
    let stat = match request.flags.contains(CloseFlags::POSTQUERY_ATTRIB) {
        // If the attributes cannot be read, the open is closed all the same, and they are zeros
        // (3.3.5.10).
        true => last_look(&ctx, &open).await?,
        false => None,
    };
    if open.open.is_transient() {
        // The cluster has no record of the open, and nothing waits for its end.
        ctx.session.remove_open(open.volatile).ok_or(NtStatus::FILE_CLOSED)?;
        return Ok(Reply::success(response(request.flags, stat.as_ref())));
    }
    let deletes = open.create_options.contains(CreateOptions::DELETE_ON_CLOSE);
    // [MS-FSA] 2.1.5.5: a directory that is not empty is kept, and no client is notified of a
    // deletion.
    let abandoned = open.directory && deletes && holds_something(&ctx, &open).await?;
    let _held = ctx.node.active_work.claim(WorkItem::Open(open.open)).await;
    if ctx.session.remove_open(open.volatile).is_none() {
        // Another CLOSE, or the end of the session, came first.
        return Err(NtStatus::FILE_CLOSED.into());
    }
    ctx.node.gate.seal(open.open);
    ctx.node.gate.drain_open(open.open).await;
    if stable.is_ok() && open.descriptor.is_unsynced() {
        // Requests in flight may have written more, or their sync may have failed.
        let permit = ctx.node.gate.enter_sealed(open.open).await?;
        stable = syncs::make_stable(&ctx.node, &open).await;
        drop(permit);
    }
    let (dir, deleted) = place_of(&ctx, &open);
    let unchanged = !open.descriptor.is_listed();
    ctx.node.watches.end(std::slice::from_ref(&open)).await;
    let changed = open.descriptor.take_changed();
    if let Some(path) = audit::path_of(&ctx, &open) {
        audit::note_written(&ctx, path, changed);
    }
    let command = Command::CloseOpen { open: open.open, abandoned, unchanged, changed };
    let closed = ctx.node.cluster.submit(command).await;
    if closed.is_err() && !changed.is_empty() {
        // The open is put back, so that the end of the session reports its changes. If that end has
        // begun, it closes the open itself.
        open.descriptor.note_changed(changed);
        let again = SessionOpen::File(open.clone());
        let _ = ctx.session.insert_open(open.volatile, open.tree, again);
    }
    let is_early = planted::is(PlantedBug::ListingToldBeforeDeletion);
    if let Some(dir) = dir.filter(|_| is_early) {
        break_wait::wait_for_directory_breaks(&ctx.node, dir).await;
    }
    delete(&ctx, &open, closed?, deleted).await?;
    if ctx.node.cluster.state().delete_pending(open.file) {
        break_wait::wait_for_handle_breaks(&ctx.node, open.file).await;
    }
    if let Some(dir) = dir.filter(|_| !is_early) {
        break_wait::wait_for_directory_breaks(&ctx.node, dir).await;
    }
    // The open is closed all the same. This response is the last chance to report lost data.
    stable?;
    Ok(Reply::success(response(request.flags, stat.as_ref())))
}

/// Carries out the deletion that the log has decided with the close, or waits until another request or node has. CLOSE does
/// not report whether the name could be removed.
async fn delete(
    ctx: &RequestContext,
    open: &LocalOpen,
    closed: Outcome,
    deleted: Option<Place>,
) -> Result<(), Failure> {
    match (closed, deleted) {
        (Outcome::Closed { duty: Some(duty) }, _) => {
            let _ = duties::run(&ctx.node, &duty).await;
        }
        (Outcome::Refused(Refusal::StaleOpen), _) => return Err(NtStatus::FILE_CLOSED.into()),
        (Outcome::Refused(refusal), _) => return Err(refusal.into()),
        (_, Some(place)) => duties::wait_for_deletion(&ctx.node, open.file, &place).await,
        (_, None) => {}
    }
    Ok(())
}

/// The directory that lists the open's name, and the name if it may be deleted with the open.
fn place_of(ctx: &RequestContext, open: &LocalOpen) -> (Option<FileKey>, Option<Place>) {
    let state = ctx.node.cluster.state();
    let Some(found) = state.open_at(open.open) else { return (None, None) };
    let deletes = open.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
        || state.is_deleted_at(open.file, &found.place);
    (Some(found.place.listed_in()), deletes.then(|| found.place.clone()))
}

async fn make_stable(ctx: &RequestContext, open: &LocalOpen) -> Result<VfsResult<()>, Failure> {
    let permit = ctx.node.gate.enter(open.open, open.file, &Io::Other).await?;
    let synced = syncs::make_stable(&ctx.node, open).await;
    ctx.node.gate.leave(permit).await?;
    Ok(synced)
}

async fn last_look(ctx: &RequestContext, open: &LocalOpen) -> Result<Option<FileStat>, Failure> {
    match descriptors::look(&ctx.node, open).await {
        Ok(stat) => Ok(Some(stat)),
        // A fenced node must not answer.
        Err(Unreached::Storage(VfsError::Fenced)) => Err(Failure::Fenced),
        Err(Unreached::Storage(error)) => {
            warn!(
                open = %open.open.open, %error,
                "closing a file without returning its attributes: they cannot be read"
            );
            Ok(None)
        }
        Err(unreached) => Err(unreached.into()),
    }
}

/// True for a directory that is not empty, and so cannot be removed.
async fn holds_something(ctx: &RequestContext, open: &LocalOpen) -> Result<bool, Failure> {
    let file = match descriptors::enter(&ctx.node, open, &Io::Other).await {
        Ok(file) => file,
        Err(Unreached::Storage(VfsError::Fenced)) => return Err(Failure::Fenced),
        // The removal itself will find that out.
        Err(Unreached::Storage(_)) => return Ok(false),
        Err(unreached) => return Err(unreached.into()),
    };
    let is_empty = file.is_empty().await;
    file.leave().await?;
    Ok(is_empty == Ok(false))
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
