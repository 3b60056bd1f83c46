//! Whether the lock of a file may belong to a lost or stalled node. Waiting for such a lock is
//! worthwhile.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{FenceProof, VolumeTroubleKind};
use holdfast_cluster::state::{IncarnationEnd, NodeRecord, NodeStatus};
use holdfast_vfs::{LockHolder, LockHolderSource};

use crate::ports::{Clock, Cluster};

/// How long storage may keep the locks of a host that was cut off: NFS servers keep them for 90 s
/// by default.
const LOCK_RETENTION_TIME: Duration = Duration::from_secs(120);

/// Derives from this node's replica whether a lost or stalled node may hold a storage lock.
pub struct ClusterLockHolders {
    pub cluster: Arc<dyn Cluster>,
    pub clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for ClusterLockHolders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterLockHolders").finish_non_exhaustive()
    }
}

impl LockHolderSource for ClusterLockHolders {
    fn holder(&self, waited: Duration) -> LockHolder {
        // An operation that waits is in flight. On volumes with timed fencing, the watchdog ends a
        // node that has such operations without its node lease.
        let lease = self.cluster.node_lease();
        if !lease.is_valid_at(self.clock.boot()) {
            let may_wait = lease.takeover_needs_proof() && !lease.is_fenced();
            return if may_wait { LockHolder::Lost } else { LockHolder::Unknown };
        }
        let own_id = self.cluster.incarnation().node;
        let is_lost = |(node, record): (_, &NodeRecord)| {
            is_stalled(record) || node != own_id && may_still_hold_locks(record, waited)
        };
        match self.cluster.state().nodes().any(is_lost) {
            true => LockHolder::Lost,
            false => LockHolder::Alive,
        }
    }
}

/// True if the node waits for its storage, perhaps while it holds a lock.
fn is_stalled(record: &NodeRecord) -> bool {
    let mut troubles = record.volume_troubles.iter();
    !record.has_ended() && troubles.any(|trouble| trouble.kind == VolumeTroubleKind::Stalled)
}

/// True if the storage may keep locks of the node's last incarnation.
fn may_still_hold_locks(record: &NodeRecord, waited: Duration) -> bool {
    match &record.status {
        NodeStatus::Suspected { .. } => true,
        // The host is cut off, or its process is suspended. A process that has exited holds no
        // lock.
        NodeStatus::Ended(IncarnationEnd::Fenced(
            FenceProof::Command { .. } | FenceProof::LeaseExpired,
        )) => waited < LOCK_RETENTION_TIME,
        NodeStatus::Live | NodeStatus::Ended(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_cluster::command::{ClusterCommand, Command, VolumeTrouble};
    use holdfast_proto::types::{NodeId, VolumeId};

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn locks_of_a_lost_node_are_awaited_until_it_is_fenced() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let lost = ClusterLockHolders { cluster: cluster.clone(), clock: node.clock.clone() };
        let holder = |seconds| lost.holder(Duration::from_secs(seconds));
        cluster.join(NodeId(2));
        assert_eq!(holder(0), LockHolder::Alive);
        let other = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
            incarnation: other,
            fencer: NodeId(1),
        }));
        assert_eq!(holder(3600), LockHolder::Lost, "its end is not proven");
        let proof = FenceProof::Command { exit_status: 0 };
        cluster.apply(Command::Cluster(ClusterCommand::FenceNode {
            incarnation: other,
            proof,
            volumes: Vec::new(),
        }));
        assert_eq!(holder(60), LockHolder::Lost, "an NFS server still keeps them");
        assert_eq!(holder(600), LockHolder::Alive);
        cluster.join(NodeId(2));
        assert_eq!(holder(60), LockHolder::Alive, "it is back");
        cluster.node_lease().expire_at(node.clock.boot());
        assert_eq!(holder(0), LockHolder::Unknown);
    }

    #[tokio::test]
    async fn locks_are_awaited_while_a_node_waits_for_its_storage() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let lost = ClusterLockHolders { cluster: cluster.clone(), clock: node.clock.clone() };
        let kind = VolumeTroubleKind::Stalled;
        let troubles = vec![VolumeTrouble { volume: VolumeId(1), kind, reason: String::new() }];
        cluster.apply(Command::Cluster(ClusterCommand::ReportVolumes { troubles }));
        assert_eq!(lost.holder(Duration::from_secs(120)), LockHolder::Lost);
        cluster.apply(Command::Cluster(ClusterCommand::ReportVolumes { troubles: Vec::new() }));
        assert_eq!(lost.holder(Duration::from_secs(120)), LockHolder::Alive);
    }
}
