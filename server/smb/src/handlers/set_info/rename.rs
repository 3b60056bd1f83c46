//! FileRenameInformation and FileLinkInformation ([MS-FSCC] 2.4.37.2, 2.4.21.2). Both names are
//! reserved in the log, the storage carries the step out, and the log records its end.
//!
//! A file whose name is given to another one stays usable through existing opens, if they share
//! deletion. If they do not, the client gets SHARING_VIOLATION, never ACCESS_DENIED or a collision.
//! After those, Linux removes the file and tries again.

use std::pin::pin;

use futures::future::{Either, select};
use holdfast_cluster::command::{Command, FileLocation, NameVersion};
use holdfast_cluster::outcome::{CommandRefusal, Duty, Outcome};
use holdfast_node::caching::{barrier, break_wait};
use holdfast_node::gate::{GateError, IoKind};
use holdfast_node::opens::file_access::{self, FileAccessError};
use holdfast_node::request::submit::{FinalOutcome, submit_and_wait};
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, PendingRenameGuard};
use holdfast_node::{duties, locations};
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileLinkInformation, FileRenameInformation};
use holdfast_proto::types::{AccessMask, CompletionFilter, FileKey, FileTime};
use holdfast_vfs::name_rules::ORPHAN_PREFIX;
use holdfast_vfs::{FileKind, SetTimes, VfsError};
use tracing::debug;

use super::require_access;
use crate::handlers::create::open_path::check_share_writable;
use crate::handlers::create::rights::EffectiveRights;
use crate::handlers::create::{links, name, privileges};
use crate::handlers::lookup_attempts::{LookupAttempts, RetryCause};
use crate::handlers::name_policy;

/// Whether the new name replaces the old one, or is added to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameOperation {
    Rename,
    Link,
}

/// Result of one attempt to give a file a new name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RenameAttempt {
    Finished,
    /// The target has changed since its lookup.
    RetryLookup(RetryCause),
}

