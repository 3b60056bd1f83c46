//! A CREATE that creates or overwrites a file, in three steps: `BeginCreate` reserves the name by
//! an intent, the storage step changes the volume, and `GrantCreate` turns the intent into an open.

use holdfast_cluster::command::{Command, FileLocation, IntentId};
use holdfast_cluster::outcome::{CommandRefusal, OpenGrant, Outcome};
use holdfast_cluster::sometimes;
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::break_wait;
use holdfast_node::gate::IoKind;
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::{duties, locations};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateAction, FileKey};
use holdfast_vfs::{CreatedFile, FileKind, ResolvedPath};

use super::open_existing::{ExistingFile, terms_for};
use super::open_path::{CreateAttempt, refuse_unless_stale};
use super::plan::OpenPlan;
use super::register_open::KnownFile;
use super::storage_step::{
    CreateStep, CreateStepResult, intent_marker, new_file_params, run_storage_step, staging_intent,
};
use super::{register_open, replay, submit};

/// Makes one attempt. `existing` is the file that the lookup has found under the name, if any.
pub(super) async fn run(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    existing: Option<&ExistingFile>,
) -> Result<CreateAttempt, RequestFailure> {
    let step = match existing {
        Some(existing) => CreateStep::Overwrite(existing),
        None if plan.stream().is_some() => CreateStep::CreateStream,
        None => CreateStep::CreateFile(Box::new(new_file_params(ctx, plan, resolved)?)),
    };
    let location = match existing {
        Some(existing) => existing.location.clone(),
        None => locations::child(&resolved.parent, &resolved.name),
    };
    let target = existing.map(|existing| existing.stat.key);
    let command = Command::BeginCreate {
        terms: match existing {
            Some(existing) => existing.terms(ctx, plan),
            None => terms_for(ctx, plan, plan.wants_directory()),
        },
        location: location.clone(),
        target,
        directory: existing
            .map_or(plan.wants_directory(), |file| file.stat.kind == FileKind::Directory),
        staged: None,
    };
    match submit::submit_create(ctx, plan, command).await? {
        FinalOutcome::Refused(refusal) => {
            Box::pin(refuse_unless_stale(ctx, plan, refusal, &location, target)).await
        }
        FinalOutcome::Decided(Outcome::Intent { intent, index, broken }) => {
            let claim = ctx.node.active_work.claim(WorkItem::Intent(intent)).await;
            if is_intent_withdrawn(ctx, intent) {
                return Ok(CreateAttempt::RetryLookup);
            }
            let attempt = execute_intent(ctx, plan, resolved, step, intent).await;
            drop(claim);
            if let Err(failure) = &attempt {
                resolve_intent_in_background(ctx, intent, failure);
            }
            let attempt = attempt?;
            break_wait::wait_until_breaks_sent(&ctx.node, index, &broken).await;
            break_wait::wait_for_directory_breaks(&ctx.node, location.listing_directory()).await;
            Ok(attempt)
        }
        // A replay: the original request has created the open.
        FinalOutcome::Decided(Outcome::Granted(grant)) => {
            Box::pin(replay::respond_with_grant(ctx, *grant, plan.response_options)).await
        }
        FinalOutcome::Decided(Outcome::OwnedBy { open, owner, session }) => {
            Box::pin(replay::take_over_open(ctx, BoundOpen { open, owner, session })).await
        }
        FinalOutcome::Decided(other) => Err(submit::unexpected_outcome("a create", &other)),
    }
}

