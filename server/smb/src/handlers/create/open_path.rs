//! From a path to an open: looks the name up, then opens the file or creates it.
//!
//! The name may change between the lookup and the cluster's decision. Then it is looked up again.

use std::sync::Arc;

use holdfast_cluster::command::{OpenTerms, Place};
use holdfast_cluster::outcome::Refusal;
use holdfast_cluster::state::{Open, State};
use holdfast_node::request::{Failure, HandlerResult, OpenUse, RequestContext};
use holdfast_node::session::Tree;
use holdfast_node::{duties, places};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileKey, ShareAccess,
};
use holdfast_vfs::unix_rights::security_of_share;
use holdfast_vfs::{Entry, FileKind, FileStat, OpenAccess, Resolved, VfsError};

use super::links::{self, AtTheEnd};
use super::open_existing::{self, Found, ObservedEntry};
use super::plan::OpenPlan;
use super::rights::{self, Rights};
use super::{create_or_overwrite, stream, symlink};

/// How often a name that keeps changing is looked up.
const LOOKS_MAX: usize = 16;

/// Result of one attempt.
pub(super) enum Attempt {
    Answered(HandlerResult),
    /// The name denotes another file by now.
    LookAgain,
}

/// Serves a CREATE that makes a new open.
pub async fn run(ctx: &RequestContext, plan: &OpenPlan) -> HandlerResult {
    for _ in 0..LOOKS_MAX {
        match attempt(ctx, plan).await? {
            Attempt::Answered(answer) => return answer,
            Attempt::LookAgain => {}
        }
    }
    Err(NtStatus::FILE_NOT_AVAILABLE.into())
}

/// Makes one attempt. If a link has stopped it and the server follows links on this share, the path
/// is tried again without links.
async fn attempt(ctx: &RequestContext, plan: &OpenPlan) -> Result<Attempt, Failure> {
    const STOPS: [NtStatus; 3] =
        [NtStatus::STOPPED_ON_SYMLINK, NtStatus::ACCESS_DENIED, NtStatus::NOT_A_DIRECTORY];
    let attempted = attempt_as_told(ctx, plan).await;
    let is_stopped = |failure: &Failure| matches!(failure, Failure::Status { status, .. } if STOPS.contains(status));
    if !ctx.tree.settings.follow_links || !attempted.as_ref().is_err_and(is_stopped) {
        return attempted;
    }
    match followed(ctx, plan).await? {
        Some(plan) => Box::pin(attempt_as_told(ctx, &plan)).await,
        None => attempted,
    }
}

async fn attempt_as_told(ctx: &RequestContext, plan: &OpenPlan) -> Result<Attempt, Failure> {
    if plan.components.is_empty() {
        return Box::pin(open_root(ctx, plan)).await;
    }
    if let Some((name, path)) = plan.stream() {
        return Box::pin(stream::attempt(ctx, plan, path, name)).await;
    }
    let state = needs_only_entry(ctx, plan).then(|| Arc::downgrade(&ctx.node.cluster.state()));
    let mut resolved = resolve(ctx, plan, &plan.components).await?;
    if let Some(leaf) = &resolved.leaf {
        let observed = state.map(|state| ObservedEntry { entry: leaf.clone(), state });
        return existing(ctx, plan, &resolved, leaf, observed).await;
    }
    if let Some(name) = ctx.node.tunnel.long_name(resolved.parent.key, &resolved.name) {
        resolved.name = name;
    }
    Box::pin(missing(ctx, plan, &resolved)).await
}

/// Handles the cluster's refusal of a CREATE for which `place` denoted `target`. A refusal that depends on the file
/// counts only if the name still denotes it: other clients may have created, moved or deleted it since the lookup.
pub(super) async fn refuse_unless_stale(
    ctx: &RequestContext,
    refusal: Refusal,
    place: &Place,
    target: Option<FileKey>,
) -> Result<Attempt, Failure> {
    let is_stale = match refusal {
        Refusal::PlaceChanged => true,
        Refusal::SharingViolation
        | Refusal::FileNotAvailable
        | Refusal::DeletePending
        | Refusal::InvalidParameter => {
            target != Some(ctx.tree.root.key) && !still_denotes(ctx, place, target).await?
        }
        _ => false,
    };
    if is_stale { Ok(Attempt::LookAgain) } else { Err(refusal.into()) }
}

