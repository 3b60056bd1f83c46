//! The command `sweep`: it runs many seeds, each in a process of its own, and some of them twice.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::arguments::SweepArgs;
use super::plans::PlanSource;
use super::results::{self, ResultOrigin, ResultsFile};
use super::worker_process::{WorkerOutcome, WorkerProgram, format_seconds};
use super::{minimums, recording, summary};
use crate::coverage::CoverageSummary;
use crate::plan::Plan;
use crate::report::{RunCounters, RunReport, exit};

/// Interval between two lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// One in this many seeds of a sweep is run with histories, too.
const HISTORIES_ONE_IN: u64 = 2;
/// One in this many seeds of a sweep is run with races, too.
const RACES_ONE_IN: u64 = 8;
/// One in this many seeds of a sweep is run with moving volumes, too.
const MOVING_ONE_IN: u64 = 5;
/// One in this many seeds of a sweep is run with rules, too.
const RULES_ONE_IN: u64 = 5;
/// One in this many seeds of a sweep is run with a shortcut, too.
const SHORTCUTS_ONE_IN: u64 = 3;

/// Totals of a sweep.
#[derive(Default)]
struct SweepTotals {
    done: u64,
    /// Number of seeds whose results were known before the sweep.
    resumed: u64,
    /// CPU time of all runs.
    cpu: Duration,
    counters: RunCounters,
    coverage: CoverageSummary,
    simulated: Duration,
    failed: u64,
    run_twice: u64,
    differing: u64,
}

/// A seed that was run, and its second run, if there was one.
struct SeedRun {
    plan: Plan,
    outcome: WorkerOutcome,
    second_run: Option<WorkerOutcome>,
}

impl SeedRun {
    /// True if a worker was killed or hung. The result of the seed is then unknown.
    fn is_lost(&self) -> bool {
        self.outcome.is_lost
            || self.second_run.as_ref().is_some_and(|second_run| second_run.is_lost)
    }

    /// The second run, if its result differs.
    fn differing_second_run(&self) -> Option<&WorkerOutcome> {
        let end = |outcome: &WorkerOutcome| (outcome.code, outcome.report.trace_hash);
        self.second_run
            .as_ref()
            .filter(|second_run| !second_run.is_lost && end(second_run) != end(&self.outcome))
    }

    /// The report to store. A seed whose two runs differ has failed.
    fn report(&self) -> RunReport {
        let mut report = self.outcome.report.clone();
        if let Some(other) = self.differing_second_run() {
            report.violation =
                format!("repeat: a second run had the trace {:016x}", other.report.trace_hash);
        }
        report
    }

    fn code(&self) -> u8 {
        if self.is_lost() { exit::CRASH } else { self.outcome.code }
    }
}

pub fn run(arguments: &SweepArgs) -> anyhow::Result<u8> {
    let code = sweep(arguments)?;
    if !PlanSource::new(&arguments.source)?.is_seed_only() {
        return Ok(code);
    }
    let mut with_histories = further_sweep(arguments, "histories", HISTORIES_ONE_IN);
    with_histories.source.histories = true;
    println!("\nHistories for the reference model:");
    let code = code.max(sweep(&with_histories)?);
    let mut with_races = further_sweep(arguments, "races", RACES_ONE_IN);
    with_races.source.races = true;
    println!("\nHistories of races:");
    let code = code.max(sweep(&with_races)?);
    let mut with_moving = further_sweep(arguments, "moving", MOVING_ONE_IN);
    with_moving.source.moving = true;
    println!("\nMoving volumes:");
    let code = code.max(sweep(&with_moving)?);
    let mut with_shortcuts = further_sweep(arguments, "shortcuts", SHORTCUTS_ONE_IN);
    with_shortcuts.source.shortcuts = true;
    println!("\nCases of shortcuts:");
    let code = code.max(sweep(&with_shortcuts)?);
    let mut with_rules = further_sweep(arguments, "rules", RULES_ONE_IN);
    with_rules.source.rules = true;
    println!("\nCases of single rules:");
    Ok(code.max(sweep(&with_rules)?))
}

/// The arguments for another sweep of the first seeds. Results and plans are stored by seed, so it has no file of
/// results, and keeps its plans in `subdirectory`.
fn further_sweep(arguments: &SweepArgs, subdirectory: &str, one_in: u64) -> SweepArgs {
    SweepArgs {
        seeds: arguments.seeds.div_ceil(one_in),
        resume: None,
        keep: arguments.keep.as_ref().map(|directory| directory.join(subdirectory)),
        ..arguments.clone()
    }
}

