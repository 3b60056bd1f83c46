//! What an operation waits for, and what it costs the whole cluster. These counts are steadier than rates, so they have budgets.

mod floor;

use std::path::Path;

use anyhow::{Context, bail};
use serde_json::Value;

use super::bench_process::BenchProcess;
use super::process_usage::UsageSample;
use super::table::median;
use super::{BenchmarkTarget, SHARES};
use crate::cluster::TestCluster;
use floor::Floor;

/// An open and a close.
const REQUESTS_PER_OPERATION: f64 = 2.0;
/// Runs of `holdfast bench` within which leadership must have moved to the client's node.
const WARM_UP_RUNS_MAX: usize = 30;

const XFS_MAGIC: rustix::fs::FsWord = 0x5846_5342;

/// A measurement of `holdfast bench`, with one client.
pub struct AccountCase {
    pub title: &'static str,
    measurement: &'static str,
    share: &'static str,
    /// On XFS.
    budget: Waits,
}

impl AccountCase {
    /// On XFS, the sync of a directory covers a new file in it. Elsewhere that file may need a sync, and a trip for it.
    fn budget_in(&self, directory: &Path) -> anyhow::Result<Waits> {
        let Waits { commits, syncs, trips } = self.budget;
        if syncs == 0.0 || rustix::fs::statfs(directory)?.f_type == XFS_MAGIC {
            return Ok(self.budget);
        }
        Ok(Waits { commits, syncs: syncs + 1.0, trips: trips + 1.0 })
    }
}

/// What an operation waits for, one after the other.
#[derive(Clone, Copy, Default, Debug)]
struct Waits {
    commits: f64,
    syncs: f64,
    /// Trips to the threads that call the storage.
    trips: f64,
}

impl Waits {
    /// Logons and periodic work add a fraction to each operation, so only a whole further wait counts.
    fn exceeds(&self, budget: &Waits) -> bool {
        let excess =
            [self.commits - budget.commits, self.syncs - budget.syncs, self.trips - budget.trips];
        excess.into_iter().any(|excess| excess >= 1.0)
    }
}

pub fn all_cases() -> Vec<AccountCase> {
    let [other, default] = SHARES;
    let case = |title, measurement, share, [commits, syncs, trips]: [f64; 3]| AccountCase {
        title,
        measurement,
        share,
        budget: Waits { commits, syncs, trips },
    };
    vec![
        case("account: plain open", "open", default, [0.0, 0.0, 0.0]),
        case("account: persistent open", "persistent", default, [2.0, 0.0, 0.0]),
        case("account: new file", "temp", default, [2.0, 2.0, 4.0]),
        case("account: persistent new file", "temp-persistent", default, [2.0, 2.0, 4.0]),
        case("account: new file, other share", "temp", other, [0.0, 0.0, 3.0]),
    ]
}

/// The figures of one operation.
#[derive(Clone, Copy)]
struct OperationCost {
    /// None for a program that does not count them.
    waits: Option<Waits>,
    thread_runs: f64,
    cpu_microseconds: f64,
    microseconds: f64,
}

/// The counters of a cluster at one moment.
struct ClusterSample {
    waits: Option<Waits>,
    nodes: Vec<UsageSample>,
}

pub struct Account<'c> {
    pub cluster: &'c TestCluster,
    pub old_cluster: Option<&'c TestCluster>,
    pub rounds: u64,
    pub seconds: u64,
}

