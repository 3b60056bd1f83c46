//! What an administrator does with moving volumes, and expects of them after the faults.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command, VolumeStep};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, OwnerPhase};
use holdfast_proto::types::VolumeId;

use super::SimWorld;

/// The floating address that follows a volume.
pub fn address_of(volume: VolumeId) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, volume.0 as u8).into()
}

impl SimWorld {
    /// Moves a volume to a standby, if there is a leader that knows one.
    pub async fn move_volume(self: &Arc<Self>, volume: VolumeId) {
        let leader = self.leader().await;
        let Some(raft_node) = leader.and_then(|it| self.machine(it).raft_node()) else { return };
        let state = raft_node.state();
        let Some(record) = state.moving_volume(volume) else { return };
        let Some(to) = state.standbys(record).last() else { return };
        let step = VolumeStep::Move { to };
        let command =
            Command::Cluster(ClusterCommand::ChangeVolume { volume, epoch: record.epoch, step });
        self.recorder.record_fault(format!("volume {} is moved to node {}", volume.0, to.0));
        let recorder = Arc::clone(&self.recorder);
        self.spawn_outside_nodes(async move {
            let is_accepted = matches!(raft_node.submit(command).await, Ok(Outcome::Done));
            recorder.count("planned_moves", u64::from(is_accepted));
        });
    }

    /// Describes a moving volume that is not served at its address, or that another host could not take.
    pub fn find_unsettled_volume(&self, state: &ClusterState) -> Option<String> {
        let host_count = (1..=self.plan.nodes).filter(|node| !self.plan.is_arbiter(*node)).count();
        self.plan.volumes().filter(|_| self.plan.moving).find_map(|id| {
            let record = state.moving_volume(id);
            let is_settled = record.is_some_and(|record| {
                let server = record.owner.filter(|owner| owner.phase == OwnerPhase::Serving);
                server.is_some_and(|owner| {
                    self.nodes_with_address(address_of(id)) == [owner.incarnation.node]
                }) && state.standbys(record).count() == host_count - 1
            });
            (!is_settled)
                .then(|| format!("a volume lacks its server, address or standby: {record:?}"))
        })
    }
}
