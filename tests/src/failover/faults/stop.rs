//! A node is frozen with requests in flight and thaws again, either in time or long after other nodes took
//! over. No client may get one of its handles back while it could still run.

use rustix::process::Signal;

use super::freeze::{
    clients_of, pick_freeze_duration, pick_victim, premature_reclaims, watch_for_exit,
};
use super::{EXIT_TIMEOUT, FaultContext, FaultReport};
use crate::client::CloseMode;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let (victim, role) = pick_victim(context).await?;
    let path_lost = context.random.percent(50);
    let duration = pick_freeze_duration(context);
    let process = context.cluster.process(victim)?;
    let history = &context.workload.history;
    let started_at = history.now();
    process.send_signal(Signal::STOP)?;
    let frozen = process.wait_until_stopped(EXIT_TIMEOUT).await;
    let effective_at = history.now();
    let clients = clients_of(context, victim, effective_at);
    if path_lost {
        context.workload.disconnect(victim, CloseMode::Silent);
    }
    let ended = watch_for_exit(context, &process, duration).await;
    // The node is thawed even after an error, so that no stopped process is left behind.
    let thawed_at = history.now();
    process.send_signal(Signal::CONT)?;
    frozen?;
    let ended = ended?;
    let early =
        premature_reclaims(context, victim, &clients, (effective_at, ended.unwrap_or(thawed_at)));
    let fenced = if ended.is_some() { ", fenced" } else { "" };
    let path = if path_lost { ", its clients go elsewhere" } else { "" };
    let description =
        format!("{role} {victim} frozen for {} ms{path}{fenced}", duration.as_millis());
    Ok(vec![FaultReport {
        victims: vec![victim],
        started_at,
        effective_at,
        blackout_start: started_at,
        description,
        violations: early,
        ..FaultReport::default()
    }])
}
