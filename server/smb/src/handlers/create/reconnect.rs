//! DH2C and DHnC: reconnects a client to its open, on this node or another ([MS-SMB2] 3.3.5.9.12,
//! 3.3.5.9.7). Also serves the DH2Q by which a Mac reconnects.

use std::sync::Arc;

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::{GuidUse, Open};
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseReply};
use holdfast_node::request::submit::FinalOutcome;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, open_alias};
use holdfast_node::takeover;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{Guid, OpenId};
use holdfast_vfs::{VfsError, name_matches};

use super::links::{self, FinalLink};
use super::open_path::CreateAttempt;
use super::plan::{DurableContextVersion, ReconnectPlan, ResponseOptions};
use super::{owner_requests, register_open, submit};
use crate::handlers::reclaim_retries::gives_up_at_limit;

/// How often an open may change its owner or place before the client has to try again later.
const OWNER_CHANGES_MAX: usize = 16;

/// Serves a CREATE that reconnects to an open.
pub async fn run(ctx: &RequestContext, mut plan: ReconnectPlan) -> HandlerResult {
    ctx.connection.record_recovery_step();
    let id = match plan.file_id {
        Some(file_id) => id_in_log(ctx, OpenId(file_id.persistent)),
        None => find_by_create_guid(ctx, &plan).await?,
    };
    if ctx.session.has_negotiated_aapl() {
        adapt_to_mac(ctx, &mut plan, id);
    }
    let plan = &plan;
    let is_name_checked = plan.lease.is_some() || plan.file_id.is_none();
    let command = || async move {
        let path = path(ctx, &plan.components, id, is_name_checked).await?;
        Ok(reconnect_command(ctx, plan, id, path))
    };
    match reclaim(ctx, id, command, plan.response_options).await {
        Ok((response, _)) => Ok(response),
        Err(failure) if gives_up_at_limit(&ctx.connection, &failure) => {
            Err(NtStatus::FILE_NOT_AVAILABLE.into())
        }
        Err(failure) => Err(failure),
    }
}

/// Ignores the lease context for an open without a lease. macOS 26 sends one with every CREATE, under an oplock level that does not
/// request it, and not always with the same key.
fn adapt_to_mac(ctx: &RequestContext, plan: &mut ReconnectPlan, id: OpenId) {
    // This replica has the open, because it has applied the logon that followed it.
    if ctx.node.cluster.state().open(id).is_some_and(|open| open.lease_key.is_none()) {
        plan.lease = None;
    }
    if plan.persistent && plan.lease.is_none() {
        plan.response_options.durable = DurableContextVersion::AppleReconnect;
    }
}

/// Submits the reconnect that `command` builds, and adds the open to the session. Returns the response, and the open unless
/// it has ended again.
pub(super) async fn reclaim<F: Future<Output = Result<Command, RequestFailure>>>(
    ctx: &RequestContext,
    id: OpenId,
    command: impl Fn() -> F,
    response_options: ResponseOptions,
) -> Result<(HandlerResponse, Option<Arc<LocalOpen>>), RequestFailure> {
    for _ in 0..OWNER_CHANGES_MAX {
        let command = command().await?;
        let outcome = match takeover::reclaim(ctx, &command).await? {
            Some(grant) => FinalOutcome::Decided(Outcome::Granted(Box::new(grant))),
            None => submit::submit_once(ctx, command).await?,
        };
        match outcome {
            FinalOutcome::Refused(CommandRefusal::PlaceChanged) => {}
            FinalOutcome::Refused(refusal) => {
                if let Some(bound_open) = open_awaiting_fence(ctx, id) {
                    owner_requests::request_release(ctx, bound_open).await?;
                }
                return Err(refusal.into());
            }
            FinalOutcome::Decided(Outcome::Granted(grant)) => {
                if register_open::open_in_session(ctx, grant.open).is_some() {
                    return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
                }
                let open = grant.open;
                if let CreateAttempt::Finished(result) =
                    register_open::register_and_respond(ctx, *grant, response_options).await?
                {
                    // A client that reconnects has got the response to its CREATE, which therefore cannot be replayed.
                    let local =
                        register_open::open_in_session(ctx, open).inspect(|it| it.mark_used());
                    return Ok((result?, local));
                }
            }
            FinalOutcome::Decided(Outcome::OwnedBy { open, owner, session }) => {
                let bound_open = BoundOpen { open, owner, session };
                if owner_requests::request_release(ctx, bound_open).await? == ReleaseReply::InUse {
                    return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
                }
            }
            FinalOutcome::Decided(other) => {
                return Err(submit::unexpected_outcome("a reconnect", &other));
            }
        }
    }
    Err(NtStatus::FILE_NOT_AVAILABLE.into())
}

