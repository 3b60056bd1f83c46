//! Injects faults into the nodes of a cluster, and undoes them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::join_all;
use holdfast_admin::{AdminClient, pb};
use holdfast_proto::types::{NodeId, SessionId};
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep, timeout};

use super::fault::Fault;
use super::timeline::TimelineEvent;
use crate::local_cluster::readiness::{self, ShareLogin};
use crate::node_control::NodeControl;
use crate::scheduled_fault::{FaultTarget, ScheduledFault};

/// Timeout for a node to be drained, and for files to be closed.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for all nodes to serve again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Recovery timeout if a service manager restarts the nodes. A node may stay frozen for a minute.
const REMOTE_RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// A fault waits for this list, and a frozen node delays it.
const SESSION_LIST_TIMEOUT: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Injects node faults into a running cluster, and heals it.
pub struct FaultInjector {
    pub nodes: Arc<dyn NodeControl>,
    pub login: ShareLogin,
    /// The share whose files faults may close. None: those of every share.
    own_share: Option<String>,
    /// Nodes that faults have taken out of service.
    drained: Mutex<BTreeSet<NodeId>>,
    /// Why the cluster has refused a drain.
    drain_refusal: Mutex<Option<String>>,
    /// Held for reading while a fault is being injected, and for writing while faults are undone.
    injection_lock: RwLock<()>,
}

impl FaultInjector {
    /// For a cluster that only the command under test uses: faults may close every open.
    pub fn dedicated(nodes: Arc<dyn NodeControl>, login: ShareLogin) -> FaultInjector {
        let drained = Mutex::default();
        let injection_lock = RwLock::new(());
        FaultInjector {
            nodes,
            login,
            own_share: None,
            drained,
            drain_refusal: Mutex::default(),
            injection_lock,
        }
    }

    /// For a cluster with other clients: faults close only opens on the share in `login`.
    pub fn shared(nodes: Arc<dyn NodeControl>, login: ShareLogin) -> FaultInjector {
        let own_share = Some(login.share.clone());
        FaultInjector { own_share, ..FaultInjector::dedicated(nodes, login) }
    }

    /// True if the cluster has no other clients than those under test.
    pub fn is_dedicated(&self) -> bool {
        self.own_share.is_none()
    }

    /// Nodes that faults have taken out of service.
    pub fn drained(&self) -> Vec<NodeId> {
        self.drained.lock().iter().copied().collect()
    }

