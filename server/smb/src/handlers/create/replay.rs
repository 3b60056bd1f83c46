//! Replay of a CREATE whose CreateGuid already has an open ([MS-SMB2] 3.3.5.9, 3.3.5.9.10).
//!
//! The cluster decides about the replay by whether the open was used. Only the node that serves the
//! open has that information, so it is recorded in the log first.

use holdfast_cluster::command::{Command, OpenRef, OpenTerms};
use holdfast_cluster::outcome::{CommandRefusal, OpenGrant, Outcome};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{GuidUse, Open};
use holdfast_node::caching::break_wait;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseReply};
use holdfast_node::request::submit::{FinalOutcome, record_use_if_used};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{CreateAction, CreateDisposition};

use super::open_existing::terms_for;
use super::open_path::CreateAttempt;
use super::plan::{OpenPlan, ResponseOptions};
use super::{owner_requests, register_open, submit};

/// Statuses by which a lookup reports that the path does not lead to the requested kind of file.
const LOOKUP_FAILURES: [NtStatus; 4] = [
    NtStatus::OBJECT_NAME_NOT_FOUND,
    NtStatus::OBJECT_PATH_NOT_FOUND,
    NtStatus::NOT_A_DIRECTORY,
    NtStatus::FILE_IS_A_DIRECTORY,
];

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

/// True for the replay of a CREATE that has made a persistent open. 3.3.5.9.10 looks only at the flags of such a request, and not at
/// the capabilities of its connection.
pub(super) fn names_persistent_open(ctx: &RequestContext, request: &CreateRequest) -> bool {
    let Some(durable) = request.contexts.durable_request_v2.as_ref().filter(|_| ctx.info.replay)
    else {
        return false;
    };
    let state = ctx.node.cluster.state();
    let is_persistent = |(_, guid_use)| matches!(guid_use, GuidUse::Open(id) if state.open(id).is_some_and(Open::is_persistent));
    state.create_guid_uses(durable.create_guid).any(is_persistent)
}

/// Handles the `failure` of a replay. Its original may have an open of a file that has been renamed since, which the
/// CreateGuid finds without a path.
pub(super) async fn attach_to_moved_open(
    ctx: &RequestContext,
    plan: &OpenPlan,
    failure: RequestFailure,
) -> Result<CreateAttempt, RequestFailure> {
    let is_lookup_failure = matches!(&failure, RequestFailure::Status { status, .. } if LOOKUP_FAILURES.contains(status));
    let Some(command) = replay_at_current_location(ctx, plan).filter(|_| is_lookup_failure) else {
        return Err(failure);
    };
    sometimes!("create_sent_again_after_its_file_was_renamed");
    match submit::submit_create(ctx, plan, command).await? {
        FinalOutcome::Decided(Outcome::Granted(grant)) => {
            respond_with_grant(ctx, *grant, plan.response_options).await
        }
        FinalOutcome::Decided(Outcome::OwnedBy { open, owner, session }) => {
            take_over_open(ctx, BoundOpen { open, owner, session }).await
        }
        FinalOutcome::Decided(other) => Err(submit::unexpected_outcome("a replay", &other)),
        // The open has ended, or is not eligible for a replay.
        FinalOutcome::Refused(CommandRefusal::ObjectNameCollision) => Err(failure),
        FinalOutcome::Refused(CommandRefusal::PlaceChanged) => Ok(CreateAttempt::OutdatedLookup),
        FinalOutcome::Refused(refusal) => Err(refusal.into()),
    }
}

/// The command that replays a CREATE where the open of its CreateGuid is now. It requests FILE_CREATE of an existing file, so
/// it never makes a new open.
fn replay_at_current_location(ctx: &RequestContext, plan: &OpenPlan) -> Option<Command> {
    let state = ctx.node.cluster.state();
    let open = state.create_guid_uses(plan.terms.create_guid?).find_map(|(_, guid_use)| {
        let GuidUse::Open(id) = guid_use else { return None };
        state.open(id).filter(|open| open.share == plan.terms.share)
    })?;
    let file = state.file_of_open(open.id)?;
    let directory = state.file(file)?.is_directory();
    let terms = OpenTerms {
        disposition: CreateDisposition::CREATE,
        looked_up_at: None,
        ..terms_for(ctx, plan, directory)
    };
    let location = open.location.clone();
    Some(Command::BeginCreate { terms, location, target: Some(file), directory, staged: None })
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
