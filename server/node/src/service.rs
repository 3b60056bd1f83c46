//! Whether this node serves clients, as set by its administrator, and how it stops cleanly.
//!
//! A withdrawn node stays in the cluster and votes, but does not listen. The opens of clients that it could not hand over
//! continue elsewhere, as after a lost connection. Each such session is sealed, drained and ended in the log, so that no
//! takeover has to wait for a fence.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::task;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::Node;
use crate::connection::StopScope;

/// How often a waiting task checks the state of the service.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a drained node that is to leave the cluster may take to become idle.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a drain waits for each step by which its floating addresses leave.
const ADDRESS_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// Start of every problem with QUIC that a node reports: each names a key of the section `[quic]`.
pub const QUIC_PROBLEM_PREFIX: &str = "quic.";

/// Reports what is wrong with the log and the certificates of this node, as text for people.
pub type ProblemReporter = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Whether a node is to serve clients, and how many of its listeners are open.
#[derive(Debug, Default)]
pub struct ServiceState {
    withdrawn: AtomicBool,
    withdrawal: Notify,
    /// Set while clients are still served, until they are at rest.
    is_draining: AtomicBool,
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

    /// Returns when the node is next withdrawn.
    pub async fn next_withdrawal(&self) {
        self.withdrawal.notified().await;
    }

    /// True from the beginning of a drain: the node is to own no moving volume and no floating address.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    /// Serves clients again.
    pub fn resume(&self) {
        self.is_draining.store(false, Ordering::Release);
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

/// Stops serving clients until [`ServiceState::resume`]. True once nothing is left. False if that takes longer than
/// `time_limit`; the withdrawal then goes on.
pub async fn withdraw(node: &Arc<Node>, time_limit: Duration) -> bool {
    begin_drain(node);
    let drained =
        wait_while(|| !node.service.is_withdrawn() || !is_idle(node) || owns_moving_volume(node));
    let is_drained = timeout(time_limit, drained).await.is_ok();
    if is_drained {
        tracing::info!("this node is drained: it serves no clients");
    }
    is_drained
}

/// Brings the clients of a node that is about to exit to rest, and releases its moving volumes. Gives up without a quorum,
/// and if the volumes take longer than `time_limit`: the next owner then fences the mounts, or this node's next process
/// continues with them.
pub async fn prepare_exit(node: &Arc<Node>, time_limit: Duration) {
    let prepared = async {
        while !node.service.is_withdrawn() {
            // An administrator's `resume` does not cancel an exit.
            begin_drain(node);
            sleep(POLL_INTERVAL).await;
        }
        if !node.storage_health.moving_volumes().is_empty() {
            withdraw(node, time_limit).await;
        }
    };
    let lease = node.cluster.node_lease();
    tokio::select! {
        biased;
        () = prepared => {}
        () = wait_while(|| lease.is_connected()) => {}
    }
}

fn begin_drain(node: &Arc<Node>) {
    if !node.service.is_draining.swap(true, Ordering::AcqRel) {
        tracing::info!("draining this node");
        node.handovers.reset_moved_count();
        task::spawn(drain(Arc::clone(node)));
    }
}

/// What can be done while clients are still served comes first, so that it adds nothing to their pause.
async fn drain(node: Arc<Node>) {
    let service = &node.service;
    // The ends of the sessions need a leader that stays.
    node.cluster.transfer_leadership().await;
    wait_while(|| node.handovers.is_receiving()).await;
    // Without a quorum the addresses cannot be released. They end with the node lease.
    let _ = timeout(ADDRESS_RELEASE_TIMEOUT, wait_while(|| has_settled_address(&node))).await;
    wait_while(|| service.is_draining() && !node.are_clients_at_rest(StopScope::Node)).await;
    wait_while(|| service.is_draining() && node.handovers.is_sending()).await;
    // Clients must lose their address before their connection, or they would connect here again.
    let _ = timeout(ADDRESS_RELEASE_TIMEOUT, wait_while(|| !node.addresses.is_empty())).await;
    if service.is_draining() && node.are_clients_at_rest(StopScope::Node) {
        service.withdrawn.store(true, Ordering::Release);
        service.withdrawal.notify_waiters();
        // This node may have been elected again while it has waited for its clients.
        node.cluster.transfer_leadership().await;
    }
}

/// True if the log does not ask this node yet to release one of its floating addresses.
fn has_settled_address(node: &Node) -> bool {
    let own = Some(node.cluster.incarnation());
    let state = node.cluster.state();
    state.addresses().iter().any(|(_, it)| it.holder == own && it.moving_to.is_none())
}

/// True from the beginning of a drain until the node has neither clients nor a moving volume.
pub fn is_drain_under_way(node: &Node) -> bool {
    let service = &node.service;
    let has_clients =
        !service.is_withdrawn() || service.is_listening() || !node.sessions.is_empty();
    service.is_draining() && (has_clients || owns_moving_volume(node))
}

fn owns_moving_volume(node: &Node) -> bool {
    let own = node.cluster.incarnation();
    node.cluster.state().moving_volumes().any(|volume| volume.phase_of(own).is_some())
}

async fn wait_while(condition: impl Fn() -> bool) {
    while condition() {
        sleep(POLL_INTERVAL).await;
    }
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
    match node.cluster.submit(Command::Cluster(ClusterCommand::RemoveNode { node: own_id })).await {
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

/// Waits until clients can connect, or the node is a standby.
pub async fn wait_until_listening(node: &Node) {
    wait_while(|| !node.service.is_listening() && !node.is_standby()).await;
}

/// Waits until no client is served and no operation uses the storage.
pub async fn wait_until_idle(node: &Node) {
    wait_while(|| !is_idle(node)).await;
}

/// The addresses are read last, because an operation in flight may add one.
fn is_idle(node: &Node) -> bool {
    !node.service.is_listening()
        && node.sessions.is_empty()
        && node.gate.operation_count().load(Ordering::Acquire) == 0
        && node.addresses.is_empty()
}
