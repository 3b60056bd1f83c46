//! The node that leads ends without warning.

use super::{FaultContext, FaultReport, kill};

pub async fn inject(context: &mut FaultContext<'_>) -> Result<Vec<FaultReport>, String> {
    let leader = context.leader().await?;
    kill(context, vec![leader]).await
}
