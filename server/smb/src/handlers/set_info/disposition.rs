//! FileDispositionInformation ([MS-FSCC] 2.4.11): the name is removed when the last open is closed.

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_node::caching::barrier;
use holdfast_node::duties;
use holdfast_node::opens::descriptors;
use holdfast_node::opens::gate::IoKind;
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{
    DispositionFlags, FileDispositionInformation, FileDispositionInformationEx,
};
use holdfast_proto::types::{AccessMask, FileAttributes};

use super::require_access;

/// Whether the READONLY attribute prevents a deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadOnlyPolicy {
    Enforce,
    Ignore,
}

pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileDispositionInformation,
) -> Result<(), RequestFailure> {
    set_pending(ctx, open, information.delete_pending, ReadOnlyPolicy::Enforce).await
}

/// Serves the newer class. Only what the older one could express, and IGNORE_READONLY_ATTRIBUTE, is
/// supported.
pub(super) async fn set_ex(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileDispositionInformationEx,
) -> Result<(), RequestFailure> {
    let supported = DispositionFlags::DELETE | DispositionFlags::IGNORE_READONLY_ATTRIBUTE;
    if !information.flags.without(supported).is_empty() {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    let policy = match information.flags.contains(DispositionFlags::IGNORE_READONLY_ATTRIBUTE) {
        true => ReadOnlyPolicy::Ignore,
        false => ReadOnlyPolicy::Enforce,
    };
    set_pending(ctx, open, information.flags.contains(DispositionFlags::DELETE), policy).await
}

async fn set_pending(
    ctx: &RequestContext,
    open: &LocalOpen,
    pending: bool,
    policy: ReadOnlyPolicy,
) -> Result<(), RequestFailure> {
    require_access(open, AccessMask::DELETE)?;
    if open.file == ctx.tree.root.key {
        return Err(NtStatus::CANNOT_DELETE.into());
    }
    if pending {
        check_deletable(ctx, open, policy).await?;
    }
    let command = Command::SetDeletePending { open: open.open_ref, pending };
    match submit_and_wait(&ctx.node, &ctx.pending, command).await? {
        FinalOutcome::Refused(refusal) => return Err(refusal.into()),
        FinalOutcome::Decided(Outcome::DeletePendingSet { barrier, changed }) => {
            // Other requests may have got DELETE_PENDING already, so it is too late for a CANCEL
            // ([MS-SMB2] 3.3.5.16).
            if barrier::wait_ignoring_cancel(&ctx.node, &barrier).await.is_err() {
                // A deletion that not every node has applied must not take effect, so the old value
                // is restored.
                if changed {
                    let undo = Command::SetDeletePending { open: open.open_ref, pending: !pending };
                    ctx.node.cluster.submit(undo).await?;
                }
                return Err(RequestFailure::NotReady);
            }
            // The barrier of the log covers neither a cancelled deletion nor the opens of streams.
            let has_streams = ctx.node.cluster.state().streams_in_use(open.file).next().is_some();
            if changed && (!pending || has_streams) {
                barrier::wait_until_replicated(&ctx.node, open.file).await;
            }
        }
        FinalOutcome::Decided(_) => {}
    }
    Ok(())
}

/// [MS-FSA] 2.1.5.15.3: refuses files that must not be deleted, and directories that are not empty.
async fn check_deletable(
    ctx: &RequestContext,
    open: &LocalOpen,
    policy: ReadOnlyPolicy,
) -> Result<(), RequestFailure> {
    let file = descriptors::enter(&ctx.node, open, &IoKind::Other).await?;
    let stat = file.stat().await;
    let is_empty = if open.directory { file.is_empty().await } else { Ok(true) };
    file.leave().await?;
    if stat?.attributes.contains(FileAttributes::READONLY) && policy == ReadOnlyPolicy::Enforce {
        return Err(NtStatus::CANNOT_DELETE.into());
    }
    if !is_empty? {
        return Err(NtStatus::DIRECTORY_NOT_EMPTY.into());
    }
    let location =
        ctx.node.cluster.state().open_by_ref(open.open_ref).map(|found| found.location.clone());
    let location = location.ok_or(NtStatus::FILE_CLOSED)?;
    duties::check_removable(&ctx.node, &location, open.file).await
}
