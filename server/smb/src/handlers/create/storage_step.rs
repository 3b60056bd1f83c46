//! The storage step of a CREATE: creates the file or stream, or overwrites the file, while the
//! intent reserves its name.

use super::open_existing::ExistingFile;
use super::plan::OpenPlan;
use super::rights;
use crate::handlers::{extended_attributes, name_policy};
use bytes::Bytes;
use holdfast_cluster::command::{FileLocation, IntentId};
use holdfast_cluster::gap::{self, Gap};
use holdfast_node::access;
use holdfast_node::locations;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::owner_of_new_files;
use holdfast_proto::NtStatus;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{CreateAction, CreateDisposition, FileAttributes};
use holdfast_vfs::unix_rights::rights_of_everyone;
use holdfast_vfs::{
    CreateParams, CreatedFile, FileKind, IntentMarker, OpenAccess, OverwriteParams, ResolvedPath,
    StagedObject, Vfs, VfsError,
};
use tracing::warn;

/// The storage step of a CREATE.
pub(super) enum CreateStep<'a> {
    /// Create the file or directory.
    CreateFile(Box<CreateParams>),
    /// Give a staged file its name.
    Publish(&'a StagedObject),
    /// Create a stream of an existing file.
    CreateStream,
    /// Empty the existing file.
    Overwrite(&'a ExistingFile),
}

/// Result of the storage step.
pub(super) enum CreateStepResult {
    Done {
        file: CreatedFile,
        action: CreateAction,
        location: FileLocation,
    },
    /// The name is taken, or denotes another file than the one that the cluster has decided on.
    NameChanged,
}

/// Runs the storage step of an intent. The inner error is a refusal by the storage. After the outer
/// error it is unknown whether the step has happened, and the intent stays until it is resolved.
pub(super) async fn run_storage_step(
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
    let vfs = ctx.tree.volume.with(&permit);
    let staged = staging_intent(ctx, plan, intent);
    let result = match step {
        CreateStep::Overwrite(existing) => overwrite(ctx, vfs, plan, existing).await,
        CreateStep::CreateFile(params) => create_file(ctx, vfs, resolved, &params, staged).await,
        CreateStep::Publish(object) => publish(ctx, vfs, resolved, object).await,
        CreateStep::CreateStream => create_stream(ctx, vfs, resolved, staged).await,
    };
    drop(permit);
    gap::pass(Gap::StorageToDecision).await;
    match result {
        Err(error @ (VfsError::Unavailable | VfsError::Fenced)) => Err(error.into()),
        result => Ok(result),
    }
}

pub(super) fn intent_marker(intent: IntentId) -> IntentMarker {
    IntentMarker(u128::from(intent.0))
}

/// The intent under which the new file is staged and gets an intent marker, so that another node
/// can finish a replayed CREATE. None if the CREATE is not replayable, or if the intent was decided
/// under a delegation: the log does not have it then.
pub(super) fn staging_intent(
    ctx: &RequestContext,
    plan: &OpenPlan,
    intent: IntentId,
) -> Option<IntentId> {
    let is_in_log = || !ctx.node.cluster.state().is_delegated_intent(intent);
    (plan.is_replayable() && is_in_log()).then_some(intent)
}

/// Properties of the new file. Contexts for new files are only parsed here: for an existing file
/// they have no meaning, even if they are invalid (3.3.5.9.1, 3.3.5.9.2).
pub(super) fn new_file_params(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<CreateParams, NtStatus> {
    let kind = if plan.wants_directory() { FileKind::Directory } else { FileKind::File };
    let list = plan.new_file.extended_attributes.as_ref();
    let mut attributes = plan.terms.file_attributes;
    if name_policy::is_hidden(&ctx.tree, &resolved.name) {
        attributes = name_policy::without_derived_hidden(attributes, FileAttributes::NONE);
    }
    if kind == FileKind::File {
        attributes |= FileAttributes::ARCHIVE;
    }
    Ok(CreateParams {
        allocation: if kind == FileKind::File { plan.new_file.allocation } else { 0 },
        security: Some(new_security_descriptor(ctx, plan, resolved)?),
        mode: match kind {
            FileKind::Directory => ctx.tree.settings.directory_mode,
            _ => ctx.tree.settings.file_mode,
        },
        owner: owner_of_new_files(&ctx.tree.settings, ctx.session.token()),
        extended_attributes: list.map(extended_attributes::parse).transpose()?.unwrap_or_default(),
        stable: ctx.tree.settings.continuously_available,
        in_own_directory: is_in_own_directory(ctx, resolved),
        ..CreateParams::new(kind, attributes)
    })
}

/// True if the directory of the path is delegated to this node alone.
fn is_in_own_directory(ctx: &RequestContext, resolved: &ResolvedPath) -> bool {
    let cluster = &ctx.node.cluster;
    let location = locations::child(&resolved.parent, &resolved.name);
    cluster.state().delegation_holder_at(&location) == Some(cluster.incarnation())
}

/// Security descriptor of the new file: the client's, completed by what is inherited.
fn new_security_descriptor(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<Bytes, NtStatus> {
    let mut parent = rights::parse_descriptor(resolved.security.parent.as_ref())?;
    let settings = &ctx.tree.settings;
    let is_directory = plan.wants_directory();
    let mode = if is_directory { settings.directory_mode } else { settings.file_mode };
    if let Some(mode) = mode.filter(|_| settings.policy.acl_xattr_rules) {
        access::add_fallback_inheritance(
            &mut parent,
            is_directory,
            rights_of_everyone(mode, is_directory),
        );
    }
    let requested =
        plan.new_file.security.as_ref().map(|requested| SecurityDescriptor::decode(requested));
    let requested = requested.transpose().map_err(|_| NtStatus::INVALID_SECURITY_DESCR)?;
    access::descriptor_for_new_file(&parent, requested, ctx.session.token(), is_directory)
        .map(|descriptor| descriptor.to_bytes())
        .map_err(|access::InvalidOwnerError| NtStatus::INVALID_OWNER)
}

/// Creates the file. `staged` is the result of [`staging_intent`].
async fn create_file(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    resolved: &ResolvedPath,
    params: &CreateParams,
    staged: Option<IntentId>,
) -> Result<CreateStepResult, VfsError> {
    let issuer = ctx.node.issuer();
    // The name is reserved: no other request of the cluster can take it now, in upper or lower
    // case.
    let file = if let Some(intent) = staged {
        match vfs.lookup(issuer, &resolved.parent, &resolved.name).await {
            Ok(None) => {}
            Ok(Some(_)) => return Ok(CreateStepResult::NameChanged),
            Err(error) => return name_changed_or_error(error),
        }
        let staged = vfs.stage(issuer, intent_marker(intent), &resolved.parent, params).await?;
        match vfs.publish_staged(issuer, &staged, &resolved.parent, &resolved.name).await {
            Ok(file) => file,
            Err(error) => {
                discard_staged_file(ctx, vfs, intent_marker(intent)).await;
                if error != VfsError::LeavesVolume {
                    return name_changed_or_error(error);
                }
                // Nothing can be moved onto another mount, or below a quota of CephFS. So the file is
                // created there, and gets its intent marker a moment after its name.
                let params =
                    &CreateParams { marker: Some(intent_marker(intent)), ..params.clone() };
                match vfs.create_exclusive(issuer, &resolved.parent, &resolved.name, params).await {
                    Ok(key) => CreatedFile::closed(key),
                    Err(error) => return name_changed_or_error(error),
                }
            }
        }
    } else {
        match vfs.create_new(issuer, &resolved.parent, &resolved.name, params).await {
            Ok(file) => file,
            Err(error) => return name_changed_or_error(error),
        }
    };
    finish_new_name(ctx, vfs, resolved, Ok(file)).await
}

async fn publish(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    resolved: &ResolvedPath,
    staged: &StagedObject,
) -> Result<CreateStepResult, VfsError> {
    // The name may have been taken in another case before it was reserved.
    let result = vfs.publish_new(ctx.node.issuer(), staged, &resolved.parent, &resolved.name).await;
    finish_new_name(ctx, vfs, resolved, result).await
}

/// Syncs the name that a call to the storage has given to a new file or stream.
async fn finish_new_name(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    resolved: &ResolvedPath,
    result: Result<CreatedFile, VfsError>,
) -> Result<CreateStepResult, VfsError> {
    let file = match result {
        Ok(file) => file,
        Err(error) => return name_changed_or_error(error),
    };
    // A continuously available share only acknowledges what is stable, and that includes names.
    if ctx.tree.settings.continuously_available && !file.is_name_stable {
        vfs.sync_dir(ctx.node.issuer(), &resolved.parent).await?;
    }
    let location = locations::child(&resolved.parent, &resolved.name);
    Ok(CreateStepResult::Done { file, action: CreateAction::Created, location })
}

/// Creates a stream. The stream and its intent marker appear atomically.
async fn create_stream(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    resolved: &ResolvedPath,
    staged: Option<IntentId>,
) -> Result<CreateStepResult, VfsError> {
    let issuer = ctx.node.issuer();
    let file = &resolved.parent;
    let name = &resolved.name;
    let result = match vfs.lookup(issuer, file, name).await {
        Ok(None) => vfs.create_stream(issuer, file, name, staged.map(intent_marker)).await,
        Ok(Some(_)) => return Ok(CreateStepResult::NameChanged),
        Err(error) => Err(error),
    };
    finish_new_name(ctx, vfs, resolved, result.map(CreatedFile::closed)).await
}

fn name_changed_or_error(error: VfsError) -> Result<CreateStepResult, VfsError> {
    match error {
        // The directory, or the file that was to get a stream, may have been moved since the
        // lookup.
        VfsError::AlreadyExists | VfsError::Replaced { .. } => Ok(CreateStepResult::NameChanged),
        error => Err(error),
    }
}

pub(super) async fn discard_staged_file(ctx: &RequestContext, vfs: &dyn Vfs, marker: IntentMarker) {
    if let Err(error) = vfs.discard_staged(ctx.node.issuer(), marker).await {
        warn!(?marker, %error, "cannot remove a staged file");
    }
}

async fn overwrite(
    ctx: &RequestContext,
    vfs: &dyn Vfs,
    plan: &OpenPlan,
    existing: &ExistingFile,
) -> Result<CreateStepResult, VfsError> {
    let file_ref = locations::file_ref(&existing.location, existing.stat.key)?;
    let opened = vfs.open(ctx.node.issuer(), &file_ref, OpenAccess::READ_WRITE).await;
    let handle = match opened {
        Ok(handle) => handle,
        Err(error) if error.is_gone() => return Ok(CreateStepResult::NameChanged),
        Err(error) => return Err(error),
    };
    let supersede = plan.terms.disposition == CreateDisposition::SUPERSEDE;
    // [MS-FSA] 2.1.5.1.2: the old attributes of the file are not kept.
    let mut requested_attributes =
        plan.terms.file_attributes.without(FileAttributes::NOT_CONTENT_INDEXED);
    if name_policy::is_hidden(&ctx.tree, existing.location.name()) {
        requested_attributes =
            name_policy::without_derived_hidden(requested_attributes, existing.stat.attributes);
    }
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
    // Programs on the host would take the close of this descriptor for the end of an upload.
    let file = CreatedFile { opened: Some(handle), ..CreatedFile::closed(existing.stat.key) };
    Ok(CreateStepResult::Done { file, action, location: existing.location.clone() })
}
