//! CHANGE_NOTIFY ([MS-SMB2] 3.3.5.19): what has changed in a directory since the last request, or
//! what changes next.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::command::Command;
use holdfast_node::caching::barrier;
use holdfast_node::change_notify::{
    EarlierSteps, NotifyParameters, NotifyResult, PendingNotify, WatchOutcome,
};
use holdfast_node::connection::{HoldReason, RequestHold};
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_node::{change_notify, limits};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::change_notify::{
    ChangeNotifyFlags, ChangeNotifyRequest, ChangeNotifyResponse,
};
use holdfast_proto::types::AccessMask;
use tokio::time::Instant;

use crate::handlers::name_policy;

/// After the interim response, a client counts on every change. If its watch begins later than this, it is told to list
/// the directory.
const WATCH_DELAY_MAX: Duration =
    limits::WATCH_INTERIM_AFTER.saturating_sub(Duration::from_millis(50));

/// How long the requests behind a CHANGE_NOTIFY wait for its watch to begin.
const LATER_REQUESTS_DELAY_MAX: Duration = Duration::from_millis(100);

/// Serves a CHANGE_NOTIFY.
pub async fn handle(
    ctx: RequestContext,
    open: Arc<LocalOpen>,
    request: ChangeNotifyRequest,
) -> HandlerResult {
    check_open(&open)?;
    if ctx.node.cluster.state().delete_pending(open.file) {
        // [MS-FSA] 2.1.5.11.
        return Err(NtStatus::DELETE_PENDING.into());
    }
    let recursive = request.flags.contains(ChangeNotifyFlags::WATCH_TREE);
    let started_at = Instant::now();
    let begin = async {
        if recursive {
            record_tree_watch(&ctx, &open).await?;
        }
        if !ctx.node.watches.is_watching(&open) {
            wait_for_earlier_changes(&ctx, &open, recursive).await?;
        }
        let parameters = NotifyParameters {
            filter: request.completion_filter,
            recursive,
            output_length: request.output_buffer_length as usize,
            is_late: started_at.elapsed() >= WATCH_DELAY_MAX && is_still_open(&ctx, &open),
        };
        Ok::<_, RequestFailure>(ctx.node.watches.request_changes(&open, parameters, &ctx.pending))
    };
    let poll = before_later_requests(&ctx, &open, begin).await?;
    change_notify::watch_host_changes(&ctx.node, &ctx.tree.volume, &open, recursive);
    if !is_still_open(&ctx, &open) {
        // The end of the open may have missed this request.
        ctx.node.watches.remove_for_opens(std::slice::from_ref(&open)).await;
    }
    let notification = match poll {
        WatchOutcome::Ready(notification) => notification,
        WatchOutcome::Pending(waiting) => wait_for_change(&ctx, &open, waiting).await?,
        WatchOutcome::TooManyWatches => return Err(NtStatus::INSUFFICIENT_RESOURCES.into()),
    };
    respond(&open, notification)
}

/// Records in the log that a client watches a directory with everything beneath it. All changes
/// there then reach this node through the log.
async fn record_tree_watch(ctx: &RequestContext, open: &LocalOpen) -> Result<(), RequestFailure> {
    let command = Command::WatchTree { open: open.open_ref };
    let state = ctx.node.cluster.state();
    // While an open is disconnected, or served by another node, its watch may not get changes although the log has it.
    let is_new = state
        .open_by_ref(open.open_ref)
        .is_some_and(|found| !found.watches_tree || !ctx.node.watches.is_watching(open));
    drop(state);
    if !is_new {
        return Ok(());
    }
    ctx.node.cluster.submit(command.clone()).await?;
    let mut holders = ctx.node.cluster.state().exclusive_holders_within(open.file);
    holders.remove(&ctx.node.cluster.incarnation());
    if !holders.is_empty() {
        barrier::wait_until_applied_by(ctx, open.file, holders).await?;
        // Some holders have begun to forward sooner than others. This entry carries their changes past the watch before it
        // begins, so that it reports no change without the later ones.
        ctx.node.cluster.submit(command).await?;
    }
    Ok(())
}

