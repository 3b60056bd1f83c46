//! Compares the speed of Holdfast and of Samba on one machine.
//!
//! Both run at the same time, and each measurement takes place on one of them and then on the other. Other load on the
//! machine therefore affects both.

mod account;
mod bench_process;
mod cases;
mod ctdb;
mod daemon;
mod disks;
mod idle;
mod process_usage;
mod samba;
mod table;
mod trees;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use rustix::process::Signal;

use crate::client::TestAccount;
use crate::cluster::{ClusterKind, ClusterSettings, TestCluster, program_under_test};
use crate::failover::machine::MachineInfo;

use account::Account;
use bench_process::BenchProcess;
use cases::{BenchmarkCase, MetricKind};
use ctdb::CtdbCluster;
use disks::DiskComparison;
use samba::SambaServer;
use table::{RoundMeasurement, TableRow};
use trees::TreeComparison;

/// Text of `beside-samba --help`.
pub const LONG_ABOUT: &str = "\
Compare the speed of Holdfast and of Samba on this machine.

Starts a cluster of three nodes and a Samba server in TMPDIR, and measures one and the other in turn: first
with real clients on trees of files, then with \"holdfast bench\". Prints the tables of docs/measurements.md,
which takes about an hour; --row chooses some of their rows: --row tree those of trees, and --row disk
those of databases and virtual disks, which are also compared with \"fio\" and need 11 GiB.
--row account prints what each operation waits for and costs, needs no Samba, and fails beyond its budgets.
--only, --clients, --spread and --continuously-available choose other rows instead.
Needs root and the packages \"samba\", \"samba-vfs-modules\", \"smbclient\" and \"rclone\". Rows with persistent
handles need Samba 4.25, and rows with CTDB the package \"ctdb\". The kernel's client runs in user-mode Linux:
its rows need the source tree, and \"user-mode-linux\", \"cifs-utils\", \"kmod\", \"iproute2\" and \"python3\".

Exit status: 0 everything was measured, 2 something could not be measured.";

/// Time limit for the cluster to serve.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const EXIT_NOT_RUN: u8 = 2;
/// Names of the two shares of Holdfast, and of their directories. Only the second is continuously available.
const SHARES: [&str; 2] = ["ordinary", "available"];

/// What to compare, and how.
#[derive(Args, Clone, Debug)]
pub struct ComparisonArguments {
    /// Measure only the rows of the table whose titles contain this text. Can be given several times
    #[arg(long = "row", value_name = "TEXT", conflicts_with_all = ["only", "clients", "spread", "continuously_available"])]
    rows: Vec<String>,
    /// Measurements of "holdfast bench" [default: stat,open,create,list,write,read]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Option<Vec<String>>,
    /// Numbers of clients [default: 1,8,64]
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..=512))]
    clients: Option<Vec<u64>>,
    /// How often each measurement is repeated
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=100))]
    rounds: u64,
    /// Time for each measurement in seconds
    #[arg(long, value_name = "S", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Make the trees so many times as large
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100))]
    tree_scale: u64,
    /// Spread the clients over the three nodes. They work in one directory
    #[arg(long)]
    spread: bool,
    /// Use a continuously available share, and have Samba sync its writes
    #[arg(long)]
    continuously_available: bool,
    /// Put Holdfast's shares on a moving volume. Only node 1 serves it, which suits --row alone
    #[arg(long, requires = "rows")]
    moving_volume: bool,
    /// Also measure a cluster of this older "holdfast" program. It should be a release build too
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
    /// Have all servers encrypt in all rows, as Holdfast does by default. Without --old, the older program's
    /// column has this program with signed traffic
    #[arg(long)]
    encrypted: bool,
    /// Keep one read or write of each client in flight in the rows that --only chooses
    #[arg(long, requires = "only")]
    one_in_flight: bool,
}

impl ComparisonArguments {
    /// True if the options choose the row of trees or disks with this title.
    fn selects(&self, title: &str) -> bool {
        self.selected_cases().is_none() || self.rows.iter().any(|text| title.contains(text))
    }

