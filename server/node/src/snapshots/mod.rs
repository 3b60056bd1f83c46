//! Creates and deletes snapshots of volumes.
//!
//! The log records each call to the storage before it begins and after it ends. If the node fails in between, the
//! [`keeper`] of another node deletes what the call has left.

pub mod keeper;
pub mod schedules;
pub mod shadow_copies;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{
    ClusterCommand, Command, SnapshotId, SnapshotOmission, SnapshotOmissions, SnapshotOrigin,
    SnapshotStep,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::limits;
use holdfast_cluster::version::RELEASE_0_6;
use holdfast_proto::fsctl::srv_enumerate_snapshots::token;
use holdfast_proto::types::{FileTime, VolumeId};
use holdfast_vfs::{
    OmittedSubvolume, SnapshotAccess, SnapshotError, SnapshotProvider, VfsError, VolumePath,
};

use crate::Node;
use crate::ports::SubmitError;

/// For how many seconds a creation looks for one that has no snapshot yet.
const NAME_ATTEMPTS_MAX: u32 = 10;
const SUBMIT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why a snapshot or a shadow copy set was not changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SnapshotFailure {
    #[error("this node does not serve the volume: see `holdfast status`")]
    VolumeNotServed,
    #[error(transparent)]
    Storage(#[from] SnapshotError),
    #[error("the cluster has refused it: {0:?}")]
    Refused(CommandRefusal),
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// The current time, in whole seconds.
pub fn now(node: &Node) -> FileTime {
    FileTime::from_unix(node.clock.wall().as_secs() as i64, 0)
}

/// The provider of a volume that this node serves now.
pub fn provider(
    node: &Node,
    volume: VolumeId,
) -> Result<Arc<dyn SnapshotProvider>, SnapshotFailure> {
    let vfs = node.volume(volume).filter(|_| node.storage_health.serves(volume));
    Ok(vfs.ok_or(SnapshotFailure::VolumeNotServed)?.snapshot_provider()?)
}

/// Takes a snapshot after this call has begun. The work goes on if the caller stops waiting.
pub async fn create(
    node: &Arc<Node>,
    volume: VolumeId,
    origin: SnapshotOrigin,
    access: SnapshotAccess,
) -> Result<SnapshotId, SnapshotFailure> {
    // A long restore would otherwise leave the snapshot with a name from before that wait.
    wait_for_restores(node, volume).await;
    let mut attempts = 1;
    loop {
        let id = SnapshotId { volume, time: now(node) };
        match detached(SnapshotJob::new(node, id)?.create(origin, access)).await {
            Err(
                SnapshotFailure::Refused(CommandRefusal::Exists)
                | SnapshotFailure::Storage(SnapshotError::Exists),
            ) if attempts < NAME_ATTEMPTS_MAX => attempts += 1,
            result => return result.map(|()| id),
        }
        let elapsed = Duration::from_nanos(node.clock.wall().subsec_nanos().into());
        tokio::time::sleep(Duration::from_secs(1) - elapsed).await;
    }
}

/// Returns once no share of the volume is half restored.
async fn wait_for_restores(node: &Node, volume: VolumeId) {
    node.cluster.wait_for_state(|state| state.restores_on(volume).next().is_none()).await;
}

/// Deletes a snapshot that no shadow copy needs. The work goes on if the caller stops waiting.
pub async fn delete(node: &Arc<Node>, id: SnapshotId) -> Result<(), SnapshotFailure> {
    detached(SnapshotJob::new(node, id)?.delete(SnapshotStep::BeginDeletion)).await
}

/// Changes the note of a snapshot, or whether it is kept. Needs no access to its volume.
pub async fn annotate(
    node: &Node,
    snapshot: SnapshotId,
    note: Option<String>,
    kept: Option<bool>,
) -> Result<(), SnapshotFailure> {
    let step = SnapshotStep::Annotate { note, kept };
    submit(node, Command::Cluster(ClusterCommand::ChangeSnapshot { snapshot, attempt: 0, step }))
        .await
}

/// Deletes a snapshot, unless it is not obsolete any more or another node is first.
async fn delete_obsolete(node: &Arc<Node>, id: SnapshotId) -> Result<(), SnapshotFailure> {
    match detached(SnapshotJob::new(node, id)?.delete(SnapshotStep::BeginCleanup)).await {
        Err(SnapshotFailure::Refused(CommandRefusal::InUse | CommandRefusal::NotFound)) => Ok(()),
        result => result,
    }
}

async fn detached(
    job: impl Future<Output = Result<(), SnapshotFailure>> + Send + 'static,
) -> Result<(), SnapshotFailure> {
    holdfast_cluster::task::spawn(job).await.map_err(|_| SubmitError::Ended)?
}

async fn submit(node: &Node, command: Command) -> Result<(), SnapshotFailure> {
    match node.cluster.submit(command).await? {
        Outcome::Refused(refusal) => Err(SnapshotFailure::Refused(refusal)),
        _ => Ok(()),
    }
}

/// As much of `omitted` as fits into the log.
fn summarize(omitted: &[OmittedSubvolume]) -> SnapshotOmissions {
    let shorten = |text: &str| match text.len() <= limits::SNAPSHOT_TEXT_BYTES {
        true => text.to_owned(),
        false => {
            let end = text.floor_char_boundary(limits::SNAPSHOT_TEXT_BYTES - '…'.len_utf8());
            format!("{}…", &text[..end])
        }
    };
    let first = omitted.iter().take(limits::SNAPSHOT_OMISSIONS).map(|omitted| SnapshotOmission {
        path: shorten(&omitted.path),
        reason: shorten(&omitted.cause.to_string()),
    });
    SnapshotOmissions { first: first.collect(), count: omitted.len() as u32 }
}

/// One call to the storage, with the log entries around it.
struct SnapshotJob {
    node: Arc<Node>,
    provider: Arc<dyn SnapshotProvider>,
    id: SnapshotId,
    attempt: u64,
}

impl SnapshotJob {
    fn new(node: &Arc<Node>, id: SnapshotId) -> Result<SnapshotJob, SnapshotFailure> {
        let provider = provider(node, id.volume)?;
        Ok(SnapshotJob { node: Arc::clone(node), provider, id, attempt: node.random.next_u64() })
    }

    async fn create(
        self,
        origin: SnapshotOrigin,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotFailure> {
        let root = self.provider.root_at(self.id.time)?.as_str().to_owned();
        self.record(SnapshotStep::BeginCreation { origin, root }).await?;
        // The log begins no restore from here on, but another node may have begun one just before.
        wait_for_restores(&self.node, self.id.volume).await;
        let needed = self.directories_of_set(origin);
        let created =
            self.provider.create(self.node.issuer(), self.id.time, access, needed.clone());
        let result = self.with_node_lease(created).await.and_then(|omitted| {
            match omitted.iter().find(|omitted| !self.may_omit(&needed, omitted)) {
                Some(needed) => Err(SnapshotError::Incomplete(needed.clone())),
                None => Ok(omitted),
            }
        });
        if let Ok(omitted @ [_, ..]) = result.as_deref() {
            self.record(SnapshotStep::RecordOmissions { omissions: summarize(omitted) }).await?;
        }
        let step = match result {
            Ok(_) => SnapshotStep::MarkReady,
            Err(SnapshotError::Exists) => SnapshotStep::Forget,
            Err(_) => SnapshotStep::MarkObsolete,
        };
        self.record(step).await?;
        for OmittedSubvolume { path, cause } in result? {
            tracing::warn!(volume = %self.id.volume, path, %cause, "a snapshot is incomplete");
        }
        tracing::info!(volume = %self.id.volume, name = token(self.id.time), ?origin, "snapshot created");
        Ok(())
    }

    /// The directories of the shares on this volume, if the snapshot is for a shadow copy set.
    fn directories_of_set(&self, origin: SnapshotOrigin) -> Vec<VolumePath> {
        let state = self.node.cluster.state();
        let set = match origin {
            SnapshotOrigin::ShadowCopy { set } => state.snapshots().set(set),
            _ => None,
        };
        let copies = set.into_iter().flat_map(|set| &set.copies);
        let shares = copies.filter_map(|copy| Some(&state.share(copy.share)?.settings));
        // A share with an invalid path cannot be added to a set.
        shares
            .filter(|share| share.volume == self.id.volume)
            .filter_map(|share| VolumePath::parse(&share.path).ok())
            .collect()
    }

    /// A snapshot may be incomplete only if its users learn that. Nodes of older releases do not, and backup programs cannot.
    fn may_omit(&self, needed: &[VolumePath], omitted: &OmittedSubvolume) -> bool {
        let omitted = Path::new(&omitted.path);
        let overlaps = |path: &Path| path.starts_with(omitted) || omitted.starts_with(path);
        self.node.cluster.state().version() >= RELEASE_0_6
            && !needed.iter().any(|directory| overlaps(Path::new(directory.as_str())))
    }

    async fn delete(self, begin: SnapshotStep) -> Result<(), SnapshotFailure> {
        self.record(begin).await?;
        let result =
            self.with_node_lease(self.provider.delete(self.node.issuer(), self.id.time)).await;
        self.record(if result.is_ok() { SnapshotStep::Forget } else { SnapshotStep::MarkObsolete })
            .await?;
        result?;
        tracing::info!(volume = %self.id.volume, name = token(self.id.time), "snapshot deleted");
        Ok(())
    }

    /// The permit is not held during the call, which may take minutes, and concerns no open.
    async fn with_node_lease<T>(
        &self,
        call: impl Future<Output = Result<T, SnapshotError>>,
    ) -> Result<T, SnapshotError> {
        drop(self.node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?);
        call.await
    }

    /// Repeats a step until its outcome is known: no other node finishes the job while this one lives.
    async fn record(&self, step: SnapshotStep) -> Result<(), SnapshotFailure> {
        let command = Command::Cluster(ClusterCommand::ChangeSnapshot {
            snapshot: self.id,
            attempt: self.attempt,
            step,
        });
        loop {
            match submit(&self.node, command.clone()).await {
                Err(SnapshotFailure::Submit(SubmitError::Unknown)) => {
                    tokio::time::sleep(SUBMIT_RETRY_DELAY).await
                }
                result => return result,
            }
        }
    }
}