fn sweep(arguments: &SweepArgs) -> anyhow::Result<u8> {
    let plans = PlanSource::new(&arguments.source)?;
    // Mistakes in the plan file are reported before anything is built.
    plans.plan(Some(arguments.from))?;
    let worker = WorkerProgram::build()?;
    let seeds = arguments.from..arguments.from + arguments.seeds;
    let (mut known, mut results) = match &arguments.resume {
        Some(path) => {
            let origin = ResultOrigin { program: worker.hash()?.to_owned(), plans: plans.hash() };
            let known = results::read(path, |other| origin.accepts(other, arguments.any_build))?;
            (known, Some(ResultsFile::open(path, origin)?))
        }
        None => (BTreeMap::new(), None),
    };
    known.retain(|seed, report| seeds.contains(seed) && report.violation.is_empty());
    let mut totals = SweepTotals::default();
    for report in known.values() {
        totals.add_report(report);
    }
    totals.resumed = totals.done;
    let todo: Vec<u64> = seeds.filter(|seed| !known.contains_key(seed)).collect();
    let started_at = Instant::now();
    let mut last_progress_at = started_at;
    let mut worst = exit::OK;
    let parallelism = (arguments.jobs, arguments.twice_one_in);
    run_seeds(&worker, &plans, &todo, parallelism, |seed_run| {
        totals.add(&plans, seed_run);
        worst = worst.max(seed_run.code());
        // The seed of a lost worker has no result. The next sweep runs it again.
        if let Some(results) = results.as_mut().filter(|_| !seed_run.is_lost()) {
            results.add(&seed_run.report());
        }
        if let Some(directory) = &arguments.keep
            && !seed_run.outcome.is_ok()
            && let Err(error) = record_failed_plan(directory, &worker, seed_run)
        {
            eprintln!("{error}");
        }
        if last_progress_at.elapsed() >= PROGRESS_INTERVAL {
            last_progress_at = Instant::now();
            totals.print_progress(arguments.seeds, started_at.elapsed());
        }
    })?;
    totals.print_progress(arguments.seeds, started_at.elapsed());
    // The minimums do not apply to a scenario from a file.
    let missed = match plans.is_seed_only() {
        true => minimums::unmet_minimums(&totals.counters, arguments.seeds),
        false => Vec::new(),
    };
    Ok(totals.print_summary(worst, &missed, arguments.jobs))
}

/// Records the plan of a failed run.
fn record_failed_plan(
    directory: &Path,
    worker: &WorkerProgram,
    seed_run: &SeedRun,
) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)
        .map_err(|error| anyhow!("{}: {error}", directory.display()))?;
    let path = directory.join(format!("seed-{}.toml", seed_run.plan.seed));
    recording::write(&path, &seed_run.plan, worker, &seed_run.outcome.report)
}

/// Runs all seeds, `jobs` at a time, and one in `twice_one_in` twice. `on_finished` is called as each seed ends.
fn run_seeds(
    worker: &WorkerProgram,
    plans: &PlanSource,
    seeds: &[u64],
    (jobs, twice_one_in): (usize, u64),
    mut on_finished: impl FnMut(&SeedRun),
) -> anyhow::Result<()> {
    let next = AtomicU64::new(0);
    let (results_tx, results_rx) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let next = &next;
            let results_tx = results_tx.clone();
            scope.spawn(move || {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed) as usize;
                    let Some(seed) = seeds.get(at) else { return };
                    let seed_run = plans.plan(Some(*seed)).map(|plan| {
                        let outcome = worker.run(&plan, &[]);
                        let twice = seed.is_multiple_of(twice_one_in) && outcome.is_ok();
                        // The diagnosis must not change the run. The second run therefore has one.
                        let second_run =
                            twice.then(|| worker.run(&plan, &["--account".to_owned()]));
                        SeedRun { plan, outcome, second_run }
                    });
                    if results_tx.send(seed_run).is_err() {
                        return;
                    }
                }
            });
        }
        drop(results_tx);
        for seed_run in results_rx {
            on_finished(&seed_run?);
        }
        Ok(())
    })
}

impl SweepTotals {
    fn add_report(&mut self, report: &RunReport) {
        self.done += 1;
        self.counters.merge(&report.counters);
        self.coverage.add(&report.coverage);
        self.simulated += Duration::from_millis(report.simulated_millis);
        self.cpu += Duration::from_millis(report.cpu_millis);
    }