async fn still_denotes(
    ctx: &RequestContext,
    place: &Place,
    target: Option<FileKey>,
) -> Result<bool, Failure> {
    let dir = places::parent_dir(place)?;
    let _permit = ctx.node.gate.enter_to_look().await?;
    match ctx.tree.volume.lookup(ctx.node.issuer(), &dir, place.name()).await {
        Err(error) if error.is_gone() => Ok(false),
        entry => Ok(entry?.map(|entry| entry.stat.key) == target),
    }
}

/// True if the file's directory entry answers this CREATE and the rest of its compound.
fn needs_only_entry(ctx: &RequestContext, plan: &OpenPlan) -> bool {
    ctx.info.open_use == OpenUse::EntryQueried
        && !plan.terms.disposition.creates()
        && plan.answers.max_access.is_none()
}

/// Returns the plan with a path that has no links; `None` if there were none. Deleting or renaming
/// a link concerns the link itself. A link also occupies its name, if a file is to be created
/// there.
async fn followed(ctx: &RequestContext, plan: &OpenPlan) -> Result<Option<OpenPlan>, Failure> {
    let (path, stream) = match plan.stream() {
        Some((name, path)) => (path, Some(name)),
        None => (&plan.components[..], None),
    };
    let mut options = plan.terms.create_options;
    let itself = options.contains(CreateOptions::OPEN_REPARSE_POINT)
        || plan.concerns_the_name()
        || plan.terms.disposition == CreateDisposition::CREATE;
    let at_the_end = if itself && stream.is_none() { AtTheEnd::Stay } else { AtTheEnd::Follow };
    let tree = &ctx.tree;
    let by = ctx.node.issuer();
    let permit = ctx.node.gate.enter_to_look().await?;
    let mut followed = links::follow(tree, by, path, at_the_end).await?;
    if followed.is_link {
        options |= CreateOptions::OPEN_REPARSE_POINT;
        if options.contains(CreateOptions::DIRECTORY_FILE) && links::is_to_dir(tree, by, path).await
        {
            options = options.without(CreateOptions::DIRECTORY_FILE);
        }
    }
    drop(permit);
    if followed.path == path && options == plan.terms.create_options {
        return Ok(None);
    }
    followed.path.extend(stream.map(str::to_owned));
    let terms = OpenTerms { create_options: options, ..plan.terms.clone() };
    // If the client has to follow a remaining link, that is at the end of the path, which is as the
    // client sent it.
    let name = followed.path.join("\\");
    Ok(Some(OpenPlan { name, components: followed.path, terms, ..plan.clone() }))
}

/// Resolves a path. It fails at a reparse point on the way, and also at one at its end, unless the
/// reparse point itself is requested. A link whose target clients must not know can only be opened
/// itself.
pub(super) async fn resolve(
    ctx: &RequestContext,
    plan: &OpenPlan,
    path: &[String],
) -> Result<Resolved, Failure> {
    let components: Vec<&str> = path.iter().map(String::as_str).collect();
    let volume = &ctx.tree.volume;
    let by = ctx.node.issuer();
    let root = &ctx.tree.root;
    let permit = ctx.node.gate.enter_to_look().await?;
    let resolved = match plan.terms.disposition.creates() {
        true => volume.resolve_new(by, root, &components).await,
        false if needs_only_entry(ctx, plan) => {
            volume.resolve_with_ea_size(by, root, &components).await
        }
        false => volume.resolve(by, root, &components).await,
    };
    drop(permit);
    let resolved = match resolved {
        Err(VfsError::ReparsePointInPath { component, point }) => {
            return Err(symlink::stopped(&plan.name, component, point.as_ref()));
        }
        resolved => resolved?,
    };
    let itself = plan.terms.create_options.contains(CreateOptions::OPEN_REPARSE_POINT)
        || resolved.reparse_point.is_none() && plan.concerns_the_name();
    match &resolved.leaf {
        Some(leaf) if leaf.stat.reparse_tag != ReparseTag::NONE && !itself => {
            let point = resolved.reparse_point.as_ref();
            Err(symlink::stopped(&plan.name, path.len() - 1, point))
        }
        _ => Ok(resolved),
    }
}

