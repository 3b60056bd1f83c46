//! Measures what one slow node costs the clients of the others.
//!
//! The node is stopped and continued many times a second, each time too briefly to be fenced. Periods with and
//! without this alternate, so that other load on the machine affects both.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::history::{ClientEvent, OperationKind, RoundTime};
use super::machine::MachineInfo;
use super::measure::percentile;
use super::workload::{WorkloadClient, WorkloadState};
use crate::client::TestAccount;
use crate::cluster::{
    ClusterKind, ClusterSettings, ProcessHandle, TestCluster, program_under_test,
};
use crate::random::SeededRandom;

/// Text of `slow-node --help`.
pub const LONG_ABOUT: &str = "\
Measure what one slow node costs the clients of the others.

Clients work on two nodes of three; the third has none. In every second period it is stopped and
continued many times a second (SIGSTOP, SIGCONT), too shortly to be taken for dead. What clients got
done and how long their operations took is printed for both kinds of periods.

Exit status: 0 an operation takes at most 20 % longer on average, 1 more than that, 2 could not be run.";

/// Highest allowed increase of an operation's mean duration.
const COST_MAX_PERCENT: f64 = 20.0;
/// Time limit for the cluster to serve and for clients to finish.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time that is not measured at the beginning of each period.
const SETTLING_TIME: Duration = Duration::from_millis(500);
const EXIT_NOT_RUN: u8 = 2;

/// How slow, and for how long.
#[derive(Args, Clone, Debug)]
pub struct SlowNodeArguments {
    /// Slow the leader instead of a follower
    #[arg(long)]
    leader: bool,
    /// How long the node is stopped in each cycle, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 80, value_parser = clap::value_parser!(u64).range(1..=400))]
    stopped: u64,
    /// How long it runs in each cycle, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=1000))]
    running: u64,
    /// Periods of each kind
    #[arg(long = "spells", value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    periods: u64,
    /// How long a period is, in seconds
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// How many clients
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u64).range(2..=64))]
    clients: u64,
    /// The seed of every choice
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// The machine is busy with other things: the cost is printed and not judged
    #[arg(long)]
    loaded: bool,
}

