//! Finishes what the log has decided: duties (removals, renames and restores), intents of interrupted
//! CREATEs, and opens whose response never reached a client.
//!
//! Each step is idempotent: a node may have carried it out and died before it could record that.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::command::{
    Command, DutyId, FileLocation, IntentId, OpenRef, RestoreStep, StagedFile,
};
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::outcome::{Duty, DutyKind, Outcome};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::NameHolder;
use holdfast_proto::types::{CompletionFilter, CreateAction, FileKey};
use holdfast_vfs::{DirRef, EntryRef, IntentMarker, OpenAccess, RenameMode, RestoreId, VfsError};
use tracing::{debug, info, warn};

use crate::active_work::{WorkGuard, WorkItem};
use crate::caching::barrier;
use crate::gate::{GateError, NodePermit};
use crate::ports::{SubmitError, Vfs};
use crate::recycling::{self, RecycleResult};
use crate::request::RequestFailure;
use crate::request::submit::submit_until_decided;
use crate::volume::Volume;
use crate::{Node, locations, lost_names};

/// Pause before a step is tried again because the storage was unavailable.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Carries a duty out and records its end in the log. Returns the storage's result, for a client
/// that may wait for it. Returns before `EndDuty` commits only if the step has succeeded and
/// `Cluster::may_respond_before_end_duty` allows it. While the storage is unavailable, the step is
/// repeated.
pub fn run<'a>(node: &'a Arc<Node>, duty: &'a Duty) -> BoxFuture<'a, Result<(), VfsError>> {
    Box::pin(run_and_record(node, duty, RenameMode::NeverReplace))
}

/// Like [`run`], for the request that has just begun a rename or link to a name that must be free. No attempt came before,
/// so a link of the same file at that name is another request's.
pub fn run_exclusive<'a>(
    node: &'a Arc<Node>,
    duty: &'a Duty,
) -> BoxFuture<'a, Result<(), VfsError>> {
    Box::pin(run_and_record(node, duty, RenameMode::Exclusive))
}