/// Opens the share's own directory, which can neither be created nor deleted.
async fn open_root(ctx: &RequestContext, plan: &OpenPlan) -> Result<Attempt, Failure> {
    check_kind(FileKind::Directory, &plan.terms)?;
    if plan.terms.disposition == CreateDisposition::CREATE {
        return Err(NtStatus::OBJECT_NAME_COLLISION.into());
    }
    if plan.terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE) {
        return Err(NtStatus::CANNOT_DELETE.into());
    }
    let permit = ctx.node.gate.enter_to_look().await?;
    let handle = ctx
        .tree
        .volume
        .open(ctx.node.issuer(), &ctx.tree.root.place(), OpenAccess::METADATA)
        .await?;
    let stat = handle.stat().await?;
    let kept = security_of_share(handle.security().await?);
    drop(permit);
    let rights = Rights::of_root(kept.as_ref(), ctx.session.token())?;
    let access = rights::grant(rights, &stat, plan, ctx.tree.maximal_access)?;
    let found = Found { stat, place: places::of_root(&ctx.tree.root), observed: None };
    Box::pin(open_existing::run(ctx, &plan.granted(access), &found)).await
}

pub(super) async fn existing(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
    leaf: &Entry,
    observed: Option<ObservedEntry>,
) -> Result<Attempt, Failure> {
    let terms = &plan.terms;
    check_kind(leaf.stat.kind, terms)?;
    if leaf.stat.kind == FileKind::File {
        plan.check_name_of_file()?;
    }
    let place = places::child(&resolved.parent, &leaf.name);
    let found = Found { stat: leaf.stat, place, observed };
    if terms.disposition == CreateDisposition::CREATE {
        // Only the cluster knows whether an earlier sending of this request has made the file.
        if terms.create_guid.is_some() && terms.replay {
            return Box::pin(create_or_overwrite::run(ctx, plan, resolved, Some(&found))).await;
        }
        return Err(NtStatus::OBJECT_NAME_COLLISION.into());
    }
    let granted = check_attributes(&leaf.stat, plan).and_then(|()| {
        let rights = Rights::below(&resolved.security, ctx.session.token())?;
        Ok(rights::grant(rights, &leaf.stat, plan, ctx.tree.maximal_access)?)
    });
    let plan = match granted {
        Ok(access) => plan.granted(access),
        Err(refused) if terms.replay && terms.create_guid.is_some() => {
            return Box::pin(made_before(ctx, plan, resolved, &found, refused)).await;
        }
        Err(refused) => return Err(refused),
    };
    if terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE) && !terms.replay {
        duties::check_removable(&ctx.node, &found.place, found.stat.key).await?;
    }
    if !terms.disposition.overwrites() {
        return Box::pin(open_existing::run(ctx, &plan, &found)).await;
    }
    let attempt = Box::pin(create_or_overwrite::run(ctx, &plan, resolved, Some(&found))).await;
    let violation = Failure::from(NtStatus::SHARING_VIOLATION);
    if attempt.as_ref().is_err_and(|failure| *failure == violation)
        && is_opened_instead(&ctx.node.cluster.state(), &plan.terms, leaf.stat.key)
    {
        let terms = OpenTerms { disposition: CreateDisposition::OPEN, ..plan.terms.clone() };
        let plan = OpenPlan { terms, ..plan.into_owned() };
        return Box::pin(open_existing::run(ctx, &plan, &found)).await;
    }
    attempt
}

/// 3.3.5.9 <315>: if an open on a continuously available share excludes writers, a client that does
/// not want to write still gets the file. It is then not overwritten.
fn is_opened_instead(state: &State, terms: &OpenTerms, file: FileKey) -> bool {
    const WRITES: AccessMask = AccessMask(
        AccessMask::WRITE_DATA.0 | AccessMask::APPEND_DATA.0 | AccessMask::GENERIC_WRITE.0,
    );
    let keeps_out = |open: &Open| {
        !open.share_access.contains(ShareAccess::WRITE)
            && state.share(open.share).is_some_and(|share| share.settings.continuously_available)
    };
    !terms.desired_access_raw.intersects(WRITES)
        && state.file(file).is_some_and(|file| file.opens().any(keeps_out))
}

