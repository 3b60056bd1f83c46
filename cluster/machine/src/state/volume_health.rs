//! Which nodes reach the storage of a volume, as they have reported it.

use holdfast_proto::types::VolumeId;

use super::{ClusterState, NodeRecord, NodeStatus};

impl NodeRecord {
    /// True if the node has reported that it does not reach the storage of the volume.
    pub fn has_outage_of(&self, volume: VolumeId) -> bool {
        self.volume_troubles.iter().any(|trouble| trouble.volume == volume && trouble.is_outage())
    }
}

impl ClusterState {
    /// True if a node reports an outage of the volume and no live node reaches it, or if no node serves a moving volume.
    /// Clients cannot reconnect then.
    pub fn is_volume_unreachable(&self, volume: VolumeId) -> bool {
        if self.moving_volume(volume).is_some() {
            let server = self.volume_server(volume).and_then(|server| self.node(server.node));
            return server.is_none_or(|record| record.has_outage_of(volume));
        }
        let reaches = |record: &NodeRecord| {
            record.status == NodeStatus::Live && !record.has_outage_of(volume)
        };
        self.nodes().any(|(_, record)| record.has_outage_of(volume))
            && !self.nodes().any(|(_, record)| reaches(record))
    }
}
