//! Replay of a CREATE whose CreateGuid already has an open ([MS-SMB2] 3.3.5.9, 3.3.5.9.10).
//!
//! The cluster decides about the replay by whether the open was used. Only the node that serves the
//! open has that information, so it is recorded in the log first.

use holdfast_cluster::command::OpenRef;
use holdfast_cluster::outcome::OpenGrant;
use holdfast_cluster::state::GuidUse;
use holdfast_node::caching::break_wait;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseReply};
use holdfast_node::request::submit::record_use_if_used;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_proto::NtStatus;
use holdfast_proto::types::CreateAction;

use super::open_path::CreateAttempt;
use super::plan::{OpenPlan, ResponseOptions};
use super::{owner_requests, register_open};

/// Records in the log which opens of this CreateGuid their client has used. The log decides by that
/// whether the CREATE is a new one.
pub(super) async fn record_used_opens(
    ctx: &RequestContext,
    plan: &OpenPlan,
) -> Result<(), RequestFailure> {
    let Some(guid) = plan.terms.create_guid else { return Ok(()) };
    let unused_opens: Vec<OpenRef> = {
        let state = ctx.node.cluster.state();
        let open = |guid_use| match guid_use {
            GuidUse::Open(open) => state.open(open),
            GuidUse::Intent(_) | GuidUse::Wait(_) => None,
        };
        let uses = state.create_guid_uses(guid).filter_map(|(_, guid_use)| open(guid_use));
        uses.filter(|open| !open.used).map(|open| open.open_ref()).collect()
    };
    for open in unused_opens {
        record_use_if_used(&ctx.node, open).await?;
    }
    Ok(())
}

/// Serves a grant that the original request may have received already. If that request has changed
/// the directory, clients with a lease on it may not have been notified yet, so this waits for
/// their breaks.
pub(super) async fn respond_with_grant(
    ctx: &RequestContext,
    grant: OpenGrant,
    response_options: ResponseOptions,
) -> Result<CreateAttempt, RequestFailure> {
    let changed_directory =
        (grant.action != CreateAction::Opened).then(|| grant.location.listing_directory());
    let attempt = register_open::register_and_respond(ctx, grant, response_options).await?;
    if let Some(dir) = changed_directory {
        break_wait::wait_for_directory_breaks(&ctx.node, dir).await;
    }
    Ok(attempt)
}

/// Requests the release of the open that the original request has created in another session. If
/// its owner keeps it, the status depends on whether the open is persistent and was used.
pub(super) async fn take_over_open(
    ctx: &RequestContext,
    bound_open: BoundOpen,
) -> Result<CreateAttempt, RequestFailure> {
    let open = bound_open.open;
    if owner_requests::request_release(ctx, bound_open).await? == ReleaseReply::Released {
        return Ok(CreateAttempt::RetryLookup);
    }
    // By now the owner has recorded in the log whether the open was used.
    ctx.node.cluster.read_index().await?;
    let state = ctx.node.cluster.state();
    let Some(found) = state.open_by_ref(open) else { return Ok(CreateAttempt::RetryLookup) };
    let is_same_client = found.client_guid == ctx.session.client_guid;
    match found.is_persistent() {
        true if found.used || !is_same_client => Err(NtStatus::FILE_NOT_AVAILABLE.into()),
        false if found.used => Ok(CreateAttempt::RetryLookup),
        _ => Err(NtStatus::DUPLICATE_OBJECTID.into()),
    }
}