/// Answers a repeated CREATE whose first sending has made an open, or is about to. The attributes
/// and the descriptor of the new file must not count against it.
///
/// Only the log knows whether there is such an open, and it must not make another one. So the
/// command requests FILE_CREATE, which never opens an existing file.
async fn made_before(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
    found: &Found,
    refused: Failure,
) -> Result<Attempt, Failure> {
    let terms = OpenTerms { disposition: CreateDisposition::CREATE, ..plan.terms.clone() };
    let plan = OpenPlan { terms, ..plan.clone() };
    let collision = Failure::from(NtStatus::OBJECT_NAME_COLLISION);
    match create_or_overwrite::run(ctx, &plan, resolved, Some(found)).await {
        Err(failure) if failure == collision => Err(refused),
        answered => answered,
    }
}

async fn missing(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
) -> Result<Attempt, Failure> {
    let root = ctx.tree.root.key;
    if !plan.terms.disposition.creates()
        && ctx.session.new_names.wait_known(root, &plan.components).await
    {
        return Ok(Attempt::LookAgain);
    }
    check_creation(ctx, plan, resolved)?;
    create_or_overwrite::run(ctx, plan, resolved, None).await
}

/// Refuses to add files, streams or names on a share that lets the user only read.
pub(in crate::handlers) fn check_share_addition(tree: &Tree) -> Result<(), NtStatus> {
    match tree.maximal_access.contains(AccessMask::WRITE_DATA) {
        true => Ok(()),
        false => Err(NtStatus::ACCESS_DENIED),
    }
}

/// Refuses to create a file that must not exist, or that this user may not create.
pub(super) fn check_creation(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &Resolved,
) -> Result<(), Failure> {
    if !plan.terms.disposition.creates() {
        return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
    }
    plan.check_name_of_file()?;
    check_share_addition(&ctx.tree)?;
    let attributes = plan.terms.file_attributes;
    if attributes.contains(FileAttributes::READONLY)
        && plan.terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
    {
        return Err(NtStatus::CANNOT_DELETE.into());
    }
    let directory = plan.terms.create_options.contains(CreateOptions::DIRECTORY_FILE);
    let rights = Rights::below(&resolved.security, ctx.session.token())?;
    rights.with(plan.privileges).check_addition(directory)?;
    Ok(())
}

/// [MS-FSA] 2.1.5.1, phase 7, and 2.1.5.1.2: the file must be of the requested kind, and a
/// directory cannot be overwritten. Whether a new name is taken is checked elsewhere.
fn check_kind(kind: FileKind, terms: &OpenTerms) -> Result<(), NtStatus> {
    let options = terms.create_options;
    let disposition = terms.disposition;
    match kind {
        FileKind::Directory if options.contains(CreateOptions::NON_DIRECTORY_FILE) => {
            Err(NtStatus::FILE_IS_A_DIRECTORY)
        }
        FileKind::Directory if disposition.overwrites() => Err(NtStatus::OBJECT_NAME_COLLISION),
        // There is no content to overwrite.
        FileKind::Symlink | FileKind::Special if disposition.overwrites() => {
            Err(NtStatus::ACCESS_DENIED)
        }
        FileKind::File | FileKind::Symlink | FileKind::Special
            if options.contains(CreateOptions::DIRECTORY_FILE)
                && disposition != CreateDisposition::CREATE =>
        {
            Err(NtStatus::NOT_A_DIRECTORY)
        }
        _ => Ok(()),
    }
}

/// [MS-FSA] 2.1.5.1.2.1: what READONLY, HIDDEN and SYSTEM forbid. Overwriting a stream does not
/// change the attributes.
pub(super) fn check_attributes(stat: &FileStat, plan: &OpenPlan) -> Result<(), Failure> {
    const CHANGES: AccessMask = AccessMask(0x0000_0006);
    let terms = &plan.terms;
    if stat.is_read_only_file() {
        if plan.desired.intersects(CHANGES) || terms.disposition.overwrites() {
            return Err(NtStatus::ACCESS_DENIED.into());
        }
        if terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE) {
            return Err(NtStatus::CANNOT_DELETE.into());
        }
    }
    if terms.disposition.overwrites() && plan.stream().is_none() {
        for must_stay in [FileAttributes::HIDDEN, FileAttributes::SYSTEM] {
            if stat.attributes.contains(must_stay) && !terms.file_attributes.contains(must_stay) {
                return Err(NtStatus::ACCESS_DENIED.into());
            }
        }
    }
    Ok(())
}
