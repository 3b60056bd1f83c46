//! Power fails for one node, for all nodes, or for one machine that has the nodes and the storage. Unsynced
//! changes are lost completely or in part, in any order and torn at sectors, as on real disks. Acknowledged
//! opens, locks, leases, names and writes must survive.

use super::freeze::pick_victim;
use super::{
    EXIT_TIMEOUT, FaultContext, FaultReport, RECOVERY_TIMEOUT, format_nodes, wait_for_restarts,
};
use crate::cluster::{PowerCut, ProcessHandle};

/// The percentages of unsynced changes that may survive, if any do.
const SURVIVAL_PERCENTS: [u64; 4] = [5, 50, 50, 95];

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let all = context.nodes();
    let (victims, includes_share, scope) = match context.random.below(100) {
        0..40 => {
            let (victim, role) = pick_victim(context).await?;
            (vec![victim], false, format!("{role} {victim}"))
        }
        40..60 => (all.clone(), false, format!("nodes {}, not of the storage", format_nodes(&all))),
        _ => (all.clone(), true, "the machine with everything".to_owned()),
    };
    let survival_percent = match context.random.percent(40) {
        true => 0,
        false => context.random.pick(&SURVIVAL_PERCENTS).unwrap_or(0),
    };
    let processes = victims.iter().map(|node| context.cluster.process(*node));
    let processes: Vec<ProcessHandle> = processes.collect::<anyhow::Result<_>>()?;
    let cut = PowerCut { nodes: victims.clone(), includes_share, survival_percent };
    let started_at = context.workload.history.now();
    let mut choices = context.random.fork();
    let lost_changes = context.cluster.cut_power(&cut, &mut choices, EXIT_TIMEOUT).await?;
    let effective_at = context.workload.history.now();
    let quorum = all.len() / 2 + 1;
    let mut blackout_start = started_at;
    if all.len() - victims.len() < quorum {
        wait_for_restarts(context, &processes, quorum).await?;
        blackout_start = context.workload.history.now();
        context.cluster.wait_until_listening(quorum, RECOVERY_TIMEOUT).await?;
    }
    let description = format!("power of {scope} cut: {lost_changes}");
    let lost_changes = lost_changes.total();
    Ok(vec![FaultReport {
        victims,
        started_at,
        effective_at,
        blackout_start,
        description,
        lost_changes,
        ..FaultReport::default()
    }])
}
