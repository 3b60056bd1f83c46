//! A node is frozen while its operations are on their way to the storage. It is not killed, but cut off there:
//! the process thaws and finds that it was taken over. The cut is the proof for the other nodes. After it, no
//! operation of the node may take effect, and none of its bytes may reach a client. Before it, no client may
//! get one of the node's handles back.
//!
//! The node's operations are held from just before the freeze until the thaw. They arrive seconds after other
//! nodes have taken over, which is the worst case of a slow path.

use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::super::checkers::{Violation, ViolationKind};
use super::super::history::{ClientEvent, ClientId, RoundTime};
use super::freeze::{clients_of, pick_freeze_duration, pick_victim, premature_reclaims};
use super::{EXIT_TIMEOUT, FaultContext, FaultReport, POLL_INTERVAL};
use crate::client::CloseMode;
use crate::layer::{OperationOutcome, ProcessIo};

/// How long operations are gathered before the freeze, in milliseconds.
const HOLD_BEFORE_FREEZE_MS: std::ops::RangeInclusive<u64> = 5..=40;
/// Time limit for the first operation to arrive.
const FIRST_OPERATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a node that was cut off to end by itself after its thaw.
const SELF_TERMINATION_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let (victim, role) = busy_victim(context).await?;
    let duration = pick_freeze_duration(context);
    let hold_ms =
        context.random.between(*HOLD_BEFORE_FREEZE_MS.start(), *HOLD_BEFORE_FREEZE_MS.end());
    let storage = context.cluster.recording_storage()?;
    let history = &context.workload.history;
    storage.forget_before(history.started_at());
    let process = context.cluster.process(victim)?;
    let process_io = storage.process_io(victim)?;
    let started_at = history.now();
    storage.hold(victim);
    sleep(Duration::from_millis(hold_ms)).await;
    // On a slow machine, no operation may have arrived yet.
    let waited = Instant::now();
    while storage.held(victim) == 0 && waited.elapsed() < FIRST_OPERATION_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
    let stopped = process.send_signal(Signal::STOP);
    let frozen = process.wait_until_stopped(EXIT_TIMEOUT).await;
    let effective_at = history.now();
    let clients = clients_of(context, victim, effective_at);
    context.workload.disconnect(victim, CloseMode::Silent);
    sleep(duration).await;
    // The node thaws and its operations are released even after an error, so that nothing waits for ever.
    let thawed_at = history.now();
    let thawed = process.send_signal(Signal::CONT);
    let held = storage.release(victim)?;
    stopped.and(thawed)?;
    frozen?;
    let cut = process_io.cut();
    let cut_at = cut.map(|cut| history.round_time(cut.at));
    let could_act_until = cut_at.map_or(thawed_at, |cut_at| cut_at.min(thawed_at));
    let mut violations =
        premature_reclaims(context, victim, &clients, (effective_at, could_act_until));
    let mut fence_summary = String::new();
    let mut refused_operations = 0;
    if let (Some(cut), Some(cut_at)) = (cut, cut_at) {
        if process.wait_for_exit(SELF_TERMINATION_TIMEOUT).await.is_err() {
            let what = format!("node {victim} was cut off and does not end");
            violations.push(Violation::new(ViolationKind::Stuck, what));
        }
        violations.extend(operations_after_fence(&process_io, context));
        violations.extend(responses_after_fence(context, victim, &clients, cut_at));
        refused_operations = count_refused(&process_io);
        fence_summary = format!(
            ", incarnation {} cut off after {} ms: {refused_operations} operations refused",
            cut.incarnation,
            cut_at.saturating_sub(started_at).as_millis()
        );
    }
    let description = format!(
        "{role} {victim} frozen for {} ms with {held} operations on their way{fence_summary}",
        duration.as_millis()
    );
    Ok(vec![FaultReport {
        victims: vec![victim],
        started_at,
        effective_at,
        blackout_start: started_at,
        description,
        violations,
        fenced_incarnations: u64::from(cut.is_some()),
        refused_operations,
        ..FaultReport::default()
    }])
}

/// The leader or another node. If no client uses that node, it has no operations in flight, and one with
/// clients is taken.
async fn busy_victim(context: &mut FaultContext<'_>) -> anyhow::Result<(u64, &'static str)> {
    let (node, role) = pick_victim(context).await?;
    let history = &context.workload.history;
    let used = history.client_nodes_at(history.now());
    match used.values().any(|used| *used == node) {
        true => Ok((node, role)),
        false => Ok(used.values().next().map_or((node, role), |used| (*used, "node"))),
    }
}

fn count_refused(process_io: &ProcessIo) -> u64 {
    process_io.with_operations(|all| {
        all.iter().filter(|operation| operation.outcome == OperationOutcome::Refused).count() as u64
    })
}

/// Operations of an incarnation that took effect although it had been cut off.
fn operations_after_fence(process_io: &ProcessIo, context: &FaultContext<'_>) -> Vec<Violation> {
    let Some(cut) = process_io.cut() else { return Vec::new() };
    process_io.with_operations(|all| {
        let late = all.iter().filter(|operation| operation.outcome == OperationOutcome::Done && operation.ended_at > cut.at);
        late.map(|operation| {
            let at = context.workload.history.round_time(operation.ended_at);
let node = process_io.node;
let incarnation = cut.incarnation;
            let what = format!(
                "a {} of node {node}, incarnation {incarnation}, took effect at {at:?}, after the fence",
                operation.operation
            );
            Violation::new(ViolationKind::LostWrite, what)
        })
        .collect()
    })
}

/// Bytes that a node's clients received after the node was fenced.
fn responses_after_fence(
    context: &FaultContext<'_>,
    node: u64,
    clients: &[ClientId],
    cut: RoundTime,
) -> Vec<Violation> {
    context.workload.history.read(|records| {
        let late = records.iter().filter(|record| {
            record.at > cut
                && clients.contains(&record.client)
                && matches!(record.event, ClientEvent::ReceivedAfterClose { .. })
        });
        late.map(|record| {
            let what = format!("node {node} was fenced at {cut:?} and still answered: {record}");
            Violation::new(ViolationKind::BadAnswer, what)
        })
        .collect()
    })
}
