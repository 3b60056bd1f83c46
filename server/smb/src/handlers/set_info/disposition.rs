//! FileDispositionInformation ([MS-FSCC] 2.4.11): the name is removed when the last open is closed.

use holdfast_cluster::command::{Command, DirectoryVersion};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_node::caching::barrier;
use holdfast_node::duties;
use holdfast_node::opens::emptiness::DirectoryContent;
use holdfast_node::opens::file_access;
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{
    DispositionFlags, FileDispositionInformation, FileDispositionInformationEx,
};
use holdfast_proto::types::{AccessMask, FileAttributes};

use super::require_access;
use crate::handlers::forbidden_content;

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
    let outcome = loop {
        let empty_at = if pending { check_deletable(ctx, open, policy).await? } else { None };
        let command = Command::SetDeletePending { open: open.open_ref, pending, empty_at };
        match submit_and_wait(&ctx.node, &ctx.pending, command).await? {
            FinalOutcome::Refused(CommandRefusal::PlaceChanged) if empty_at.is_some() => {}
            outcome => break outcome,
        }
    };
    match outcome {
        FinalOutcome::Refused(refusal) => return Err(refusal.into()),
        FinalOutcome::Decided(Outcome::DeletePendingSet { barrier, changed }) => {
            // Other requests may have got DELETE_PENDING already, so it is too late for a CANCEL
            // ([MS-SMB2] 3.3.5.16).
            barrier::wait(ctx, &barrier).await?;
            // The barrier of the log does not cover a cancelled deletion.
            if changed && !pending && open.directory {
                barrier::wait_until_replicated(ctx, open.file).await?;
            }
        }
        FinalOutcome::Decided(_) => {}
    }
    Ok(())
}

/// [MS-FSA] 2.1.5.15.3: refuses files that must not be deleted, and directories that are not empty.
/// Returns the version at which a directory is empty.
async fn check_deletable(
    ctx: &RequestContext,
    open: &LocalOpen,
    policy: ReadOnlyPolicy,
) -> Result<Option<DirectoryVersion>, RequestFailure> {
    let stat = file_access::stat(&ctx.node, open).await?;
    if stat.attributes.contains(FileAttributes::READONLY) && policy == ReadOnlyPolicy::Enforce {
        return Err(NtStatus::CANNOT_DELETE.into());
    }
    let empty_at = match open.directory {
        true => match forbidden_content::check_emptiness(ctx, open).await? {
            DirectoryContent::Empty(version) => version,
            DirectoryContent::Entries => return Err(NtStatus::DIRECTORY_NOT_EMPTY.into()),
        },
        false => None,
    };
    let location =
        ctx.node.cluster.state().open_by_ref(open.open_ref).map(|found| found.location.clone());
    let location = location.ok_or(NtStatus::FILE_CLOSED)?;
    duties::check_removable(&ctx.node, &location, open.file).await?;
    Ok(empty_at)
}
