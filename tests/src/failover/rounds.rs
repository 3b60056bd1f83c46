//! Runs all rounds of all faults in turn. Results of finished rounds are kept, however the run ends.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::arguments::Arguments;
use super::faults::Fault;
use super::machine::Machine;
use super::many_opens;
use super::measure::percentile;
use super::progress::Progress;
use super::results::Results;
use super::stage::{Outcome, Plan};
use super::summary::{self, Form};
use crate::client::Account;
use crate::cluster::{Cluster, HISTORY, Kind, Settings, is_runner, program};
use crate::{cluster, layer, network};

/// Violations that are printed per round. The kept history has all of them.
const PRINTED_MAX: usize = 5;

/// Exit status after Ctrl-C.
const INTERRUPTED: u8 = 130;
/// Exit status if nothing could be judged.
const NOT_RUN: u8 = 2;

/// Runs `holdfast-tests failover`.
pub fn main(arguments: Arguments) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let code = match runtime {
        Ok(runtime) => runtime.block_on(judged(arguments)),
        Err(error) => Err(error.to_string()),
    };
    match code {
        Ok(code) => ExitCode::from(code),
        Err(why) => {
            eprintln!("holdfast-tests: {why}");
            ExitCode::from(NOT_RUN)
        }
    }
}

/// The seed of the run: the one asked for, that of the results that the run continues, or 1.
fn seed(asked: Option<u64>, kept: Option<u64>) -> Result<u64, String> {
    match (asked, kept) {
        (Some(asked), Some(kept)) if asked != kept => Err(format!(
            "the results are those of seed {kept}, not {asked}: leave --seed out, or begin \
             another file"
        )),
        (asked, kept) => Ok(asked.or(kept).unwrap_or(1)),
    }
}

/// The faults asked for, or all that can be run here.
fn faults(asked: &[Fault]) -> Result<Vec<Fault>, String> {
    if asked.is_empty() {
        return Ok(possible(Fault::usual()));
    }
    let mut faults = asked.to_vec();
    faults.sort_unstable();
    faults.dedup();
    match faults.iter().find_map(|fault| Some((fault, fault.lacks()?))) {
        Some((fault, why)) => Err(format!("{} cannot be run here: {why}", fault.name())),
        None => Ok(faults),
    }
}

async fn judged(arguments: Arguments) -> Result<u8, String> {
    let mut results = Results::open(arguments.resume.as_deref())?;
    let seed = seed(arguments.seed, results.seed())?;
    let faults = faults(&arguments.faults)?;
    remove_leftovers()?;
    let program = program()?;
    let machine = Machine::look(&std::env::temp_dir())?;
    let wanted = |fault: &Fault| format!("{} {}", arguments.rounds_of(*fault), fault.name());
    println!(
        "{machine}\nseed {seed}; rounds: {}; {} nodes, {} clients; {}",
        faults.iter().map(wanted).collect::<Vec<_>>().join(", "),
        arguments.nodes,
        arguments.clients,
        program.display()
    );
    let account = Account::of_runners();
    let settings = Settings { program, nodes: arguments.nodes, account };
    let left = |fault: &Fault| {
        let numbers = 1..=arguments.rounds_of(*fault);
        (*fault, numbers.filter(|number| !results.has(*fault, *number)).count() as u64)
    };
    let progress = Mutex::new(Progress::new(faults.iter().map(left)));
    let run = Run { arguments: &arguments, settings, seed, progress };
    let ended = tokio::select! {
        biased;
        interrupted = interrupted() => {
            interrupted?;
            None
        }
        ended = run.all(&faults, &mut results) => Some(ended),
    };
    if let Some(Err(why)) = &ended {
        eprintln!("holdfast-tests: {why}");
    }
    // The file may also have results of other faults, from other runs.
    let kept = |fault: &Fault| results.rounds.iter().any(|round| round.fault == *fault);
    let judged: Vec<Fault> = faults.iter().copied().filter(kept).collect();
    let form = if arguments.markdown { Form::Markdown } else { Form::Plain };
    print!("\n{}", summary::table(&results.rounds, &judged, arguments.loaded, form));
    println!("seed {seed}; {machine}");
    let good = summary::is_good(&results.rounds, &judged, arguments.loaded);
    match ended {
        None => {
            let how = match &arguments.resume {
                Some(file) => format!("--resume {} goes on from here", file.display()),
                None => "with --resume FILE the next run could go on from here".to_owned(),
            };
            println!("interrupted; {how}");
            Ok(INTERRUPTED)
        }
        Some(Err(_)) => Ok(NOT_RUN),
        Some(Ok(())) => Ok(u8::from(!good)),
    }
}

struct Run<'a> {
    arguments: &'a Arguments,
    settings: Settings,
    seed: u64,
    progress: Mutex<Progress>,
}

