//! A node's network cable is pulled: its connections do not end, but nothing arrives any more. Its clients use
//! one floating address and have no timeout of their own. The node that takes the address over must make them
//! notice.

use std::time::Duration;

use anyhow::Context;

use super::freeze::watch_for_exit;
use super::{FaultContext, FaultReport, RECOVERY_TIMEOUT};

/// How long the node is unplugged, in milliseconds. No client waits for its return.
const DURATION_MS: std::ops::RangeInclusive<u64> = 4_000..=8_000;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let nodes = context.nodes();
    let victim = context.random.pick(&nodes).context("no nodes")?;
    let duration =
        Duration::from_millis(context.random.between(*DURATION_MS.start(), *DURATION_MS.end()));
    let network = context.cluster.network()?;
    // Clients record the number of the address that they use, not the number of a node.
    let victims = context.cluster.floating_addresses_of(victim).await?;
    let process = context.cluster.process(victim)?;
    let history = &context.workload.history;
    let started_at = history.now();
    network.unplug(victim)?;
    let effective_at = history.now();
    let ended = watch_for_exit(context, &process, duration).await;
    network.plug_in(victim)?;
    let how = match ended? {
        Some(_) => "fenced",
        None => "not fenced",
    };
    context.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
    context.cluster.spread_addresses(RECOVERY_TIMEOUT).await?;
    let description = format!("node {victim} unplugged for {} ms, {how}", duration.as_millis());
    Ok(vec![FaultReport {
        victims,
        started_at,
        effective_at,
        blackout_start: started_at,
        description,
        ..FaultReport::default()
    }])
}
