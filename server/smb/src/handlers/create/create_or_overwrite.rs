//! A CREATE that makes a file or overwrites one: the intent, the storage, the grant.

use bytes::Bytes;
use holdfast_cluster::command::{Command, FileLocation, IntentId};
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::outcome::{CommandRefusal, OpenGrant, Outcome};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::sometimes;
use holdfast_cluster::version::UNTOUCHED_CREATES;
use holdfast_node::access;
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::break_wait;
use holdfast_node::opens::gate::IoKind;
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::{duties, locations};
use holdfast_proto::NtStatus;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{
    CreateAction, CreateDisposition, CreateOptions, FileAttributes, FileKey,
};
use holdfast_vfs::{
    CreateParams, CreatedFile, DirRef, FileKind, IntentMarker, OpenAccess, OverwriteParams,
    ResolvedPath, VfsError,
};
use tracing::warn;

use super::open_existing::{ExistingFile, terms_for};
use super::open_path::{CreateAttempt, refuse_unless_stale};
use super::plan::OpenPlan;
use super::register_open::KnownFile;
use super::{app_instance, register_open, replay, rights};
use crate::handlers::extended_attributes;

/// The storage step of a CREATE.
enum CreateStep<'a> {
    /// Create the file or directory.
    CreateFile(Box<CreateParams>),
    /// Create a stream of an existing file.
    CreateStream,
    /// Empty the existing file.
    Overwrite(&'a ExistingFile),
}

/// Result of the storage step.
enum CreateStepResult {
    Done {
        file: CreatedFile,
        action: CreateAction,
        location: FileLocation,
    },
    /// The name is taken, or denotes another file than the one that the cluster has decided on.
    NameChanged,
}

