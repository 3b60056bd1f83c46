//! Every node ends at once.

use super::{FaultContext, FaultReport, kill};

pub async fn inject(context: &mut FaultContext<'_>) -> Result<Vec<FaultReport>, String> {
    kill(context, context.nodes()).await
}
