//! Looks at the cluster for the live page. Several pages share a look, and nobody looks while no page is open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_host::folder::NodeFolder;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::cluster::Cluster;

/// How long a look counts as new.
const FRESH: Duration = Duration::from_millis(200);
/// How long a node may take to answer. A frozen one never does.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// How long a look is shown if no node answers since. Nodes of a busy machine may take a while.
const KEPT: Duration = Duration::from_secs(5);

/// The cluster at one moment, as one of its nodes sees it.
#[derive(Default)]
pub struct Look {
    /// None if no node answers.
    pub status: Option<pb::StatusReply>,
    pub sessions: Vec<pb::Session>,
    pub files: Vec<pb::OpenFile>,
}

/// Looks at a cluster when it is asked to.
pub struct Looks {
    cluster: Arc<Cluster>,
    last: Mutex<Option<(Instant, Arc<Look>)>>,
    /// Index of the node that has answered.
    node: AtomicUsize,
}

impl Looks {
    pub fn new(cluster: Arc<Cluster>) -> Looks {
        Looks { cluster, last: Mutex::new(None), node: AtomicUsize::new(0) }
    }

    /// A look that is not older than a moment.
    pub async fn latest(&self) -> Arc<Look> {
        let mut last = self.last.lock().await;
        match &*last {
            Some((at, look)) if at.elapsed() < FRESH => Arc::clone(look),
            _ => {
                let look = Arc::new(self.look().await);
                if let Some((at, known)) = &*last
                    && look.status.is_none()
                    && at.elapsed() < KEPT
                {
                    return Arc::clone(known);
                }
                *last = Some((Instant::now(), Arc::clone(&look)));
                look
            }
        }
    }

    /// Asks one node after the other, beginning with the one that has answered last. One with a leader knows most.
    async fn look(&self) -> Look {
        let folders: Vec<NodeFolder> = self.cluster.nodes.folders().into_values().collect();
        let first = self.node.load(Ordering::Relaxed);
        let mut best = Look::default();
        for index in (0..folders.len()).map(|step| (first + step) % folders.len()) {
            let Ok(Ok(look)) = timeout(ANSWER_WAIT, ask(&folders[index])).await else { continue };
            let has_leader = look.status.as_ref().is_some_and(|status| status.leader != 0);
            if has_leader || best.status.is_none() {
                best = look;
            }
            if has_leader {
                self.node.store(index, Ordering::Relaxed);
                break;
            }
        }
        best
    }
}

async fn ask(folder: &NodeFolder) -> Result<Look, AdminError> {
    let mut client = AdminClient::connect(folder).await?;
    let status = client.status().await?;
    let (sessions, files) = client.clients_at_work().await?;
    Ok(Look { status: Some(status), sessions, files })
}