    fn add(&mut self, plans: &PlanSource, seed_run: &SeedRun) {
        let seed = seed_run.plan.seed;
        let outcome = &seed_run.outcome;
        self.add_report(&outcome.report);
        if !outcome.is_ok() {
            self.failed += 1;
            println!("seed {seed} {}: {}", outcome.kind(), outcome.report.violation);
            println!("  {}", plans.rerun_command(seed));
        }
        match &seed_run.second_run {
            Some(second_run) if second_run.is_lost => {
                println!("seed {seed}, run again, {}", second_run.report.violation);
            }
            Some(_) => self.run_twice += 1,
            None => {}
        }
        if let Some(other) = seed_run.differing_second_run() {
            self.differing += 1;
            println!(
                "seed {seed} differs from itself: {:016x} and {:016x}",
                outcome.report.trace_hash, other.report.trace_hash
            );
            println!("  {}", plans.rerun_command(seed));
        }
    }

    fn print_progress(&self, seeds: u64, elapsed: Duration) {
        let rate = (self.done - self.resumed) as f64 / elapsed.as_secs_f64().max(0.001);
        println!(
            "{} of {seeds} seeds, {rate:.1} a second, {} simulated in {}, {} failed",
            self.done,
            format_seconds(self.simulated),
            format_seconds(elapsed),
            self.failed
        );
    }

    /// Prints the result first, and then the figures behind it. Returns the exit status.
    fn print_summary(&self, worst: u8, missed: &[String], jobs: usize) -> u8 {
        let simulated = format_seconds(self.simulated);
        match self.failed + self.differing {
            0 => println!("\nEvery promise was kept in {} runs.", self.done),
            failures => {
                println!("\n{failures} of {} seeds failed. They are listed above.", self.done)
            }
        }
        println!("{simulated} simulated: {}.", summary::counts(&self.counters));
        if self.run_twice > 0 {
            println!(
                "{} seeds ran twice; {} differed from themselves.",
                self.run_twice, self.differing
            );
        }
        let cpu = self.cpu.as_secs_f64().max(0.001);
        println!(
            "Speed: {:.0} simulated seconds per CPU second, {:.1} million checked operations an hour in {jobs} jobs.",
            self.simulated.as_secs_f64() / cpu,
            self.counters.operations() as f64 / cpu * 3600.0 * jobs as f64 / 1e6
        );
        for missed in missed {
            println!("This sweep counts for little, because too little happened: {missed}");
        }
        println!("\nHow often each thing happened:");
        for (name, count) in &self.counters.0 {
            println!("  {name:<28} {count}");
        }
        println!(
            "\nCoverage points are rare situations. These seeds do not test those that no run reached."
        );
        print!("{}", self.coverage);
        match worst {
            exit::OK if self.differing > 0 => exit::CORRECTNESS,
            exit::OK if !missed.is_empty() => exit::LIVENESS,
            worst => worst,
        }
    }
}

/// The first seed from `from` on whose run fails, with its result. Tries at most `limit` seeds.
pub fn first_failure(
    worker: &WorkerProgram,
    plans: &PlanSource,
    from: u64,
    limit: u64,
    jobs: usize,
) -> anyhow::Result<Option<(Plan, WorkerOutcome)>> {
    let jobs = jobs.max(1) as u64;
    let mut seed = from;
    while seed < from + limit {
        let batch: Vec<u64> = (seed..(seed + jobs).min(from + limit)).collect();
        let mut failed = BTreeMap::new();
        run_seeds(worker, plans, &batch, (jobs as usize, 0), |seed_run| {
            if !seed_run.outcome.is_ok() {
                failed
                    .insert(seed_run.plan.seed, (seed_run.plan.clone(), seed_run.outcome.clone()));
            }
        })?;
        if let Some((_, failure)) = failed.pop_first() {
            return Ok(Some(failure));
        }
        seed += jobs;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_whose_runs_differ_is_a_violation() {
        let outcome = |trace_hash, is_lost| WorkerOutcome {
            code: if is_lost { exit::CRASH } else { exit::OK },
            report: RunReport { seed: 7, trace_hash, ..RunReport::default() },
            is_lost,
            output: String::new(),
        };
        let seed_run = |second_run| SeedRun {
            plan: Plan::from_seed(7, None),
            outcome: outcome(1, false),
            second_run,
        };
        let same = seed_run(Some(outcome(1, false)));
        assert!(
            !same.is_lost()
                && same.differing_second_run().is_none()
                && same.report().violation.is_empty()
        );
        let differs = seed_run(Some(outcome(2, false)));
        assert!(!differs.is_lost() && differs.differing_second_run().is_some());
        assert_eq!(differs.report().checker(), "repeat");
        let killed = seed_run(Some(outcome(0, true)));
        assert!(
            killed.is_lost()
                && killed.differing_second_run().is_none()
                && killed.code() == exit::CRASH
        );
    }
}
