//! Runs all rounds of all faults in turn. Results of finished rounds are kept, however the run ends.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::arguments::FailoverArguments;
use super::faults::Fault;
use super::machine::MachineInfo;
use super::many_opens;
use super::measure::percentile;
use super::progress::RunProgress;
use super::results::ResultsFile;
use super::round_state::{RoundOutcome, RoundPlan};
use super::summary::{self, TableFormat};
use crate::client::TestAccount;
use crate::cluster::{
    ClusterKind, ClusterSettings, HISTORY_EXTENSION, TestCluster, is_runner, program_under_test,
};
use crate::{cluster, layer, network};

/// Violations that are printed per round. The kept history has all of them.
const PRINTED_MAX: usize = 5;

/// Exit status after Ctrl-C.
const EXIT_INTERRUPTED: u8 = 130;
/// Exit status if nothing could be judged.
const EXIT_NOT_RUN: u8 = 2;

/// Runs `holdfast-tests failover`.
pub fn main(arguments: FailoverArguments) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let code = match runtime {
        Ok(runtime) => runtime.block_on(run_and_report(arguments)),
        Err(error) => Err(error.into()),
    };
    match code {
        Ok(code) => ExitCode::from(code),
        Err(reason) => {
            eprintln!("holdfast-tests: {reason}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

/// The seed of the run: the requested one, that of the results that the run continues, or 1.
fn seed(requested: Option<u64>, resumed: Option<u64>) -> anyhow::Result<u64> {
    match (requested, resumed) {
        (Some(requested), Some(resumed)) if requested != resumed => Err(anyhow!(
            "the results are those of seed {resumed}, not {requested}: leave --seed out, or begin \
             another file"
        )),
        (requested, resumed) => Ok(requested.or(resumed).unwrap_or(1)),
    }
}

/// The requested faults, or all that can be run here.
fn faults(requested: &[Fault]) -> anyhow::Result<Vec<Fault>> {
    if requested.is_empty() {
        return Ok(runnable(Fault::defaults()));
    }
    let mut faults = requested.to_vec();
    faults.sort_unstable();
    faults.dedup();
    match faults.iter().find_map(|fault| Some((fault, fault.missing_prerequisite()?))) {
        Some((fault, reason)) => Err(anyhow!("{} cannot be run here: {reason}", fault.name())),
        None => Ok(faults),
    }
}

async fn run_and_report(arguments: FailoverArguments) -> anyhow::Result<u8> {
    let mut results = ResultsFile::open(arguments.resume.as_deref())?;
    let seed = seed(arguments.seed, results.seed())?;
    let faults = faults(&arguments.faults)?;
    remove_leftovers()?;
    let program = program_under_test()?;
    let machine = MachineInfo::measure(&std::env::temp_dir())?;
    let describe = |fault: &Fault| format!("{} {}", arguments.rounds_of(*fault), fault.name());
    println!(
        "{machine}\nseed {seed}; rounds: {}; {} nodes, {} clients; {}",
        faults.iter().map(describe).collect::<Vec<_>>().join(", "),
        arguments.nodes,
        arguments.clients,
        program.display()
    );
    let account = TestAccount::standard();
    let settings = ClusterSettings { program, nodes: arguments.nodes, account };
    let remaining = |fault: &Fault| {
        let numbers = 1..=arguments.rounds_of(*fault);
        (*fault, numbers.filter(|number| !results.has(*fault, *number)).count() as u64)
    };
    let progress = Mutex::new(RunProgress::new(faults.iter().map(remaining)));
    let run = FailoverRun { arguments: &arguments, settings, seed, progress };
    let ended = tokio::select! {
        biased;
        interrupted = interrupted() => {
            interrupted?;
            None
        }
        ended = run.run_faults(&faults, &mut results) => Some(ended),
    };
    if let Some(Err(reason)) = &ended {
        eprintln!("holdfast-tests: {reason}");
    }
    // The file may also have results of other faults, from other runs.
    let has_results = |fault: &Fault| results.rounds.iter().any(|round| round.fault == *fault);
    let with_results: Vec<Fault> = faults.iter().copied().filter(has_results).collect();
    let format = if arguments.markdown { TableFormat::Markdown } else { TableFormat::Plain };
    print!("\n{}", summary::table(&results.rounds, &with_results, arguments.loaded, format));
    println!("seed {seed}; {machine}");
    let good = summary::is_good(&results.rounds, &with_results, arguments.loaded);
    match ended {
        None => {
            let how = match &arguments.resume {
                Some(file) => format!("--resume {} goes on from here", file.display()),
                None => "with --resume FILE the next run could go on from here".to_owned(),
            };
            println!("interrupted; {how}");
            Ok(EXIT_INTERRUPTED)
        }
        Some(Err(_)) => Ok(EXIT_NOT_RUN),
        Some(Ok(())) => Ok(u8::from(!good)),
    }
}

struct FailoverRun<'a> {
    arguments: &'a FailoverArguments,
    settings: ClusterSettings,
    seed: u64,
    progress: Mutex<RunProgress>,
}

impl FailoverRun<'_> {
    async fn run_faults(&self, faults: &[Fault], results: &mut ResultsFile) -> anyhow::Result<()> {
        let mut faults = faults.to_vec();
        // Faults that can share a cluster run together. Those that use up their cluster run last.
        faults.sort_by_key(|fault| (fault.needs_fresh_cluster_afterwards(), fault.cluster_kind()));
        let mut reusable = None;
        for fault in faults {
            self.run_rounds(fault, &mut reusable, results).await?;
        }
        stop(&mut reusable).await
    }

    /// Runs the rounds that have no result yet. A new cluster is started if none fits, and after each round
    /// that broke something: the broken cluster is kept as it is.
    async fn run_rounds(
        &self,
        fault: Fault,
        reusable: &mut Option<(ClusterKind, TestCluster)>,
        results: &mut ResultsFile,
    ) -> anyhow::Result<()> {
        let is_suitable =
            |kind: ClusterKind| kind == fault.cluster_kind() && fault != Fault::ManyOpens;
        if reusable.as_ref().is_some_and(|(kind, _)| !is_suitable(*kind)) {
            stop(reusable).await?;
        }
        if fault == Fault::ManyOpens {
            many_opens::limit_descriptors(self.arguments.holders)?;
        }
        for number in 1..=self.arguments.rounds_of(fault) {
            if results.has(fault, number) {
                continue;
            }
            let started_at = Instant::now();
            let mut running = match reusable.take() {
                Some((_, cluster)) => cluster,
                None => TestCluster::start(self.settings.clone(), fault.cluster_kind()).await?,
            };
            if self.arguments.keep {
                running.keep_directory();
            }
            let plan = RoundPlan {
                fault,
                number,
                seed: self.seed,
                clients: self.arguments.clients,
                opens: self.arguments.opens,
                holders: self.arguments.holders,
                account: self.settings.account.clone(),
            };
            let outcome = plan.run(&running).await;
            self.progress.lock().record_round(fault, started_at.elapsed());
            self.print_outcome(&outcome);
            if self.arguments.keep {
                write_history(&running, &outcome)?;
            }
            if outcome.result.is_clean() && !fault.needs_fresh_cluster_afterwards() {
                *reusable = Some((fault.cluster_kind(), running));
            } else if outcome.result.is_clean() {
                // Its many handles or its changed clocks would disturb the next round.
                running.stop().await?;
            } else {
                keep_failed_cluster(running, &outcome).await?;
            }
            results.add(outcome.result)?;
        }
        Ok(())
    }

    fn print_outcome(&self, outcome: &RoundOutcome) {
        let result = &outcome.result;
        let worst = |times: &[Duration]| {
            percentile(times, 100)
                .map_or_else(|| "-".to_owned(), |time| format!("{:.3} s", time.as_secs_f64()))
        };
        println!(
            "{} {}/{} ({}): {}: {} clients back after {} at most{}, the others' longest wait {}; {} \
             handles reclaimed, {} writes, {} replays",
            result.fault.name(),
            result.number,
            self.arguments.rounds_of(result.fault),
            self.progress.lock().remaining_text(),
            if outcome.description.is_empty() { "failed" } else { &outcome.description },
            result.affected.len(),
            worst(&result.affected),
            if result.fault.is_silent() { " from their first attempt elsewhere" } else { "" },
            worst(&result.others),
            result.counts.reclaimed,
            result.counts.writes,
            result.counts.replays,
        );
        for violation in outcome.violations.iter().take(PRINTED_MAX) {
            println!("  BROKEN {violation}");
        }
        if let Some(more) = outcome.violations.len().checked_sub(PRINTED_MAX + 1) {
            println!("  and {} more", more + 1);
        }
    }
}

/// Stops the cluster, if there is one.
async fn stop(cluster: &mut Option<(ClusterKind, TestCluster)>) -> anyhow::Result<()> {
    match cluster.take() {
        Some((_, cluster)) => cluster.stop().await,
        None => Ok(()),
    }
}

/// Leaves out faults that this machine cannot run, and prints why.
fn runnable(faults: impl Iterator<Item = Fault>) -> Vec<Fault> {
    let is_runnable = |fault: &Fault| match fault.missing_prerequisite() {
        None => true,
        Some(reason) => {
            println!("note: {} is left out: {reason}", fault.name());
            false
        }
    };
    faults.filter(is_runnable).collect()
}

/// Removes what killed runs left behind: mounts, network namespaces and directories.
fn remove_leftovers() -> anyhow::Result<()> {
    if rustix::process::geteuid().is_root() {
        // Mounts go first: a directory with a mount that no process serves cannot be removed.
        for point in layer::remove_leftovers(is_runner)? {
            println!("note: {} of an earlier run is unmounted", point.display());
        }
        for namespace in network::remove_leftovers()? {
            println!("note: the namespace {namespace} of an earlier run is removed");
        }
    }
    for directory in cluster::remove_leftovers()? {
        println!("note: {} of an earlier run is removed", directory.display());
    }
    Ok(())
}

/// Waits for SIGINT or SIGTERM.
async fn interrupted() -> anyhow::Result<()> {
    let at = |error: std::io::Error| anyhow!("cannot handle Ctrl-C: {error}");
    let mut terminate = signal(SignalKind::terminate()).map_err(at)?;
    tokio::select! {
        biased;
        pressed = tokio::signal::ctrl_c() => pressed.map_err(at),
        _ = terminate.recv() => Ok(()),
    }
}

/// Stops the cluster of a broken round and keeps its directory with the history in it.
async fn keep_failed_cluster(
    mut cluster: TestCluster,
    outcome: &RoundOutcome,
) -> anyhow::Result<()> {
    cluster.keep_directory();
    println!("  kept for inspection: {}", write_history(&cluster, outcome)?.display());
    if let Err(reason) = cluster.stop().await {
        println!("  and {reason}");
    }
    Ok(())
}

/// Writes the violations and the history of a round to a file in the cluster's directory.
fn write_history(cluster: &TestCluster, outcome: &RoundOutcome) -> anyhow::Result<PathBuf> {
    let fault = outcome.result.fault.name();
    let number = outcome.result.number;
    let file = cluster.directory().join(format!("{fault}-{number}.{HISTORY_EXTENSION}"));
    let mut text = format!("{}\n{}\n", outcome.result, outcome.description);
    text.extend(outcome.violations.iter().map(|violation| format!("{violation}\n")));
    text.push_str(&outcome.history);
    fs::write(&file, text).map_err(|error| anyhow!("{}: {error}", file.display()))?;
    Ok(file)
}
