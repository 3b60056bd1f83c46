//! A node is killed while clients hold very many persistent handles through it. Every handle must be reclaimed
//! within the limit, and clients of other nodes must hardly slow down.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::history::{ClientEvent, ClientId, OperationKind, RoundTime};
use super::measure::percentile;
use super::round_state::RoundState;
use super::workload::WorkloadClient;

/// Clients of other nodes that work all the time.
pub const BYSTANDERS: u64 = 4;
/// Clients that open their files at the same time.
const OPENING_CLIENTS_MAX: usize = 50;
/// How long the bystanders are watched before the fault.
const BASELINE_DURATION: Duration = Duration::from_secs(5);
/// Minimum time for which the bystanders are watched after the fault.
const OBSERVATION_MIN: Duration = Duration::from_secs(2);
/// Time limit for opening all files. Opening is not measured.
const OPEN_TIMEOUT: Duration = Duration::from_secs(900);
/// Time limit for clients to reclaim all handles.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(170);
/// Both limits grow by this much for each handle.
const TIMEOUT_PER_OPEN: Duration = Duration::from_micros(500);

/// Limit of file descriptors per process, besides connections: an ordinary value, far below the number of handles.
const DESCRIPTORS: u64 = 4_096;

/// Limits the file descriptors of this process and of nodes that it starts from now on.
pub fn limit_descriptors(holders: u64) -> anyhow::Result<()> {
    let descriptors = DESCRIPTORS + holders;
    let limit = Rlimit { current: Some(descriptors), maximum: Some(descriptors) };
    if getrlimit(Resource::Nofile).maximum.is_some_and(|maximum| maximum <= descriptors) {
        return Ok(());
    }
    setrlimit(Resource::Nofile, limit).map_err(|error| anyhow!("ulimit -n {descriptors}: {error}"))
}

/// Plays the round.
pub async fn play(round: &mut RoundState<'_>) -> anyhow::Result<()> {
    round.cluster.wait_until_all_listen(RECOVERY_TIMEOUT).await?;
    let mut random = round.plan.random(u64::MAX);
    let leader = round.cluster.wait_for_leader(RECOVERY_TIMEOUT).await?;
    let followers: Vec<u64> = round.cluster.nodes().filter(|node| *node != leader).collect();
    let victim = random.pick(&followers).context("a cluster of one node has no follower")?;
    create_files(round)?;
    let thread = BystanderThread::start()?;
    let bystanders = start_bystanders(round, victim, &thread.runtime).await?;
    let replica = round.cluster.process(leader)?;
    let memory_before = replica.resident_bytes()?;
    let opening_at = round.workload.history.now();
    // At their usual pace, the bystanders would take CPU time from the clients that open.
    round.workload.set_slowed_down(true);
    let holders = open_all_files(round, victim).await?;
    round.workload.set_slowed_down(false);
    sleep(BASELINE_DURATION).await;
    let bytes_per_open = replica.resident_bytes()?.saturating_sub(memory_before) / round.plan.opens;

    let process = round.cluster.process(victim)?;
    let at = round.workload.history.now();
    process.send_signal(Signal::KILL)?;
    round.description.push(format!("node {victim} killed with {} handles", round.plan.opens));
    let mut reclaiming = JoinSet::new();
    for mut holder in holders {
        let workload = round.workload.clone();
        reclaiming.spawn(async move {
            holder.reclaim_after_disconnect().await;
            (holder, workload.history.now().saturating_sub(at))
        });
    }
    let limit = RECOVERY_TIMEOUT + extra_time(round);
    let reclaimed = round.join_clients(reclaiming, limit, "have their handles back").await?;
    round.measured.affected = reclaimed.iter().map(|(_, duration)| *duration).collect();
    let until = round.workload.history.now().max(at + OBSERVATION_MIN);
    sleep(until.saturating_sub(round.workload.history.now())).await;
    round.measured.baseline.extend(bystander_latency(
        round,
        at.saturating_sub(BASELINE_DURATION),
        at,
        99,
    ));
    round.measured.others.extend(bystander_latency(round, at, until, 99));
    let longest = |from, to| bystander_latency(round, from, to, 100).unwrap_or_default();
    let description = format!(
        "a replica grew by {bytes_per_open} bytes an open; others waited at most {:.0?} before the kill and {:.0?} after it",
        longest(opening_at, at),
        longest(at, until)
    );
    round.description.push(description);
    round.workload.request_stop();
    for mut bystander in
        round.join_clients(bystanders, RECOVERY_TIMEOUT, "finish their operations").await?
    {
        bystander.finish().await;
    }
    Ok(())
}

