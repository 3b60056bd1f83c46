//! From a path to an open: looks the name up, then opens the file or creates it.
//!
//! The name may change between the lookup and the cluster's decision. Then it is looked up again.

use std::sync::Arc;

use holdfast_cluster::command::{FileLocation, OpenTerms};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_node::caching::barrier;
use holdfast_node::request::{CompoundOpenUse, HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::DiskTree;
use holdfast_node::session::security_descriptor;
use holdfast_node::{duties, locations, restores};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileKey, ShareAccess,
};
use holdfast_vfs::unix_rights::share_root_descriptor;
use holdfast_vfs::{DirEntry, FileKind, FileStat, OpenAccess, ResolvedPath, VfsError};

use super::links::{self, FinalLink};
use super::open_existing::{self, ExistingFile, ObservedEntry};
use super::plan::OpenPlan;
use super::rights::{self, EffectiveRights};
use super::{create_or_overwrite, replay, staged_create, stream, symlink};
use crate::handlers::lookup_attempts::{LookupAttempts, RetryCause};
use crate::handlers::{lingering_sessions, name_policy};

/// The refusals that can follow from a lookup alone, without the log.
const LOOKUP_STATUSES: [NtStatus; 7] = [
    NtStatus::OBJECT_NAME_NOT_FOUND,
    NtStatus::OBJECT_PATH_NOT_FOUND,
    NtStatus::OBJECT_NAME_COLLISION,
    NtStatus::ACCESS_DENIED,
    NtStatus::NOT_A_DIRECTORY,
    NtStatus::FILE_IS_A_DIRECTORY,
    NtStatus::STOPPED_ON_SYMLINK,
];

/// Result of one attempt.
pub(super) enum CreateAttempt {
    Finished(HandlerResult),
    /// The name denotes another file by now.
    RetryLookup,
    /// The cluster knows of a change on the path since its lookup.
    OutdatedLookup,
    /// The file of a named stream was missing, and has been created. The stream is looked up again.
    BaseFileCreated(FileKey),
}

/// Serves a CREATE that makes a new open.
pub async fn run(ctx: &RequestContext, plan: &mut OpenPlan) -> HandlerResult {
    if lingering_sessions::holds_requests(&ctx.session, ctx.tree.settings.volume) {
        Box::pin(lingering_sessions::hold_request(ctx)).await?;
    }
    let mut attempts = LookupAttempts::new(ctx);
    loop {
        let path = plan.stream().map_or(&plan.components[..], |(_, path)| path);
        plan.terms.looked_up_at = attempts.begin(path).await?;
        let result = attempt(ctx, plan).await;
        attempts.release();
        if let (Err(RequestFailure::Status { status, .. }), Some(version)) =
            (&result, plan.terms.looked_up_at)
            && LOOKUP_STATUSES.contains(status)
            && Box::pin(restores::may_have_overlapped(ctx, version)).await?
        {
            attempts.record_failure(RetryCause::OutdatedLookup)?;
            continue;
        }
        if let Err(RequestFailure::Status { status: NtStatus::FILE_NOT_AVAILABLE, .. }) = result
            && let Some(tree) = Box::pin(restores::follow_replaced_root(ctx)).await?
        {
            return Box::pin(run(&RequestContext { tree, ..ctx.clone() }, plan)).await;
        }
        let result = match result {
            Err(failure) if plan.terms.replay => {
                Box::pin(replay::attach_to_moved_open(ctx, plan, failure)).await
            }
            result => result,
        };
        match result? {
            CreateAttempt::Finished(result) => return result,
            CreateAttempt::RetryLookup => attempts.record_failure(RetryCause::Other)?,
            CreateAttempt::OutdatedLookup => attempts.record_failure(RetryCause::OutdatedLookup)?,
            CreateAttempt::BaseFileCreated(file) => {
                plan.created_base_file = Some(file);
                attempts.record_failure(RetryCause::Other)?;
            }
        }
    }
}