/// Renames the file.
pub(super) async fn rename(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileRenameInformation,
) -> Result<(), RequestFailure> {
    require_access(open, AccessMask::DELETE)?;
    if open.file == ctx.tree.root.key {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    // The directories of a recycle bin have the bin's rights, not those of the originals. Clients then copy the files.
    if open.directory && name_policy::is_in_recycle_bin(open) {
        return Err(NtStatus::NOT_SAME_DEVICE.into());
    }
    rename_or_link(ctx, open, information, NameOperation::Rename).await
}

/// Adds a name to the file ([MS-FSA] 2.1.5.15.8).
pub(super) async fn link(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileLinkInformation,
) -> Result<(), RequestFailure> {
    check_share_writable(&ctx.tree)?;
    if open.directory {
        return Err(NtStatus::FILE_IS_A_DIRECTORY.into());
    }
    if open.state.lock().location.is_stream() {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    rename_or_link(ctx, open, information, NameOperation::Link).await
}

async fn rename_or_link(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileRenameInformation,
    operation: NameOperation,
) -> Result<(), RequestFailure> {
    if information.root_directory != 0 {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let target = target(open, &information.name)?;
    let mut announcement = match &target {
        TargetName::Path(path) => {
            Some(ctx.session.pending_renames.register(ctx.tree.root.key, path))
        }
        TargetName::Stream(_) => None,
    };
    let replace_if_exists = information.replace_if_exists;
    let mut attempts = LookupAttempts::new(ctx);
    loop {
        let looked_up_at = attempts.begin(target.path()).await?;
        let lookup = match &target {
            TargetName::Path(path) => {
                look_up_path(ctx, open, path, replace_if_exists).await.map(Some)
            }
            TargetName::Stream(name) => look_up_stream(ctx, open, name, replace_if_exists).await,
        };
        // The end of the open does not wait for a lookup, which may then have seen names that changed after that end.
        // Failures of the node itself stay as they are: a fenced node must not respond.
        if matches!(lookup, Ok(_) | Err(RequestFailure::Status { .. })) {
            ctx.node.gate.check_seal_and_owner(open.open_ref)?;
        }
        let Some(lookup) = lookup? else {
            // The stream has that name already, except for its case.
            return Ok(());
        };
        if operation == NameOperation::Link && lookup.is_same_file {
            return match replace_if_exists {
                true => Ok(()),
                false => Err(NtStatus::OBJECT_NAME_COLLISION.into()),
            };
        }
        let change = NameChange { lookup, looked_up_at, operation, replace_if_exists };
        match attempt(ctx, open, change, &mut announcement).await? {
            RenameAttempt::Finished => return Ok(()),
            RenameAttempt::RetryLookup(cause) => attempts.record_failure(cause)?,
        }
    }
}

/// The new name of a file or a stream.
enum TargetName {
    Path(Vec<String>),
    Stream(String),
}

impl TargetName {
    /// Empty for a stream.
    fn path(&self) -> &[String] {
        match self {
            TargetName::Path(path) => path,
            TargetName::Stream(_) => &[],
        }
    }
}

/// Parses the new name. A stream can only be renamed within its file, to a name that begins with a
/// colon.
fn target(open: &LocalOpen, name: &str) -> Result<TargetName, NtStatus> {
    let is_stream = open.state.lock().location.is_stream();
    if name.starts_with(':') {
        // A file's own data cannot be exchanged with a stream, although [MS-FSA] 2.1.5.15.12.1
        // allows that.
        let stream = name::parse_stream(name)?.filter(|_| is_stream);
        return stream.map(TargetName::Stream).ok_or(NtStatus::NOT_SUPPORTED);
    }
    if is_stream {
        // Windows returns this status for a path.
        return Err(NtStatus::SHARING_VIOLATION);
    }
    // Unlike CREATE, a rename may begin its name with a separator ([MS-FSCC] 2.4.37.2).
    let components = name::components(name.strip_prefix('\\').unwrap_or(name))?;
    match components.last() {
        None => Err(NtStatus::INVALID_PARAMETER),
        Some(last) if holdfast_vfs::is_stream(last) => Err(NtStatus::OBJECT_NAME_INVALID),
        Some(_) => Ok(TargetName::Path(components)),
    }
}

/// The location of the new name, and the file that is replaced if the name is taken.
struct TargetLookup {
    to: FileLocation,
    replace: Option<FileKey>,
    /// The file has this name already, perhaps in another case.
    is_same_file: bool,
    /// `to` is spelt as the name that it replaces, which may differ from the request.
    has_existing_spelling: bool,
}

async fn look_up_path(
    ctx: &RequestContext,
    open: &LocalOpen,
    components: &[String],
    replace_if_exists: bool,
) -> Result<TargetLookup, RequestFailure> {
    name_policy::check_path(ctx, components.iter().map(String::as_str), true)?;
    let resolved = links::resolve_new_name(ctx, &*ctx.namespace().await?, components).await?;
    name_policy::check_resolved(ctx, &resolved, true)?;
    name_policy::check_new_name(ctx, &resolved)?;
    let token = ctx.session.token();
    let privileged = privileges::for_restore(open.create_options, token) & ctx.tree.maximal_access;
    let rights =
        EffectiveRights::below_root(&resolved.security, token)?.with_privileges(privileged);
    rights.check_may_add_entry(open.directory)?;
    let is_own = resolved.leaf.as_ref().is_some_and(|leaf| {
        // Another open may have renamed the file, and this node's replica may not show that yet.
        let has_one_name = leaf.stat.links == 1;
        let found = locations::child(&resolved.parent, &leaf.name);
        let is_found = |own: &FileLocation| {
            found.parent == own.parent && found.folded_name() == own.folded_name()
        };
        let state = ctx.node.cluster.state();
        leaf.stat.key == open.file
            && (has_one_name
                || state.open_by_ref(open.open_ref).is_some_and(|own| is_found(&own.location)))
    });
    let name = match &resolved.leaf {
        // The existing file may have been found by its short name. The new file gets the long one.
        Some(leaf) if !is_own => &leaf.name,
        // The new spelling is used, even if only its case differs from the old one.
        _ => &resolved.name,
    };
    let to = locations::child(&resolved.parent, name);
    let replace = match &resolved.leaf {
        Some(_) if is_own => None,
        // The name is another hard link of the same file.
        Some(leaf) if leaf.stat.key == open.file && replace_if_exists => None,
        // A Linux client then removes the directory if it is empty, and tries again. Otherwise it
        // reports that the directory exists.
        Some(leaf) if open.directory && leaf.stat.kind == FileKind::Directory => {
            return Err(NtStatus::OBJECT_NAME_COLLISION.into());
        }
        // [MS-FSA] 2.1.5.15.12: a rename cannot replace a directory, a read-only file, or a file
        // that the user must not delete.
        Some(leaf)
            if replace_if_exists
                && (leaf.stat.kind == FileKind::Directory
                    || leaf.stat.is_read_only_file()
                    || !rights.grantable().contains(AccessMask::DELETE)) =>
        {
            return Err(NtStatus::ACCESS_DENIED.into());
        }
        Some(leaf) => Some(leaf.stat.key),
        None => None,
    };
    let has_existing_spelling = resolved.leaf.is_some() && !is_own;
    let is_same_file = resolved.leaf.is_some_and(|leaf| leaf.stat.key == open.file);
    Ok(TargetLookup { to, replace, is_same_file, has_existing_spelling })
}

/// Looks the new name of a stream up. A stream can only be replaced if it is empty and not open.
async fn look_up_stream(
    ctx: &RequestContext,
    open: &LocalOpen,
    name: &str,
    replace_if_exists: bool,
) -> Result<Option<TargetLookup>, RequestFailure> {
    let location = open.state.lock().location.clone();
    let file = locations::parent_dir(&location)?;
    let found = ctx.namespace().await?.lookup(ctx.node.issuer(), &file, name).await?;
    let replace = match found.map(|found| found.stat) {
        Some(stat) if stat.key == open.file => return Ok(None),
        Some(stat) => {
            if replace_if_exists && (stat.len > 0 || is_in_use(ctx, stat.key).await?) {
                return Err(NtStatus::INVALID_PARAMETER.into());
            }
            Some(stat.key)
        }
        None => None,
    };
    Ok(Some(TargetLookup {
        to: locations::child(&file, name),
        replace,
        is_same_file: false,
        has_existing_spelling: false,
    }))
}

/// True if a stream is open. It may just have been opened or closed through another node.
async fn is_in_use(ctx: &RequestContext, stream: FileKey) -> Result<bool, RequestFailure> {
    ctx.node.cluster.read_index().await?;
    Ok(ctx.node.cluster.state().file(stream).is_some())
}

/// Gives the file the creation time of the one that had its new name a moment ago ([MS-FSA]
/// 2.1.5.15.12). Not done if a file is replaced: that was never the same file.
async fn inherit_creation_time(
    ctx: &RequestContext,
    open: &LocalOpen,
    lookup: &TargetLookup,
    creation: Option<FileTime>,
) -> Result<(), RequestFailure> {
    if creation.is_none() || lookup.replace.is_some() {
        return Ok(());
    }
    // The rename itself has succeeded, so only the loss of the open or of this node may fail the request.
    let set = match file_access::enter(&ctx.node, open, &IoKind::Other).await {
        Ok(file) => {
            let mut set = file.set_times(SetTimes { creation, ..SetTimes::default() }).await;
            if set.is_ok() && ctx.tree.settings.continuously_available {
                set = file.sync().await;
            }
            file.leave().await?;
            set
        }
        Err(FileAccessError::Gate(GateError::Closed)) => return Ok(()),
        Err(FileAccessError::Storage(error)) if error != VfsError::Fenced => Err(error),
        Err(access_error) => return Err(access_error.into()),
    };
    if let Err(error) = set {
        debug!(name = lookup.to.name(), %error, "cannot set the creation time of a renamed file");
    }
    Ok(())
}

/// A name that is to be given to a file.
struct NameChange {
    lookup: TargetLookup,
    looked_up_at: Option<NameVersion>,
    operation: NameOperation,
    replace_if_exists: bool,
}

/// The hidden location to which a replaced file moves while it is still open. None for streams.
async fn orphan_location(
    ctx: &RequestContext,
    lookup: &TargetLookup,
) -> Result<Option<FileLocation>, RequestFailure> {
    if lookup.replace.is_none() || lookup.to.is_stream() {
        return Ok(None);
    }
    let parent = locations::parent_dir(&lookup.to)?;
    let directory = ctx.namespace().await?.orphan_directory(ctx.node.issuer(), &parent).await?;
    // No watch must report this name, so the location has no ancestors.
    Ok(Some(FileLocation { ancestors: [].into(), ..locations::child(&directory, ORPHAN_PREFIX) }))
}

/// True if the client's own opens beneath a directory move with it, instead of preventing its
/// rename as [MS-FSA] 2.1.5.15.12 demands. macOS expects that: Time Machine renames its first
/// backup while it has files open in it.
fn moves_own_opens(ctx: &RequestContext, open: &LocalOpen) -> bool {
    open.directory && ctx.session.has_negotiated_aapl()
}

/// Submits the rename or link, and carries out its duty.
async fn attempt(
    ctx: &RequestContext,
    open: &LocalOpen,
    NameChange { lookup, looked_up_at, operation, replace_if_exists }: NameChange,
    announcement: &mut Option<PendingRenameGuard<'_>>,
) -> Result<RenameAttempt, RequestFailure> {
    if lookup.replace.is_some() && !replace_if_exists {
        return Err(NtStatus::OBJECT_NAME_COLLISION.into());
    }
    let tunneled_creation_time =
        ctx.node.tunnel_cache.creation_time(lookup.to.parent, lookup.to.name());
    let command = Command::BeginRename {
        open: open.open_ref,
        to: lookup.to.clone(),
        replace: lookup.replace,
        replace_if_exists,
        hidden_location: orphan_location(ctx, &lookup).await?,
        link: operation == NameOperation::Link,
        moves_own_opens: moves_own_opens(ctx, open),
        looked_up_at,
    };
    let submission = pin!(submit_and_wait(&ctx.node, &ctx.pending, command));
    // If the rename has to wait for other opens to be closed, lookups of the new name need not wait
    // for it.
    let withdraw_announcement = pin!(async {
        ctx.pending.waiting().await;
        break_wait::wait_for_handle_breaks(&ctx.node, open.file).await;
        *announcement = None;
    });
    let decision = match select(submission, withdraw_announcement).await {
        Either::Left((decision, _)) => decision,
        Either::Right(((), submission)) => submission.await,
    };
    match decision? {
        FinalOutcome::Refused(CommandRefusal::PlaceChanged) => {
            return Ok(RenameAttempt::RetryLookup(RetryCause::OutdatedLookup));
        }
        FinalOutcome::Refused(
            refusal @ (CommandRefusal::AccessDenied | CommandRefusal::SharingViolation),
        ) => {
            // One of the two files, or something below it, is in use.
            let Some(replaced) = lookup.replace else { return Err(refusal.into()) };
            barrier::wait_before_refusal(ctx, replaced).await?;
            return Err(NtStatus::SHARING_VIOLATION.into());
        }
        FinalOutcome::Refused(refusal) => return Err(refusal.into()),
        FinalOutcome::Decided(Outcome::DutyStarted { duty }) => {
            let must_be_free = !replace_if_exists && !lookup.is_same_file;
            if let Err(error) = run_duty(ctx, &duty, must_be_free).await {
                return retry_or_fail(error, &lookup);
            }
        }
        // Another open has moved the file there since the lookup. Its case may still have to change, and a link collides.
        FinalOutcome::Decided(_)
            if lookup.has_existing_spelling || operation == NameOperation::Link =>
        {
            return Ok(RenameAttempt::RetryLookup(RetryCause::Other));
        }
        // The file has that name already.
        FinalOutcome::Decided(_) => {}
    }
    if operation == NameOperation::Link {
        return Ok(RenameAttempt::Finished);
    }
    if !open.directory && !lookup.to.is_stream() {
        inherit_creation_time(ctx, open, &lookup, tunneled_creation_time).await?;
        // A renamed file has to be archived again. Windows servers report both changes.
        let changed = CompletionFilter::ATTRIBUTES | CompletionFilter::CREATION;
        open.descriptor.record_changes(changed);
    }
    open.state.lock().location = lookup.to;
    Ok(RenameAttempt::Finished)
}

/// Changes the names on the storage, and waits for the breaks of directory leases. `must_be_free`: the new name collides
/// even with a link of the file itself.
async fn run_duty(ctx: &RequestContext, duty: &Duty, must_be_free: bool) -> Result<(), VfsError> {
    match must_be_free {
        true => duties::run_exclusive(&ctx.node, duty).await?,
        false => duties::run(&ctx.node, duty).await?,
    }
    for dir in duty.changed_directories() {
        break_wait::wait_for_directory_breaks(&ctx.node, dir).await;
    }
    Ok(())
}

/// Decides how a rename goes on whose storage step has failed.
fn retry_or_fail(error: VfsError, lookup: &TargetLookup) -> Result<RenameAttempt, RequestFailure> {
    match error {
        VfsError::AlreadyExists => Ok(RenameAttempt::RetryLookup(RetryCause::Other)),
        // The directory of the new name, or the file that had that name, was moved since the
        // lookup.
        VfsError::Replaced { expected, .. }
            if expected == lookup.to.parent || Some(expected) == lookup.replace =>
        {
            Ok(RenameAttempt::RetryLookup(RetryCause::Other))
        }
        // Clients then copy the file.
        VfsError::LeavesVolume => Err(NtStatus::NOT_SAME_DEVICE.into()),
        VfsError::AccessDenied if lookup.replace.is_some() => {
            Err(NtStatus::SHARING_VIOLATION.into())
        }
        error => Err(error.into()),
    }
}
