//! Whether this node serves clients, as its administrator wants it, and how it stops in order.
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
use holdfast_cluster::signal::Signal;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::Node;

/// How often a waiting task checks the state of the service.
const END_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a drained node that is to leave the cluster may take to become quiet.
const RETIRE_WAIT: Duration = Duration::from_secs(1);

/// Reports what is wrong with the log and the certificates of this node, as text for people.
pub type TroubleReport = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Whether a node is to serve clients, and how many of its listeners are open.
#[derive(Debug, Default)]
pub struct Service {
    withdrawn: AtomicBool,
    listening: AtomicUsize,
    /// Addresses at which clients should be able to connect but cannot, and why.
    troubles: Mutex<BTreeMap<SocketAddr, String>>,
    /// Raised when the node was removed from the cluster: its process then ends.
    retired: Signal,
}

impl Service {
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
        self.listening.load(Ordering::Acquire) > 0
    }

    /// Addresses at which this node should listen but cannot, and why; none if there are none.
    pub fn listen_trouble(&self) -> Option<String> {
        let troubles = self.troubles.lock();
        let told: Vec<String> =
            troubles.iter().map(|(address, why)| format!("{address}: {why}")).collect();
        (!told.is_empty()).then(|| told.join("; "))
    }

    /// Records why an address cannot be listened on. False if the last attempt had the same result.
    pub fn cannot_listen(&self, address: SocketAddr, why: &str) -> bool {
        let before = self.troubles.lock().insert(address, why.to_owned());
        before.as_deref() != Some(why)
    }

    /// Records that no listener is needed at an address for now, and forgets its error.
    pub fn need_not_listen(&self, address: SocketAddr) {
        self.troubles.lock().remove(&address);
    }

    /// Returns once the node was removed from the cluster.
    pub async fn retired(&self) {
        self.retired.wait().await;
    }

    /// Counts the listener at an address until the returned value is dropped.
    pub fn listens(&self, address: SocketAddr) -> Listening<'_> {
        self.troubles.lock().remove(&address);
        self.listening.fetch_add(1, Ordering::AcqRel);
        Listening(&self.listening)
    }
}

/// A listener that is open.
pub struct Listening<'a>(&'a AtomicUsize);

impl Drop for Listening<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Stops serving clients until [`Service::resume`]. Leadership is handed over first, so that the
/// ends of sessions find a stable leader. True once nothing is left. False if that takes longer
/// than `limit`; the withdrawal then goes on.
pub async fn withdraw(node: &Arc<Node>, limit: Duration) -> bool {
    if !node.service.withdrawn.swap(true, Ordering::AcqRel) {
        tracing::info!("draining this node");
    }
    node.cluster.hand_over().await;
    let left = timeout(limit, quiet(node)).await.is_ok();
    if left {
        tracing::info!("this node is drained: it serves no clients");
    }
    left
}

/// Removes a withdrawn node from the cluster for good, and ends the node. False, without any
/// effect, if it may still serve clients.
pub async fn retire(node: &Arc<Node>) -> bool {
    if !node.service.is_withdrawn() || timeout(RETIRE_WAIT, quiet(node)).await.is_err() {
        return false;
    }
    // An operation that waits in front of the gate must not enter once another node may own its
    // open. From here on there is no way back: this process ends, whatever the log records.
    node.gate.close();
    quiet(node).await;
    let me = node.cluster.life().node;
    match node.cluster.submit(Command::RemoveNode { node: me }).await {
        Ok(Outcome::Done) => tracing::info!("this node was removed from the cluster"),
        other if node.cluster.state().is_removed(me) => {
            tracing::info!(?other, "this node was removed from the cluster");
        }
        other => {
            tracing::warn!(?other, "cannot remove this node from the cluster: it ends all the same")
        }
    }
    node.service.retired.raise();
    true
}

/// Waits until clients can connect.
pub async fn listening(node: &Node) {
    while !node.service.is_listening() {
        sleep(END_POLL_INTERVAL).await;
    }
}

/// Waits until no client is served and no operation uses the storage.
pub async fn quiet(node: &Node) {
    while !is_quiet(node) {
        sleep(END_POLL_INTERVAL).await;
    }
}

fn is_quiet(node: &Node) -> bool {
    !node.service.is_listening()
        && node.addresses.is_empty()
        && node.sessions.is_empty()
        && node.gate.operations().load(Ordering::Acquire) == 0
}
