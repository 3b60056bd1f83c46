//! Common parts of the faults that freeze a node, and the check that its handles are not reclaimed meanwhile.

use std::time::Duration;

use anyhow::anyhow;
use tokio::time::{Instant, sleep};

use super::super::checkers::{Violation, ViolationKind};
use super::super::history::{ClientEvent, ClientId, RoundTime};
use super::FaultContext;
use crate::cluster::ProcessHandle;

/// Duration of a freeze, in milliseconds.
const FREEZE_MS: std::ops::RangeInclusive<u64> = 100..=10_000;
/// Duration of a node lease, in milliseconds. A node that thaws before its lease ends is not fenced.
const NODE_LEASE_MS: u64 = 1_500;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The leader or another node, with equal probability.
pub async fn pick_victim(context: &mut FaultContext<'_>) -> anyhow::Result<(u64, &'static str)> {
    let leader = context.leader().await?;
    let others: Vec<u64> = context.nodes().into_iter().filter(|node| *node != leader).collect();
    match context.random.percent(50) {
        true => Ok((leader, "leader")),
        false => Ok(context.random.pick(&others).map_or((leader, "leader"), |node| (node, "node"))),
    }
}

/// Duration of a freeze: often shorter than a node lease, often longer.
pub fn pick_freeze_duration(context: &mut FaultContext<'_>) -> Duration {
    Duration::from_millis(match context.random.percent(40) {
        true => context.random.between(*FREEZE_MS.start(), NODE_LEASE_MS),
        false => context.random.between(NODE_LEASE_MS, *FREEZE_MS.end()),
    })
}

/// The clients that were connected to a node at the time `at`.
pub fn clients_of(context: &FaultContext<'_>, node: u64, at: RoundTime) -> Vec<ClientId> {
    let clients = context.workload.history.client_nodes_at(at);
    clients.into_iter().filter(|(_, at)| *at == node).map(|(client, _)| client).collect()
}

/// Waits for `duration`. If the process exits meanwhile, returns when it was last seen running. Handles that were
/// reclaimed before that time were certainly reclaimed too early.
pub async fn watch_for_exit(
    context: &FaultContext<'_>,
    process: &ProcessHandle,
    duration: Duration,
) -> anyhow::Result<Option<RoundTime>> {
    let history = &context.workload.history;
    let started_at = Instant::now();
    let mut last_seen_alive = history.now();
    let mut ended = false;
    while started_at.elapsed() < duration {
        let polled_at = history.now();
        if !ended {
            let has_ended = process.has_exited();
            ended = has_ended.map_err(|error| anyhow!("process {}: {error}", process.pid))?;
            if !ended {
                last_seen_alive = polled_at;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(ended.then_some(last_seen_alive))
}

/// Handles that a node's clients reclaimed between two moments, while the node could still act.
pub fn premature_reclaims(
    context: &FaultContext<'_>,
    node: u64,
    clients: &[ClientId],
    (from, to): (RoundTime, RoundTime),
) -> Vec<Violation> {
    context.workload.history.read(|records| {
        let early = records.iter().filter(|record| {
            record.at > from && record.at <= to && clients.contains(&record.client)
        });
        early
            .filter(|record| matches!(record.event, ClientEvent::Reclaimed { .. }))
            .map(|record| {
                let what = format!("reclaimed while node {node} could still act: {record}");
                Violation::new(ViolationKind::LostHandle, what)
            })
            .collect()
    })
}