/// Creates a file without opening it. Its name is released as soon as the file exists. None if the name has to be
/// looked up again.
pub(super) async fn create_without_open(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<Option<FileKey>, RequestFailure> {
    let step = CreateStep::CreateFile(Box::new(new_file_params(ctx, plan, resolved)?));
    let command = Command::BeginCreate {
        terms: plan.terms.clone(),
        location: locations::child(&resolved.parent, &resolved.name),
        target: None,
        directory: false,
        staged: None,
    };
    let intent = match submit::submit_once(ctx, command).await? {
        // Another request has created it.
        FinalOutcome::Refused(CommandRefusal::PlaceChanged) => return Ok(None),
        FinalOutcome::Refused(refusal) => return Err(refusal.into()),
        FinalOutcome::Decided(Outcome::Intent { intent, .. }) => intent,
        FinalOutcome::Decided(other) => {
            return Err(submit::unexpected_outcome("a create", &other));
        }
    };
    let claim = ctx.node.active_work.claim(WorkItem::Intent(intent)).await;
    if is_intent_withdrawn(ctx, intent) {
        return Ok(None);
    }
    let result = match run_storage_step(ctx, plan, resolved, step, intent).await {
        Ok(Ok(CreateStepResult::Done { file, .. })) => {
            end_intent(ctx, intent, file.key).await.map(|()| Some(file.key))
        }
        Ok(Ok(CreateStepResult::NameChanged)) => withdraw_intent(ctx, intent).await.map(|()| None),
        Ok(Err(error)) => fail_intent(ctx, intent).await.and(Err(error.into())),
        Err(failure) => Err(failure),
    };
    drop(claim);
    if let Err(failure) = &result {
        resolve_intent_in_background(ctx, intent, failure);
    }
    result
}

/// True if the reconciler has withdrawn the intent before this request could claim it, and the
/// client still waits for the response. The request has not touched the storage, so it can start
/// again.
fn is_intent_withdrawn(ctx: &RequestContext, intent: IntentId) -> bool {
    let is_awaited = !ctx.pending.is_cancelled() && !ctx.connection.is_closed();
    is_awaited && ctx.node.cluster.state().intent(intent).is_none()
}

/// Carries out an intent, from the storage step to the grant. If the storage refuses the step, the
/// log records that, so that the name is free again.
async fn execute_intent(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    step: CreateStep<'_>,
    intent: IntentId,
) -> Result<CreateAttempt, RequestFailure> {
    match run_storage_step(ctx, plan, resolved, step, intent).await? {
        Ok(CreateStepResult::Done { file, action, location }) => {
            grant_open(ctx, plan, intent, file, action, location).await
        }
        Ok(CreateStepResult::NameChanged) => {
            sometimes!("name_is_taken_by_the_time_of_the_create");
            withdraw_intent(ctx, intent).await?;
            Ok(CreateAttempt::RetryLookup)
        }
        Err(error) => {
            fail_intent(ctx, intent).await?;
            Err(error.into())
        }
    }
}

/// Resolves an intent that its request could not end, because the storage or the cluster did not
/// reply. No other node resolves it before this incarnation ends, and other clients wait for the
/// name.
pub(super) fn resolve_intent_in_background(
    ctx: &RequestContext,
    intent: IntentId,
    failure: &RequestFailure,
) {
    if *failure == RequestFailure::NotReady {
        ctx.node.active_work.record_unknown_create_outcome(ctx.session.id);
    }
    if ctx.node.cluster.state().intent(intent).is_some() {
        sometimes!("create_is_finished_without_its_request");
        let node = ctx.node.clone();
        tokio::spawn(async move { duties::resolve_intent(&node, intent).await });
    }
}

/// Records the finished storage step in the log, which grants the open, and responds.
async fn grant_open(
    ctx: &RequestContext,
    plan: &OpenPlan,
    intent: IntentId,
    file: CreatedFile,
    action: CreateAction,
    location: FileLocation,
) -> Result<CreateAttempt, RequestFailure> {
    let staged = staging_intent(ctx, plan, intent);
    let command =
        Command::GrantCreate { intent, file: file.key, action, location: location.clone() };
    match submit_and_wait(&ctx.node, &ctx.pending, command).await? {
        FinalOutcome::Refused(refusal) => Err(refusal.into()),
        FinalOutcome::Decided(Outcome::Granted(grant)) => {
            if action == CreateAction::Created
                && let Some(intent) = staged
            {
                clear_intent_marker(ctx, intent, &grant, location);
            }
            let known = file.opened.map(KnownFile::Opened);
            let options = plan.response_options;
            Box::pin(register_open::register_and_respond_with(ctx, *grant, options, known)).await
        }
        // The session has ended meanwhile. The open waits for its client, or is closed.
        FinalOutcome::Decided(Outcome::Done | Outcome::Closed { .. }) => {
            Err(NtStatus::USER_SESSION_DELETED.into())
        }
        FinalOutcome::Decided(other) => Err(submit::unexpected_outcome("a create's grant", &other)),
    }
}

/// Ends an intent whose storage step may have been carried out in part.
pub(super) async fn fail_intent(
    ctx: &RequestContext,
    intent: IntentId,
) -> Result<(), RequestFailure> {
    ctx.node.cluster.submit(Command::FailCreate { intent, untouched: false }).await?;
    Ok(())
}

/// Ends an intent whose storage step has changed nothing.
pub(super) async fn withdraw_intent(
    ctx: &RequestContext,
    intent: IntentId,
) -> Result<(), RequestFailure> {
    ctx.node.cluster.submit(Command::FailCreate { intent, untouched: true }).await?;
    Ok(())
}

/// Ends an intent whose file nobody opens.
async fn end_intent(
    ctx: &RequestContext,
    intent: IntentId,
    file: FileKey,
) -> Result<(), RequestFailure> {
    ctx.node.cluster.submit(Command::EndCreate { intent, file }).await?;
    Ok(())
}

/// Removes the intent marker from the file: it is not needed once the grant is in the log. This
/// counts as an operation of the open, so closing the open waits for it. The open also shows a
/// fencing node that this node may be using the volume.
fn clear_intent_marker(
    ctx: &RequestContext,
    intent: IntentId,
    grant: &OpenGrant,
    location: FileLocation,
) {
    let node = ctx.node.clone();
    let volume = ctx.tree.volume.clone();
    let open = grant.open;
    let file = grant.file;
    tokio::spawn(async move {
        let Ok(file_ref) = locations::file_ref(&location, file) else { return };
        // A marker that stays does no harm: no other intent ever has its number.
        let Ok(permit) = node.gate.enter(open, file, &IoKind::Other).await else { return };
        let cleared = volume
            .with(&permit)
            .clear_marker(node.issuer(), &file_ref, intent_marker(intent))
            .await;
        if let Err(error) = cleared {
            tracing::debug!(
                ?intent, %error,
                "cannot remove the intent marker of a finished CREATE from its file"
            );
        }
    });
}
