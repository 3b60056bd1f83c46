//! A CREATE of a named stream ([MS-FSA] 2.1.5.1.2). Its file is looked up like any other, and
//! created if it does not exist.

use holdfast_cluster::command::{OpenDurability, OpenTerms};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::security_descriptor;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateDisposition, CreateOptions, ShareAccess};
use holdfast_vfs::unix_rights::share_root_descriptor;
use holdfast_vfs::{DirRef, FileKind, FileStat, OpenAccess, PathSecurity, ResolvedPath, VfsError};

use super::create_or_overwrite;
use super::open_path::{
    CreateAttempt, check_attributes, check_creation, check_share_writable, open_or_overwrite,
    refuse_unless_name_exists, resolve,
};
use super::plan::OpenPlan;
use super::rights::{self, EffectiveRights};
use crate::handlers::name_policy;

/// The file that has the stream, or is to have it.
struct BaseFile {
    /// The file as the parent of its streams.
    file: DirRef,
    stat: FileStat,
    security: PathSecurity,
}

/// Makes one attempt to open the stream `name` of the file at `path`.
pub(super) async fn attempt(
    ctx: &RequestContext,
    plan: &OpenPlan,
    path: &[String],
    name: &str,
) -> Result<CreateAttempt, RequestFailure> {
    let base = match path.is_empty() {
        true => root(ctx).await?,
        false => {
            let resolved = resolve(ctx, plan, path).await?;
            let Some(leaf) = &resolved.leaf else {
                return create_base_file(ctx, plan, &resolved).await;
            };
            let file = resolved.parent.child_dir(&leaf.name, leaf.stat.key);
            BaseFile { file, stat: leaf.stat, security: resolved.security }
        }
    };
    let leaf = match ctx.namespace().await?.lookup(ctx.node.issuer(), &base.file, name).await {
        Err(VfsError::Replaced { .. }) => return Ok(CreateAttempt::RetryLookup),
        leaf => leaf?,
    };
    let has_hard_links = base.stat.links > 1 || base.stat.kind == FileKind::Directory;
    let plan =
        &OpenPlan { terms: OpenTerms { has_hard_links, ..plan.terms.clone() }, ..plan.clone() };
    let parent = base.file;
    let name = name.to_owned();
    let security = base.security;
    let resolved = ResolvedPath { parent, name, leaf, reparse_point: None, security };
    match &resolved.leaf {
        Some(leaf) => open_or_overwrite(ctx, plan, &resolved, leaf, None).await,
        None => create_missing_stream(ctx, plan, &resolved, &base.stat).await,
    }
}

/// The share's own directory can have streams, too. Its own descriptor alone decides who may use
/// them.
async fn root(ctx: &RequestContext) -> Result<BaseFile, RequestFailure> {
    let root = &ctx.tree.root;
    let issuer = ctx.node.issuer();
    let namespace = ctx.namespace().await?;
    let handle = namespace.open(issuer, &root.file_ref(), OpenAccess::METADATA).await?;
    let stored_descriptor =
        share_root_descriptor(security_descriptor(&ctx.tree.settings, &*handle).await?);
    let security = PathSecurity {
        traversed: Vec::new(),
        parent: stored_descriptor.clone(),
        leaf: stored_descriptor,
    };
    Ok(BaseFile { file: root.clone(), stat: handle.stat().await?, security })
}

/// Creates the stream, which needs the right to write to its file.
async fn create_missing_stream(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    file: &FileStat,
) -> Result<CreateAttempt, RequestFailure> {
    if !plan.terms.disposition.creates() {
        return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
    }
    check_share_writable(&ctx.tree)?;
    // [MS-FSA] 2.1.5.1.1: the attributes and the descriptor of a new file do not count against its own CREATE.
    if plan.created_base_file == Some(file.key) {
        return create_or_overwrite::run(ctx, plan, resolved, None).await;
    }
    check_attributes(file, plan)?;
    if name_policy::is_recycled_hard_link(resolved, file) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let rights = EffectiveRights::below_root(&resolved.security, ctx.session.token())?;
    rights.with_privileges(plan.privileges).check_write()?;
    let access = rights::grant_access(rights, file, plan, ctx.tree.maximal_access)?;
    create_or_overwrite::run(ctx, &plan.with_access(access), resolved, None).await
}

/// Creates the file as a CREATE of its own would, but does not open it. The stream is then looked
/// up again. No client could reclaim such an open, so it is neither durable nor leased.
async fn create_base_file(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<CreateAttempt, RequestFailure> {
    if let Err(refusal) = check_creation(ctx, plan, resolved) {
        return refuse_unless_name_exists(ctx, plan, resolved, refusal).await;
    }
    let terms = OpenTerms {
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
        disposition: CreateDisposition::CREATE,
        create_options: plan.terms.create_options.without(CreateOptions::DELETE_ON_CLOSE),
        durability: OpenDurability::None,
        create_guid: None,
        replay: false,
        lease: None,
        oplock: 0,
        ..plan.terms.clone()
    };
    let plan = OpenPlan { terms, ..plan.clone() };
    let created = create_or_overwrite::create_without_open(ctx, &plan, resolved).await?;
    Ok(created.map_or(CreateAttempt::RetryLookup, CreateAttempt::BaseFileCreated))
}
