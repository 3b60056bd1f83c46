//! Two nodes end at once: of three, the quorum goes with them.

use anyhow::bail;

use super::{FaultContext, FaultReport, kill};

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let mut nodes = context.nodes();
    if nodes.len() < 2 {
        bail!("a cluster of one node has no two that could fail");
    }
    context.random.shuffle(&mut nodes);
    nodes.truncate(2);
    kill(context, nodes).await
}