    /// The addresses of all nodes, beginning with `first`.
    pub fn addresses_from(&self, first: NodeId) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        let addresses: Vec<_> = self.nodes.addresses().into_iter().collect();
        let start = addresses.iter().position(|(node, _)| *node == first).unwrap_or(0);
        (0..addresses.len()).map(move |index| addresses[(start + index) % addresses.len()])
    }

    /// Connects to the first node that has a leader.
    pub async fn admin(&self) -> AdminClient {
        readiness::connect_to_node_with_leader(&self.nodes.data_directories()).await
    }

    /// Refuses a node that the cluster does not have.
    pub fn ensure_target_exists(&self, target: FaultTarget) -> anyhow::Result<()> {
        let addresses = self.nodes.addresses();
        match target {
            FaultTarget::Node(node) if !addresses.contains_key(&node) => {
                Err(self.unknown_node_error(&node.0.to_string()))
            }
            _ => Ok(()),
        }
    }

    pub fn unknown_node_error(&self, name: &str) -> anyhow::Error {
        let nodes: Vec<String> = self.nodes.addresses().keys().map(|it| it.0.to_string()).collect();
        anyhow!("there is no node {name:?}; there are {}, leader, serving", nodes.join(", "))
    }

    /// Resolves a fault's target to a node. `serving` is the node that serves the command.
    pub async fn resolve_target(&self, target: FaultTarget, serving: NodeId) -> NodeId {
        match target {
            FaultTarget::Serving => serving,
            FaultTarget::Node(node) => node,
            FaultTarget::Leader => {
                // The leader may be an arbiter, which is no fault target.
                let leader = self.leader().await;
                leader
                    .filter(|leader| self.nodes.addresses().contains_key(leader))
                    .unwrap_or(serving)
            }
        }
    }

    /// Injects a node fault, and returns once it has taken effect. `serving` is the node that
    /// serves the command.
    pub async fn inject(&self, scheduled: &ScheduledFault, serving: NodeId) {
        let _injecting = self.injection_lock.read().await;
        if scheduled.fault == Fault::RestartAll {
            let nodes = self.nodes.addresses().into_keys();
            join_all(nodes.map(|node| self.nodes.inject(node, Fault::Restart, scheduled.duration)))
                .await;
            return;
        }
        let node = self.resolve_target(scheduled.target, serving).await;
        match scheduled.fault {
            Fault::Drain => self.drain(node).await,
            fault => self.nodes.inject(node, fault, scheduled.duration).await,
        }
    }

    /// Drains a node, and returns once it has no clients.
    async fn drain(&self, node: NodeId) {
        self.drained.lock().insert(node);
        // Stays set unless the node has accepted the drain at least once.
        let mut refusal = Some("the cluster has no leader".to_owned());
        let drained = async {
            loop {
                let request = pb::DrainNodeRequest { node: node.0, force: false, has_begun: false };
                match self.admin().await.drain_node(request).await {
                    Ok(reply) if reply.drained => return refusal = None,
                    Ok(_) => refusal = None,
                    Err(error) => refusal = refusal.take().map(|_| error.to_string()),
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        // A timeout is harmless: a drain that has begun goes on.
        let _ = timeout(OPERATION_TIMEOUT, drained).await;
        *self.drain_refusal.lock() = refusal;
    }

    /// Waits until the faults that are being injected have taken effect.
    ///
    /// # Errors
    /// The cluster has refused one of them.
    pub async fn finish_injections(&self) -> anyhow::Result<()> {
        let _no_injections = self.injection_lock.write().await;
        let refusal = self.drain_refusal.lock().take();
        refusal.map_or(Ok(()), |reason| Err(anyhow!("the node cannot be drained: {reason}")))
    }

    /// The node that serves a session. None if the cluster does not say so promptly.
    pub async fn node_of(&self, session: SessionId) -> Option<NodeId> {
        let sessions = timeout(SESSION_LIST_TIMEOUT, async { self.admin().await.sessions().await });
        let sessions = sessions.await.ok()?.ok()?;
        sessions.iter().find(|listed| listed.id == session.0).map(|listed| NodeId(listed.node))
    }

    async fn leader(&self) -> Option<NodeId> {
        self.admin().await.status().await.ok().map(|status| NodeId(status.leader))
    }

    /// The fence events from the wall-clock time `since` on, each with its time.
    pub async fn fencings_since(&self, since: Duration) -> Vec<(Duration, TimelineEvent)> {
        let mut events = self.nodes.fencings().await;
        events.retain(|(at, _)| *at >= since);
        events
    }

    /// Closes everything that clients have open, or may still reclaim. In a cluster that serves
    /// others, their files stay open.
    pub async fn close_files(&self) {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        let below = self.own_share.as_deref().unwrap_or_default();
        while Instant::now() < deadline {
            let mut client = self.admin().await;
            // An open that cannot be closed yet is retried in the next iteration.
            match client.files(below, "").await {
                Ok(files) if files.is_empty() => return,
                Ok(files) => {
                    for file in files {
                        let _ = client.close_file(file.id).await;
                    }
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Undoes all faults, and waits until every node serves.
    pub async fn heal(&self) -> anyhow::Result<()> {
        let healthy = async {
            self.undo_faults().await;
            self.nodes.wait_until_all_serve(&self.login).await
        };
        let (limit, message) = match self.own_share {
            None => (
                RECOVERY_TIMEOUT,
                "the nodes do not serve again after a fault, which is a mistake of Holdfast",
            ),
            Some(_) => (
                REMOTE_RECOVERY_TIMEOUT,
                "a node does not serve again after a fault. Does its service manager always start it again? \
                 `holdfast status` shows the nodes",
            ),
        };
        timeout(limit, healthy).await.map_err(|_| anyhow!(message))?
    }

    /// Thaws frozen nodes and resumes drained ones.
    pub async fn undo_faults(&self) {
        let _no_injections = self.injection_lock.write().await;
        self.nodes.thaw();
        loop {
            let Some(node) = self.drained.lock().first().copied() else { return };
            match self.admin().await.resume_node(node.0).await {
                Ok(_) => drop(self.drained.lock().remove(&node)),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
