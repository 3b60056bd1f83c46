//! A node and its clients cannot reach each other; all nodes keep running. Clients that notice this connect to
//! other nodes and reclaim handles that the node still holds. It learns of them only from the other nodes.

use anyhow::Context;

use super::partition::{self, NetworkPartition, both_directions};
use super::{FaultContext, FaultReport};
use crate::network::NetworkEndpoint;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let nodes = context.nodes();
    let victim = context.random.pick(&nodes).context("no nodes")?;
    let paths = both_directions(NetworkEndpoint::Clients, NetworkEndpoint::Node(victim)).into();
    let summary = format!("node {victim} cut off from its clients");
    let partition =
        NetworkPartition { victim, paths, summary, is_silent: true, is_victim_mute: false };
    partition::inject(context, partition).await
}
