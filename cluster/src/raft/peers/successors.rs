//! Notices that the node of a suspected incarnation runs again.
//!
//! Such a node ends its previous incarnation itself. A fence that turns the host off would hit the new process, so
//! fencers give it time.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::command::{NodeIdentity, NodeIncarnation};
use crate::raft::peers::log_ends::process_id_of;

/// How long a node whose host has rebooted gets to fence its own previous incarnation.
const REBOOT_GRACE: Duration = Duration::from_secs(30);
/// How long a restarted process gets to join. Shorter, because its mounts are there already.
const RESTART_GRACE: Duration = Duration::from_secs(10);

/// The process of a node, as it introduced itself in a handshake.
#[derive(Clone, Debug)]
pub struct PeerProcess {
    /// Empty if the node does not report one.
    pub boot_id: String,
    /// See [`process_id_of`]. `None` if the node does not report one.
    pub process_id: Option<u64>,
}

impl PeerProcess {
    fn is_of_other_boot(&self, identity: &NodeIdentity) -> bool {
        !self.boot_id.is_empty() && self.boot_id != identity.boot_id
    }

    fn is_other_process(&self, identity: &NodeIdentity) -> bool {
        self.process_id.is_some_and(|id| id != process_id_of(identity))
    }
}

/// The latest process of each other node.
#[derive(Default)]
pub struct Successors {
    processes: watch::Sender<BTreeMap<NodeId, PeerProcess>>,
    /// When a successor was first awaited. This outlasts the attempts to fence, which end whenever the leader names
    /// another fencer, and the successors, which may crash again and again.
    awaited_since: Mutex<BTreeMap<NodeIncarnation, Instant>>,
}

impl Successors {
    pub fn record(&self, node: NodeId, process: PeerProcess) {
        self.processes.send_modify(|processes| _ = processes.insert(node, process));
    }

    /// True while a successor has time left to end the incarnation. One on the same boot counts only if
    /// `is_restart_a_proof`.
    pub fn is_awaited(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        is_restart_a_proof: bool,
    ) -> bool {
        let grace = match self.processes.borrow().get(&incarnation.node) {
            Some(process) if process.is_of_other_boot(identity) => REBOOT_GRACE,
            Some(process) if is_restart_a_proof && process.is_other_process(identity) => {
                RESTART_GRACE
            }
            Some(_) | None => return false,
        };
        let mut awaited_since = self.awaited_since.lock();
        awaited_since.retain(|other, _| other.node != incarnation.node || *other == incarnation);
        awaited_since.entry(incarnation).or_insert_with(Instant::now).elapsed() < grace
    }

    /// Returns when a successor that has time left connects. For an incarnation whose end a restart proves.
    pub async fn wait_for_restart(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        let mut changes = self.processes.subscribe();
        // `changed` cannot fail while `self` has the sender.
        while !self.is_awaited(incarnation, identity, true) && changes.changed().await.is_ok() {}
    }
}