async fn run_and_record(
    node: &Arc<Node>,
    duty: &Duty,
    mut free_name_mode: RenameMode,
) -> Result<(), VfsError> {
    let incarnation = node.cluster.incarnation();
    let work_guard = node.active_work.claim(WorkItem::Duty(duty.id)).await;
    gap::pass(Gap::DecisionToStorage).await;
    announce_missing_name(node, &duty.kind).await;
    avoid_silly_rename(node, &duty.kind).await;
    // The log must follow the names on the storage, also if their sync fails. Opens would otherwise keep a path that is gone.
    let mut has_changed_names = false;
    let result = loop {
        let entered = node.gate.enter_for_node(|state| {
            state.duty(duty.id).is_some_and(|record| record.owner == incarnation)
        });
        let permit = match entered.await {
            Ok(permit) => permit,
            // Another task of this node came first. Without its result, the client has to find out
            // on a new connection.
            Err(GateError::Lost) if node.cluster.state().duty(duty.id).is_none() => {
                return node.active_work.duty_result(duty.id).unwrap_or(Err(VfsError::Unavailable));
            }
            // This incarnation has ended, and another node gets the duty.
            Err(_) => return Err(VfsError::Fenced),
        };
        record_creation_time(node, &permit, &duty.kind).await;
        let result = match change_names(node, &permit, duty, free_name_mode).await {
            Ok(directories) => {
                has_changed_names = true;
                sync_directories(node, &permit, &directories).await
            }
            Err(error) => Err(error),
        };
        drop(permit);
        match result {
            // The duty stays in the log, and passes to another node when this incarnation ends.
            Err(VfsError::Unavailable) if node.storage_health.is_restart_required() => {
                // The outcome is unknown, so a request that waits for it must get no response.
                for connection in node.connections() {
                    connection.close("a mount of this node is dead");
                }
                return result;
            }
            Err(VfsError::Unavailable) => {
                // The storage may have carried this attempt out.
                free_name_mode = RenameMode::NeverReplace;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            // The duty stays in the log and passes to another node.
            Err(VfsError::Fenced) => {
                node.mark_fenced_by_storage();
                return Err(VfsError::Fenced);
            }
            other => break other,
        }
    };
    node.active_work.record_duty_result(duty.id, result.clone());
    gap::pass(Gap::StorageToDecision).await;
    if let Err(error) = &result {
        log_failure(duty, error, has_changed_names);
    }
    if result.is_ok() && node.cluster.may_respond_before_end_duty(duty.id) {
        sometimes!("deletion_is_answered_before_its_end_is_recorded");
        record_end_later(node, NameHolder::Duty(duty.id), work_guard);
    } else {
        record_end(node, duty.id, has_changed_names).await;
    }
    result
}

/// Names are missing for a moment during a restore, and while a directory replaces a file. Every node must have the duty before
/// that, so that its lookups wait for the end.
async fn announce_missing_name(node: &Node, kind: &DutyKind) {
    if let DutyKind::Rename { file, directory: true, replace: Some(_), .. }
    | DutyKind::Restore { step: RestoreStep { file, .. } } = kind
    {
        barrier::wait_until_applied_everywhere(node, *file).await;
    }
}

/// Records in the background that a staged create or a duty has succeeded.
pub fn record_end_later(node: &Arc<Node>, step: NameHolder, work_guard: WorkGuard) {
    let deferral = node.cluster.defer_end(step);
    let node = Arc::clone(node);
    tokio::spawn(async move {
        deferral.await;
        let end = match step {
            NameHolder::Duty(duty) => {
                node.cluster.state().duty(duty).map(|_| Command::EndDuty { duty, done: true })
            }
            NameHolder::Intent(intent) => {
                let staged = node.cluster.state().intent(intent).and_then(|record| record.staged);
                staged.map(|staged| Command::EndCreate { intent, file: staged.file })
            }
        };
        if let Some(command) = end {
            // If this incarnation ends first, another node repeats the step.
            submit_until_decided(&node, command, "the end of a storage operation").await;
        }
        drop(work_guard);
    });
}

/// Records the creation time of a file that loses its name, for the next file that gets the name. A
/// time that cannot be read does not stop the step.
async fn record_creation_time(node: &Node, permit: &NodePermit, kind: &DutyKind) {
    let (file, location) = match kind {
        DutyKind::Delete { file, location, directory: false } => (file, location),
        DutyKind::Rename { file, from, directory: false, link: false, .. } => (file, from),
        DutyKind::Delete { .. }
        | DutyKind::Rename { .. }
        | DutyKind::CheckEmpty { .. }
        | DutyKind::Restore { .. } => return,
    };
    let (Ok(vfs), Ok(file_ref)) =
        (node.volume_with(file.volume, permit), locations::file_ref(location, *file))
    else {
        return;
    };
    if !location.is_stream()
        && let Ok(stat) = vfs.stat(node.issuer(), &file_ref).await
    {
        node.tunnel_cache.record_creation_time(
            location.parent,
            location.name(),
            stat.times.creation,
        );
    }
}

/// True for refusals that are no fault of the storage and that clients handle. A client copies a
/// file, for example, that cannot be moved to another file system. The deletion that a lost node has
/// promised may be done already.
fn is_expected_error(kind: &DutyKind, error: &VfsError) -> bool {
    match kind {
        DutyKind::Delete { .. } => matches!(error, VfsError::Replaced { .. }),
        DutyKind::CheckEmpty { .. } => error.is_gone() || *error == VfsError::DirectoryNotEmpty,
        DutyKind::Restore { .. } => false,
        DutyKind::Rename { .. } => {
            matches!(
                error,
                VfsError::LeavesVolume | VfsError::DirectoryNotEmpty | VfsError::AlreadyExists
            )
        }
    }
}

fn log_failure(duty: &Duty, error: &VfsError, has_changed_names: bool) {
    let (action, path) = describe(&duty.kind);
    if has_changed_names {
        warn!(duty = ?duty.id, path, %error, "cannot sync a change of names: a power cut may undo it");
    } else if is_expected_error(&duty.kind, error) {
        debug!(duty = ?duty.id, path, %error, "refused a client's request to {action}");
    } else {
        warn!(duty = ?duty.id, path, %error, "the storage has refused to {action}");
    }
}

/// What a step does, and the path that it concerns, for logs.
fn describe(kind: &DutyKind) -> (&'static str, &str) {
    match kind {
        DutyKind::Delete { location, .. } => ("delete a file or directory", &location.path),
        DutyKind::CheckEmpty { location, .. } => ("delete a directory", &location.path),
        DutyKind::Restore { step } => ("restore files", &step.location.path),
        DutyKind::Rename { from, link: true, .. } => ("link a file", &from.path),
        DutyKind::Rename { from, .. } => ("rename a file or directory", &from.path),
    }
}

/// Refuses a deletion that the storage would refuse. Deletions are carried out with the last close,
/// when an error can no longer be reported to a client. Errors that the storage cannot predict are
/// only logged then.
pub async fn check_removable(
    node: &Node,
    location: &FileLocation,
    file: FileKey,
) -> Result<(), RequestFailure> {
    let permit = node.gate.enter_for_lookup().await?;
    let vfs = node.volume_with(file.volume, &permit)?;
    let dir = locations::parent_dir(location)?;
    let target = EntryRef { dir: &dir, name: location.name(), key: file };
    let removable = vfs.check_removable(node.issuer(), target).await;
    drop(permit);
    match removable {
        Err(error @ (VfsError::AccessDenied | VfsError::ReadOnly)) => {
            warn!(
                path = location.path, %error,
                "the storage does not permit this node to delete a file"
            );
            Err(error.into())
        }
        // The file may have been renamed meanwhile.
        _ => Ok(()),
    }
}

/// Submits `EndDuty` until it is decided, or this incarnation has ended.
async fn record_end(node: &Node, duty: DutyId, done: bool) {
    let command = Command::EndDuty { duty, done };
    if submit_until_decided(node, command, "the end of a storage operation").await.is_none() {
        warn!(?duty, "this node is stopping: another node has to finish a storage operation");
    }
}

/// True if a deletion has to be stable before it is confirmed. On shares that do not promise that,
/// a host that loses power may bring the file back.
fn must_sync_deletion(node: &Node, duty: &Duty) -> bool {
    let state = node.cluster.state();
    state.share(duty.share).is_none_or(|share| share.settings.continuously_available)
}

/// The storage operations of a duty. Returns the directories that must be synced afterwards, in
/// order. `free_name_mode` applies to a rename or link that replaces nothing.
pub async fn change_names(
    node: &Node,
    permit: &NodePermit,
    duty: &Duty,
    free_name_mode: RenameMode,
) -> Result<Vec<DirRef>, VfsError> {
    match &duty.kind {
        DutyKind::Delete { file, location, .. } => {
            let vfs = node.volume_with(file.volume, permit)?;
            let dir = locations::parent_dir(location)?;
            let target = EntryRef { dir: &dir, name: location.name(), key: *file };
            match recycle_or_remove(node, &*vfs, target, duty).await {
                // The parent directory was removed after an earlier attempt had deleted the file.
                Err(VfsError::Replaced { expected, .. }) if expected == dir.key => Ok(Vec::new()),
                removed => removed,
            }
        }
        DutyKind::CheckEmpty { file, location } => {
            let vfs = node.volume_with(file.volume, permit)?;
            let directory = vfs
                .open(node.issuer(), &locations::file_ref(location, *file)?, OpenAccess::METADATA)
                .await?;
            if directory.is_empty().await? {
                Ok(Vec::new())
            } else {
                Err(VfsError::DirectoryNotEmpty)
            }
        }
        DutyKind::Restore { step } => {
            let vfs = node.volume_with(step.file.volume, permit)?;
            vfs.commit_restore(node.issuer(), RestoreId(step.id)).await.map(|()| Vec::new())
        }
        DutyKind::Rename { file, from, to, replace, directory, hidden_location, link } => {
            let vfs = node.volume_with(file.volume, permit)?;
            let from_dir = locations::parent_dir(from)?;
            let to_dir = locations::parent_dir(to)?;
            let target = EntryRef { dir: &from_dir, name: from.name(), key: *file };
            let replaced = replace.zip(hidden_location.as_ref());
            match (*replace, hidden_location) {
                (Some(replaced), Some(hidden_location)) => {
                    link_into_hidden_directory(node, &*vfs, replaced, to, hidden_location).await?
                }
                // A directory replaces a file in two steps. The name is free if a node has failed
                // between them.
                (Some(replaced), None) if !to.is_stream() && !directory => {
                    check_name_taken(node, &*vfs, replaced, to).await?
                }
                _ => {}
            }
            let mode = replace.map_or(free_name_mode, RenameMode::Replace);
            let moved = match link {
                true => vfs.link(node.issuer(), target, &to_dir, to.name(), mode).await,
                false => {
                    vfs.rename(node.issuer(), target, &to_dir, to.name(), mode).await.map(|_| ())
                }
            };
            if let Some((replaced, hidden_location)) = replaced
                && has_failed_for_good(&moved)
            {
                restore_from_hidden_directory(node, &*vfs, replaced, to, hidden_location).await;
            }
            moved?;
            let changes_both = from_dir.key != to_dir.key && !link;
            Ok(if changes_both { vec![to_dir, from_dir] } else { vec![to_dir] })
        }
    }
}

/// Returns the directories that must be synced afterwards, in order.
async fn recycle_or_remove(
    node: &Node,
    vfs: &dyn Vfs,
    target: EntryRef<'_>,
    duty: &Duty,
) -> Result<Vec<DirRef>, VfsError> {
    let must_sync = must_sync_deletion(node, duty);
    if let Some(request) = &duty.recycle {
        let recycling = recycling::recycle(node, vfs, target, request, duty.id, must_sync);
        if let RecycleResult::Moved(bin) = Box::pin(recycling).await? {
            return Ok(if must_sync { vec![bin, target.dir.clone()] } else { Vec::new() });
        }
    }
    if !must_sync {
        return vfs.remove(node.issuer(), target).await.map(|_| Vec::new());
    }
    let is_stable = vfs.remove_and_try_sync(node.issuer(), target).await?
        && !lost_names::is_sync_due(node, vfs.volume());
    Ok(if is_stable { Vec::new() } else { vec![target.dir.clone()] })
}

async fn sync_directories(
    node: &Node,
    permit: &NodePermit,
    directories: &[DirRef],
) -> Result<(), VfsError> {
    for dir in directories {
        let vfs = node.volume_with(dir.key.volume, permit)?;
        lost_names::sync_if_due(node, &*vfs).await?;
        sync_unless_gone(node, &*vfs, dir).await?;
    }
    Ok(())
}

/// Syncs a directory. One that was removed meanwhile needs no sync.
async fn sync_unless_gone(node: &Node, vfs: &dyn Vfs, dir: &DirRef) -> Result<(), VfsError> {
    match vfs.sync_dir(node.issuer(), dir).await {
        Err(error) if error.is_gone() => Ok(()),
        synced => synced,
    }
}

/// Fails if the name that a rename is to replace has become free since its lookup. `name` has the
/// case of the file that had it, so the request has to begin again with the client's spelling.
async fn check_name_taken(
    node: &Node,
    vfs: &dyn Vfs,
    expected: FileKey,
    name: &FileLocation,
) -> Result<(), VfsError> {
    match vfs.lookup(node.issuer(), &locations::parent_dir(name)?, name.name()).await? {
        Some(_) => Ok(()),
        None => Err(VfsError::Replaced { expected, found: None }),
    }
}

/// Gives an open file that is about to lose its name another one in the hidden directory, where any
/// node can open it again. If the storage has no hard links, the file is moved there.
async fn link_into_hidden_directory(
    node: &Node,
    vfs: &dyn Vfs,
    file: FileKey,
    from: &FileLocation,
    hidden_location: &FileLocation,
) -> Result<(), VfsError> {
    let dir = locations::parent_dir(from)?;
    let hidden_dir = locations::parent_dir(hidden_location)?;
    let target = EntryRef { dir: &dir, name: from.name(), key: file };
    let mode = RenameMode::NeverReplace;
    let linked = vfs.link(node.issuer(), target, &hidden_dir, hidden_location.name(), mode).await;
    let preserved = match linked {
        Err(VfsError::NotSupported | VfsError::AccessDenied | VfsError::Io { .. }) => {
            let moved =
                vfs.rename(node.issuer(), target, &hidden_dir, hidden_location.name(), mode).await;
            moved.map(|_| ())
        }
        linked => linked,
    };
    match preserved {
        // Files with a quota or subvolume of their own cannot be moved to the hidden directory.
        Err(VfsError::LeavesVolume) => Err(VfsError::Busy),
        // The name has changed its case since its lookup, so the request has to begin again.
        Err(VfsError::NotFound) => Err(VfsError::Replaced { expected: file, found: None }),
        Err(error) => Err(error),
        Ok(()) => {
            let synced = vfs.sync_dir(node.issuer(), &hidden_dir).await;
            if has_failed_for_good(&synced) {
                restore_from_hidden_directory(node, vfs, file, from, hidden_location).await;
            }
            synced
        }
    }
}

/// True for an error after which no node repeats the step.
fn has_failed_for_good(result: &Result<(), VfsError>) -> bool {
    !matches!(result, Ok(()) | Err(VfsError::Unavailable | VfsError::Fenced))
}

/// The file that may stay open although a duty removes one of its names.
async fn open_file_losing_name(node: &Node, volume: &Volume, kind: &DutyKind) -> Option<FileKey> {
    match kind {
        DutyKind::Delete { file, .. } => Some(*file),
        DutyKind::Rename { replace: Some(file), hidden_location, .. } => {
            hidden_location.as_ref().map(|_| *file)
        }
        // A rename to another name of the same file only removes the old one. If the lookup fails, so does the step.
        DutyKind::Rename { file, to, directory: false, link: false, .. } => {
            let vfs = volume.enter(&node.gate).await.ok()?;
            let dir = locations::parent_dir(to).ok()?;
            let target = vfs.lookup(node.issuer(), &dir, to.name()).await.ok()??;
            (target.stat.key == *file).then_some(*file)
        }
        DutyKind::Rename { .. } | DutyKind::CheckEmpty { .. } | DutyKind::Restore { .. } => None,
    }
}

/// Closes this node's idle descriptors of a file that loses a name, on storage that would otherwise
/// keep that as a hidden name (the "silly rename" of NFS). The descriptors are reopened on demand.
async fn avoid_silly_rename(node: &Node, kind: &DutyKind) {
    let (DutyKind::Delete { file, .. } | DutyKind::Rename { file, .. }) = kind else { return };
    let Some(volume) = node.volume(file.volume).filter(|volume| volume.has_silly_rename()) else {
        return;
    };
    let Some(file) = open_file_losing_name(node, &volume, kind).await else { return };
    let state = node.cluster.state();
    let opens = state.file(file).into_iter().flat_map(|file| file.opens());
    let local_opens: Vec<_> = opens
        .filter_map(|open| node.sessions.get(open.bound_to()?.1)?.file_open(open.open_ref()))
        .collect();
    for open in local_opens {
        // The storage step meets the same outage, and waits for its end.
        if let Err(error) = open.descriptor.close_if_idle(&node.gate).await {
            debug!(%file, %error, "cannot close a file before it loses a name");
        }
    }
}

/// Undoes [`link_into_hidden_directory`] after a failed rename, so that the file has only its own
/// name again.
async fn restore_from_hidden_directory(
    node: &Node,
    vfs: &dyn Vfs,
    file: FileKey,
    to: &FileLocation,
    hidden_location: &FileLocation,
) {
    let restored = async {
        let dir = locations::parent_dir(to)?;
        let hidden_dir = locations::parent_dir(hidden_location)?;
        let target = EntryRef { dir: &hidden_dir, name: hidden_location.name(), key: file };
        vfs.rename(node.issuer(), target, &dir, to.name(), RenameMode::NeverReplace).await
    };
    if let Err(error) = restored.await {
        warn!(
            path = hidden_location.path, name = to.path, %error,
            "cannot undo a failed rename: the file that it was to replace stays in a hidden directory"
        );
    }
}

/// Resolves an intent whose node died or whose request gave up. The intent marker on the file shows
/// whether the file was created.
pub async fn resolve_intent(node: &Arc<Node>, intent: IntentId) {
    let incarnation = node.cluster.incarnation();
    let _work_guard = node.active_work.claim(WorkItem::Intent(intent)).await;
    loop {
        let entered = node.gate.enter_for_node(|state| {
            state.intent(intent).is_some_and(|record| record.owner == incarnation)
        });
        // The intent was resolved meanwhile, or belongs to another node now.
        let Ok(permit) = entered.await else { return };
        let resolution = resolution_of_intent(node, &permit, intent).await;
        drop(permit);
        gap::pass(Gap::StorageToDecision).await;
        let command = match resolution {
            Ok(Some(command)) => command,
            // A replay of the CREATE has resolved the intent meanwhile.
            Ok(None) => return,
            Err(error) => {
                warn!(?intent, %error, "cannot finish an interrupted CREATE yet: trying again");
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        match node.cluster.submit(command).await {
            Ok(outcome) => {
                info!(?intent, ?outcome, "finished an interrupted CREATE");
                close_unclaimed_grant(node, outcome).await;
                return;
            }
            Err(SubmitError::Ended) => return,
            Err(error) => warn!(
                ?intent, %error,
                "cannot record the end of an interrupted CREATE yet: trying again"
            ),
        }
    }
}

/// Closes the open that a resolved intent was granted, because its request has failed. An open that
/// the client can find by sending the CREATE again is kept.
async fn close_unclaimed_grant(node: &Arc<Node>, outcome: Outcome) {
    let Outcome::Granted(grant) = outcome else { return };
    let state = node.cluster.state();
    let Some(record) = state.open_by_ref(grant.open) else { return };
    let is_replayable = record.is_recoverable_without_response();
    let bound = record.bound_to();
    drop(state);
    if !is_replayable {
        close_undelivered_open(node, grant.open).await;
    } else if let Some((_, session)) = bound {
        // The client may never replay the CREATE. The reconciler then finishes the open.
        node.active_work.record_unknown_create_outcome(session);
    }
}

/// Releases an open that the log binds to a session of this node although the session does not have
/// it. The open then waits for its client, as after a lost connection.
pub async fn release_unserved_open(node: &Node, open: OpenRef) -> Result<(), SubmitError> {
    node.gate.seal_and_drain(open).await;
    gap::pass(Gap::DrainToRelease).await;
    if node.cluster.submit(Command::ReleaseOpen { open }).await? == Outcome::Done {
        info!(open = %open.open, "released an open that no session of this node has");
    }
    Ok(())
}

/// Closes an open whose client never got a response, so that no trace of it remains. A file that
/// its CREATE made is deleted if the client requested deletion on close. If the cluster does not
/// reply, the reconciler finds the open later.
pub async fn close_undelivered_open(node: &Arc<Node>, open: OpenRef) {
    let state = node.cluster.state();
    let Some(record) = state.open_by_ref(open) else { return };
    let abandoned = record.generation > 1 || record.action != CreateAction::Created;
    let session = record.bound_to().map(|(_, session)| session);
    drop(state);
    node.gate.seal_and_drain(open).await;
    let changed = CompletionFilter::NONE;
    let command = Command::CloseOpen { open, abandoned, empty_at: None, unchanged: false, changed };
    match node.cluster.submit(command).await {
        Ok(Outcome::Closed { duty: Some(duty) }) => {
            // The result is recorded in the log, and no request waits for it.
            let _ = run(node, &duty).await;
        }
        Ok(_) => {}
        Err(error) => {
            warn!(
                %error, open = %open.open,
                "cannot close an open whose client got no response: trying again later"
            );
            if let Some(session) = session {
                node.active_work.record_unknown_create_outcome(session);
            }
        }
    }
}

/// The command that ends an intent: `GrantCreate` or `EndCreate` if its file exists, otherwise
/// `FailCreate`. `None` if the intent has ended already.
pub async fn resolution_of_intent(
    node: &Node,
    permit: &NodePermit,
    intent: IntentId,
) -> Result<Option<Command>, VfsError> {
    let state = node.cluster.state();
    let Some(record) = state.intent(intent) else { return Ok(None) };
    if record.target.is_some() {
        // An overwrite that was not granted got no response either: it counts as never requested.
        return Ok(Some(Command::FailCreate { intent, untouched: false }));
    }
    let vfs = node.volume_with(record.location.parent.volume, permit)?;
    let dir = locations::parent_dir(&record.location)?;
    if let Some(staged) = record.staged {
        return Ok(Some(match has_got_its_name(node, &*vfs, staged, &record.location).await? {
            true => Command::EndCreate { intent, file: staged.file },
            false => Command::FailCreate { intent, untouched: false },
        }));
    }
    let marker = IntentMarker(u128::from(intent.0));
    let found = match vfs.find_marker(node.issuer(), &dir, record.location.name()).await {
        // An intent does not keep clients from deleting a directory that is still empty.
        Err(error) if error.is_gone() => None,
        found => found?,
    };
    // Done while the log still records that this node uses the volume.
    if let Err(error) = vfs.discard_staged(node.issuer(), marker).await {
        warn!(?intent, %error, "cannot remove a staged file");
    }
    match found {
        Some(found) if found.marker == marker => {
            sometimes!("file_of_a_lost_create_is_found");
            vfs.sync_dir(node.issuer(), &dir).await?;
            Ok(Some(Command::GrantCreate {
                intent,
                file: found.key,
                action: CreateAction::Created,
                location: record.location.clone(),
            }))
        }
        _ => {
            sometimes!("file_of_a_lost_create_was_never_made");
            // A CREATE that cannot be sent again leaves no intent marker. Its file may exist, and
            // the next client that opens it relies on its name.
            sync_unless_gone(node, &*vfs, &dir).await?;
            Ok(Some(Command::FailCreate { intent, untouched: false }))
        }
    }
}

/// Finishes the storage step of an interrupted staged create. True if the file has its name, which is then stable.
async fn has_got_its_name(
    node: &Node,
    vfs: &dyn Vfs,
    staged: StagedFile,
    location: &FileLocation,
) -> Result<bool, VfsError> {
    let dir = locations::parent_dir(location)?;
    let found = match vfs.lookup(node.issuer(), &dir, location.name()).await {
        Err(error) if error.is_gone() => None,
        found => found?,
    };
    let staged_name = IntentMarker(u128::from_le_bytes(staged.name.0));
    if let Err(error) = vfs.discard_staged(node.issuer(), staged_name).await {
        warn!(path = location.path, %error, "cannot remove a staged file");
    }
    sync_unless_gone(node, vfs, &dir).await?;
    let has_name = found.is_some_and(|entry| entry.stat.key == staged.file);
    sometimes!("staged_file_of_a_lost_create_has_its_name", has_name);
    Ok(has_name)
}
