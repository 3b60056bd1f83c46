//! An exclusive CREATE that Linux repeats because its response was lost.
//!
//! With `hard`, the kernel uses a new CreateGuid and no replay flag. The program would get EEXIST, and its file would stay blocked
//! by an open that nobody reclaims. The kernel draws a lease key for each exclusive create, so that key identifies the first attempt.

use holdfast_cluster::command::{Command, OpenTerms};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, LeaseId, Open};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, FoldedName, OpenId};

use super::open_path;
use super::plan::OpenPlan;
use super::unreclaimed::awaits_reclaim;

/// Replays the first attempt if `failure` is the collision with its file.
pub(super) async fn replay_or_fail(
    ctx: &RequestContext,
    plan: &mut OpenPlan,
    failure: RequestFailure,
) -> HandlerResult {
    if failure != NtStatus::OBJECT_NAME_COLLISION.into() || !adopt_first_attempt(ctx, plan).await? {
        return Err(failure);
    }
    sometimes!("repeated_create_gets_its_open");
    plan.terms.replay = true;
    open_path::run(ctx, plan).await
}

/// True if a replay now finds the open of a first attempt.
async fn adopt_first_attempt(
    ctx: &RequestContext,
    plan: &OpenPlan,
) -> Result<bool, RequestFailure> {
    let terms = &plan.terms;
    let Some(create_guid) =
        terms.create_guid.filter(|_| terms.durability.survives_node() && !terms.replay)
    else {
        return Ok(false);
    };
    ctx.node.cluster.read_index().await?;
    let Some(open) = first_attempt(ctx, &ctx.node.cluster.state(), plan) else { return Ok(false) };
    let command = Command::AdoptCreateGuid { open, session: ctx.session.id, create_guid };
    Ok(ctx.node.cluster.submit(command).await? == Outcome::Done)
}

fn first_attempt(ctx: &RequestContext, state: &ClusterState, plan: &OpenPlan) -> Option<OpenId> {
    let key = plan.terms.lease?.key;
    let (file, _) =
        state.lease(LeaseId { client_guid: ctx.session.client_guid, key: key.into() })?;
    let mut opens = state.file(file)?.opens().filter(|open| open.lease_key == Some(key));
    let open = opens.next().filter(|_| opens.next().is_none())?;
    let path =
        plan.components.iter().fold(ctx.tree.root.path.clone(), |path, name| path.join(name));
    let has_same_name = FoldedName::new(&open.location.path) == FoldedName::new(path.as_str());
    (has_same_name && is_made_by(open, &plan.terms) && awaits_reclaim(ctx, state, open))
        .then_some(open.id)
}

fn is_made_by(open: &Open, terms: &OpenTerms) -> bool {
    open.action == CreateAction::Created
        && (open.disposition, open.desired_access_raw, open.share_access, open.create_options_raw)
            == (
                terms.disposition,
                terms.desired_access_raw,
                terms.share_access,
                terms.create_options_raw,
            )
}
