//! Shares with their free space, as the console shows them.

use std::time::Duration;

use holdfast_cluster::command::ShareSettings;
use holdfast_node::Node;
use holdfast_system::size::format_bytes;
use holdfast_vfs::{DirectoryQuota, VfsError, VolumePath, VolumeStatistics};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::tables::{TableQuery, TableRow};

/// How long a page waits for the storage. Shares that are not measured by then are shown without sizes.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn list(node: &Node, query: &TableQuery) -> Value {
    let state = node.cluster.state();
    let all = state.shares().map(|share| &share.settings);
    let found: Vec<&ShareSettings> =
        all.filter(|share| query.matches(|| [share.name.clone(), share.path.clone()])).collect();
    let deadline = Instant::now() + STORAGE_TIMEOUT;
    let mut rows = Vec::new();
    for share in query.items_on_page(&found) {
        // The page is polled, and each call to storage that hangs would keep a thread.
        let troubles = node.storage_health.troubles(node.clock.boot());
        let is_troubled = troubles.iter().any(|trouble| trouble.volume == share.volume);
        if state.moving_volume(share.volume).is_some() && node.volume(share.volume).is_none() {
            rows.push(row(share, None));
            continue;
        }
        let space = if is_troubled || Instant::now() >= deadline {
            Err(VfsError::Unavailable)
        } else {
            timeout_at(deadline, measure(node, share)).await.unwrap_or(Err(VfsError::Unavailable))
        };
        rows.push(row(share, Some(space)));
    }
    query.page_json(rows, found.len())
}

/// The sizes within the share's size limit.
async fn measure(node: &Node, share: &ShareSettings) -> Result<VolumeStatistics, VfsError> {
    let volume = node.volume(share.volume).ok_or(VfsError::Unavailable)?;
    let namespace = volume.enter(&node.gate).await.map_err(|_| VfsError::Unavailable)?;
    let path = VolumePath::parse(&share.path)?;
    let sizes = namespace.statistics_at(node.issuer(), &path).await?;
    let Some(limit) = share.policy.size_limit else { return Ok(sizes) };
    let used = DirectoryQuota::usage(namespace.quota(node.issuer(), &path).await)?;
    Ok(sizes.within_limit(limit, used))
}

/// `space` is `None` if another host has the volume.
fn row(share: &ShareSettings, space: Option<Result<VolumeStatistics, VfsError>>) -> TableRow {
    let mut cells = vec![
        share.name.clone(),
        format!("volume {}, /{}", share.volume.0, share.path.trim_matches('/')),
        if share.continuously_available { "yes" } else { "no" }.to_owned(),
    ];
    let mut problems = Vec::new();
    match space {
        None => cells.extend(["shown on the owner".to_owned(), String::new()]),
        Some(Ok(sizes)) => cells.extend([sizes.available, sizes.total].map(format_bytes)),
        Some(Err(error)) => {
            cells.extend([String::new(), String::new()]);
            problems.push(format!("its free space is unknown: {error}"));
        }
    }
    TableRow { id: share.name.clone(), cells, problems, action: None }
}