/// The id of the open that the client knows by this FileId.Persistent, which may be an [alias](open_alias).
fn id_in_log(ctx: &RequestContext, named: OpenId) -> OpenId {
    let Some(guid) = open_alias::to_create_guid(named) else { return named };
    // This replica has the open, because it has applied the logon that followed it.
    let state = ctx.node.cluster.state();
    let is_reclaimable =
        |open: &&Open| *open.owner == ctx.session.sid && open.timeout_millis().is_some();
    let found = state.create_guid_uses(guid).find_map(|(_, guid_use)| match guid_use {
        GuidUse::Open(id) => state.open(id).filter(is_reclaimable).map(|open| open.id),
        GuidUse::Intent(_) | GuidUse::Wait(_) => None,
    });
    found.unwrap_or(named)
}

/// The client's open, if its owner is partially fenced. A write through it may still reach the
/// storage, so the client must not get a refusal before the fence is complete.
fn open_awaiting_fence(ctx: &RequestContext, id: OpenId) -> Option<BoundOpen> {
    let state = ctx.node.cluster.state();
    let open = state.open(id)?;
    let (owner, session) = open.bound_to()?;
    let awaits = open.client_guid == ctx.session.client_guid && state.is_partially_fenced(owner);
    awaits.then(|| BoundOpen { open: open.open_ref(), owner, session })
}

/// The client's persistent open with the CreateGuid, which the request must name. Without one the request fails: a new open
/// would hide from the client that it has lost its locks.
async fn find_by_create_guid(
    ctx: &RequestContext,
    plan: &ReconnectPlan,
) -> Result<OpenId, RequestFailure> {
    let is_own = |open: &&Open| open.client_guid == ctx.session.client_guid && open.is_persistent();
    // This replica has the open, because it has applied the logon that followed it.
    let state = ctx.node.cluster.state();
    let id = plan.create_guid.and_then(|guid| {
        state.create_guid_uses(guid).find_map(|(_, guid_use)| match guid_use {
            GuidUse::Open(id) => state.open(id).filter(is_own).map(|open| open.id),
            GuidUse::Intent(_) | GuidUse::Wait(_) => None,
        })
    });
    drop(state);
    let id = id.ok_or(NtStatus::OBJECT_NAME_NOT_FOUND)?;
    let is_named = is_named_by(ctx, id, &plan.components).await?;
    is_named.then_some(id).ok_or_else(|| NtStatus::INVALID_PARAMETER.into())
}

/// False if the client cannot know the open by this path.
pub(super) async fn is_named_by(
    ctx: &RequestContext,
    id: OpenId,
    components: &[String],
) -> Result<bool, RequestFailure> {
    let path = path(ctx, components, id, true).await?;
    // A client knows a renamed file by any of its names.
    let may_be_named = || {
        ctx.node.cluster.state().open_with_file(id).is_none_or(|(_, file, open)| {
            open.location.path == path || open.former_path.is_some() || file.duty().is_some()
        })
    };
    if !may_be_named() {
        ctx.node.cluster.read_index().await?;
    }
    Ok(may_be_named())
}

/// The requested path, spelled as in the storage if it leads to the open. Links are followed only if `is_name_checked`.
async fn path(
    ctx: &RequestContext,
    components: &[String],
    id: OpenId,
    is_name_checked: bool,
) -> Result<String, RequestFailure> {
    let in_volume = |components: &[String]| -> Vec<String> {
        ctx.tree
            .root
            .path
            .components()
            .map(str::to_owned)
            .chain(components.iter().cloned())
            .collect()
    };
    let requested = in_volume(components);
    let stored = ctx
        .node
        .cluster
        .state()
        .open(id)
        .map(|open| (open.location.path.clone(), open.former_path.is_some()));
    let Some((stored, was_renamed)) = stored else { return Ok(requested.join("/")) };
    let is_stored = |path: &[String]| {
        path.len() == stored.split('/').count()
            && path.iter().zip(stored.split('/')).all(|(part, name)| name_matches(part, name))
    };
    if is_stored(&requested) {
        return Ok(stored);
    }
    // The log has the path to which links have led.
    if is_name_checked && !was_renamed && ctx.tree.settings.follow_links {
        match links::follow(ctx, &*ctx.namespace().await?, components, FinalLink::Follow).await {
            Ok(target) if is_stored(&in_volume(&target.path)) => return Ok(stored),
            Ok(_) | Err(VfsError::NotFound | VfsError::PathNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(requested.join("/"))
}

fn reconnect_command(
    ctx: &RequestContext,
    plan: &ReconnectPlan,
    id: OpenId,
    path: String,
) -> Command {
    // To its client, an open with an alias has a CreateGuid of zeros.
    let alias = plan.file_id.and_then(|named| open_alias::to_create_guid(OpenId(named.persistent)));
    let create_guid =
        plan.create_guid.map(|guid| alias.filter(|_| guid == Guid::ZERO).unwrap_or(guid));
    Command::ReconnectOpen {
        open: id,
        session: ctx.session.id,
        client_guid: ctx.session.client_guid,
        owner: ctx.session.sid.clone(),
        share: ctx.tree.share,
        create_guid,
        persistent: plan.persistent,
        lease: plan.lease,
        path,
        channel_sequence: ctx.info.channel_sequence,
    }
}