/// Makes one attempt. If a link has stopped it and the server follows links on this share, the path
/// is tried again without links.
async fn attempt(ctx: &RequestContext, plan: &OpenPlan) -> Result<CreateAttempt, RequestFailure> {
    const LINK_STATUSES: [NtStatus; 3] =
        [NtStatus::STOPPED_ON_SYMLINK, NtStatus::ACCESS_DENIED, NtStatus::NOT_A_DIRECTORY];
    let result = attempt_without_following_links(ctx, plan).await;
    let may_be_caused_by_link = |failure: &RequestFailure| match failure {
        RequestFailure::Status { status, .. } => LINK_STATUSES.contains(status),
        _ => false,
    };
    if !ctx.tree.settings.follow_links || !result.as_ref().is_err_and(may_be_caused_by_link) {
        return result;
    }
    match plan_without_links(ctx, plan).await? {
        Some(plan) => Box::pin(attempt_without_following_links(ctx, &plan)).await,
        None => result,
    }
}

async fn attempt_without_following_links(
    ctx: &RequestContext,
    plan: &OpenPlan,
) -> Result<CreateAttempt, RequestFailure> {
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
        return open_or_overwrite(ctx, plan, &resolved, leaf, observed).await;
    }
    if let Some(name) = ctx.node.tunnel_cache.long_name(resolved.parent.key, &resolved.name) {
        resolved.name = name;
    }
    Box::pin(create_missing(ctx, plan, &resolved)).await
}

/// Handles the cluster's refusal of a CREATE for which `location` denoted `target`. A refusal that depends on the file counts
/// only if the name still denotes it: a program on the host may have changed it, and the lookup of a create may have missed it.
pub(super) async fn refuse_unless_stale(
    ctx: &RequestContext,
    plan: &OpenPlan,
    refusal: CommandRefusal,
    location: &FileLocation,
    target: Option<FileKey>,
) -> Result<CreateAttempt, RequestFailure> {
    use CommandRefusal::{
        DeletePending, FileNotAvailable, InvalidParameter, PlaceChanged, SharingViolation,
    };
    if refusal == PlaceChanged {
        return Ok(CreateAttempt::OutdatedLookup);
    }
    // A Mac never tries again, and has no better error than EIO for this status.
    let is_new_open_of_mac = ctx.session.has_negotiated_aapl() && !plan.terms.replay;
    let refusal =
        if refusal == FileNotAvailable && is_new_open_of_mac { SharingViolation } else { refusal };
    // After a reservation the refusal stands, because the name may change again at once.
    let was_reserved = plan.terms.looked_up_at.is_some_and(|version| version.reservation.is_some());
    if matches!(refusal, SharingViolation | FileNotAvailable | DeletePending | InvalidParameter)
        && !was_reserved
        && target != Some(ctx.tree.root.key)
        && !name_still_refers_to(ctx, location, target).await?
    {
        return Ok(CreateAttempt::RetryLookup);
    }
    if let Some(file) = target.filter(|_| refusal == SharingViolation) {
        barrier::wait_before_refusal(ctx, file).await?;
    }
    Err(refusal.into())
}

/// True if a new lookup of `location` finds `target`. None stands for a name that does not exist.
async fn name_still_refers_to(
    ctx: &RequestContext,
    location: &FileLocation,
    target: Option<FileKey>,
) -> Result<bool, RequestFailure> {
    let dir = locations::parent_dir(location)?;
    match ctx.namespace().await?.lookup(ctx.node.issuer(), &dir, location.name()).await {
        Err(error) if error.is_gone() => Ok(false),
        entry => Ok(entry?.map(|entry| entry.stat.key) == target),
    }
}

/// True if the file's directory entry suffices for this CREATE and the rest of its compound.
fn needs_only_entry(ctx: &RequestContext, plan: &OpenPlan) -> bool {
    ctx.info.open_use == CompoundOpenUse::EntryQueried
        && !plan.terms.disposition.creates()
        && plan.response_options.max_access.is_none()
}

