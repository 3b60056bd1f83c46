//! CHANGE_NOTIFY ([MS-SMB2] 3.3.5.19): what has changed in a directory since the last request, or
//! what changes next.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::Command;
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_node::change_notify;
use holdfast_node::change_notify::{Asked, Told, Waiting, Wanted};
use holdfast_node::request::{Failure, HandlerResult, Reply, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::change_notify::{
    ChangeNotifyFlags, ChangeNotifyRequest, ChangeNotifyResponse,
};
use holdfast_proto::types::AccessMask;

/// Serves a CHANGE_NOTIFY.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: ChangeNotifyRequest,
) -> HandlerResult {
    check(&open)?;
    if ctx.node.cluster.state().delete_pending(open.file) {
        // [MS-FSA] 2.1.5.11.
        return Err(NtStatus::DELETE_PENDING.into());
    }
    let wanted = Wanted {
        filter: request.completion_filter,
        tree: request.flags.contains(ChangeNotifyFlags::WATCH_TREE),
        limit: request.output_buffer_length as usize,
    };
    if wanted.tree {
        record_tree_watch(&ctx, &open).await?;
    }
    let asked = ctx.node.watches.ask(&open, wanted, &ctx.pending);
    change_notify::hear(&ctx.node, &ctx.tree.volume, &open, wanted.tree);
    let told = match asked {
        Asked::Now(told) => told,
        Asked::Later(waiting) => wait(&ctx, &open, waiting).await?,
        Asked::Crowded => return Err(NtStatus::INSUFFICIENT_RESOURCES.into()),
    };
    respond(&open, told)
}

/// Records in the log that a client watches a directory with everything beneath it. Other nodes then decide nothing
/// alone there, so that this one learns of all changes.
async fn record_tree_watch(ctx: &RequestContext, open: &LocalOpen) -> Result<(), Failure> {
    let command = Command::WatchTree { open: open.open };
    let state = ctx.node.cluster.state();
    let is_new = state.open_at(open.open).is_some_and(|found| !found.watches_tree);
    let is_known = command.is_known_in(state.version());
    drop(state);
    if is_new && is_known {
        ctx.node.cluster.submit(command).await?;
    }
    Ok(())
}

fn check(open: &LocalOpen) -> Result<(), NtStatus> {
    if !open.directory {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    match open.access.contains(AccessMask::READ_DATA) {
        true => Ok(()),
        // On a directory READ_DATA is FILE_LIST_DIRECTORY.
        false => Err(NtStatus::ACCESS_DENIED),
    }
}

async fn wait(
    ctx: &RequestContext,
    open: &Arc<LocalOpen>,
    mut waiting: Waiting,
) -> Result<Told, NtStatus> {
    if !is_served(ctx, open) && !planted::is(PlantedBug::WatchOutlivesOpen) {
        // The end of the open may have missed this request.
        ctx.node.watches.end(std::slice::from_ref(open)).await;
    }
    if ctx.node.cluster.state().delete_pending(open.file) {
        // The report of the deletion may have missed this request, too.
        return ctx.node.watches.withdraw(waiting).ok_or(NtStatus::DELETE_PENDING);
    }
    let why = if ctx.info.followed {
        // 3.3.5.2.7 <266>: the requests behind it in the compound would have to wait, too.
        NtStatus::INTERNAL_ERROR
    } else {
        ctx.will_wait();
        tokio::select! {
            biased;
            told = &mut waiting.told => return Ok(told.unwrap_or(Told::Closed)),
            () = ctx.cancelled() => NtStatus::CANCELLED,
            // 3.3.4.2: too many requests of the connection wait.
            () = ctx.pending.crowded() => NtStatus::INSUFFICIENT_RESOURCES,
        }
    };
    // A result that came at this very moment must not get lost.
    ctx.node.watches.withdraw(waiting).ok_or(why)
}

/// False if the open is ending: its watch may have ended before this request was added to it.
fn is_served(ctx: &RequestContext, open: &LocalOpen) -> bool {
    !ctx.session.is_closing()
        && ctx.session.tree(open.tree).is_some()
        && ctx.session.file_open(open.open).is_some()
}

fn respond(open: &LocalOpen, told: Told) -> HandlerResult {
    let reply = |output| Reply::success(ChangeNotifyResponse { output }).about(open.open);
    match told {
        Told::Changes(changes) => Ok(reply(changes)),
        Told::Enumerate => Ok(reply(Bytes::new()).with_status(NtStatus::NOTIFY_ENUM_DIR)),
        Told::Doomed => Err(NtStatus::DELETE_PENDING.into()),
        // 3.3.5.10 demands a CHANGE_NOTIFY response, not an ERROR response. It is about no open:
        // the gate would hold it back, because the open has ended.
        Told::Closed => {
            let response = ChangeNotifyResponse::default();
            Ok(Reply::success(response).with_status(NtStatus::NOTIFY_CLEANUP))
        }
    }
}
