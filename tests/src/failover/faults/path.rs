//! The network path between a node and its clients is lost; all nodes keep running. The clients connect to
//! other nodes and reclaim handles that the node still holds. In half of the cases the node is not notified
//! that its clients have gone.

use anyhow::Context;

use super::{FaultContext, FaultReport};
use crate::client::CloseMode;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let nodes = context.nodes();
    let node = context.random.pick(&nodes).context("no nodes")?;
    let (disconnect_mode, how) = match context.random.percent(50) {
        true => (CloseMode::Silent, "without notice"),
        false => (CloseMode::Normal, "with notice"),
    };
    let started_at = context.workload.history.now();
    context.workload.disconnect(node, disconnect_mode);
    let description = format!("clients of node {node} cut off {how}");
    let victims = vec![node];
    Ok(vec![FaultReport {
        victims,
        started_at,
        effective_at: started_at,
        blackout_start: started_at,
        description,
        ..FaultReport::default()
    }])
}
