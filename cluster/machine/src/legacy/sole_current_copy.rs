//! The copies of a moving volume before version 24: the log names the node whose copy alone is current.

use holdfast_proto::types::NodeId;

use crate::outcome::CommandRefusal;
use crate::state::{CopyStatus, MovingVolume};

impl MovingVolume {
    pub(crate) fn set_sole_current_copy(&mut self, node: NodeId) {
        self.sole_current_copy = Some(node);
        self.copy_revision += 1;
    }

    /// Makes the peer's copy the only current one. A peer that is outdated itself does not become current by that.
    pub(crate) fn prefer_peer_of(&mut self, owner: NodeId) -> Result<(), CommandRefusal> {
        let nodes = self.hosts.iter().map(|host| host.incarnation.node);
        let peers: Vec<NodeId> = nodes.filter(|node| *node != owner).collect();
        let (&[peer], None) = (peers.as_slice(), self.sole_current_copy) else {
            return Err(CommandRefusal::NotFound);
        };
        self.set_sole_current_copy(peer);
        Ok(())
    }

    /// Converts the record at the activation of version 24. The volume's server then gives it its first generation.
    pub(crate) fn convert_to_copy_statuses(&mut self) {
        self.last_untagged_epoch = self.epoch;
        self.last_server = self.server();
        let Some(current) = self.sole_current_copy.take() else { return };
        self.is_owner_alone = self.owner.is_some_and(|owner| owner.incarnation.node == current);
        for host in self.hosts.iter_mut().filter(|host| host.incarnation.node != current) {
            host.copy = CopyStatus::Outdated;
        }
    }
}