/// Clients send a change right behind their CHANGE_NOTIFY, and expect its report.
async fn before_later_requests<T>(
    ctx: &RequestContext,
    open: &LocalOpen,
    begin: impl Future<Output = T>,
) -> T {
    let mut begin = pin!(begin);
    let mut result = None;
    let early = async { result = Some(begin.as_mut().await) };
    let reason = HoldReason::NewWatch(open.volatile);
    ctx.connection
        .intake
        .hold_until(reason, RequestHold::Everything, LATER_REQUESTS_DELAY_MAX, early)
        .await;
    match result {
        Some(result) => result,
        None => begin.await,
    }
}

/// Waits until a new watch cannot report a change that was answered before it, or until the request may wait no longer.
async fn wait_for_earlier_changes(
    ctx: &RequestContext,
    open: &LocalOpen,
    recursive: bool,
) -> Result<(), RequestFailure> {
    if ctx.info.has_next_in_compound {
        return Ok(());
    }
    ctx.node.cluster.read_index().await?;
    let earlier_steps = EarlierSteps::beneath(&ctx.node.cluster.state(), open.file);
    let may_begin = ctx.node.cluster.wait_for_state(|state| {
        !earlier_steps.would_be_reported(state, open.file, recursive) || !is_still_open(ctx, open)
    });
    tokio::select! {
        biased;
        () = may_begin => {}
        () = ctx.cancelled() => {}
        () = ctx.pending.interim_denied() => {}
    }
    Ok(())
}

fn check_open(open: &LocalOpen) -> Result<(), NtStatus> {
    if !open.directory {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    // The log does not report the names that a recycle bin gains.
    if name_policy::is_in_recycle_bin(open) {
        return Err(NtStatus::NOT_SUPPORTED);
    }
    match open.access.contains(AccessMask::READ_DATA) {
        true => Ok(()),
        // On a directory READ_DATA is FILE_LIST_DIRECTORY.
        false => Err(NtStatus::ACCESS_DENIED),
    }
}

async fn wait_for_change(
    ctx: &RequestContext,
    open: &LocalOpen,
    mut waiting: PendingNotify,
) -> Result<NotifyResult, NtStatus> {
    if ctx.node.cluster.state().delete_pending(open.file) {
        // The report of the deletion may have missed this request, too.
        return ctx.node.watches.cancel(waiting).ok_or(NtStatus::DELETE_PENDING);
    }
    let status = if ctx.info.has_next_in_compound {
        // 3.3.5.2.7 <266>: the requests behind it in the compound would have to wait, too.
        NtStatus::INTERNAL_ERROR
    } else {
        ctx.announce_wait();
        tokio::select! {
            biased;
            notification = &mut waiting.result => return Ok(notification.unwrap_or(NotifyResult::Closed)),
            () = ctx.cancelled() => NtStatus::CANCELLED,
            // 3.3.4.2: too many requests of the connection wait.
            () = ctx.pending.interim_denied() => NtStatus::INSUFFICIENT_RESOURCES,
        }
    };
    // A result that came at this very moment must not get lost.
    ctx.node.watches.cancel(waiting).ok_or(status)
}

/// False if the open is ending: its watch may have ended before this request was added to it.
fn is_still_open(ctx: &RequestContext, open: &LocalOpen) -> bool {
    !ctx.session.is_closing()
        && ctx.session.tree(open.tree).is_some()
        && ctx.session.file_open(open.open_ref).is_some()
}

fn respond(open: &LocalOpen, notification: NotifyResult) -> HandlerResult {
    let reply = |output| {
        HandlerResponse::success(ChangeNotifyResponse { output }).about_open(open.open_ref)
    };
    match notification {
        NotifyResult::Changes(changes) => Ok(reply(changes)),
        NotifyResult::Enumerate => Ok(reply(Bytes::new()).with_status(NtStatus::NOTIFY_ENUM_DIR)),
        NotifyResult::DeletePending => Err(NtStatus::DELETE_PENDING.into()),
        // 3.3.5.10 demands a CHANGE_NOTIFY response, not an ERROR response. It is about no open:
        // the gate would hold it back, because the open has ended.
        NotifyResult::Closed => {
            let response = ChangeNotifyResponse::default();
            Ok(HandlerResponse::success(response).with_status(NtStatus::NOTIFY_CLEANUP))
        }
    }
}
