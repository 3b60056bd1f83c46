//! Whether this node serves clients, as set by its administrator, and how it stops cleanly.
//!
//! A withdrawn node stays in the cluster and votes, but does not listen. Its clients' opens
//! continue elsewhere, as after a lost connection. Each session is sealed, drained and ended in the
//! log, so that no takeover has to wait for a fence.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::signal::OnceSignal;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::Node;

/// How often a waiting task checks the state of the service.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a drained node that is to leave the cluster may take to become idle.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(1);

/// Start of every problem with QUIC that a node reports: each names a key of the section `[quic]`.
pub const QUIC_PROBLEM_PREFIX: &str = "quic.";

/// Reports what is wrong with the log and the certificates of this node, as text for people.
pub type ProblemReporter = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Whether a node is to serve clients, and how many of its listeners are open.
#[derive(Debug, Default)]
pub struct ServiceState {
    withdrawn: AtomicBool,
    listener_count: AtomicUsize,
    /// Addresses at which clients should be able to connect but cannot, and why.
    listen_errors: Mutex<BTreeMap<SocketAddr, String>>,
    /// Raised when the node was removed from the cluster: its process then ends.
    retired: OnceSignal,
}

impl ServiceState {
    /// True while the node is to serve no client.
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::Acquire)
    }

    /// Serves clients again.
    pub fn resume(&self) {
        self.withdrawn.store(false, Ordering::Release);
    }

    /// True while clients can connect.
    pub fn is_listening(&self) -> bool {
        self.listener_count.load(Ordering::Acquire) > 0
    }

    /// Addresses at which this node should listen but cannot, and why; none if there are none.
    pub fn listen_error(&self) -> Option<String> {
        let listen_errors = self.listen_errors.lock();
        let descriptions: Vec<String> =
            listen_errors.iter().map(|(address, why)| format!("{address}: {why}")).collect();
        (!descriptions.is_empty()).then(|| descriptions.join("; "))
    }

    /// Records why an address cannot be listened on. False if the last attempt had the same result.
    pub fn record_listen_error(&self, address: SocketAddr, why: &str) -> bool {
        let before = self.listen_errors.lock().insert(address, why.to_owned());
        before.as_deref() != Some(why)
    }

    /// Records that no listener is needed at an address for now, and forgets its error.
    pub fn clear_listen_error(&self, address: SocketAddr) {
        self.listen_errors.lock().remove(&address);
    }

    /// Returns once the node was removed from the cluster.
    pub async fn retired(&self) {
        self.retired.wait().await;
    }

    /// Counts the listener at an address until the returned value is dropped.
    pub fn register_listener(&self, address: SocketAddr) -> ListenerGuard<'_> {
        self.listen_errors.lock().remove(&address);
        self.listener_count.fetch_add(1, Ordering::AcqRel);
        ListenerGuard(&self.listener_count)
    }
}

/// A listener that is open.
pub struct ListenerGuard<'a>(&'a AtomicUsize);

impl Drop for ListenerGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Stops serving clients until [`ServiceState::resume`]. Leadership is handed over first, so that
/// the ends of sessions find a stable leader. True once nothing is left. False if that takes longer
/// than `time_limit`; the withdrawal then goes on.
pub async fn withdraw(node: &Arc<Node>, time_limit: Duration) -> bool {
    if !node.service.withdrawn.swap(true, Ordering::AcqRel) {
        tracing::info!("draining this node");
    }
    node.cluster.transfer_leadership().await;
    let is_drained = timeout(time_limit, wait_until_idle(node)).await.is_ok();
    if is_drained {
        tracing::info!("this node is drained: it serves no clients");
    }
    is_drained
}

/// Removes a withdrawn node from the cluster permanently, and ends the node. False, without any
/// effect, if it may still serve clients.
pub async fn retire(node: &Arc<Node>) -> bool {
    if !node.service.is_withdrawn() || timeout(RETIRE_TIMEOUT, wait_until_idle(node)).await.is_err()
    {
        return false;
    }
    // An operation that waits in front of the gate must not enter once another node may own its
    // open. From here on there is no way back: this process ends, whatever the log records.
    node.gate.close();
    wait_until_idle(node).await;
    let own_id = node.cluster.incarnation().node;
    match node.cluster.submit(Command::RemoveNode { node: own_id }).await {
        Ok(Outcome::Done) => tracing::info!("this node was removed from the cluster"),
        other if node.cluster.state().is_removed(own_id) => {
            tracing::info!(?other, "this node was removed from the cluster");
        }
        other => {
            tracing::warn!(?other, "cannot remove this node from the cluster: it exits anyway")
        }
    }
    node.service.retired.raise();
    true
}

/// Waits until clients can connect.
pub async fn wait_until_listening(node: &Node) {
    while !node.service.is_listening() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until no client is served and no operation uses the storage.
pub async fn wait_until_idle(node: &Node) {
    while !is_idle(node) {
        sleep(POLL_INTERVAL).await;
    }
}

/// The addresses are read last, because an operation in flight may add one.
fn is_idle(node: &Node) -> bool {
    !node.service.is_listening()
        && node.sessions.is_empty()
        && node.gate.operation_count().load(Ordering::Acquire) == 0
        && node.addresses.is_empty()
}