fn extra_time(round: &RoundState<'_>) -> Duration {
    TIMEOUT_PER_OPEN.mul_f64(round.plan.opens as f64)
}

/// Runs the bystanders until it is dropped. On the threads of the holders, they would measure their wait for those.
struct BystanderThread {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl BystanderThread {
    fn start() -> anyhow::Result<BystanderThread> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        std::thread::Builder::new()
            .name("bystanders".to_owned())
            .spawn(move || runtime.block_on(stopped))?;
        Ok(BystanderThread { runtime: handle, _stop: stop })
    }
}

/// Client number of each holder, and its share of `opens` handles.
fn shares(opens: u64, holders: u64) -> impl Iterator<Item = (u64, u64)> {
    (0..holders)
        .map(move |holder| (1_000 + holder, opens / holders + u64::from(holder < opens % holders)))
}

/// Creates all files beforehand: the round does not measure their creation.
fn create_files(round: &RoundState<'_>) -> anyhow::Result<()> {
    for (holder, files) in shares(round.plan.opens, round.plan.holders) {
        let directory = round.cluster.volume().join(round.workload.held_prefix(holder));
        std::fs::create_dir(&directory).with_context(|| directory.display().to_string())?;
        for number in 0..files {
            let path = directory.join(number.to_string());
            File::create_new(&path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        }
    }
    Ok(())
}

/// Opens all files through the node that will be killed.
async fn open_all_files(
    round: &mut RoundState<'_>,
    victim: u64,
) -> anyhow::Result<Vec<WorkloadClient>> {
    let mut opening = JoinSet::new();
    let permits = Arc::new(Semaphore::new(OPENING_CLIENTS_MAX));
    for (id, share) in shares(round.plan.opens, round.plan.holders) {
        let choices = round.plan.random(id);
        let mut worker = WorkloadClient::new(id, round.workload.clone(), victim, choices);
        round.steps.push(worker.step());
        let permits = Arc::clone(&permits);
        let directory = format!("{}\\", round.workload.held_prefix(id));
        opening.spawn(async move {
            let _permit = permits.acquire().await?;
            worker.open_many(&directory, share).await.map(|()| worker)
        });
    }
    let held =
        round.join_clients(opening, OPEN_TIMEOUT + extra_time(round), "open their files").await?;
    held.into_iter().collect()
}

/// Starts the bystanders on the other nodes.
async fn start_bystanders(
    round: &mut RoundState<'_>,
    victim: u64,
    runtime: &Handle,
) -> anyhow::Result<JoinSet<WorkloadClient>> {
    let other_nodes: Vec<u64> = round.cluster.nodes().filter(|node| *node != victim).collect();
    let mut ready = Vec::new();
    for (id, node) in (0..BYSTANDERS).zip(other_nodes.into_iter().cycle()) {
        let mut worker =
            WorkloadClient::new(id, round.workload.clone(), node, round.plan.random(id));
        round.steps.push(worker.step());
        let started = runtime.spawn(async move { worker.start().await.map(|()| worker) });
        ready.push(started.await??);
    }
    // Each tries to lock files of the others. These must have their locks by then.
    let mut working = JoinSet::new();
    for mut worker in ready {
        let work = async move {
            worker.work().await;
            worker
        };
        working.spawn_on(work, runtime);
    }
    Ok(working)
}

/// A percentile of the bystanders' operations that were answered between `from` and `to`. Reclaims do not
/// count.
fn bystander_latency(
    round: &RoundState<'_>,
    from: RoundTime,
    to: RoundTime,
    percent: usize,
) -> Option<Duration> {
    let times: Vec<Duration> = round.workload.history.read(|records| {
        let answered = records.iter().filter(|record| {
            record.client < ClientId(BYSTANDERS) && record.at >= from && record.at < to
        });
        let times = answered.filter_map(|record| match record.event {
            ClientEvent::Answered { operation, invoked, .. }
                if operation != OperationKind::Reclaim =>
            {
                Some(record.at - invoked)
            }
            _ => None,
        });
        times.collect()
    });
    percentile(&times, percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_handles_are_distributed_over_the_clients() {
        for opens in [1, 49, 50, 2_001, 50_000] {
            assert_eq!(shares(opens, 50).map(|(_, share)| share).sum::<u64>(), opens);
        }
    }
}
