//! A CREATE that makes a file or overwrites one: the intent, the storage, the grant.

use bytes::Bytes;
use holdfast_cluster::command::{Command, IntentId, Place};
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::outcome::{OpenGrant, Outcome, Refusal};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::sometimes;
use holdfast_cluster::version::UNTOUCHED_CREATES;
use holdfast_node::access;
use holdfast_node::active_work::WorkItem;
use holdfast_node::caching::break_wait;
use holdfast_node::opens::gate::Io;
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::request::submit::{Settled, settle};
use holdfast_node::request::{Failure, RequestContext};
use holdfast_node::{duties, places};
use holdfast_proto::NtStatus;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{
    CreateAction, CreateDisposition, CreateOptions, FileAttributes, FileKey,
};
use holdfast_vfs::{
    DirRef, FileKind, IntentMark, NewFile, NewNode, OpenAccess, Overwrite, Resolved, VfsError,
};
use tracing::warn;

use super::open_existing::{Found, terms_for};
use super::open_path::{Attempt, refuse_unless_stale};
use super::plan::OpenPlan;
use super::register_open::KnownFile;
use super::{app_instance, register_open, replay, rights};
use crate::handlers::extended_attributes;

/// The storage step of a CREATE.
enum Step<'a> {
    /// Create the file or directory.
    Make(Box<NewNode>),
    /// Create a stream of an existing file.
    MakeStream,
    /// Empty the existing file.
    Overwrite(&'a Found),
}

/// Result of the storage step.
enum Made {
    File {
        file: NewFile,
        action: CreateAction,
        place: Place,
    },
    /// The name is taken, or denotes another file than the one that the cluster has decided on.
    NameChanged,
}

pub(super) async fn run(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
    found: Option<&Found>,
) -> Result<Attempt, Failure> {
    let step = match found {
        Some(found) => Step::Overwrite(found),
        None if plan.stream().is_some() => Step::MakeStream,
        None => Step::Make(Box::new(new_node(ctx, plan, resolved)?)),
    };
    let place = match found {
        Some(found) => found.place.clone(),
        None => places::child(&resolved.parent, &resolved.name),
    };
    let target = found.map(|found| found.stat.key);
    let command = Command::BeginCreate {
        terms: match found {
            Some(found) => found.terms(ctx, plan),
            None => terms_for(ctx, plan, wants_directory(plan)),
        },
        place: place.clone(),
        target,
        directory: found.map_or(wants_directory(plan), |f| f.stat.kind == FileKind::Directory),
    };
    match app_instance::decide(ctx, command, is_repeatable(plan)).await? {
        Settled::Refused(refusal) => {
            Box::pin(refuse_unless_stale(ctx, refusal, &place, target)).await
        }
        Settled::Decided(Outcome::Intent { intent, index, broken }) => {
            let held = ctx.node.active_work.claim(WorkItem::Intent(intent)).await;
            if is_overtaken(ctx, intent) {
                return Ok(Attempt::LookAgain);
            }
            let attempt = carry_out(ctx, plan, resolved, step, intent).await;
            drop(held);
            if let Err(failure) = &attempt {
                finish_later(ctx, intent, failure);
            }
            let attempt = attempt?;
            break_wait::wait_until_breaks_sent(&ctx.node, index, &broken).await;
            break_wait::wait_for_directory_breaks(&ctx.node, place.listed_in()).await;
            Ok(attempt)
        }
        // A replay: an earlier sending has made the open.
        Settled::Decided(Outcome::Granted(grant)) => {
            Box::pin(replay::finish(ctx, *grant, plan.answers)).await
        }
        Settled::Decided(Outcome::OwnedBy { open, owner, session }) => {
            Box::pin(replay::claim(ctx, BoundOpen { open, owner, session })).await
        }
        Settled::Decided(other) => Err(register_open::unexpected("a create", &other)),
    }
}

/// Creates a file without opening it. Its name is released as soon as the file exists.
pub(super) async fn make_unopened(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
) -> Result<(), Failure> {
    let step = Step::Make(Box::new(new_node(ctx, plan, resolved)?));
    let command = Command::BeginCreate {
        terms: plan.terms.clone(),
        place: places::child(&resolved.parent, &resolved.name),
        target: None,
        directory: false,
    };
    let settled = settle(&ctx.node, &ctx.pending, command).await;
    let intent =
        match settled.inspect_err(|_| ctx.node.active_work.note_unanswered(ctx.session.id))? {
            // Another request has created it.
            Settled::Refused(Refusal::PlaceChanged) => return Ok(()),
            Settled::Refused(refusal) => return Err(refusal.into()),
            Settled::Decided(Outcome::Intent { intent, .. }) => intent,
            Settled::Decided(other) => return Err(register_open::unexpected("a create", &other)),
        };
    let held = ctx.node.active_work.claim(WorkItem::Intent(intent)).await;
    if is_overtaken(ctx, intent) {
        // The caller looks the name up again.
        return Ok(());
    }
    let made = match at_storage(ctx, plan, resolved, step, intent).await {
        Ok(Ok(Made::File { file, .. })) => end(ctx, intent, file.key).await,
        Ok(Ok(Made::NameChanged)) => withdraw(ctx, intent).await,
        Ok(Err(error)) => fail(ctx, intent).await.and(Err(error.into())),
        Err(failure) => Err(failure),
    };
    drop(held);
    if let Err(failure) = &made {
        finish_later(ctx, intent, failure);
    }
    made
}

