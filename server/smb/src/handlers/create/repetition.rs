//! A CREATE that is repeated without the replay flag because its response was lost.
//!
//! A Mac repeats any CREATE unchanged. With `hard`, Linux repeats an exclusive one, and uses a new CreateGuid. It draws a lease key
//! for each exclusive create, so that key identifies the first attempt. Either program would get an error, and its file would stay
//! blocked by an open that nobody reclaims.

use holdfast_cluster::command::{Command, OpenTerms};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, GuidUse, LeaseId, Open};
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, FoldedName, OpenId};

use super::plan::OpenPlan;
use super::unreclaimed::awaits_reclaim;
use super::{open_path, reconnect};

/// True if a Mac's CREATE has the CreateGuid, name and parameters of an open that waits for that Mac.
pub(super) async fn is_repeated_by_mac(
    ctx: &RequestContext,
    plan: &OpenPlan,
) -> Result<bool, RequestFailure> {
    let Some(guid) = plan.terms.create_guid else { return Ok(false) };
    let first_attempt = {
        // This replica has the open, because it has applied the logon that followed it.
        let state = ctx.node.cluster.state();
        let is_first_attempt =
            |open: &&Open| has_parameters(open, &plan.terms) && awaits_reclaim(ctx, &state, open);
        state.create_guid_uses(guid).find_map(|(_, guid_use)| match guid_use {
            GuidUse::Open(id) => state.open(id).filter(is_first_attempt).map(|open| open.id),
            GuidUse::Intent(_) | GuidUse::Wait(_) => None,
        })
    };
    let Some(id) = first_attempt else { return Ok(false) };
    sometimes!("mac_repeats_its_create");
    Box::pin(reconnect::is_named_by(ctx, id, &plan.components)).await
}

/// Replays the first attempt of a Linux client if `failure` is the collision with its file.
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
    let has_created = open.action == CreateAction::Created && has_parameters(open, &plan.terms);
    (has_same_name && has_created && open.is_persistent() && awaits_reclaim(ctx, state, open))
        .then_some(open.id)
}

fn has_parameters(open: &Open, terms: &OpenTerms) -> bool {
    (open.disposition, open.desired_access_raw, open.share_access, open.create_options_raw)
        == (
            terms.disposition,
            terms.desired_access_raw,
            terms.share_access,
            terms.create_options_raw,
        )
}