pub(super) async fn run(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    existing: Option<&ExistingFile>,
) -> Result<CreateAttempt, RequestFailure> {
    let step = match existing {
        Some(existing) => CreateStep::Overwrite(existing),
        None if plan.stream().is_some() => CreateStep::CreateStream,
        None => CreateStep::CreateFile(Box::new(new_file_properties(ctx, plan, resolved)?)),
    };
    let location = match existing {
        Some(existing) => existing.location.clone(),
        None => locations::child(&resolved.parent, &resolved.name),
    };
    let target = existing.map(|existing| existing.stat.key);
    let command = Command::BeginCreate {
        terms: match existing {
            Some(existing) => existing.terms(ctx, plan),
            None => terms_for(ctx, plan, wants_directory(plan)),
        },
        location: location.clone(),
        target,
        directory: existing.map_or(wants_directory(plan), |f| f.stat.kind == FileKind::Directory),
    };
    match app_instance::submit_create(ctx, command, is_replayable(plan)).await? {
        FinalOutcome::Refused(refusal) => {
            Box::pin(refuse_unless_stale(ctx, refusal, &location, target)).await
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
        // A replay: an earlier sending has made the open.
        FinalOutcome::Decided(Outcome::Granted(grant)) => {
            Box::pin(replay::respond_with_grant(ctx, *grant, plan.response_options)).await
        }
        FinalOutcome::Decided(Outcome::OwnedBy { open, owner, session }) => {
            Box::pin(replay::take_over_open(ctx, BoundOpen { open, owner, session })).await
        }
        FinalOutcome::Decided(other) => Err(register_open::unexpected_outcome("a create", &other)),
    }
}

/// Creates a file without opening it. Its name is released as soon as the file exists.
pub(super) async fn create_without_open(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<(), RequestFailure> {
    let step = CreateStep::CreateFile(Box::new(new_file_properties(ctx, plan, resolved)?));
    let command = Command::BeginCreate {
        terms: plan.terms.clone(),
        location: locations::child(&resolved.parent, &resolved.name),
        target: None,
        directory: false,
    };
    let decision = submit_and_wait(&ctx.node, &ctx.pending, command).await;
    let intent = match decision
        .inspect_err(|_| ctx.node.active_work.record_unknown_create_outcome(ctx.session.id))?
    {
        // Another request has created it.
        FinalOutcome::Refused(CommandRefusal::PlaceChanged) => return Ok(()),
        FinalOutcome::Refused(refusal) => return Err(refusal.into()),
        FinalOutcome::Decided(Outcome::Intent { intent, .. }) => intent,
        FinalOutcome::Decided(other) => {
            return Err(register_open::unexpected_outcome("a create", &other));
        }
    };
    let claim = ctx.node.active_work.claim(WorkItem::Intent(intent)).await;
    if is_intent_withdrawn(ctx, intent) {
        // The caller looks the name up again.
        return Ok(());
    }
    let result = match run_storage_step(ctx, plan, resolved, step, intent).await {
        Ok(Ok(CreateStepResult::Done { file, .. })) => end_intent(ctx, intent, file.key).await,
        Ok(Ok(CreateStepResult::NameChanged)) => withdraw_intent(ctx, intent).await,
        Ok(Err(error)) => fail_intent(ctx, intent).await.and(Err(error.into())),
        Err(failure) => Err(failure),
    };
    drop(claim);
    if let Err(failure) = &result {
        resolve_intent_in_background(ctx, intent, failure);
    }
    result
}

/// True if the request got its turn so late that the reconciler has withdrawn its intent, and the client still waits for
/// the response. The request has not touched the storage, so that it can start again.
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
            grant(ctx, plan, intent, file, action, location).await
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

/// The storage step of an intent. After a [`RequestFailure`] it is unknown whether the step has happened:
/// the intent stays until that is found out.
async fn run_storage_step(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    step: CreateStep<'_>,
    intent: IntentId,
) -> Result<Result<CreateStepResult, VfsError>, RequestFailure> {
    gap::pass(Gap::DecisionToStorage).await;
    let incarnation = ctx.node.cluster.incarnation();
    let entered = ctx.node.gate.enter_for_node(|state| {
        state.intent(intent).is_some_and(|intent| intent.owner == incarnation)
    });
    let permit = entered.await?;
    let staged = staging_intent(ctx, plan, intent);
    let result = match step {
        CreateStep::Overwrite(existing) => overwrite(ctx, plan, existing).await,
        CreateStep::CreateFile(properties) => create_file(ctx, resolved, &properties, staged).await,
        CreateStep::CreateStream => create_stream(ctx, resolved, staged).await,
    };
    drop(permit);
    gap::pass(Gap::StorageToDecision).await;
    match result {
        Err(error @ (VfsError::Unavailable | VfsError::Fenced)) => Err(error.into()),
        result => Ok(result),
    }
}

/// Settles an intent that its request could not end, because the storage or the cluster did not
/// answer. No other node would do that while this one lives, and other clients wait for the name.
fn resolve_intent_in_background(ctx: &RequestContext, intent: IntentId, failure: &RequestFailure) {
    if *failure == RequestFailure::NotReady {
        ctx.node.active_work.record_unknown_create_outcome(ctx.session.id);
    }
    if ctx.node.cluster.state().intent(intent).is_some() {
        sometimes!("create_is_finished_without_its_request");
        let node = ctx.node.clone();
        tokio::spawn(async move { duties::resolve_intent(&node, intent).await });
    }
}

async fn grant(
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
            Box::pin(register_open::register_and_respond_with(
                ctx,
                *grant,
                plan.response_options,
                known,
            ))
            .await
        }
        // The session has ended meanwhile. The open waits for its client, or is closed.
        FinalOutcome::Decided(Outcome::Done | Outcome::Closed { .. }) => {
            Err(NtStatus::USER_SESSION_DELETED.into())
        }
        FinalOutcome::Decided(other) => {
            Err(register_open::unexpected_outcome("a create's grant", &other))
        }
    }
}

/// Ends an intent whose storage step may have been carried out in part.
async fn fail_intent(ctx: &RequestContext, intent: IntentId) -> Result<(), RequestFailure> {
    ctx.node.cluster.submit(Command::FailCreate { intent, untouched: false }).await?;
    Ok(())
}

/// Ends an intent whose storage step has changed nothing.
async fn withdraw_intent(ctx: &RequestContext, intent: IntentId) -> Result<(), RequestFailure> {
    let untouched = ctx.node.cluster.state().version() >= UNTOUCHED_CREATES;
    ctx.node.cluster.submit(Command::FailCreate { intent, untouched }).await?;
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

/// Removes the mark from the file: it is not needed once the grant is in the log. This is an
/// operation of the open, so the end of the open waits for it. A fencer also knows by the open that
/// this node may be using the volume.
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
        let Ok(location) = locations::file_ref(&location, file) else { return };
        // A mark that stays does no harm: no other intent ever has its number.
        let Ok(_permit) = node.gate.enter(open, file, &IoKind::Other).await else { return };
        if let Err(error) =
            volume.clear_marker(node.issuer(), &location, intent_marker(intent)).await
        {
            tracing::debug!(
                ?intent, %error,
                "cannot remove the mark of a finished CREATE from its file"
            );
        }
    });
}

