//! DH2C and DHnC: reconnects a client to its open, on this node or another ([MS-SMB2] 3.3.5.9.12,
//! 3.3.5.9.7).

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseReply};
use holdfast_node::request::submit::FinalOutcome;
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::takeover;
use holdfast_proto::NtStatus;
use holdfast_proto::types::OpenId;
use holdfast_vfs::name_matches;

use super::open_path::CreateAttempt;
use super::plan::ReconnectPlan;
use super::{owner_requests, register_open, submit};

/// How often an open may change its owner before the client has to try again later.
const OWNER_CHANGES_MAX: usize = 16;

/// Serves a CREATE that reconnects to an open.
pub async fn run(ctx: &RequestContext, plan: &ReconnectPlan) -> HandlerResult {
    ctx.connection.record_recovery_step();
    for _ in 0..OWNER_CHANGES_MAX {
        let command = reconnect_command(ctx, plan);
        let outcome = match takeover::reclaim(ctx, &command).await? {
            Some(grant) => FinalOutcome::Decided(Outcome::Granted(Box::new(grant))),
            None => submit::submit_once(ctx, command).await?,
        };
        match outcome {
            FinalOutcome::Refused(refusal) => {
                if let Some(bound_open) = open_awaiting_fence(ctx, plan) {
                    owner_requests::request_release(ctx, bound_open).await?;
                }
                return Err(refusal.into());
            }
            FinalOutcome::Decided(Outcome::Granted(grant)) => {
                if register_open::open_in_session(ctx, grant.open).is_some() {
                    return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
                }
                if let CreateAttempt::Finished(result) =
                    register_open::register_and_respond(ctx, *grant, plan.response_options).await?
                {
                    return result;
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

/// The client's open, if its owner is partially fenced. A write through it may still reach the
/// storage, so the client must not get a refusal before the fence is complete.
fn open_awaiting_fence(ctx: &RequestContext, plan: &ReconnectPlan) -> Option<BoundOpen> {
    let state = ctx.node.cluster.state();
    let open = state.open(OpenId(plan.file_id.persistent))?;
    let (owner, session) = open.bound_to()?;
    let awaits = open.client_guid == ctx.session.client_guid && state.is_partially_fenced(owner);
    awaits.then(|| BoundOpen { open: open.open_ref(), owner, session })
}

/// The requested path, spelled as in the storage if it leads to the open.
fn path(ctx: &RequestContext, plan: &ReconnectPlan) -> String {
    let components = plan.components.iter().map(String::as_str);
    let requested: Vec<&str> = ctx.tree.root.path.components().chain(components).collect();
    let state = ctx.node.cluster.state();
    if let Some(open) = state.open(OpenId(plan.file_id.persistent)) {
        let names: Vec<&str> = open.location.path.split('/').collect();
        if names.len() == requested.len()
            && requested.iter().zip(&names).all(|(part, name)| name_matches(part, name))
        {
            return open.location.path.clone();
        }
    }
    requested.join("/")
}

fn reconnect_command(ctx: &RequestContext, plan: &ReconnectPlan) -> Command {
    Command::ReconnectOpen {
        open: OpenId(plan.file_id.persistent),
        session: ctx.session.id,
        client_guid: ctx.session.client_guid,
        owner: ctx.session.sid.clone(),
        share: ctx.tree.share,
        create_guid: plan.create_guid,
        persistent: plan.persistent,
        lease: plan.lease,
        path: path(ctx, plan),
        channel_sequence: ctx.info.channel_sequence,
    }
}