/// Returns the plan with a path that has no links; `None` if there were none. Deleting or renaming
/// a link concerns the link itself. A link also occupies its name, if a file is to be created
/// there.
async fn plan_without_links(
    ctx: &RequestContext,
    plan: &OpenPlan,
) -> Result<Option<OpenPlan>, RequestFailure> {
    let (path, stream) = match plan.stream() {
        Some((name, path)) => (path, Some(name)),
        None => (&plan.components[..], None),
    };
    let mut options = plan.terms.create_options;
    let opens_link_itself = options.contains(CreateOptions::OPEN_REPARSE_POINT)
        || plan.is_only_for_delete_or_rename()
        || plan.terms.disposition == CreateDisposition::CREATE;
    let final_link =
        if opens_link_itself && stream.is_none() { FinalLink::NoFollow } else { FinalLink::Follow };
    let namespace = ctx.namespace().await?;
    if !opens_link_itself
        && stream.is_none()
        && ctx.connection.is_linux_client()
        && let Some(point) = links::reparse_point_for_linux(ctx, &*namespace, path).await?
    {
        return Err(symlink::reparse_point_failure(&plan.name, path.len() - 1, Some(&point)));
    }
    let mut followed = links::follow(ctx, &*namespace, path, final_link).await?;
    if followed.ends_in_link {
        options |= CreateOptions::OPEN_REPARSE_POINT;
        if options.contains(CreateOptions::DIRECTORY_FILE)
            && links::leads_to_directory(ctx, &*namespace, path).await
        {
            options = options.without(CreateOptions::DIRECTORY_FILE);
        }
    }
    drop(namespace);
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
/// reparse point itself is requested. A link whose target is hidden from clients can only be opened
/// itself.
pub(super) async fn resolve(
    ctx: &RequestContext,
    plan: &OpenPlan,
    path: &[String],
) -> Result<ResolvedPath, RequestFailure> {
    let components: Vec<&str> = path.iter().map(String::as_str).collect();
    let creates = plan.terms.disposition.creates();
    name_policy::check_path(ctx, components.iter().copied(), creates)?;
    let issuer = ctx.node.issuer();
    let root = &ctx.tree.root;
    let namespace = ctx.namespace().await?;
    let resolved = match creates {
        true => namespace.resolve_for_create(issuer, root, &components).await,
        false if needs_only_entry(ctx, plan) => {
            namespace.resolve_with_ea_size(issuer, root, &components).await
        }
        false => namespace.resolve(issuer, root, &components).await,
    };
    drop(namespace);
    let resolved = match resolved {
        Err(VfsError::ReparsePointInPath { component, point }) => {
            return Err(symlink::reparse_point_failure(&plan.name, component, point.as_ref()));
        }
        resolved => resolved?,
    };
    name_policy::check_resolved(ctx, &resolved, creates)?;
    let opens_link_itself = plan.terms.create_options.contains(CreateOptions::OPEN_REPARSE_POINT)
        || resolved.reparse_point.is_none() && plan.is_only_for_delete_or_rename()
        || links::is_recycled_link(&ctx.tree, &resolved);
    match &resolved.leaf {
        Some(leaf) if leaf.stat.reparse_tag != ReparseTag::NONE && !opens_link_itself => {
            let point = resolved.reparse_point.as_ref();
            Err(symlink::reparse_point_failure(&plan.name, path.len() - 1, point))
        }
        _ => Ok(resolved),
    }
}

/// Opens the share's own directory, which can neither be created nor deleted.
async fn open_root(ctx: &RequestContext, plan: &OpenPlan) -> Result<CreateAttempt, RequestFailure> {
    check_kind(FileKind::Directory, &plan.terms)?;
    if plan.terms.disposition == CreateDisposition::CREATE {
        return Err(NtStatus::OBJECT_NAME_COLLISION.into());
    }
    if plan.terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE) {
        return Err(NtStatus::CANNOT_DELETE.into());
    }
    let namespace = ctx.namespace().await?;
    let handle =
        namespace.open(ctx.node.issuer(), &ctx.tree.root.file_ref(), OpenAccess::METADATA).await?;
    let stat = handle.stat().await?;
    let stored_descriptor =
        share_root_descriptor(security_descriptor(&ctx.tree.settings, &*handle).await?);
    drop(namespace);
    let rights = EffectiveRights::of_root(stored_descriptor.as_ref(), ctx.session.token())?;
    let access = rights::grant_access(rights, &stat, plan, ctx.tree.maximal_access)?;
    let existing =
        ExistingFile { stat, location: locations::of_share_root(&ctx.tree.root), observed: None };
    Box::pin(open_existing::run(ctx, &plan.with_access(access), &existing)).await
}

