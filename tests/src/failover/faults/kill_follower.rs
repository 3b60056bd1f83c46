//! A node that does not lead ends without warning.

use anyhow::Context;

use super::{FaultContext, FaultReport, kill};

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let leader = context.leader().await?;
    let followers: Vec<u64> = context.cluster.nodes().filter(|node| *node != leader).collect();
    let victim =
        context.random.pick(&followers).context("a cluster of one node has no follower")?;
    kill(context, vec![victim]).await
}