/// Runs `holdfast-tests slow-node`.
pub fn main(arguments: SlowNodeArguments) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let samples = match runtime {
        Ok(runtime) => runtime.block_on(measure_latencies(&arguments)),
        Err(error) => Err(error.into()),
    };
    match samples {
        Ok([undisturbed, slowed]) => {
            println!(
                "\n{:<14} {:>9} {:>9} {:>9} {:>9}",
                "", "per s", "mean ms", "p50 ms", "p99 ms"
            );
            println!("{}\n{}", undisturbed.row("undisturbed"), slowed.row("one node slow"));
            let cost = undisturbed.cost_percent(&slowed);
            println!(
                "an operation takes {cost:+.0} %; at most +{COST_MAX_PERCENT:.0} % is allowed"
            );
            ExitCode::from(u8::from(!arguments.loaded && cost > COST_MAX_PERCENT))
        }
        Err(reason) => {
            eprintln!("holdfast-tests: {reason}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

async fn measure_latencies(arguments: &SlowNodeArguments) -> anyhow::Result<[LatencySamples; 2]> {
    let account = TestAccount::standard();
    let settings =
        ClusterSettings { program: program_under_test()?, nodes: 3, account: account.clone() };
    let cluster = TestCluster::start(settings, ClusterKind::Plain).await?;
    cluster.wait_until_all_listen(STEP_TIMEOUT).await?;
    let leader = cluster.wait_for_leader(STEP_TIMEOUT).await?;
    let slow = match arguments.leader {
        true => leader,
        false => cluster.nodes().find(|node| *node != leader).context("no follower")?,
    };
    println!("{}", MachineInfo::measure(cluster.directory())?);
    println!(
        "node {slow}, {}, is stopped for {} ms of every {}; {} clients on the others",
        if arguments.leader { "the leader" } else { "a follower" },
        arguments.stopped,
        arguments.stopped + arguments.running,
        arguments.clients
    );
    let addresses = (cluster.client_addresses(), cluster.is_floating());
    let workload =
        Arc::new(WorkloadState::new(account, addresses, arguments.clients, "slow".to_owned()));
    let mut working = JoinSet::new();
    let others: Vec<u64> = cluster.nodes().filter(|node| *node != slow).collect();
    for (id, node) in (0..arguments.clients).zip(others.into_iter().cycle()) {
        let choices = SeededRandom::from_parts(&[arguments.seed, id]);
        let mut worker = WorkloadClient::new(id, workload.clone(), node, choices);
        timeout(STEP_TIMEOUT, worker.start())
            .await
            .map_err(|_| anyhow!("a client cannot begin"))??;
        working.spawn(async move {
            worker.work().await;
            worker
        });
    }
    let process = cluster.process(slow)?;
    let mut samples = [LatencySamples::default(), LatencySamples::default()];
    for number in 0..arguments.periods {
        for (slowed, samples) in [false, true].into_iter().zip(&mut samples) {
            let duration = SETTLING_TIME + Duration::from_secs(arguments.seconds);
            let started_at = workload.history.now();
            match slowed {
                true => slow_down(&process, arguments, duration).await?,
                false => sleep(duration).await,
            }
            samples.add(&workload, started_at + SETTLING_TIME, workload.history.now());
        }
        println!("{} of {} periods of each kind", number + 1, arguments.periods);
    }
    let was_not_fenced = cluster.status(slow).await.is_some_and(|status| status.fencings == 0);
    workload.request_stop();
    let finished = timeout(STEP_TIMEOUT, working.join_all()).await;
    let workers = finished.map_err(|_| anyhow!("the clients do not finish their operations"))?;
    for mut worker in workers {
        timeout(STEP_TIMEOUT, worker.finish()).await.map_err(|_| anyhow!("a client cannot end"))?;
    }
    cluster.stop().await?;
    match was_not_fenced {
        true => Ok(samples),
        false => Err(anyhow!("the slow node was taken for dead; let it run for longer")),
    }
}

/// Stops and continues the process for the time `duration`. The last signal is SIGCONT.
async fn slow_down(
    process: &ProcessHandle,
    arguments: &SlowNodeArguments,
    duration: Duration,
) -> anyhow::Result<()> {
    let until = Instant::now() + duration;
    while Instant::now() < until {
        process.send_signal(Signal::STOP)?;
        sleep(Duration::from_millis(arguments.stopped)).await;
        process.send_signal(Signal::CONT)?;
        sleep(Duration::from_millis(arguments.running)).await;
    }
    Ok(())
}

/// Operations of clients that were answered in all periods of one kind.
#[derive(Default)]
struct LatencySamples {
    measured_duration: Duration,
    latencies: Vec<Duration>,
}

impl LatencySamples {
    fn add(&mut self, workload: &WorkloadState, from: RoundTime, to: RoundTime) {
        self.measured_duration += to.saturating_sub(from);
        workload.history.read(|records| {
            let within = records.iter().filter(|record| record.at >= from && record.at < to);
            self.latencies.extend(within.filter_map(|record| match record.event {
                ClientEvent::Answered { operation, invoked, .. }
                    if operation != OperationKind::Reclaim =>
                {
                    Some(record.at.saturating_sub(invoked))
                }
                _ => None,
            }));
        });
    }

    fn mean(&self) -> Duration {
        self.latencies.iter().sum::<Duration>()
            / u32::try_from(self.latencies.len().max(1)).unwrap_or(u32::MAX)
    }

    /// By how many percent the mean operation takes longer in `slowed` than in `self`.
    fn cost_percent(&self, slowed: &LatencySamples) -> f64 {
        (slowed.mean().as_secs_f64() / self.mean().as_secs_f64().max(f64::MIN_POSITIVE) - 1.0)
            * 100.0
    }

    fn row(&self, name: &str) -> String {
        let ms = |time: Option<Duration>| time.unwrap_or_default().as_secs_f64() * 1e3;
        format!(
            "{name:<14} {:>9.0} {:>9.2} {:>9.2} {:>9.2}",
            self.latencies.len() as f64
                / self.measured_duration.as_secs_f64().max(f64::MIN_POSITIVE),
            ms(Some(self.mean())),
            ms(percentile(&self.latencies, 50)),
            ms(percentile(&self.latencies, 99)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cost_is_the_increase_of_the_mean_time() {
        let samples = |millis: &[u64]| LatencySamples {
            measured_duration: Duration::from_secs(2),
            latencies: millis.iter().map(|millis| Duration::from_millis(*millis)).collect(),
        };
        let undisturbed = samples(&[1, 2, 3]);
        let slowed = samples(&[2, 4, 3]);
        assert!((undisturbed.cost_percent(&slowed) - 50.0).abs() < 1e-6);
        assert!(undisturbed.cost_percent(&undisturbed).abs() < 1e-6);
        assert_eq!(undisturbed.row("x"), "x                      2      2.00      2.00      3.00");
    }
}