/// Checks the access to the existing file `leaf`, and opens or overwrites it as the disposition
/// demands.
pub(super) async fn open_or_overwrite(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    leaf: &DirEntry,
    observed: Option<ObservedEntry>,
) -> Result<CreateAttempt, RequestFailure> {
    let terms = &plan.terms;
    check_kind(leaf.stat.kind, terms)?;
    if leaf.stat.kind == FileKind::File {
        plan.check_trailing_backslash()?;
    }
    let location = locations::child(&resolved.parent, &leaf.name);
    let existing = ExistingFile { stat: leaf.stat, location, observed };
    if terms.disposition == CreateDisposition::CREATE {
        // Only the cluster can determine whether the original of this replay has created the file.
        if plan.is_replayable() && terms.replay {
            return Box::pin(create_or_overwrite::run(ctx, plan, resolved, Some(&existing))).await;
        }
        return Err(NtStatus::OBJECT_NAME_COLLISION.into());
    }
    let mut maximal_access = ctx.tree.maximal_access;
    if leaf.stat.kind == FileKind::Directory && name_policy::leads_to_dfs_link(ctx, resolved) {
        // The storage would delete or move the directory without its links.
        maximal_access = maximal_access.without(AccessMask::DELETE);
    }
    if name_policy::is_recycled_hard_link(resolved, &leaf.stat) {
        maximal_access = maximal_access.without(access_shared_by_links(plan));
    }
    let granted = check_attributes(&leaf.stat, plan).and_then(|()| {
        let rights = EffectiveRights::below_root(&resolved.security, ctx.session.token())?;
        Ok(rights::grant_access(rights, &leaf.stat, plan, maximal_access)?)
    });
    let plan = match granted {
        Ok(access) => plan.with_access(access),
        Err(denial) if terms.replay && plan.is_replayable() => {
            return Box::pin(attach_to_replayed_open(ctx, plan, resolved, &existing, denial)).await;
        }
        Err(denial) => return Err(denial),
    };
    if terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE) && !terms.replay {
        duties::check_removable(&ctx.node, &existing.location, existing.stat.key).await?;
    }
    if !terms.disposition.overwrites() {
        return Box::pin(open_existing::run(ctx, &plan, &existing)).await;
    }
    let attempt = Box::pin(create_or_overwrite::run(ctx, &plan, resolved, Some(&existing))).await;
    let violation = RequestFailure::from(NtStatus::SHARING_VIOLATION);
    if attempt.as_ref().is_err_and(|failure| *failure == violation)
        && opens_instead_of_overwriting(&ctx.node.cluster.state(), &plan.terms, leaf.stat.key)
    {
        let terms = OpenTerms { disposition: CreateDisposition::OPEN, ..plan.terms.clone() };
        let plan = OpenPlan { terms, ..plan.into_owned() };
        return Box::pin(open_existing::run(ctx, &plan, &existing)).await;
    }
    attempt
}

/// The rights by which an open changes a file under all of its names. WRITE_ATTRIBUTES is left out, because clients need
/// it to delete one name of a read-only file.
fn access_shared_by_links(plan: &OpenPlan) -> AccessMask {
    let changes = AccessMask::WRITE_DATA
        | AccessMask::APPEND_DATA
        | AccessMask::WRITE_EA
        | AccessMask::WRITE_DAC
        | AccessMask::WRITE_OWNER;
    if plan.stream().is_some() { changes | AccessMask::DELETE } else { changes }
}

/// 3.3.5.9 <315>: if an open on a continuously available share excludes writers, a client that does
/// not want to write still gets the file. It is then not overwritten.
fn opens_instead_of_overwriting(state: &ClusterState, terms: &OpenTerms, file: FileKey) -> bool {
    const WRITES: AccessMask = AccessMask(
        AccessMask::WRITE_DATA.0 | AccessMask::APPEND_DATA.0 | AccessMask::GENERIC_WRITE.0,
    );
    let excludes_writers = |open: &Open| {
        !open.share_access.contains(ShareAccess::WRITE)
            && state.share(open.share).is_some_and(|share| share.settings.continuously_available)
    };
    !terms.desired_access_raw.intersects(WRITES)
        && state.file(file).is_some_and(|file| file.opens().any(excludes_writers))
}

