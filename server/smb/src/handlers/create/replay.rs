//! A CREATE whose CreateGuid has made an open before ([MS-SMB2] 3.3.5.9, 3.3.5.9.10): adds what
//! only the node knows that serves the open.

use holdfast_cluster::command::OpenRef;
use holdfast_cluster::outcome::OpenGrant;
use holdfast_cluster::state::GuidUse;
use holdfast_node::caching::break_wait;
use holdfast_node::peers::open_owner::{BoundOpen, ReleaseAnswer};
use holdfast_node::request::submit::tell_if_used;
use holdfast_node::request::{Failure, RequestContext};
use holdfast_proto::NtStatus;
use holdfast_proto::types::CreateAction;

use super::open_path::Attempt;
use super::plan::{Answers, OpenPlan};
use super::register_open;

/// Records in the log which opens of this CreateGuid their client has used. The log decides by that
/// whether the CREATE is a new one.
pub(super) async fn note_used(ctx: &RequestContext, plan: &OpenPlan) -> Result<(), Failure> {
    let Some(guid) = plan.terms.create_guid else { return Ok(()) };
    let made: Vec<OpenRef> = {
        let state = ctx.node.cluster.state();
        let open = |by| match by {
            GuidUse::Open(open) => state.open(open),
            GuidUse::Intent(_) | GuidUse::Wait(_) => None,
        };
        let uses = state.create_guid_uses(guid).filter_map(|(_, by)| open(by));
        uses.filter(|open| !open.used).map(|open| open.open_ref()).collect()
    };
    for open in made {
        tell_if_used(&ctx.node, open).await?;
    }
    Ok(())
}

/// Serves a grant that an earlier sending may have got. If that one has changed the directory, the clients that cache its
/// listing may not have been notified yet.
pub(super) async fn finish(
    ctx: &RequestContext,
    grant: OpenGrant,
    answers: Answers,
) -> Result<Attempt, Failure> {
    let changed = (grant.action != CreateAction::Opened).then(|| grant.place.listed_in());
    let attempt = register_open::finish(ctx, grant, answers).await?;
    if let Some(dir) = changed {
        break_wait::wait_for_directory_breaks(&ctx.node, dir).await;
    }
    Ok(attempt)
}

/// Asks the owner of an open that an earlier sending has made, and that is bound to another
/// session.
pub(super) async fn claim(ctx: &RequestContext, asked: BoundOpen) -> Result<Attempt, Failure> {
    let open = asked.open;
    if register_open::ask_owner(ctx, asked).await? == ReleaseAnswer::Free {
        return Ok(Attempt::LookAgain);
    }
    // By now the owner has recorded in the log whether the open was used.
    ctx.node.cluster.read_index().await?;
    let state = ctx.node.cluster.state();
    let Some(found) = state.open_at(open) else { return Ok(Attempt::LookAgain) };
    let own = found.client_guid == ctx.session.client_guid;
    match found.is_persistent() {
        true if found.used || !own => Err(NtStatus::FILE_NOT_AVAILABLE.into()),
        false if found.used => Ok(Attempt::LookAgain),
        _ => Err(NtStatus::DUPLICATE_OBJECTID.into()),
    }
}
