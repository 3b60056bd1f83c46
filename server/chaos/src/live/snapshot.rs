//! Polls the cluster for the live page. Open pages share one snapshot, and nothing is polled while
//! no page is open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_host::data_directory::DataDirectory;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::fault_injector::FaultInjector;

/// How long a snapshot is reused.
const CACHE_TTL: Duration = Duration::from_millis(200);
/// Timeout for a node's reply. A frozen node never replies.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the last snapshot is shown while no node replies. Nodes on a busy machine may be slow.
const STALE_SNAPSHOT_TTL: Duration = Duration::from_secs(5);

/// The cluster at one moment, as one of its nodes sees it.
#[derive(Default)]
pub struct ClusterSnapshot {
    /// None if no node replied.
    pub status: Option<pb::StatusReply>,
    pub sessions: Vec<pb::Session>,
    pub files: Vec<pb::OpenFile>,
}

/// Takes snapshots on demand, and caches the latest.
pub struct SnapshotCache {
    cluster: Arc<FaultInjector>,
    last: Mutex<Option<(Instant, Arc<ClusterSnapshot>)>>,
    /// Index of the node that last replied with a leader.
    preferred_node: AtomicUsize,
}

impl SnapshotCache {
    pub fn new(cluster: Arc<FaultInjector>) -> SnapshotCache {
        SnapshotCache { cluster, last: Mutex::new(None), preferred_node: AtomicUsize::new(0) }
    }

    /// Returns the cached snapshot, or takes a new one after [`CACHE_TTL`].
    pub async fn latest(&self) -> Arc<ClusterSnapshot> {
        let mut last = self.last.lock().await;
        match &*last {
            Some((taken_at, snapshot)) if taken_at.elapsed() < CACHE_TTL => Arc::clone(snapshot),
            _ => {
                let snapshot = Arc::new(self.poll_nodes().await);
                if let Some((taken_at, cached)) = &*last
                    && snapshot.status.is_none()
                    && taken_at.elapsed() < STALE_SNAPSHOT_TTL
                {
                    return Arc::clone(cached);
                }
                *last = Some((Instant::now(), Arc::clone(&snapshot)));
                snapshot
            }
        }
    }

    /// Queries the nodes in turn, starting with the preferred one, until one has a leader.
    async fn poll_nodes(&self) -> ClusterSnapshot {
        let directories: Vec<DataDirectory> =
            self.cluster.nodes.data_directories().into_values().collect();
        let first = self.preferred_node.load(Ordering::Relaxed);
        let mut best = ClusterSnapshot::default();
        for index in (0..directories.len()).map(|step| (first + step) % directories.len()) {
            let Ok(Ok(snapshot)) = timeout(REPLY_TIMEOUT, query_node(&directories[index])).await
            else {
                continue;
            };
            let has_leader = snapshot.status.as_ref().is_some_and(|status| status.leader != 0);
            if has_leader || best.status.is_none() {
                best = snapshot;
            }
            if has_leader {
                self.preferred_node.store(index, Ordering::Relaxed);
                break;
            }
        }
        best
    }
}

async fn query_node(directory: &DataDirectory) -> Result<ClusterSnapshot, AdminError> {
    let mut client = AdminClient::connect(directory).await?;
    let status = client.status().await?;
    let (sessions, files) = client.sessions_and_files().await?;
    Ok(ClusterSnapshot { status: Some(status), sessions, files })
}
