//! Compares the work of databases and virtual disks on Holdfast, on Samba, and with fio on the disk itself.

mod cases;
mod fio;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Advice, fadvise};

use super::bench_process::BenchProcess;
use super::process_usage::UsageSample;
use super::samba::{SambaServer, SambaShare};
use super::table::median;
use super::{BenchmarkTarget, SHARES};
use crate::cluster::TestCluster;
use cases::DiskAccess;
pub use cases::{DiskCase, all_cases};

/// How much earlier the large copy begins than the measurement beside it, and how much later it ends.
const COPY_MARGIN: Duration = Duration::from_millis(500);

pub struct DiskComparison<'a> {
    pub samba: &'a SambaServer,
    pub cluster: &'a TestCluster,
    pub old_cluster: Option<&'a TestCluster>,
    pub rounds: u64,
    pub seconds: u64,
}

/// A share, and the process that serves it.
struct DiskServer {
    target: BenchmarkTarget,
    share: String,
    directory: PathBuf,
    /// `None` for Samba, which has a process for each client.
    pid: Option<u32>,
}

/// The figures of one run on one server.
#[derive(Clone, Copy, Default)]
struct DiskFigures {
    rate: f64,
    /// Megabytes per second of the large copy.
    copy_rate: f64,
    cpu_microseconds: f64,
    context_switches: f64,
    threads: f64,
    resident_mib: f64,
}

struct DiskRound {
    samba: DiskFigures,
    holdfast: DiskFigures,
    old: Option<DiskFigures>,
    fio: Option<f64>,
}

/// Heading, decimal places and value of a column.
type Column = (&'static str, usize, fn(&DiskRound) -> Option<f64>);

/// CPU time and context switches are those of the node, for each request.
const COLUMNS: [Column; 9] = [
    ("Samba (1/s)", 0, |round| Some(round.samba.rate)),
    ("Holdfast", 0, |round| Some(round.holdfast.rate)),
    ("fio", 0, |round| round.fio),
    ("of Samba", 2, |round| Some(round.holdfast.rate / round.samba.rate)),
    ("of fio", 2, |round| Some(round.holdfast.rate / round.fio?)),
    ("CPU (µs)", 1, |round| Some(round.holdfast.cpu_microseconds)),
    ("switches", 1, |round| Some(round.holdfast.context_switches)),
    ("threads", 0, |round| Some(round.holdfast.threads)),
    ("MiB", 0, |round| Some(round.holdfast.resident_mib)),
];
const OLD_PROGRAM_COLUMNS: [Column; 3] = [
    ("old program", 0, |round| Some(round.old?.rate)),
    ("its CPU", 1, |round| Some(round.old?.cpu_microseconds)),
    ("its switches", 1, |round| Some(round.old?.context_switches)),
];

impl DiskComparison<'_> {
    /// Prints a row for each case. Returns the number of cases that failed.
    pub fn print_table(&self, cases: &[DiskCase]) -> usize {
        let old_columns = OLD_PROGRAM_COLUMNS.iter().filter(|_| self.old_cluster.is_some());
        let columns = Vec::from_iter(COLUMNS.iter().chain(old_columns));
        let headings = Vec::from_iter(columns.iter().map(|(heading, ..)| *heading));
        println!("\n| work | {} |\n|---|{}", headings.join(" | "), "---:|".repeat(columns.len()));
        let mut failed = 0;
        for case in cases {
            let rounds = (0..self.rounds).map(|_| self.measure_round(case));
            match rounds.collect::<anyhow::Result<Vec<_>>>() {
                Ok(rounds) => print_row(case, &columns, &rounds),
                Err(reason) => {
                    println!("| {} | failed: {reason:#} |", case.title);
                    failed += 1;
                }
            }
        }
        failed
    }

    fn measure_round(&self, case: &DiskCase) -> anyhow::Result<DiskRound> {
        let on_cluster = |cluster| self.measure(&DiskServer::of_cluster(cluster)?, case);
        let on_disk = || fio::measure(case, self.cluster.directory(), self.seconds);
        Ok(DiskRound {
            samba: self.measure(&DiskServer::of_samba(self.samba), case)?,
            holdfast: on_cluster(self.cluster)?,
            old: self.old_cluster.map(on_cluster).transpose()?,
            fio: case.is_beside_fio().then(on_disk).transpose()?,
        })
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "measures real processes, outside the simulation"
    )]
    fn measure(&self, server: &DiskServer, case: &DiskCase) -> anyhow::Result<DiskFigures> {
        let duration = Duration::from_secs(self.seconds);
        let options = case.bench_options();
        let options = Vec::from_iter(options.iter().map(String::as_str).chain(["--pause"]));
        let sample = || server.pid.map(UsageSample::take).transpose();
        let mut copy = None;
        let mut bench = server.start_bench(duration, &options)?;
        let before = bench.during_pause(|| {
            prepare_page_cache(&server.directory, case.access)?;
            if case.is_beside_copy {
                let options = ["--only=write", "--clients=1", "--queue-depth=8"];
                copy = Some(server.start_bench(duration + 2 * COPY_MARGIN, &options)?);
                std::thread::sleep(COPY_MARGIN);
            }
            sample()
        })?;
        let after = bench.during_pause(sample)?;
        let report = bench.wait()?;
        let mut figures =
            DiskFigures { rate: report.figure("operations_per_second")?, ..DiskFigures::default() };
        if let Some(mut copy) = copy {
            figures.copy_rate = copy.wait()?.figure("bytes_per_second")? / 1e6;
        }
        if let Some((before, after)) = before.zip(after) {
            let used = after.since(&before);
            let requests = report.figure("operations")?;
            figures.cpu_microseconds = used.cpu_time.as_secs_f64() * 1e6 / requests;
            figures.context_switches = used.context_switches as f64 / requests;
            figures.threads = after.thread_count() as f64;
            figures.resident_mib = (after.resident_bytes >> 20) as f64;
        }
        Ok(figures)
    }
}

