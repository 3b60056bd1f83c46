//! DH2C and DHnC: reconnects a client to its open, on this node or another ([MS-SMB2] 3.3.5.9.12,
//! 3.3.5.9.7).

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseAnswer};
use holdfast_node::request::submit::{Settled, settle};
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_proto::NtStatus;
use holdfast_proto::types::OpenId;
use holdfast_vfs::may_mean;

use super::open_path::Attempt;
use super::plan::ReconnectPlan;
use super::register_open;

/// How often an open may change its owner before the client has to try again later.
const HANDS_MAX: usize = 16;

/// Serves a CREATE that reconnects to an open.
pub async fn run(ctx: &RequestContext, plan: &ReconnectPlan) -> HandlerResult {
    for _ in 0..HANDS_MAX {
        let settled = settle(&ctx.node, &ctx.pending, command(ctx, plan)).await;
        // The open may still be given back, and no request would know of it.
        match settled.inspect_err(|_| ctx.node.active_work.note_unanswered(ctx.session.id))? {
            Settled::Refused(refusal) => {
                if let Some(asked) = awaits_fence(ctx, plan) {
                    register_open::ask_owner(ctx, asked).await?;
                }
                return Err(refusal.into());
            }
            Settled::Decided(Outcome::Granted(grant)) => {
                if register_open::already_here(ctx, grant.open).is_some() {
                    return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
                }
                if let Attempt::Answered(answer) =
                    register_open::finish(ctx, *grant, plan.answers).await?
                {
                    return answer;
                }
            }
            Settled::Decided(Outcome::OwnedBy { open, owner, session }) => {
                let asked = BoundOpen { open, owner, session };
                if register_open::ask_owner(ctx, asked).await? == ReleaseAnswer::InUse {
                    return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
                }
            }
            Settled::Decided(other) => {
                return Err(register_open::unexpected("a reconnect", &other));
            }
        }
    }
    Err(NtStatus::FILE_NOT_AVAILABLE.into())
}

/// The client's open, if its node is fenced on other volumes only. A write through it may still reach the storage, so the
/// client must not hear yet that the open is gone.
fn awaits_fence(ctx: &RequestContext, plan: &ReconnectPlan) -> Option<BoundOpen> {
    let state = ctx.node.cluster.state();
    let open = state.open(OpenId(plan.file_id.persistent))?;
    let (owner, session) = open.bound_to()?;
    let awaits = open.client_guid == ctx.session.client_guid && state.is_doomed(owner);
    awaits.then(|| BoundOpen { open: open.open_ref(), owner, session })
}

/// The requested path, spelled as in the storage if it leads to the open.
fn path(ctx: &RequestContext, plan: &ReconnectPlan) -> String {
    let components = plan.components.iter().map(String::as_str);
    let asked: Vec<&str> = ctx.tree.root.path.components().chain(components).collect();
    let state = ctx.node.cluster.state();
    if let Some(open) = state.open(OpenId(plan.file_id.persistent)) {
        let names: Vec<&str> = open.place.path.split('/').collect();
        if names.len() == asked.len() && asked.iter().zip(&names).all(|(a, n)| may_mean(a, n)) {
            return open.place.path.clone();
        }
    }
    asked.join("/")
}

fn command(ctx: &RequestContext, plan: &ReconnectPlan) -> Command {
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