/// True if the request got its turn so late that the reconciler has withdrawn its intent, and the client still waits for
/// the response. The request has not touched the storage, so that it can start again.
fn is_overtaken(ctx: &RequestContext, intent: IntentId) -> bool {
    let is_awaited = !ctx.pending.is_cancelled() && !ctx.connection.is_closed();
    is_awaited && ctx.node.cluster.state().intent(intent).is_none()
}

/// Carries out an intent, from the storage step to the grant. If the storage refuses the step, the
/// log records that, so that the name is free again.
async fn carry_out(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
    step: Step<'_>,
    intent: IntentId,
) -> Result<Attempt, Failure> {
    match at_storage(ctx, plan, resolved, step, intent).await? {
        Ok(Made::File { file, action, place }) => {
            grant(ctx, plan, intent, file, action, place).await
        }
        Ok(Made::NameChanged) => {
            sometimes!("name_is_taken_by_the_time_of_the_create");
            withdraw(ctx, intent).await?;
            Ok(Attempt::LookAgain)
        }
        Err(error) => {
            fail(ctx, intent).await?;
            Err(error.into())
        }
    }
}

/// The storage step of an intent. After a [`Failure`] it is unknown whether the step has happened:
/// the intent stays until that is found out.
async fn at_storage(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
    step: Step<'_>,
    intent: IntentId,
) -> Result<Result<Made, VfsError>, Failure> {
    gap::pass(Gap::DecisionToStorage).await;
    let life = ctx.node.cluster.life();
    let entered = ctx
        .node
        .gate
        .enter_for_node(|state| state.intent(intent).is_some_and(|intent| intent.owner == life));
    let permit = entered.await?;
    let staged = staged_as(ctx, plan, intent);
    let made = match step {
        Step::Overwrite(found) => overwrite(ctx, plan, found).await,
        Step::Make(new) => make(ctx, resolved, &new, staged).await,
        Step::MakeStream => make_stream(ctx, resolved, staged).await,
    };
    drop(permit);
    gap::pass(Gap::StorageToDecision).await;
    match made {
        Err(error @ (VfsError::Unavailable | VfsError::Fenced)) => Err(error.into()),
        made => Ok(made),
    }
}