/// Serves a replayed CREATE that fails the access check (`denial`), although the original request
/// may have created the file. The attributes and the descriptor of that new file must not count
/// against the replay.
///
/// Only the log records whether the original has an open, and the command must not create another
/// one. It therefore requests FILE_CREATE, which never opens an existing file.
async fn attach_to_replayed_open(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    existing: &ExistingFile,
    denial: RequestFailure,
) -> Result<CreateAttempt, RequestFailure> {
    let terms = OpenTerms { disposition: CreateDisposition::CREATE, ..plan.terms.clone() };
    let plan = OpenPlan { terms, ..plan.clone() };
    let collision = RequestFailure::from(NtStatus::OBJECT_NAME_COLLISION);
    match create_or_overwrite::run(ctx, &plan, resolved, Some(existing)).await {
        Err(failure) if failure == collision => Err(denial),
        result => result,
    }
}

/// Creates a file that the lookup has not found. A CREATE that only opens first waits for pending
/// renames of its session to that name.
async fn create_missing(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<CreateAttempt, RequestFailure> {
    let root = ctx.tree.root.key;
    if !plan.terms.disposition.creates()
        && ctx.session.pending_renames.wait_until_settled(root, &plan.components).await
    {
        return Ok(CreateAttempt::RetryLookup);
    }
    if let Err(refusal) = check_creation(ctx, plan, resolved) {
        return refuse_unless_name_exists(ctx, plan, resolved, refusal).await;
    }
    if staged_create::is_possible(ctx, plan, resolved).await?
        && let Some(attempt) = Box::pin(staged_create::run(ctx, plan, resolved)).await?
    {
        return Ok(attempt);
    }
    create_or_overwrite::run(ctx, plan, resolved, None).await
}

/// Handles a refusal to create a file. The lookup of a CREATE may miss a name, because the storage step looks again. A
/// request that is refused does not get that far.
pub(super) async fn refuse_unless_name_exists(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
    refusal: RequestFailure,
) -> Result<CreateAttempt, RequestFailure> {
    let location = locations::child(&resolved.parent, &resolved.name);
    if Box::pin(may_have_been_replaced(ctx, plan, &location)).await? {
        return Ok(CreateAttempt::OutdatedLookup);
    }
    if plan.terms.disposition.creates()
        && !Box::pin(name_still_refers_to(ctx, &location, None)).await?
    {
        return Ok(CreateAttempt::RetryLookup);
    }
    Err(refusal)
}

/// True if a lookup may have missed a name only because a rename was giving it to another file. Waits for the end of that rename.
async fn may_have_been_replaced(
    ctx: &RequestContext,
    plan: &OpenPlan,
    location: &FileLocation,
) -> Result<bool, RequestFailure> {
    let state = ctx.node.cluster.state();
    let Some(duty) = state.duty_replacing(location) else {
        return Ok(plan
            .terms
            .looked_up_at
            .is_some_and(|version| state.is_name_added_since(version, location)));
    };
    drop(state);
    ctx.wait_for_state(|state| state.duty(duty).is_none()).await?;
    Ok(true)
}

/// Refuses to add files, streams or names on a share that lets the user only read.
pub(in crate::handlers) fn check_share_writable(tree: &DiskTree) -> Result<(), NtStatus> {
    match tree.maximal_access.contains(AccessMask::WRITE_DATA) {
        true => Ok(()),
        false => Err(NtStatus::ACCESS_DENIED),
    }
}

/// Refuses to create a file that must not exist, or that this user may not create.
pub(super) fn check_creation(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<(), RequestFailure> {
    if !plan.terms.disposition.creates() {
        return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into());
    }
    plan.check_trailing_backslash()?;
    check_share_writable(&ctx.tree)?;
    match plan.wants_directory() {
        true => name_policy::check_new_directory(ctx, resolved)?,
        false => name_policy::check_new_name(ctx, resolved)?,
    }
    let attributes = plan.terms.file_attributes;
    if attributes.contains(FileAttributes::READONLY)
        && plan.terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
    {
        return Err(NtStatus::CANNOT_DELETE.into());
    }

    let rights = EffectiveRights::below_root(&resolved.security, ctx.session.token())?;
    rights.with_privileges(plan.privileges).check_may_add_entry(plan.wants_directory())?;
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
pub(super) fn check_attributes(stat: &FileStat, plan: &OpenPlan) -> Result<(), RequestFailure> {
    const WRITE_ACCESS: AccessMask =
        AccessMask(AccessMask::WRITE_DATA.0 | AccessMask::APPEND_DATA.0);
    let terms = &plan.terms;
    if stat.is_read_only_file() {
        if plan.desired_access.intersects(WRITE_ACCESS) || terms.disposition.overwrites() {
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
