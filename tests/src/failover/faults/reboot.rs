//! All nodes lose power and boot on another day, with a new boot id, a boot clock at zero and a wall clock two
//! days ahead. Promises to clients must not depend on clock readings. Every handle can be reclaimed for the
//! promised time and no longer, counted from when the cluster serves again.

use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_proto::types::FileTime;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

use super::super::checkers::{Violation, ViolationKind};
use super::super::history::{ClientEvent, RoundTime};
use super::super::workload::{ExpectedHandles, WorkloadClient};
use super::{EXIT_TIMEOUT, FaultContext, FaultReport, RECOVERY_TIMEOUT, wait_for_restarts};
use crate::cluster::{ProcessHandle, SimulatedBoot, boot_clock};

/// How far the wall clock jumps ahead.
const CLOCK_JUMP: Duration = Duration::from_secs(2 * 24 * 3600);
/// Tolerance when clocks are compared.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);
/// Timeout that the sleeping clients request for their handles.
const HANDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// The handles must still exist this long before their timeout.
const MARGIN_BEFORE_EXPIRY: Duration = Duration::from_secs(1);
/// The handles must be gone this long after their timeout. Deadlines are checked periodically, and time without
/// a leader does not count.
const MARGIN_AFTER_EXPIRY: Duration = Duration::from_secs(4);
/// Number of handles of each sleeping client.
const HANDLES: u64 = 5;

pub async fn inject(context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
    let boot = SimulatedBoot::new(context.cluster.directory(), CLOCK_JUMP, context.random)?;
    let mut early = disconnected_client(context, 1).await?;
    let mut late = disconnected_client(context, 2).await?;
    let processes: Vec<ProcessHandle> = context
        .nodes()
        .iter()
        .map(|node| context.cluster.process(*node))
        .collect::<Result<_, _>>()?;
    let history = &context.workload.history;
    let started_at = history.now();
    context.cluster.power_off(EXIT_TIMEOUT).await?;
    let effective_at = history.now();
    context.cluster.power_on(&boot)?;
    let powered_on_at = history.now();
    let nodes = context.nodes();
    let quorum = nodes.len() / 2 + 1;
    wait_for_restarts(context, &processes, quorum).await?;
    let blackout_start = history.now();
    context.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
    let all_serving_at = history.now();

    for node in &nodes {
        let since = boot_clock(context.cluster.process(*node)?.pid)?;
        if since > history.now().saturating_sub(powered_on_at) + CLOCK_TOLERANCE {
            bail!("node {node} runs on a boot clock of {since:?}: it is not faked");
        }
    }

    // The timeout cannot have begun before the power was back.
    sleep_until(history.now(), powered_on_at + HANDLE_TIMEOUT.saturating_sub(MARGIN_BEFORE_EXPIRY))
        .await;
    let (reconnected_at, clock) = early.reconnect_and_finish(ExpectedHandles::Present).await;
    if reconnected_at > powered_on_at + HANDLE_TIMEOUT {
        bail!("the machine is too slow to ask for anything in time");
    }
    let ahead = check_clock_jump(clock)?;
    // The timeout has begun at the latest when every node served.
    sleep_until(history.now(), all_serving_at + HANDLE_TIMEOUT + MARGIN_AFTER_EXPIRY).await;
    late.reconnect_and_finish(ExpectedHandles::Expired).await;
    let (expired, violations) = check_expiry(context);
    let description = format!(
        "power off, on again after {} ms with the wall clock {} h ahead and the boot clock at zero; \
         {HANDLES} handles of {} s asked for in time, {expired} of {HANDLES} expired after it",
        (powered_on_at - started_at).as_millis(),
        ahead.as_secs().div_ceil(3600),
        HANDLE_TIMEOUT.as_secs(),
    );
    let report = FaultReport {
        victims: nodes,
        started_at,
        effective_at,
        blackout_start,
        description,
        violations,
        ..FaultReport::default()
    };
    Ok(vec![report])
}

/// Returns how far a node's wall clock is ahead. Fails unless that is [`CLOCK_JUMP`].
fn check_clock_jump(clock: Option<FileTime>) -> anyhow::Result<Duration> {
    let ahead = clock_lead(clock.context("a node does not report its clock")?);
    if ahead < CLOCK_JUMP.saturating_sub(CLOCK_TOLERANCE) || ahead > CLOCK_JUMP + CLOCK_TOLERANCE {
        bail!(
            "nodes' wall clocks are {ahead:?} ahead instead of {CLOCK_JUMP:?}: the program does not ask \
             the C library for it, or libfaketime does not work here"
        );
    }
    Ok(ahead)
}

/// Returns the number of expired handles, and a violation unless every late handle is accounted for. Handles that
/// outlived their timeout are reported by a checker.
fn check_expiry(context: &FaultContext<'_>) -> (u64, Vec<Violation>) {
    let count = |is_counted: fn(&ClientEvent) -> bool| {
        context.workload.history.read(|records| {
            records.iter().filter(|record| is_counted(&record.event)).count() as u64
        })
    };
    let expired = count(|event| matches!(event, ClientEvent::Expired { .. }));
    let outlived = count(|event| matches!(event, ClientEvent::OutlivedTimeout { .. }));
    let mut violations = Vec::new();
    if expired + outlived != HANDLES {
        let what = format!("of {HANDLES} handles whose time was over {expired} are gone");
        violations.push(Violation::new(ViolationKind::BadAnswer, what));
    }
    (expired, violations)
}

/// Creates a client that opens handles with a timeout of its own and disconnects.
async fn disconnected_client(
    context: &mut FaultContext<'_>,
    number: u64,
) -> anyhow::Result<WorkloadClient> {
    let nodes = context.nodes();
    let node = context.random.pick(&nodes).context("no nodes")?;
    let id = context.workload.clients + number;
    let choices = context.random.fork();
    let mut disconnected_client = WorkloadClient::new(id, context.workload.clone(), node, choices);
    disconnected_client.open_and_disconnect(HANDLES, HANDLE_TIMEOUT).await?;
    Ok(disconnected_client)
}

async fn sleep_until(now: RoundTime, then: RoundTime) {
    sleep(then.saturating_sub(now)).await;
}

/// How far a node's clock is ahead of this host's.
fn clock_lead(clock: FileTime) -> Duration {
    let now = clock_gettime(ClockId::Realtime).tv_sec;
    Duration::from_secs(u64::try_from(clock.to_unix().0 - now).unwrap_or(0))
}
