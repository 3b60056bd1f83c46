//! Has the log decide a restore whose files root has staged, and keeps clients from seeing half of one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{Command, NameVersion, RestoreStep};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{OpenId, VolumeId};
use holdfast_vfs::{RestoreId, VfsError, VolumePath};

use crate::ports::SubmitError;
use crate::request::{RequestContext, RequestFailure};
use crate::session::DiskTree;
use crate::{Node, duties, locations};

/// How often a restore is submitted while other steps use its location, and the pause in between.
const ATTEMPTS_MAX: usize = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Why the files of a restore are not in place.
#[derive(Debug, PartialEq, Eq)]
pub enum RestoreFailure {
    /// The opens at or beneath the location.
    InUse(BTreeSet<OpenId>),
    Refused(CommandRefusal),
    /// The restore may still be carried out.
    Undecided(SubmitError),
    Storage(VfsError),
}

/// Puts the staged files in place. If the caller is cancelled after the decision, the reconciler carries the duty out.
pub async fn commit(
    node: &Arc<Node>,
    volume: VolumeId,
    id: RestoreId,
) -> Result<(), RestoreFailure> {
    let mut last_refusal = CommandRefusal::FileNotAvailable;
    for _ in 0..ATTEMPTS_MAX {
        node.cluster.wait_for_state(|state| !state.is_creating_snapshot(volume)).await;
        let looked_up_at = node.cluster.state().name_version();
        let step = look_up(node, volume, id).await?;
        let command = Command::BeginRestore { step: step.clone(), looked_up_at };
        match node.cluster.submit(command).await.map_err(RestoreFailure::Undecided)? {
            Outcome::DutyStarted { duty } => {
                let node = Arc::clone(node);
                // A task of its own, so that the end of the request does not drop the permit of a running call.
                let result = tokio::spawn(async move { duties::run(&node, &duty).await }).await;
                return result
                    .unwrap_or(Err(VfsError::Unavailable))
                    .map_err(RestoreFailure::Storage);
            }
            Outcome::Refused(CommandRefusal::InUse) => {
                let opens = BTreeSet::from_iter(node.cluster.state().opens_preventing(&step));
                if !opens.is_empty() {
                    return Err(RestoreFailure::InUse(opens));
                }
                last_refusal = CommandRefusal::InUse;
            }
            Outcome::Refused(
                refusal @ (CommandRefusal::PlaceChanged | CommandRefusal::FileNotAvailable),
            ) => last_refusal = refusal,
            Outcome::Refused(refusal) => return Err(RestoreFailure::Refused(refusal)),
            _ => return Err(RestoreFailure::Undecided(SubmitError::Unknown)),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(RestoreFailure::Refused(last_refusal))
}

async fn look_up(
    node: &Node,
    volume: VolumeId,
    id: RestoreId,
) -> Result<RestoreStep, RestoreFailure> {
    let permit = node.gate.enter_for_lookup().await;
    let permit = permit.map_err(|_| RestoreFailure::Refused(CommandRefusal::NodeGone))?;
    let vfs = node.volume_with(volume, &permit).map_err(RestoreFailure::Storage)?;
    let staged = vfs.staged_restore(node.issuer(), id).await.map_err(RestoreFailure::Storage)?;
    let location = match &staged.name {
        Some(name) => locations::child(&staged.dir, name),
        None => locations::of_share_root(&staged.dir),
    };
    let file = staged.file;
    let replace = staged.replace;
    let directory = staged.is_directory;
    Ok(RestoreStep { id: id.0, file, location, replace, directory })
}

/// True if a lookup in the request's share, which began at `version`, may have met a restore halfway. Waits for the end of
/// that restore. The guards do not help a request that the storage alone refuses.
pub async fn may_have_overlapped(
    ctx: &RequestContext,
    version: NameVersion,
) -> Result<bool, RequestFailure> {
    let volume = ctx.tree.settings.volume;
    let root = &ctx.tree.root.path;
    let overlaps = |path: VolumePath| path.is_within(root) || root.is_within(&path);
    let is_running = |state: &ClusterState| {
        state
            .restores_on(volume)
            .any(|step| VolumePath::parse(&step.location.path).is_ok_and(overlaps))
    };
    let state = ctx.node.cluster.state();
    if !is_running(&state) {
        return Ok(state.has_restore_ended_since(version, volume));
    }
    drop(state);
    ctx.wait_for_state(|state| !is_running(state)).await?;
    Ok(true)
}

/// The request's tree connect with the directory that is at the path of its root now, which after a conversion is a
/// copy of the former one. None if it is the same directory.
pub async fn follow_replaced_root(
    ctx: &RequestContext,
) -> Result<Option<Arc<DiskTree>>, RequestFailure> {
    // Only shares on btrfs are converted, and no other file system counts as having checksums.
    if !ctx.tree.volume.has_data_checksums() {
        return Ok(None);
    }
    let former = &ctx.tree.root;
    let root = match ctx.namespace().await?.share_root(ctx.node.issuer(), &former.path).await {
        Ok(root) if root.key != former.key => root,
        // The request's own failure is the one to report.
        Ok(_) | Err(_) => return Ok(None),
    };
    tracing::info!(share = %ctx.tree.settings.name, path = %root.path, "a tree connect continues in the directory that has replaced its root");
    ctx.session.replace_root(ctx.tree.id, former.key, &root);
    Ok(Some(Arc::new(DiskTree { root, ..DiskTree::clone(&ctx.tree) })))
}
