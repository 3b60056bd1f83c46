//! A node is cut off from the other nodes in both directions, but its clients still reach it. It must stop
//! serving before another node takes over.

use anyhow::Context;

use super::partition::{self, NetworkPartition, paths_to_other_nodes};
use super::{FaultContext, FaultReport};

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let nodes = context.nodes();
    let victim = context.random.pick(&nodes).context("no nodes")?;
    let paths = paths_to_other_nodes(context, victim);
    let summary = format!("node {victim} cut off from the other nodes");
    let partition =
        NetworkPartition { victim, paths, summary, is_silent: false, is_victim_mute: true };
    partition::inject(context, partition).await
}
