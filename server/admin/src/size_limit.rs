//! Keeps the quotas of the storage in line with the size limits of shares.
//!
//! A quota is set before its setting commits. After an interruption, the repeated command therefore still finds a change.

use std::collections::BTreeMap;

use holdfast_cluster::command::{ClusterCommand, ShareSettings};
use holdfast_cluster::state::ClusterState;
use holdfast_node::Node;
use holdfast_proto::types::{FoldedName, VolumeId};
use holdfast_vfs::{QuotaError, VfsError, VolumePath};
use tonic::{Code, Status};

/// XFS rounds a limit up to whole blocks.
const BLOCK_BYTES_MAX: u64 = 64 << 10;

/// The directory of one or more shares.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QuotaDirectory {
    volume: VolumeId,
    path: String,
}

impl QuotaDirectory {
    fn of(share: &ShareSettings) -> QuotaDirectory {
        QuotaDirectory { volume: share.volume, path: share.path.trim_matches('/').to_owned() }
    }

    async fn limit(&self, node: &Node) -> Result<Option<u64>, QuotaError> {
        let permit = node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?;
        let volume = node.volume(self.volume).ok_or(VfsError::Unavailable)?;
        Ok(volume.with(&permit).quota(node.issuer(), &VolumePath::parse(&self.path)?).await?.limit)
    }

    /// Returns the previous limit. A limit that an administrator has set already needs no privileges.
    async fn set_limit(&self, node: &Node, limit: Option<u64>) -> Result<Option<u64>, QuotaError> {
        let previous = self.limit(node).await?;
        if previous != limit {
            let permit = node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?;
            let volume = node.volume(self.volume).ok_or(VfsError::Unavailable)?;
            volume
                .with(&permit)
                .set_quota(node.issuer(), &VolumePath::parse(&self.path)?, limit)
                .await?;
        }
        Ok(previous)
    }

    fn failure(&self, error: &QuotaError) -> Status {
        Status::failed_precondition(format!(
            "size limit of \"/{}\" in volume {}: {error}",
            self.path, self.volume.0
        ))
    }
}

/// True if the storage has the quota that the share's limit asks for.
pub(super) async fn is_enforced(node: &Node, share: &ShareSettings) -> Result<bool, Status> {
    let directory = QuotaDirectory::of(share);
    let requested = share.policy.size_limit.unwrap_or(u64::MAX).saturating_add(BLOCK_BYTES_MAX);
    match directory.limit(node).await {
        Ok(limit) => Ok(limit.is_some_and(|limit| limit < requested)),
        Err(QuotaError::Unsupported) => Ok(false),
        Err(error) => Err(directory.failure(&error)),
    }
}

/// False if the storage has no quotas. Fails if it has them, but the share's directory is not prepared for one.
pub(super) async fn is_enforceable(node: &Node, share: &ShareSettings) -> Result<bool, Status> {
    let directory = QuotaDirectory::of(share);
    match directory.limit(node).await {
        Ok(_) => Ok(true),
        Err(QuotaError::Unsupported) => Ok(false),
        Err(error) => Err(directory.failure(&error)),
    }
}

/// Sets the quotas that `commands` lead to, and runs `submit`. If either is refused, the quotas are restored.
pub(super) async fn with_quotas<T>(
    node: &Node,
    commands: &[ClusterCommand],
    submit: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let changes = changed_limits(&node.cluster.state(), commands);
    let mut previous_limits = Vec::new();
    let result = async {
        for (directory, limit) in changes {
            match directory.set_limit(node, limit).await {
                Ok(previous) => previous_limits.push((directory, previous)),
                Err(QuotaError::Unsupported) => {}
                // There is no quota left to remove.
                Err(
                    QuotaError::Disabled
                    | QuotaError::NoSubvolume
                    | QuotaError::Storage(VfsError::NotFound),
                ) if limit.is_none() => {}
                Err(error) => return Err(directory.failure(&error)),
            }
        }
        submit.await
    };
    let result = result.await;
    if result.as_ref().is_err_and(|status| status.code() != Code::Unavailable) {
        for (directory, previous) in previous_limits {
            if let Err(error) = directory.set_limit(node, previous).await {
                tracing::warn!(path = directory.path, ?previous, %error, "cannot restore a quota after a refused change");
            }
        }
    }
    result
}

/// The directories whose limits the commands remove, or set. Shares of one directory get the smallest of their limits.
fn changed_limits(
    state: &ClusterState,
    commands: &[ClusterCommand],
) -> BTreeMap<QuotaDirectory, Option<u64>> {
    let is_about_share = |command: &ClusterCommand| {
        matches!(
            command,
            ClusterCommand::PutShare { .. }
                | ClusterCommand::ImportShare { .. }
                | ClusterCommand::RemoveShare { .. }
        )
    };
    if !commands.iter().any(is_about_share) {
        return BTreeMap::new();
    }
    let mut shares: BTreeMap<FoldedName, &ShareSettings> = state
        .shares()
        .map(|share| (FoldedName::new(&share.settings.name), &share.settings))
        .collect();
    let mut touched = Vec::new();
    for command in commands {
        match command {
            ClusterCommand::PutShare { settings, .. }
            | ClusterCommand::ImportShare { settings, .. } => {
                touched.push(settings);
                touched.extend(shares.insert(FoldedName::new(&settings.name), settings));
            }
            ClusterCommand::RemoveShare { name } => {
                touched.extend(shares.remove(&FoldedName::new(name)))
            }
            _ => {}
        }
    }
    touched.retain(|share| share.policy.size_limit.is_some());
    let mut limits: BTreeMap<_, Option<u64>> =
        touched.into_iter().map(|share| (QuotaDirectory::of(share), None)).collect();
    for share in shares.into_values() {
        if let Some(limit) = limits.get_mut(&QuotaDirectory::of(share)) {
            *limit = [*limit, share.policy.size_limit].into_iter().flatten().min();
        }
    }
    limits
}