impl Account<'_> {
    /// Prints a row for each case and cluster. Returns the number of cases beyond their budgets.
    pub async fn print_table(&self, cases: &[AccountCase]) -> anyhow::Result<usize> {
        self.attract_leadership().await?;
        let floor = Floor::measure(self.cluster.directory())?;
        let Floor { round_trip, log_sync, volume_sync } = floor;
        println!(
            "\nA round trip takes {round_trip:.0} µs, a sync of a log {log_sync:.0} µs, and one of the volume {volume_sync:.0} µs.\n\n\
             | operation | commits | syncs | trips | runs of threads | CPU (µs) | time (µs) | floor (µs) |\n|---|{}",
            "---:|".repeat(7)
        );
        let mut failed = 0;
        for case in cases {
            let mut current = Vec::new();
            let mut old = Vec::new();
            for _ in 0..self.rounds {
                current.push(self.measure(self.cluster, case).await?);
                if let Some(cluster) = self.old_cluster {
                    old.push(self.measure(cluster, case).await?);
                }
            }
            let waits =
                print_row(case.title, &current, &floor).context("the status has no counts")?;
            if !old.is_empty() {
                print_row("the same, old program", &old, &floor);
            }
            let budget = case.budget_in(self.cluster.directory())?;
            if waits.exceeds(&budget) {
                println!("| that exceeds the budget: {budget:?} |");
                failed += 1;
            }
        }
        Ok(failed)
    }

    /// The client begins on a follower, which its commands must make the leader.
    async fn attract_leadership(&self) -> anyhow::Result<()> {
        for _ in 0..WARM_UP_RUNS_MAX {
            self.run_bench(self.cluster, SHARES[1], "persistent")?;
            if self.cluster.status(1).await.is_some_and(|status| status.leader == Some(1)) {
                return Ok(());
            }
        }
        bail!("leadership has not moved to the node that all commands come from")
    }

    /// Returns the number of operations, and how many there were in a second.
    fn run_bench(
        &self,
        cluster: &TestCluster,
        share: &str,
        measurement: &str,
    ) -> anyhow::Result<(f64, f64)> {
        let target = BenchmarkTarget::of_cluster(cluster);
        let options =
            ["--only", measurement, "--clients=1", "--seconds", &self.seconds.to_string()];
        let report =
            BenchProcess::start(&target.nodes[..1], share, &target.account, &options)?.wait()?;
        Ok((report.figure("operations")?, report.figure("operations_per_second")?))
    }

    async fn measure(
        &self,
        cluster: &TestCluster,
        case: &AccountCase,
    ) -> anyhow::Result<OperationCost> {
        let before = ClusterSample::take(cluster).await?;
        let (operations, rate) = self.run_bench(cluster, case.share, case.measurement)?;
        let after = ClusterSample::take(cluster).await?;
        let used = after.nodes.iter().zip(&before.nodes).map(|(after, before)| after.since(before));
        let cpu_seconds: f64 = used.clone().map(|usage| usage.cpu_time.as_secs_f64()).sum();
        let thread_runs: u64 = used.map(|usage| usage.context_switches).sum();
        Ok(OperationCost {
            waits: after.waits.zip(before.waits).map(|(after, before)| Waits {
                commits: (after.commits - before.commits) / operations,
                syncs: (after.syncs - before.syncs) / operations,
                trips: (after.trips - before.trips) / operations,
            }),
            thread_runs: thread_runs as f64 / operations,
            cpu_microseconds: cpu_seconds * 1e6 / operations,
            microseconds: 1e6 / rate,
        })
    }
}

impl ClusterSample {
    async fn take(cluster: &TestCluster) -> anyhow::Result<ClusterSample> {
        let status: Value =
            serde_json::from_str(&cluster.run_admin_command(1, &["status", "--json"]).await?)?;
        let count = |name: &str| status["work"][name].as_f64();
        let waits = || {
            Some(Waits {
                commits: count("commits")?,
                syncs: count("storage_syncs")?,
                trips: count("storage_jobs")?,
            })
        };
        let nodes = cluster.nodes().map(|node| UsageSample::take(cluster.process(node)?.pid));
        Ok(ClusterSample { waits: waits(), nodes: nodes.collect::<anyhow::Result<_>>()? })
    }
}

/// Prints the medians of the rounds, and returns those of the waits.
fn print_row(title: &str, rounds: &[OperationCost], floor: &Floor) -> Option<Waits> {
    let of = |value: fn(&OperationCost) -> Option<f64>| median(rounds.iter().map(value));
    let commits = of(|cost| Some(cost.waits?.commits));
    let syncs = of(|cost| Some(cost.waits?.syncs));
    let trips = of(|cost| Some(cost.waits?.trips));
    let least = commits.zip(syncs);
    let least =
        least.map(|(commits, syncs)| floor.microseconds(REQUESTS_PER_OPERATION, commits, syncs));
    let cells = [
        (commits, 1),
        (syncs, 1),
        (trips, 1),
        (of(|cost| Some(cost.thread_runs)), 1),
        (of(|cost| Some(cost.cpu_microseconds)), 0),
        (of(|cost| Some(cost.microseconds)), 0),
        (least, 0),
    ];
    let cells = cells.map(|(value, decimals)| {
        value.map(|value| format!("{value:.decimals$}")).unwrap_or_default()
    });
    println!("| {title} | {} |", cells.join(" | "));
    Some(Waits { commits: commits?, syncs: syncs?, trips: trips? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_more_wait_of_any_kind_exceeds_a_budget() {
        let budget = Waits { commits: 2.0, syncs: 2.0, trips: 3.0 };
        assert!(!Waits { commits: 2.3, syncs: 0.0, trips: 3.9 }.exceeds(&budget));
        assert!(Waits { commits: 3.0, ..budget }.exceeds(&budget));
        assert!(Waits { syncs: 3.0, ..budget }.exceeds(&budget));
        assert!(Waits { trips: 4.0, ..budget }.exceeds(&budget));
    }
}