/// Settles an intent that its request could not end, because the storage or the cluster did not
/// answer. No other node would do that while this one lives, and other clients wait for the name.
fn finish_later(ctx: &RequestContext, intent: IntentId, failure: &Failure) {
    if *failure == Failure::NotReady {
        ctx.node.active_work.note_unanswered(ctx.session.id);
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
    file: NewFile,
    action: CreateAction,
    place: Place,
) -> Result<Attempt, Failure> {
    let staged = staged_as(ctx, plan, intent);
    let command = Command::GrantCreate { intent, file: file.key, action, place: place.clone() };
    match settle(&ctx.node, &ctx.pending, command).await? {
        Settled::Refused(refusal) => Err(refusal.into()),
        Settled::Decided(Outcome::Granted(grant)) => {
            if action == CreateAction::Created
                && let Some(intent) = staged
            {
                clear_mark(ctx, intent, &grant, place);
            }
            let known = file.opened.map(KnownFile::Opened);
            Box::pin(register_open::finish_with(ctx, *grant, plan.answers, known)).await
        }
        // The session has ended meanwhile. The open waits for its client, or is closed.
        Settled::Decided(Outcome::Done | Outcome::Closed { .. }) => {
            Err(NtStatus::USER_SESSION_DELETED.into())
        }
        Settled::Decided(other) => Err(register_open::unexpected("a create's grant", &other)),
    }
}

/// Ends an intent whose storage step may have been carried out in part.
async fn fail(ctx: &RequestContext, intent: IntentId) -> Result<(), Failure> {
    ctx.node.cluster.submit(Command::FailCreate { intent, untouched: false }).await?;
    Ok(())
}

/// Ends an intent whose storage step has changed nothing.
async fn withdraw(ctx: &RequestContext, intent: IntentId) -> Result<(), Failure> {
    let untouched = ctx.node.cluster.state().version() >= UNTOUCHED_CREATES;
    ctx.node.cluster.submit(Command::FailCreate { intent, untouched }).await?;
    Ok(())
}

/// Ends an intent whose file nobody opens.
async fn end(ctx: &RequestContext, intent: IntentId, file: FileKey) -> Result<(), Failure> {
    ctx.node.cluster.submit(Command::EndCreate { intent, file }).await?;
    Ok(())
}

/// Removes the mark from the file: it is not needed once the grant is in the log. This is an
/// operation of the open, so the end of the open waits for it. A fencer also knows by the open that
/// this node may be using the volume.
fn clear_mark(ctx: &RequestContext, intent: IntentId, grant: &OpenGrant, place: Place) {
    let node = ctx.node.clone();
    let volume = ctx.tree.volume.clone();
    let open = grant.open;
    let file = grant.file;
    tokio::spawn(async move {
        let Ok(place) = places::of_file(&place, file) else { return };
        // A mark that stays does no harm: no other intent ever has its number.
        let Ok(_permit) = node.gate.enter(open, file, &Io::Other).await else { return };
        if let Err(error) = volume.clear_mark(node.issuer(), &place, mark(intent)).await {
            tracing::debug!(
                ?intent, %error,
                "cannot remove the mark of a finished CREATE from its file"
            );
        }
    });
}

fn mark(intent: IntentId) -> IntentMark {
    IntentMark(u128::from(intent.0))
}

fn wants_directory(plan: &OpenPlan) -> bool {
    plan.terms.create_options.contains(CreateOptions::DIRECTORY_FILE)
}

/// True for a CREATE that another node could be asked to repeat.
fn is_repeatable(plan: &OpenPlan) -> bool {
    plan.terms.create_guid.is_some()
}

/// The intent by which the new file is staged and marked, so that another node can finish the CREATE. None if the log
/// does not have the intent: no other node would know of it.
fn staged_as(ctx: &RequestContext, plan: &OpenPlan, intent: IntentId) -> Option<IntentId> {
    let is_in_log = || !ctx.node.cluster.state().is_intent_of_this_node_alone(intent);
    (is_repeatable(plan) && is_in_log()).then_some(intent)
}

/// Properties of the new file. Contexts for new files are only parsed here: for an existing file
/// they have no meaning, even if they are invalid (3.3.5.9.1, 3.3.5.9.2).
fn new_node(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
) -> Result<NewNode, NtStatus> {
    let kind = if wants_directory(plan) { FileKind::Directory } else { FileKind::File };
    let list = plan.new_file.extended_attributes.as_ref();
    let mut attributes = plan.terms.file_attributes;
    if kind == FileKind::File {
        attributes |= FileAttributes::ARCHIVE;
    }
    let state = ctx.node.cluster.state();
    let delegation = state.delegation(resolved.parent.key);
    Ok(NewNode {
        allocation: if kind == FileKind::File { plan.new_file.allocation } else { 0 },
        security: Some(security(ctx, plan, resolved)?),
        mode: match kind {
            FileKind::Directory => ctx.tree.settings.directory_mode,
            _ => ctx.tree.settings.file_mode,
        },
        attributes_extended: list.map(extended_attributes::parse).transpose()?.unwrap_or_default(),
        stable: ctx.tree.settings.continuously_available,
        in_own_directory: delegation.is_some_and(|it| it.holder == ctx.node.cluster.life()),
        ..NewNode::new(kind, attributes)
    })
}

/// Security descriptor of the new file: the client's, completed by what is inherited.
fn security(ctx: &RequestContext, plan: &OpenPlan, resolved: &Resolved) -> Result<Bytes, NtStatus> {
    let parent = rights::descriptor(resolved.security.parent.as_ref())?;
    let given = plan.new_file.security.as_ref().map(|given| SecurityDescriptor::decode(given));
    let given = given.transpose().map_err(|_| NtStatus::INVALID_SECURITY_DESCR)?;
    access::of_new(&parent, given, ctx.session.token(), wants_directory(plan))
        .map(|descriptor| descriptor.to_bytes())
        .map_err(|access::ForeignOwner| NtStatus::INVALID_OWNER)
}

/// Creates the file. `staged` is the intent, if another node could be asked to carry it out.
async fn make(
    ctx: &RequestContext,
    resolved: &Resolved,
    new: &NewNode,
    staged: Option<IntentId>,
) -> Result<Made, VfsError> {
    let vfs = &ctx.tree.volume;
    let by = ctx.node.issuer();
    // The name is reserved: no other request of the cluster can take it now, in upper or lower
    // case.
    let file = if let Some(intent) = staged {
        match vfs.lookup(by, &resolved.parent, &resolved.name).await {
            Ok(None) => {}
            Ok(Some(_)) => return Ok(Made::NameChanged),
            Err(error) => return name_taken(error),
        }
        let staged = vfs.stage(by, mark(intent), new).await?;
        match vfs.put_in_place(by, &staged, &resolved.parent, &resolved.name).await {
            Ok(key) => NewFile::closed(key),
            Err(error) => {
                discard(ctx, intent).await;
                if error != VfsError::LeavesVolume {
                    return name_taken(error);
                }
                // Nothing can be moved into a subvolume, or below a quota of its own. So the file
                // is created there without a mark. If the CREATE is repeated after a crash, it
                // cannot tell that the file is its own.
                match vfs.create_exclusive(by, &resolved.parent, &resolved.name, new).await {
                    Ok(key) => NewFile::closed(key),
                    Err(error) => return name_taken(error),
                }
            }
        }
    } else {
        match vfs.create_new(by, &resolved.parent, &resolved.name, new).await {
            Ok(file) => file,
            Err(error) => return name_taken(error),
        }
    };
    sync_name(ctx, &resolved.parent).await?;
    let place = places::child(&resolved.parent, &resolved.name);
    if let Some(intent) = staged.filter(|_| planted::is(PlantedBug::MarkRemovedBeforeGrant)) {
        vfs.clear_mark(by, &places::of_file(&place, file.key)?, mark(intent)).await?;
    }
    Ok(Made::File { file, action: CreateAction::Created, place })
}

/// Creates a stream. Stream and mark appear in one step.
async fn make_stream(
    ctx: &RequestContext,
    resolved: &Resolved,
    marked: Option<IntentId>,
) -> Result<Made, VfsError> {
    let vfs = &ctx.tree.volume;
    let by = ctx.node.issuer();
    let file = &resolved.parent;
    let name = &resolved.name;
    let made = match vfs.lookup(by, file, name).await {
        Ok(None) => vfs.create_stream(by, file, name, marked.map(mark)).await,
        Ok(Some(_)) => return Ok(Made::NameChanged),
        Err(error) => Err(error),
    };
    match made {
        Ok(key) => {
            sync_name(ctx, file).await?;
            let (file, place) = (NewFile::closed(key), places::child(file, name));
            Ok(Made::File { file, action: CreateAction::Created, place })
        }
        Err(error) => name_taken(error),
    }
}

fn name_taken(error: VfsError) -> Result<Made, VfsError> {
    match error {
        // The directory, or the file that was to get a stream, may have been moved since the lookup.
        VfsError::AlreadyExists | VfsError::Replaced { .. } => Ok(Made::NameChanged),
        error => Err(error),
    }
}

async fn discard(ctx: &RequestContext, intent: IntentId) {
    let dropped = ctx.tree.volume.discard_staged(ctx.node.issuer(), mark(intent)).await;
    if let Err(error) = dropped {
        warn!(?intent, %error, "cannot remove a staged file");
    }
}

/// Makes a new name stable. A continuously available share only acknowledges what is stable, and
/// that includes names.
async fn sync_name(ctx: &RequestContext, dir: &DirRef) -> Result<(), VfsError> {
    if ctx.tree.settings.continuously_available {
        ctx.tree.volume.sync_dir(ctx.node.issuer(), dir).await?;
    }
    Ok(())
}

async fn overwrite(ctx: &RequestContext, plan: &OpenPlan, found: &Found) -> Result<Made, VfsError> {
    let place = places::of_file(&found.place, found.stat.key)?;
    let opened = ctx.tree.volume.open(ctx.node.issuer(), &place, OpenAccess::READ_WRITE).await;
    let handle = match opened {
        Ok(handle) => handle,
        Err(error) if error.is_gone() => return Ok(Made::NameChanged),
        Err(error) => return Err(error),
    };
    let supersede = plan.terms.disposition == CreateDisposition::SUPERSEDE;
    // [MS-FSA] 2.1.5.1.2: the old attributes of the file are not kept.
    let given = plan.terms.file_attributes.without(FileAttributes::NOT_CONTENT_INDEXED);
    let what = Overwrite {
        attributes: given | FileAttributes::ARCHIVE,
        supersede,
        allocation: plan.new_file.allocation,
        attributes_extended: Vec::new(),
        streams_in_use: ctx.node.cluster.state().open_streams(found.stat.key).into_iter().collect(),
        stable: ctx.tree.settings.continuously_available,
    };
    handle.overwrite(&what).await?;
    let action = if supersede { CreateAction::Superseded } else { CreateAction::Overwritten };
    let file = NewFile::closed(found.stat.key);
    Ok(Made::File { file, action, place: found.place.clone() })
}
