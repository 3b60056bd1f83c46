//! Simulates an administrator who replaces a machine whose disk has lost saved data.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::{MemberChange, MemberChangeStatus};
use holdfast_proto::types::NodeId;
use tokio::time::{sleep, timeout};

use super::{SimWorld, node};

/// Interval between two requests for the state of the change.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for a reply. A node that exits does not reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);

impl SimWorld {
    /// Replaces a node that does not come back, if there is a spare machine.
    pub(super) fn replace_node(self: &Arc<Self>, old: u64) {
        let new = self.plan.nodes + 1;
        let spare = self.machines.get(new as usize - 1);
        if !spare.is_some_and(|machine| machine.is_retired()) {
            return;
        }
        let world = self.clone();
        self.spawn_outside_nodes(async move {
            node::create_data_directory(&world, new, node::MemberOrigin::Joining).await;
            world.machine(new).set_retired(false);
            world.machine(new).start(&world.handle);
            world.change_members(old, new).await;
        });
    }

    async fn change_members(&self, old: u64, new: u64) {
        let address = node::peer_address(new);
        let change = MemberChange::Replace { old: NodeId(old), new: NodeId(new), address };
        while !self.recorder.has_violation() {
            sleep(RETRY_INTERVAL).await;
            let mut others = self.machines.iter().filter(|machine| machine.number != new);
            let Some(raft_node) = others.find_map(|machine| machine.raft_node()) else { continue };
            let reply = timeout(REPLY_TIMEOUT, raft_node.change_members(change.clone())).await;
            if let Ok(Some(MemberChangeStatus::Done(_))) = reply {
                self.recorder.record_fault(format!("node {new} has the place of node {old}"));
                return self.recorder.count("nodes_replaced", 1);
            }
        }
    }
}
