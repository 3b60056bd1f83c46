//! The leader is cut off from all nodes and clients, as when its cable is pulled. It still acts as leader. None
//! of its packets arrive, so that its connections do not end at the other side.

use super::partition::{self, NetworkPartition, both_directions, paths_to_other_nodes};
use super::{FaultContext, FaultReport};
use crate::network::NetworkEndpoint;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let victim = context.leader().await?;
    let mut paths = paths_to_other_nodes(context, victim);
    paths.extend(both_directions(NetworkEndpoint::Clients, NetworkEndpoint::Node(victim)));
    let summary = format!("leader {victim} cut off from everybody");
    let partition =
        NetworkPartition { victim, paths, summary, is_silent: true, is_victim_mute: true };
    partition::inject(context, partition).await
}
