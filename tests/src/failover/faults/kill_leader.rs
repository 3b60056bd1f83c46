//! The node that leads ends without warning.

use super::{FaultContext, FaultReport, kill};

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let leader = context.leader().await?;
    kill(context, vec![leader]).await
}