impl DiskServer {
    fn of_cluster(cluster: &TestCluster) -> anyhow::Result<DiskServer> {
        let [_, share] = SHARES;
        Ok(DiskServer {
            target: BenchmarkTarget::of_cluster(cluster),
            share: share.to_owned(),
            directory: cluster.volume().join(share),
            pid: Some(cluster.process(1)?.pid),
        })
    }

    /// Samba gets no persistent handle, with which it would also sync its own database for each write.
    fn of_samba(samba: &SambaServer) -> DiskServer {
        let share = SambaShare::Ordinary.name();
        let nodes = vec![samba.address.to_string()];
        let target = BenchmarkTarget { nodes, account: SambaServer::account() };
        DiskServer { target, directory: samba.storage.join(&share), share, pid: None }
    }

    fn start_bench(&self, duration: Duration, options: &[&str]) -> anyhow::Result<BenchProcess> {
        let seconds = format!("--seconds={}", duration.as_secs_f64());
        let options = [options, &[&seconds]].concat();
        BenchProcess::start(&self.target.nodes[..1], &self.share, &self.target.account, &options)
    }
}

/// Puts all files below a directory into the page cache, or removes them from it, if the work depends on that.
fn prepare_page_cache(directory: &Path, access: DiskAccess) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match access {
            _ if path.is_dir() => prepare_page_cache(&path, access)?,
            DiskAccess::CachedReads => _ = io::copy(&mut File::open(path)?, &mut io::sink())?,
            DiskAccess::ColdReads | DiskAccess::Mixed => {
                fadvise(File::open(path)?, 0, None, Advice::DontNeed)?;
            }
            DiskAccess::SequentialWrites | DiskAccess::RandomWrites | DiskAccess::SparseWrites => {}
        }
    }
    Ok(())
}

/// Each cell is the median of the rounds.
fn print_row(case: &DiskCase, columns: &[&Column], rounds: &[DiskRound]) {
    let cell = |decimals: usize, value: fn(&DiskRound) -> Option<f64>| {
        median(rounds.iter().map(value)).map(|it| format!("{it:.decimals$}")).unwrap_or_default()
    };
    let cells = Vec::from_iter(columns.iter().map(|(_, decimals, value)| cell(*decimals, *value)));
    println!("| {} | {} |", case.title, cells.join(" | "));
    if case.is_beside_copy {
        let samba = cell(0, |round| Some(round.samba.copy_rate));
        let holdfast = cell(0, |round| Some(round.holdfast.copy_rate));
        let old = cell(0, |round| Some(round.old?.copy_rate));
        println!("| that copy (MB/s) | {samba} | {holdfast} | {old} |");
    }
}
