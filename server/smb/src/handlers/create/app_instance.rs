//! The application for which a client opens a file ([MS-SMB2] 3.3.5.9.13): its id, and the end of
//! the opens that it has left at other clients.

use std::time::Duration;

use holdfast_cluster::command::{AppInstance, AppInstanceVersion, Command};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::FileState;
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::ports::PeerRequest;
use holdfast_node::request::submit::{FinalOutcome, submit_create_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::CreateContexts;
use holdfast_proto::types::{Dialect, FileKey};

use super::register_open;

/// Maximum number of opens of one file that a CREATE closes because its application left them
/// behind. The client closes more by trying again.
const SUBMIT_ATTEMPTS_MAX: usize = 256;

/// Reads the application's id. Each context counts only from its dialect on (2.2.13.2.13,
/// 2.2.13.2.15), and a version counts only with an id.
pub(super) fn from_contexts(contexts: &CreateContexts, dialect: Dialect) -> Option<AppInstance> {
    let id = contexts.app_instance_id.filter(|_| dialect >= Dialect::SMB_3_0)?;
    let version = contexts.app_instance_version.filter(|_| dialect >= Dialect::SMB_3_1_1);
    let version = version.map(|of| AppInstanceVersion { high: of.high, low: of.low });
    Some(AppInstance { id: id.app_instance_id, version })
}

/// How often a CREATE checks whether there is room to wait for its file.
const CONTENDER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Submits the command of a CREATE, after the opens that its application has elsewhere were closed.
pub(super) async fn submit_create(
    ctx: &RequestContext,
    command: Command,
    is_replayable: bool,
) -> Result<FinalOutcome, RequestFailure> {
    let started_at = ctx.node.clock.boot();
    let mut may_retry_without_waiting = true;
    for _ in 0..SUBMIT_ATTEMPTS_MAX {
        let decision = submit_create_and_wait(ctx, command.clone(), is_replayable).await;
        // The open may still be granted, and no request would know of it.
        match decision
            .inspect_err(|_| ctx.node.active_work.record_unknown_create_outcome(ctx.session.id))?
        {
            FinalOutcome::Decided(Outcome::AppInstanceConflict { open, owner, session }) => {
                let close = PeerRequest::CloseOpen { open, session };
                Box::pin(register_open::send_to_owner(
                    ctx,
                    BoundOpen { open, owner, session },
                    close,
                ))
                .await?;
            }
            FinalOutcome::Refused(CommandRefusal::InsufficientResources) => {
                let waited = Box::pin(wait_for_contender_slot(ctx, &command, started_at)).await;
                if ctx.pending.is_cancelled() {
                    return Err(NtStatus::CANCELLED.into());
                }
                // Without a crowd the CREATE is tried once more, because the crowd may have gone
                // after the refusal.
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

/// The files that a CREATE may have to wait for: its own, and directories above it that are being
/// renamed.
fn awaited(command: &Command) -> Vec<FileKey> {
    let (file, location) = match command {
        Command::OpenFile { file, location, .. } => (Some(file), location),
        Command::BeginCreate { target, location, .. } => (target.as_ref(), location),
        _ => return Vec::new(),
    };
    file.into_iter().chain([&location.parent]).chain(&location.ancestors).copied().collect()
}

/// Waits while the file has as many waiting requests as the log has room for. For example, a
/// thousand clients may open at once what another has just written. False if that is not why the
/// CREATE was refused, or if it has waited as long as any request may.
async fn wait_for_contender_slot(
    ctx: &RequestContext,
    command: &Command,
    started_at: Duration,
) -> bool {
    let awaited = awaited(command);
    let mut waited = false;
    loop {
        let state = ctx.node.cluster.state();
        let is_full = |file: &FileKey| state.file(*file).is_some_and(FileState::has_max_waiters);
        if !awaited.iter().any(is_full) {
            return waited;
        }
        let timeout = Duration::from_millis(state.timers().contender_wait_millis);
        drop(state);
        let has_timed_out = ctx.node.clock.boot().saturating_sub(started_at) >= timeout;
        if has_timed_out || ctx.pending.is_cancelled() {
            return false;
        }
        waited = true;
        ctx.announce_wait();
        tokio::time::sleep(CONTENDER_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::msg::create::{AppInstanceId, AppInstanceVersion as Version};
    use holdfast_proto::types::Guid;

    use super::*;

    #[test]
    fn app_instance_contexts_need_a_dialect_that_has_them() {
        let contexts = CreateContexts {
            app_instance_id: Some(AppInstanceId { app_instance_id: Guid([7; 16]) }),
            app_instance_version: Some(Version { high: 1, low: 2 }),
            ..CreateContexts::default()
        };
        let id = Guid([7; 16]);
        let high = 1;
        let low = 2;
        assert_eq!(from_contexts(&contexts, Dialect::SMB_2_1), None);
        assert_eq!(
            from_contexts(&contexts, Dialect::SMB_3_0_2),
            Some(AppInstance { id, version: None })
        );
        let version = Some(AppInstanceVersion { high, low });
        assert_eq!(from_contexts(&contexts, Dialect::SMB_3_1_1), Some(AppInstance { id, version }));
        let nameless = CreateContexts { app_instance_id: None, ..contexts };
        assert_eq!(from_contexts(&nameless, Dialect::SMB_3_1_1), None);
    }
}