impl Run<'_> {
    async fn all(&self, faults: &[Fault], results: &mut Results) -> Result<(), String> {
        let mut faults = faults.to_vec();
        // Faults that can share a cluster run together. Those that use up their cluster run last.
        faults.sort_by_key(|fault| (fault.spends_its_cluster(), fault.kind()));
        let mut left = None;
        for fault in faults {
            self.rounds_of(fault, &mut left, results).await?;
        }
        stop(&mut left).await
    }

    /// Runs the rounds that have no result yet. A new cluster is started if none fits, and after each round
    /// that broke something: the broken cluster is kept as it is.
    async fn rounds_of(
        &self,
        fault: Fault,
        left: &mut Option<(Kind, Cluster)>,
        results: &mut Results,
    ) -> Result<(), String> {
        let is_fit = |kind: Kind| kind == fault.kind() && fault != Fault::ManyOpens;
        if left.as_ref().is_some_and(|(kind, _)| !is_fit(*kind)) {
            stop(left).await?;
        }
        if fault == Fault::ManyOpens {
            many_opens::limit_descriptors()?;
        }
        for number in 1..=self.arguments.rounds_of(fault) {
            if results.has(fault, number) {
                continue;
            }
            let begun = Instant::now();
            let mut running = match left.take() {
                Some((_, cluster)) => cluster,
                None => Cluster::start(self.settings.clone(), fault.kind()).await?,
            };
            if self.arguments.keep {
                running.keep_folder();
            }
            let plan = Plan {
                fault,
                number,
                seed: self.seed,
                clients: self.arguments.clients,
                opens: self.arguments.opens,
                account: self.settings.account.clone(),
            };
            let outcome = plan.run(&running).await;
            self.progress.lock().done(fault, begun.elapsed());
            self.tell(&outcome);
            if self.arguments.keep {
                write_history(&running, &outcome)?;
            }
            if outcome.result.is_whole() && !fault.spends_its_cluster() {
                *left = Some((fault.kind(), running));
            } else if outcome.result.is_whole() {
                // Its many handles or its changed clocks would disturb the next round.
                running.stop().await?;
            } else {
                keep(running, &outcome).await?;
            }
            results.add(outcome.result)?;
        }
        Ok(())
    }

    fn tell(&self, outcome: &Outcome) {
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
            self.progress.lock().words(),
            if outcome.about.is_empty() { "failed" } else { &outcome.about },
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
async fn stop(cluster: &mut Option<(Kind, Cluster)>) -> Result<(), String> {
    match cluster.take() {
        Some((_, cluster)) => cluster.stop().await,
        None => Ok(()),
    }
}

/// Leaves out faults that this machine cannot run, and prints why.
fn possible(faults: impl Iterator<Item = Fault>) -> Vec<Fault> {
    let lacks_nothing = |fault: &Fault| match fault.lacks() {
        None => true,
        Some(why) => {
            println!("note: {} is left out: {why}", fault.name());
            false
        }
    };
    faults.filter(lacks_nothing).collect()
}

/// Removes what killed runs left behind: mounts, network namespaces and folders.
fn remove_leftovers() -> Result<(), String> {
    if rustix::process::geteuid().is_root() {
        // Mounts go first: a folder with a mount that no process serves cannot be removed.
        for point in layer::remove_leftovers(is_runner)? {
            println!("note: {} of an earlier run is unmounted", point.display());
        }
        for space in network::remove_leftovers()? {
            println!("note: the namespace {space} of an earlier run is removed");
        }
    }
    for folder in cluster::remove_leftovers()? {
        println!("note: {} of an earlier run is removed", folder.display());
    }
    Ok(())
}

/// Waits for SIGINT or SIGTERM.
async fn interrupted() -> Result<(), String> {
    let at = |error: std::io::Error| format!("Ctrl-C cannot be heard: {error}");
    let mut terminate = signal(SignalKind::terminate()).map_err(at)?;
    tokio::select! {
        biased;
        pressed = tokio::signal::ctrl_c() => pressed.map_err(at),
        _ = terminate.recv() => Ok(()),
    }
}

/// Stops the cluster of a broken round and keeps its folder with the history in it.
async fn keep(mut cluster: Cluster, outcome: &Outcome) -> Result<(), String> {
    cluster.keep_folder();
    println!("  kept for a look: {}", write_history(&cluster, outcome)?.display());
    if let Err(why) = cluster.stop().await {
        println!("  and {why}");
    }
    Ok(())
}

/// Writes the violations and the history of a round to a file in the cluster's folder.
fn write_history(cluster: &Cluster, outcome: &Outcome) -> Result<PathBuf, String> {
    let fault = outcome.result.fault.name();
    let number = outcome.result.number;
    let file = cluster.folder().join(format!("{fault}-{number}.{HISTORY}"));
    let mut text = format!("{}\n{}\n", outcome.result, outcome.about);
    text.extend(outcome.violations.iter().map(|violation| format!("{violation}\n")));
    text.push_str(&outcome.history);
    fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(file)
}
