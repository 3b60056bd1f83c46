//! A CREATE of a named stream ([MS-FSA] 2.1.5.1.2). Its file is looked up like any other, and
//! created if it does not exist.

use holdfast_cluster::command::{Durability, OpenTerms};
use holdfast_node::request::{Failure, RequestContext};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateDisposition, CreateOptions, ShareAccess};
use holdfast_vfs::unix_rights::security_of_share;
use holdfast_vfs::{DirRef, FileStat, KeptSecurity, OpenAccess, Resolved, VfsError};

use super::create_or_overwrite;
use super::open_path::{
    Attempt, check_attributes, check_creation, check_share_addition, existing, resolve,
};
use super::plan::OpenPlan;
use super::rights::{self, Rights};

/// The file that has the stream, or is to have it.
struct Owner {
    /// The file as the parent of its streams.
    file: DirRef,
    stat: FileStat,
    security: KeptSecurity,
}

/// Makes one attempt to open the stream `name` of the file at `path`.
pub(super) async fn attempt(
    ctx: &RequestContext,
    plan: &OpenPlan,
    path: &[String],
    name: &str,
) -> Result<Attempt, Failure> {
    let owner = match path.is_empty() {
        true => root(ctx).await?,
        false => {
            let resolved = resolve(ctx, plan, path).await?;
            let Some(leaf) = &resolved.leaf else { return make_file(ctx, plan, &resolved).await };
            let file = resolved.parent.child_dir(&leaf.name, leaf.stat.key);
            Owner { file, stat: leaf.stat, security: resolved.security }
        }
    };
    let permit = ctx.node.gate.enter_to_look().await?;
    let leaf = match ctx.tree.volume.lookup(ctx.node.issuer(), &owner.file, name).await {
        Err(VfsError::Replaced { .. }) => return Ok(Attempt::LookAgain),
        leaf => leaf?,
    };
    drop(permit);
    let parent = owner.file;
    let name = name.to_owned();
    let security = owner.security;
    let resolved = Resolved { parent, name, leaf, reparse_point: None, security };
    match &resolved.leaf {
        Some(leaf) => existing(ctx, plan, &resolved, leaf, None).await,
        None => missing(ctx, plan, &resolved, &owner.stat).await,
    }
}

/// The share's own directory can have streams, too. Its own descriptor alone decides who may use
/// them.
async fn root(ctx: &RequestContext) -> Result<Owner, Failure> {
    let root = &ctx.tree.root;
    let by = ctx.node.issuer();
    let _permit = ctx.node.gate.enter_to_look().await?;
    let handle = ctx.tree.volume.open(by, &root.place(), OpenAccess::METADATA).await?;
    let kept = security_of_share(handle.security().await?);
    let security = KeptSecurity { way: Vec::new(), parent: kept.clone(), leaf: kept };
    Ok(Owner { file: root.clone(), stat: handle.stat().await?, security })
}

/// Creates the stream, which needs the right to write to its file.
async fn missing(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
    file: &FileStat,
) -> Result<Attempt, Failure> {
    if !plan.terms.disposition.creates() {
        return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
    }
    check_share_addition(&ctx.tree)?;
    check_attributes(file, plan)?;
    let rights = Rights::below(&resolved.security, ctx.session.token())?;
    rights.with(plan.privileges).check_write()?;
    let access = rights::grant(rights, file, plan, ctx.tree.maximal_access)?;
    create_or_overwrite::run(ctx, &plan.granted(access), resolved, None).await
}

/// Creates the file as a CREATE of its own would, but does not open it. The stream is then looked
/// up again. No client could ask for such an open again, so it is neither durable nor leased.
async fn make_file(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
) -> Result<Attempt, Failure> {
    check_creation(ctx, plan, resolved)?;
    let terms = OpenTerms {
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
        disposition: CreateDisposition::CREATE,
        create_options: plan.terms.create_options.without(CreateOptions::DELETE_ON_CLOSE),
        durability: Durability::None,
        create_guid: None,
        replay: false,
        lease: None,
        oplock: 0,
        ..plan.terms.clone()
    };
    let plan = OpenPlan { terms, ..plan.clone() };
    create_or_overwrite::make_unopened(ctx, &plan, resolved).await?;
    Ok(Attempt::LookAgain)
}