    /// The rows that the options choose. None if they choose nothing, which stands for the whole table.
    fn selected_cases(&self) -> Option<Vec<BenchmarkCase>> {
        if !self.rows.is_empty() {
            return Some(cases::with_titles(&self.rows));
        }
        let is_spread = self.spread;
        let is_continuously_available = self.continuously_available;
        if self.only.is_none() && self.clients.is_none() && !is_spread && !is_continuously_available
        {
            return None;
        }
        let defaults = ["stat", "open", "create", "list", "write", "read"].map(str::to_owned);
        let clients = self.clients.as_deref().unwrap_or(&[1, 8, 64]);
        let case = |name: &String| BenchmarkCase {
            is_spread,
            is_continuously_available,
            options: Vec::from_iter(self.one_in_flight.then_some("--queue-depth=1")),
            ..BenchmarkCase::new(name, name, clients)
        };
        Some(self.only.as_deref().unwrap_or(&defaults).iter().map(case).collect())
    }
}

/// Runs `holdfast-tests beside-samba`.
pub fn main(arguments: ComparisonArguments) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let compared = match runtime {
        Ok(runtime) => runtime.block_on(compare(&arguments)),
        Err(error) => Err(error.into()),
    };
    match compared {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("holdfast-tests: {reason}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

/// A server as `holdfast bench` reaches it.
struct BenchmarkTarget {
    /// Address and port of each node.
    nodes: Vec<String>,
    account: TestAccount,
}

impl BenchmarkTarget {
    fn of_cluster(cluster: &TestCluster) -> BenchmarkTarget {
        let nodes = cluster.nodes().map(|node| cluster.address(node).to_string()).collect();
        BenchmarkTarget { nodes, account: TestAccount::standard() }
    }
}

/// The clusters that are compared with Samba.
struct HoldfastTargets {
    current: BenchmarkTarget,
    old: Option<BenchmarkTarget>,
}

async fn compare(arguments: &ComparisonArguments) -> anyhow::Result<()> {
    let rows = SelectedRows::of(arguments)?;
    let kind = if arguments.moving_volume { ClusterKind::MovingVolume } else { ClusterKind::Plain };
    let old_cluster = match &arguments.old {
        Some(program) if program.is_file() => Some(
            start_cluster(program.canonicalize()?, ClusterKind::Plain, arguments.encrypted).await?,
        ),
        Some(program) => bail!("--old names {}, which is not a file", program.display()),
        None if arguments.encrypted => {
            Some(start_cluster(program_under_test()?, kind, false).await?)
        }
        None => None,
    };
    let cluster = start_cluster(program_under_test()?, kind, arguments.encrypted).await?;
    println!("{}.", MachineInfo::measure(cluster.directory())?);
    if arguments.selected_cases().is_none() {
        println!(
            "{}",
            idle::measure(&cluster, cluster.wait_for_leader(START_TIMEOUT).await?).await?
        );
    }
    let mut failed = 0;
    if !rows.account.is_empty() {
        let account = Account {
            cluster: &cluster,
            old_cluster: old_cluster.as_ref(),
            rounds: arguments.rounds,
            seconds: arguments.seconds,
        };
        failed += account.print_table(&rows.account).await?;
    }
    if rows.needs_samba() {
        failed += compare_with_samba(arguments, &rows, &cluster, old_cluster.as_ref()).await?;
    }
    cluster.stop().await?;
    if let Some(old_cluster) = old_cluster {
        old_cluster.stop().await?;
    }
    if failed > 0 { Err(anyhow!("measurements that failed: {failed}")) } else { Ok(()) }
}

/// The rows of each table that the options choose.
struct SelectedRows {
    account: Vec<account::AccountCase>,
    trees: Vec<trees::TreeCase>,
    disks: Vec<disks::DiskCase>,
    benchmarks: Vec<BenchmarkCase>,
}

impl SelectedRows {
    fn of(arguments: &ComparisonArguments) -> anyhow::Result<SelectedRows> {
        let mut rows = SelectedRows {
            account: account::all_cases(),
            trees: trees::all_cases(),
            disks: disks::all_cases(),
            benchmarks: arguments.selected_cases().unwrap_or_else(cases::all),
        };
        rows.account.retain(|case| arguments.selects(case.title));
        rows.trees.retain(|case| arguments.selects(case.title));
        rows.disks.retain(|case| arguments.selects(&case.title));
        if rows.account.is_empty() && !rows.needs_samba() {
            bail!("no row has such a title: docs/measurements.md lists them");
        }
        Ok(rows)
    }

    fn needs_samba(&self) -> bool {
        !(self.trees.is_empty() && self.disks.is_empty() && self.benchmarks.is_empty())
    }
}

/// Prints the tables that have Samba's figures. Returns the number of cases that failed.
async fn compare_with_samba(
    arguments: &ComparisonArguments,
    rows: &SelectedRows,
    cluster: &TestCluster,
    old_cluster: Option<&TestCluster>,
) -> anyhow::Result<usize> {
    let [major, minor] = samba::version()?;
    println!("\nSamba {major}.{minor}.");
    let home = cluster.directory().join("samba");
    let encryption = if arguments.encrypted { "server smb encrypt = desired\n" } else { "" };
    let samba = SambaServer::start(&home, &home, encryption).await?;
    let ComparisonArguments { rounds, seconds, tree_scale: scale, .. } = *arguments;
    let mut failed = 0;
    if !rows.trees.is_empty() {
        let comparison = TreeComparison { samba: &samba, cluster, old_cluster, rounds, scale };
        failed += comparison.print_table(&rows.trees).await;
    }
    if !rows.disks.is_empty() {
        let comparison = DiskComparison { samba: &samba, cluster, old_cluster, rounds, seconds };
        failed += comparison.print_table(&rows.disks);
    }
    if !rows.benchmarks.is_empty() {
        let holdfast = HoldfastTargets {
            current: BenchmarkTarget::of_cluster(cluster),
            old: old_cluster.map(BenchmarkTarget::of_cluster),
        };
        failed += print_table(arguments, &holdfast, &samba, cluster.directory(), &rows.benchmarks)
            .await?;
    }
    Ok(failed)
}

/// Starts CTDB in `directory` if a case needs it, and measures each case. Returns the number of cases that failed.
async fn print_table(
    arguments: &ComparisonArguments,
    holdfast: &HoldfastTargets,
    samba: &SambaServer,
    directory: &Path,
    cases: &[BenchmarkCase],
) -> anyhow::Result<usize> {
    let needs_ctdb = cases.iter().any(|case| case.is_beside_ctdb);
    let ctdb = if needs_ctdb { CtdbCluster::start(&directory.join("ctdb")).await? } else { None };
    println!("\n{}", table::headings(holdfast.old.is_some()));
    let mut failed = 0;
    for case in cases {
        let servers: &[SambaServer] = match &ctdb {
            _ if !case.is_beside_ctdb => std::slice::from_ref(samba),
            Some(ctdb) => &ctdb.servers,
            None => {
                println!("| {} | CTDB is not installed |", case.title);
                continue;
            }
        };
        let nodes = servers.iter().map(|server| server.address.to_string()).collect();
        let peer = BenchmarkTarget { nodes, account: SambaServer::account() };
        match measure_in_turn(arguments, &peer, holdfast, case) {
            Ok(row) => println!("{row}"),
            Err(reason) => {
                println!("| {} | failed: {reason} |", case.title);
                failed += 1;
            }
        }
    }
    Ok(failed)
}

/// Starts three nodes of `program`, with [`SHARES`].
async fn start_cluster(
    program: PathBuf,
    kind: ClusterKind,
    encrypts: bool,
) -> anyhow::Result<TestCluster> {
    let settings = ClusterSettings { program, nodes: 3, account: TestAccount::standard() };
    let cluster = TestCluster::start(settings, kind).await?;
    if kind == ClusterKind::MovingVolume {
        cluster.run_admin_command(1, &["volume", "move", "1", "--to", "1"]).await?;
        cluster.wait_until_listening(1, START_TIMEOUT).await?;
    } else {
        cluster.wait_until_all_listen(START_TIMEOUT).await?;
        // A client of the leader saves a hop for each commit, so the clients' node must begin in the same role in each cluster.
        // After a drain, it would not ask for leadership for a while.
        if cluster.wait_for_leader(START_TIMEOUT).await? == 1 {
            cluster.process(1)?.send_signal(Signal::KILL)?;
            cluster.wait_for_leader(START_TIMEOUT).await?;
            cluster.wait_until_all_listen(START_TIMEOUT).await?;
        }
    }
    choose_encryption(&cluster, encrypts).await?;
    // As in most installations, no share contains another one.
    cluster.run_admin_command(1, &["share", "remove", &TestAccount::standard().share]).await?;
    for (share, options) in SHARES.into_iter().zip([&["--not-continuously-available"][..], &[]]) {
        let directory = cluster.volume().join(share);
        std::fs::create_dir(&directory)
            .map_err(|error| anyhow!("{}: {error}", directory.display()))?;
        cluster
            .run_admin_command(1, &[&["share", "add", share, "--path", share], options].concat())
            .await?;
    }
    Ok(cluster)
}

/// Makes a cluster encrypt or sign its traffic. Releases before 0.6.0 sign by default, and report no rule.
async fn choose_encryption(cluster: &TestCluster, encrypts: bool) -> anyhow::Result<()> {
    let status: serde_json::Value =
        serde_json::from_str(&cluster.run_admin_command(1, &["status", "--json"]).await?)?;
    if status.get("encryption").is_some() != encrypts {
        let rule = if encrypts { "required" } else { "marked-shares" };
        cluster.run_admin_command(1, &["cluster", "set", "--encryption", rule]).await?;
    }
    Ok(())
}

fn measure_in_turn<'c>(
    arguments: &ComparisonArguments,
    samba: &BenchmarkTarget,
    holdfast: &HoldfastTargets,
    case: &'c BenchmarkCase,
) -> anyhow::Result<TableRow<'c>> {
    let round = |number: u64, clients| {
        let samba = measure(arguments, samba, &case.samba_share().name(), case, clients)?;
        let share = SHARES[usize::from(case.is_continuously_available)];
        let measure_cluster = |cluster| {
            measure(arguments, cluster, share, case, clients)?
                .context("Holdfast does not offer it on this share")
        };
        let measure_old = || holdfast.old.as_ref().map(measure_cluster).transpose();
        // The order alternates, because a measurement may pay for the writeback of the one before it.
        let (holdfast, old) = if number.is_multiple_of(2) {
            (measure_cluster(&holdfast.current)?, measure_old()?)
        } else {
            let old = measure_old()?;
            (measure_cluster(&holdfast.current)?, old)
        };
        Ok(RoundMeasurement { samba, holdfast, old })
    };
    let rounds =
        |clients: &u64| (0..arguments.rounds).map(|number| round(number, *clients)).collect();
    Ok(TableRow { case, rounds: case.clients.iter().map(rounds).collect::<anyhow::Result<_>>()? })
}

/// The figure of a case. None if the server does not offer what it measures.
fn measure(
    arguments: &ComparisonArguments,
    server: &BenchmarkTarget,
    share: &str,
    case: &BenchmarkCase,
    clients: u64,
) -> anyhow::Result<Option<f64>> {
    let nodes = if case.is_spread { &server.nodes } else { &server.nodes[..1] };
    let clients = clients.to_string();
    let seconds = arguments.seconds.to_string();
    let options = ["--only", &case.measurement, "--clients", &clients, "--seconds", &seconds];
    let options = [&options[..], &case.options].concat();
    let report = BenchProcess::start(nodes, share, &server.account, &options)?.wait()?;
    if !report.is_offered() {
        return Ok(None);
    }
    let (name, unit) = match case.metric() {
        MetricKind::Rate => ("operations_per_second", 1.0),
        MetricKind::Throughput => ("bytes_per_second", 1e6),
        MetricKind::Latency => ("median_microseconds", 1e3),
    };
    Ok(Some(report.figure(name)? / unit))
}
