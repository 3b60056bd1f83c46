//! Which hosts may serve a volume.
//!
//! Invariant: nodes on different hosts may serve a volume at the same time only if a node of each host has passed the
//! coherence test, or if the volume is exempt. Without such a node, the host of the oldest incarnation serves alone.
//! A node whose test has found other storage counts as absent.

use holdfast_proto::types::{NodeId, VolumeId};

use crate::state::{ClusterState, NodeRecord};

/// Records that a node has a volume.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct CoherenceRecord {
    pub volume: VolumeId,
    pub node: NodeId,
    /// The node's last coherence test with another host has succeeded. This outlasts its incarnation, so that a node
    /// that restarts serves at once.
    pub passed: bool,
    /// The node's last test has found that its path leads to other storage than that of the hosts that serve, such as an
    /// older copy. Only a later test or an administrator ends this.
    pub has_other_storage: bool,
}

impl ClusterState {
    /// The record of a node for a volume; none until the node has reported that it has the volume.
    pub fn coherence_record(&self, volume: VolumeId, node: NodeId) -> Option<&CoherenceRecord> {
        let records = &self.cluster.as_ref()?.coherence_records;
        let at =
            records.binary_search_by_key(&(volume, node), |record| (record.volume, record.node));
        at.ok().map(|at| &records[at])
    }

    /// True if a failed coherence test is only a warning, because an older program has served the volume.
    pub fn is_exempt_from_coherence(&self, volume: VolumeId) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.exempt_volumes.contains(&volume))
    }

    /// See [`CoherenceRecord::has_other_storage`].
    pub fn has_other_storage(&self, volume: VolumeId, node: NodeId) -> bool {
        self.coherence_record(volume, node).is_some_and(|record| record.has_other_storage)
    }

    /// True if a node may serve a volume without the risk that it misses changes of another host.
    pub fn may_serve_volume(&self, volume: VolumeId, node: NodeId) -> bool {
        // A copy lacks acknowledged writes, so it must not take over when the other hosts are lost.
        let is_candidate =
            |id, record: &NodeRecord| !record.has_ended() && !self.has_other_storage(volume, id);
        let Some(own) = self.node(node).filter(|own| is_candidate(node, own)) else { return false };
        let is_own_host = |record: &NodeRecord| record.identity.boot_id == own.identity.boot_id;
        let running_nodes = || self.nodes().filter(|(id, record)| is_candidate(*id, record));
        if running_nodes().all(|(_, record)| is_own_host(record))
            || self.is_exempt_from_coherence(volume)
        {
            return true;
        }
        let has_passed = |id| self.coherence_record(volume, id).is_some_and(|record| record.passed);
        if running_nodes().any(|(id, _)| has_passed(id)) {
            return running_nodes().any(|(id, record)| has_passed(id) && is_own_host(record));
        }
        let has_volume = |id| self.coherence_record(volume, id).is_some();
        let with_volume =
            running_nodes().filter(|(id, _)| has_volume(*id)).map(|(_, record)| record);
        with_volume.min_by_key(|record| record.incarnation).is_some_and(is_own_host)
    }
}