fn intent_marker(intent: IntentId) -> IntentMarker {
    IntentMarker(u128::from(intent.0))
}

fn wants_directory(plan: &OpenPlan) -> bool {
    plan.terms.create_options.contains(CreateOptions::DIRECTORY_FILE)
}

/// True for a CREATE that another node could be asked to repeat.
fn is_replayable(plan: &OpenPlan) -> bool {
    plan.terms.create_guid.is_some()
}

/// The intent by which the new file is staged and marked, so that another node can finish the CREATE. None if the log
/// does not have the intent: no other node would know of it.
fn staging_intent(ctx: &RequestContext, plan: &OpenPlan, intent: IntentId) -> Option<IntentId> {
    let is_in_log = || !ctx.node.cluster.state().is_delegated_intent(intent);
    (is_replayable(plan) && is_in_log()).then_some(intent)
}

/// Properties of the new file. Contexts for new files are only parsed here: for an existing file
/// they have no meaning, even if they are invalid (3.3.5.9.1, 3.3.5.9.2).
fn new_file_properties(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<CreateParams, NtStatus> {
    let kind = if wants_directory(plan) { FileKind::Directory } else { FileKind::File };
    let list = plan.new_file.extended_attributes.as_ref();
    let mut attributes = plan.terms.file_attributes;
    if kind == FileKind::File {
        attributes |= FileAttributes::ARCHIVE;
    }
    let state = ctx.node.cluster.state();
    let delegation = state.delegation(resolved.parent.key);
    Ok(CreateParams {
        allocation: if kind == FileKind::File { plan.new_file.allocation } else { 0 },
        security: Some(new_security_descriptor(ctx, plan, resolved)?),
        mode: match kind {
            FileKind::Directory => ctx.tree.settings.directory_mode,
            _ => ctx.tree.settings.file_mode,
        },
        extended_attributes: list.map(extended_attributes::parse).transpose()?.unwrap_or_default(),
        stable: ctx.tree.settings.continuously_available,
        in_own_directory: delegation.is_some_and(|it| it.holder == ctx.node.cluster.incarnation()),
        ..CreateParams::new(kind, attributes)
    })
}

/// Security descriptor of the new file: the client's, completed by what is inherited.
fn new_security_descriptor(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<Bytes, NtStatus> {
    let parent = rights::parse_descriptor(resolved.security.parent.as_ref())?;
    let requested =
        plan.new_file.security.as_ref().map(|requested| SecurityDescriptor::decode(requested));
    let requested = requested.transpose().map_err(|_| NtStatus::INVALID_SECURITY_DESCR)?;
    access::descriptor_for_new_file(&parent, requested, ctx.session.token(), wants_directory(plan))
        .map(|descriptor| descriptor.to_bytes())
        .map_err(|access::InvalidOwnerError| NtStatus::INVALID_OWNER)
}

/// Creates the file. `staged` is the intent, if another node could be asked to carry it out.
async fn create_file(
    ctx: &RequestContext,
    resolved: &ResolvedPath,
    properties: &CreateParams,
    staged: Option<IntentId>,
) -> Result<CreateStepResult, VfsError> {
    let vfs = &ctx.tree.volume;
    let issuer = ctx.node.issuer();
    // The name is reserved: no other request of the cluster can take it now, in upper or lower
    // case.
    let file = if let Some(intent) = staged {
        match vfs.lookup(issuer, &resolved.parent, &resolved.name).await {
            Ok(None) => {}
            Ok(Some(_)) => return Ok(CreateStepResult::NameChanged),
            Err(error) => return name_changed_or_error(error),
        }
        let staged = vfs.stage(issuer, intent_marker(intent), properties).await?;
        match vfs.publish_staged(issuer, &staged, &resolved.parent, &resolved.name).await {
            Ok(key) => CreatedFile::closed(key),
            Err(error) => {
                discard_staged_file(ctx, intent).await;
                if error != VfsError::LeavesVolume {
                    return name_changed_or_error(error);
                }
                // Nothing can be moved into a subvolume, or below a quota of its own. So the file
                // is created there without a mark. If the CREATE is repeated after a crash, it
                // cannot tell that the file is its own.
                match vfs
                    .create_exclusive(issuer, &resolved.parent, &resolved.name, properties)
                    .await
                {
                    Ok(key) => CreatedFile::closed(key),
                    Err(error) => return name_changed_or_error(error),
                }
            }
        }
    } else {
        match vfs.create_new(issuer, &resolved.parent, &resolved.name, properties).await {
            Ok(file) => file,
            Err(error) => return name_changed_or_error(error),
        }
    };
    sync_new_name(ctx, &resolved.parent).await?;
    let location = locations::child(&resolved.parent, &resolved.name);
    if let Some(intent) = staged.filter(|_| planted::is(PlantedBug::MarkRemovedBeforeGrant)) {
        vfs.clear_marker(issuer, &locations::file_ref(&location, file.key)?, intent_marker(intent))
            .await?;
    }
    Ok(CreateStepResult::Done { file, action: CreateAction::Created, location })
}

/// Creates a stream. Stream and mark appear in one step.
async fn create_stream(
    ctx: &RequestContext,
    resolved: &ResolvedPath,
    staged: Option<IntentId>,
) -> Result<CreateStepResult, VfsError> {
    let vfs = &ctx.tree.volume;
    let issuer = ctx.node.issuer();
    let file = &resolved.parent;
    let name = &resolved.name;
    let result = match vfs.lookup(issuer, file, name).await {
        Ok(None) => vfs.create_stream(issuer, file, name, staged.map(intent_marker)).await,
        Ok(Some(_)) => return Ok(CreateStepResult::NameChanged),
        Err(error) => Err(error),
    };
    match result {
        Ok(key) => {
            sync_new_name(ctx, file).await?;
            let (file, location) = (CreatedFile::closed(key), locations::child(file, name));
            Ok(CreateStepResult::Done { file, action: CreateAction::Created, location })
        }
        Err(error) => name_changed_or_error(error),
    }
}

fn name_changed_or_error(error: VfsError) -> Result<CreateStepResult, VfsError> {
    match error {
        // The directory, or the file that was to get a stream, may have been moved since the lookup.
        VfsError::AlreadyExists | VfsError::Replaced { .. } => Ok(CreateStepResult::NameChanged),
        error => Err(error),
    }
}

async fn discard_staged_file(ctx: &RequestContext, intent: IntentId) {
    let discarded = ctx.tree.volume.discard_staged(ctx.node.issuer(), intent_marker(intent)).await;
    if let Err(error) = discarded {
        warn!(?intent, %error, "cannot remove a staged file");
    }
}

/// Makes a new name stable. A continuously available share only acknowledges what is stable, and
/// that includes names.
async fn sync_new_name(ctx: &RequestContext, dir: &DirRef) -> Result<(), VfsError> {
    if ctx.tree.settings.continuously_available {
        ctx.tree.volume.sync_dir(ctx.node.issuer(), dir).await?;
    }
    Ok(())
}

async fn overwrite(
    ctx: &RequestContext,
    plan: &OpenPlan,
    existing: &ExistingFile,
) -> Result<CreateStepResult, VfsError> {
    let location = locations::file_ref(&existing.location, existing.stat.key)?;
    let opened = ctx.tree.volume.open(ctx.node.issuer(), &location, OpenAccess::READ_WRITE).await;
    let handle = match opened {
        Ok(handle) => handle,
        Err(error) if error.is_gone() => return Ok(CreateStepResult::NameChanged),
        Err(error) => return Err(error),
    };
    let supersede = plan.terms.disposition == CreateDisposition::SUPERSEDE;
    // [MS-FSA] 2.1.5.1.2: the old attributes of the file are not kept.
    let requested_attributes =
        plan.terms.file_attributes.without(FileAttributes::NOT_CONTENT_INDEXED);
    let parameters = OverwriteParams {
        attributes: requested_attributes | FileAttributes::ARCHIVE,
        supersede,
        allocation: plan.new_file.allocation,
        extended_attributes: Vec::new(),
        streams_in_use: ctx
            .node
            .cluster
            .state()
            .open_streams(existing.stat.key)
            .into_iter()
            .collect(),
        stable: ctx.tree.settings.continuously_available,
    };
    handle.overwrite(&parameters).await?;
    let action = if supersede { CreateAction::Superseded } else { CreateAction::Overwritten };
    let file = CreatedFile::closed(existing.stat.key);
    Ok(CreateStepResult::Done { file, action, location: existing.location.clone() })
}
