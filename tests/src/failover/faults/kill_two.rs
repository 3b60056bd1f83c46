//! Two nodes end at once: of three, the quorum goes with them.

use super::{FaultContext, FaultReport, kill};

pub async fn inject(context: &mut FaultContext<'_>) -> Result<Vec<FaultReport>, String> {
    let mut nodes = context.nodes();
    if nodes.len() < 2 {
        return Err("a cluster of one node has no two that could fail".to_owned());
    }
    context.random.shuffle(&mut nodes);
    nodes.truncate(2);
    kill(context, nodes).await
}
