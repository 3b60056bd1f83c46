//! Submits the first command of a CREATE to the cluster, and waits for its final outcome.

use super::owner_requests;
use super::plan::OpenPlan;
use holdfast_cluster::command::Command;
use holdfast_cluster::inconsistency;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{ClusterState, FileState, limits};
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::ports::PeerRequest;
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait, submit_create_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_proto::NtStatus;
use holdfast_proto::types::FileKey;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of submissions for one CREATE. Each may close one open that the application
/// instance has left at another client; the client closes more by repeating the CREATE.
const SUBMIT_ATTEMPTS_MAX: usize = 256;

/// Submits the `OpenFile` or `BeginCreate` command of a CREATE, and submits it again in two cases.
///
/// If the same application instance has the file open at another client, that open is closed first
/// ([MS-SMB2] 3.3.5.9.13). If the file has the maximum number of contenders, the CREATE waits
/// outside of the log for a free slot.
pub(super) async fn submit_create(
    ctx: &RequestContext,
    plan: &OpenPlan,
    command: Command,
) -> Result<FinalOutcome, RequestFailure> {
    let started_at = ctx.node.clock.boot();
    let mut may_retry_without_waiting = true;
    for _ in 0..SUBMIT_ATTEMPTS_MAX {
        let decision = submit_create_and_wait(ctx, command.clone(), plan.is_replayable()).await;
        match decision.inspect_err(|_| record_unknown_outcome(ctx))? {
            FinalOutcome::Decided(Outcome::AppInstanceConflict { open, owner, session }) => {
                let close = PeerRequest::CloseOpen { open, session };
                let bound_open = BoundOpen { open, owner, session };
                Box::pin(owner_requests::send_to_owner(ctx, bound_open, close)).await?;
            }
            FinalOutcome::Refused(CommandRefusal::InsufficientResources) => {
                let waited = Box::pin(wait_for_contender_slot(ctx, &command, started_at)).await;
                if ctx.pending.is_cancelled() {
                    return Err(NtStatus::CANCELLED.into());
                }
                // A slot may have become free between the refusal and the check, so one retry needs
                // no wait. After a second refusal without a full file, another limit is the cause.
                if !waited && !may_retry_without_waiting {
                    return Ok(FinalOutcome::Refused(CommandRefusal::InsufficientResources));
                }
                may_retry_without_waiting = waited;
            }
            decision => return Ok(decision),
        }
    }
    Err(NtStatus::FILE_NOT_AVAILABLE.into())
}

/// Submits a command that may grant an open, without the retries of [`submit_create`].
pub(super) async fn submit_once(
    ctx: &RequestContext,
    command: Command,
) -> Result<FinalOutcome, RequestFailure> {
    let decision = submit_and_wait(&ctx.node, &ctx.pending, command).await;
    decision.inspect_err(|_| record_unknown_outcome(ctx))
}

/// Records that a command without an outcome may still be committed. No request would then serve
/// its open or intent, so the reconciler has to look for it.
fn record_unknown_outcome(ctx: &RequestContext) {
    ctx.node.active_work.record_unknown_create_outcome(ctx.session.id);
}

/// The files that a CREATE may have to wait for: its own, and directories above it that are being
/// renamed.
fn contended_files(command: &Command) -> Vec<FileKey> {
    let (file, location) = match command {
        Command::OpenFile { file, location, .. } => (Some(file), location),
        Command::BeginCreate { target, location, .. } => (target.as_ref(), location),
        _ => return Vec::new(),
    };
    file.into_iter().chain([&location.parent]).chain(&*location.ancestors).copied().collect()
}

/// Waits while a contended file has the maximum number of contenders, for example because a
/// thousand clients open what another has just written.
///
/// True if it has waited and a slot is free now. False if no file was full, the request was
/// cancelled, or the timeout for contenders has passed since `started_at`.
async fn wait_for_contender_slot(
    ctx: &RequestContext,
    command: &Command,
    started_at: Duration,
) -> bool {
    let state = ctx.node.cluster.state();
    let mut files = contended_files(command).into_iter();
    let Some(full) = files.find(|file| state.file(*file).is_some_and(FileState::has_max_waiters))
    else {
        return false;
    };
    let deadline = started_at + Duration::from_millis(state.timers().contender_wait_millis);
    drop(state);
    ctx.announce_wait();
    // All CREATEs that wait here are submitted again, so a single free slot would cost an entry for each of them.
    let has_room = |state: &ClusterState| {
        state.file(full).is_none_or(|file| file.waiter_count() <= limits::FILE_WAITS / 2)
    };
    tokio::select! {
        biased;
        () = ctx.cancelled() => false,
        () = ctx.node.cluster.wait_for_state(has_room) => true,
        () = sleep(deadline.saturating_sub(ctx.node.clock.boot())) => false,
    }
}

/// Reports an outcome that the command cannot have, which is a bug of the server.
#[track_caller]
pub(super) fn unexpected_outcome(what: &str, outcome: &Outcome) -> RequestFailure {
    inconsistency::report(&format!("{what} has the outcome {outcome:?}"));
    NtStatus::INTERNAL_ERROR.into()
}
