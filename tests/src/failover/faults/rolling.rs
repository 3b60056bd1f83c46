//! Every node is restarted in order, as for an upgrade: SIGTERM, and the next one when all serve again. In half
//! of the cases an administrator drains the node first. Clients connect to other nodes and may notice a short
//! pause only.

use std::time::Duration;

use anyhow::{anyhow, bail};
use rustix::process::Signal;
use tokio::time::sleep;

use super::{FaultContext, FaultReport, RECOVERY_TIMEOUT};

/// Time limit for an orderly shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two nodes, and between draining a node and ending it.
const PAUSE: Duration = Duration::from_millis(500);

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let mut nodes = context.nodes();
    context.random.shuffle(&mut nodes);
    let mut reports = Vec::new();
    for victim in nodes.iter().copied() {
        let process = context.cluster.process(victim)?;
        // The command may be given to any node, which forwards it.
        let admin_node = context.random.pick(&nodes).filter(|_| context.random.percent(50));
        let started_at = context.workload.history.now();
        if let Some(admin_node) = admin_node {
            drain(context, admin_node, victim).await?;
        }
        process.send_signal(Signal::TERM)?;
        process.wait_for_exit(DRAIN_TIMEOUT).await?;
        context.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
        sleep(PAUSE).await;
        let first = admin_node
            .map_or_else(String::new, |admin_node| format!("drained through {admin_node}, "));
        reports.push(FaultReport {
            victims: vec![victim],
            started_at,
            effective_at: started_at,
            blackout_start: started_at,
            measures_longest_operation: true,
            description: format!("node {victim} {first}restarted"),
            ..FaultReport::default()
        });
    }
    Ok(reports)
}

async fn drain(context: &FaultContext<'_>, admin_node: u64, victim: u64) -> anyhow::Result<()> {
    let arguments = ["node", "drain", &victim.to_string()];
    let drained = context.cluster.run_admin_command(admin_node, &arguments).await;
    drained.map_err(|reason| anyhow!("node {victim} is not drained: {reason}"))?;
    if context.cluster.is_listening(victim).await {
        bail!("node {victim} is drained and takes clients");
    }
    sleep(PAUSE).await;
    Ok(())
}
