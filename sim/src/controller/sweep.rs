//! The command `sweep`: it runs many seeds, each in a process of its own, and some of them twice.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::arguments::Sweep;
use super::plans::Plans;
use super::results::{self, Maker, Results};
use super::worker_process::{Outcome, Worker, seconds};
use super::{minimums, recording, verdict};
use crate::marks::Marks;
use crate::plan::Plan;
use crate::report::{Counters, Report, exit};

/// Interval between two lines about the progress.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// One in so many seeds of a sweep is run with histories, too.
const HISTORIES_ONE_IN: u64 = 10;

/// Totals of a sweep.
#[derive(Default)]
struct Sum {
    done: u64,
    /// Number of seeds whose results were known before the sweep.
    known: u64,
    /// Processor time of all runs.
    cpu: Duration,
    counters: Counters,
    marks: Marks,
    simulated: Duration,
    failed: u64,
    run_twice: u64,
    differing: u64,
}

/// A seed that was run, and its second run, if there was one.
struct Ran {
    plan: Plan,
    outcome: Outcome,
    again: Option<Outcome>,
}

impl Ran {
    /// True if a worker was killed or hung. The result of the seed is then unknown.
    fn is_lost(&self) -> bool {
        self.outcome.lost || self.again.as_ref().is_some_and(|again| again.lost)
    }

    /// The second run, if its result differs.
    fn other(&self) -> Option<&Outcome> {
        let end = |outcome: &Outcome| (outcome.code, outcome.report.hash);
        self.again.as_ref().filter(|again| !again.lost && end(again) != end(&self.outcome))
    }

    /// The report to keep. A seed whose two runs differ has failed.
    fn report(&self) -> Report {
        let mut report = self.outcome.report.clone();
        if let Some(other) = self.other() {
            report.violation = format!("repeat: it came to {:016x} as well", other.report.hash);
        }
        report
    }

    fn code(&self) -> u8 {
        if self.is_lost() { exit::CRASH } else { self.outcome.code }
    }
}

pub fn run(arguments: &Sweep) -> Result<u8, Box<dyn Error>> {
    let code = sweep(arguments)?;
    if arguments.source.file.is_some() || arguments.source.histories {
        return Ok(code);
    }
    let mut with_histories = arguments.clone();
    with_histories.source.histories = true;
    with_histories.seeds = arguments.seeds.div_ceil(HISTORIES_ONE_IN);
    // Results and plans are kept by their seeds, which this part has in common with the first.
    with_histories.resume = None;
    with_histories.keep = arguments.keep.as_ref().map(|directory| directory.join("histories"));
    println!("\nHistories for the reference model:");
    Ok(code.max(sweep(&with_histories)?))
}

fn sweep(arguments: &Sweep) -> Result<u8, Box<dyn Error>> {
    let plans = Plans::new(&arguments.source)?;
    // Mistakes in the plan file are reported before anything is built.
    plans.plan(Some(arguments.from))?;
    let worker = Worker::build()?;
    let seeds = arguments.from..arguments.from + arguments.seeds;
    let (mut known, mut results) = match &arguments.resume {
        Some(path) => {
            let maker = Maker { program: worker.hash()?.to_owned(), plans: plans.hash() };
            let known = results::read(path, |by| maker.believes(by, arguments.any_build))?;
            (known, Some(Results::open(path, maker)?))
        }
        None => (BTreeMap::new(), None),
    };
    known.retain(|seed, report| seeds.contains(seed) && report.violation.is_empty());
    let mut sum = Sum::default();
    for report in known.values() {
        sum.add_report(report);
    }
    sum.known = sum.done;
    let todo: Vec<u64> = seeds.filter(|seed| !known.contains_key(seed)).collect();
    let begun = Instant::now();
    let mut told = begun;
    let mut worst = exit::OK;
    let how = (arguments.jobs, arguments.twice_one_in);
    each_seed(&worker, &plans, &todo, how, |ran| {
        sum.add(&plans, ran);
        worst = worst.max(ran.code());
        // The seed of a lost worker has no result. The next sweep runs it again.
        if let Some(results) = results.as_mut().filter(|_| !ran.is_lost()) {
            results.add(&ran.report());
        }
        if let Some(folder) = &arguments.keep
            && !ran.outcome.is_ok()
            && let Err(error) = keep(folder, &worker, ran)
        {
            eprintln!("{error}");
        }
        if told.elapsed() >= TELL_EVERY {
            told = Instant::now();
            sum.tell(arguments.seeds, begun.elapsed());
        }
    })?;
    sum.tell(arguments.seeds, begun.elapsed());
    // The minimums do not apply to a scenario from a file.
    let missed = match plans.are_drawn() {
        true => minimums::missed(&sum.counters, arguments.seeds),
        false => Vec::new(),
    };
    Ok(sum.verdict(worst, &missed, arguments.jobs))
}

/// Records the plan of a failed run.
fn keep(folder: &Path, worker: &Worker, ran: &Ran) -> Result<(), Box<dyn Error>> {
    std::fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let path = folder.join(format!("seed-{}.toml", ran.plan.seed));
    recording::write(&path, &ran.plan, worker, &ran.outcome.report)
}

/// Runs all seeds, `jobs` at a time, and one in `twice_one_in` twice. `heard` is called as each seed ends.
fn each_seed(
    worker: &Worker,
    plans: &Plans,
    seeds: &[u64],
    (jobs, twice_one_in): (usize, u64),
    mut heard: impl FnMut(&Ran),
) -> Result<(), Box<dyn Error>> {
    let next = AtomicU64::new(0);
    let (ran_tx, ran_rx) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let next = &next;
            let ran_tx = ran_tx.clone();
            scope.spawn(move || {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed) as usize;
                    let Some(seed) = seeds.get(at) else { return };
                    let ran = plans.plan(Some(*seed)).map(|plan| {
                        let outcome = worker.run(&plan, &[]);
                        let twice = seed.is_multiple_of(twice_one_in) && outcome.is_ok();
                        // The diagnosis must not change the run. The second run therefore has one.
                        let again = twice.then(|| worker.run(&plan, &["--account".to_owned()]));
                        Ran { plan, outcome, again }
                    });
                    if ran_tx.send(ran).is_err() {
                        return;
                    }
                }
            });
        }
        drop(ran_tx);
        for ran in ran_rx {
            heard(&ran?);
        }
        Ok(())
    })
}

impl Sum {
    fn add_report(&mut self, report: &Report) {
        self.done += 1;
        self.counters.merge(&report.counters);
        self.marks.add(&report.marks);
        self.simulated += Duration::from_millis(report.millis);
        self.cpu += Duration::from_millis(report.cpu_millis);
    }

    fn add(&mut self, plans: &Plans, ran: &Ran) {
        let seed = ran.plan.seed;
        let outcome = &ran.outcome;
        self.add_report(&outcome.report);
        if !outcome.is_ok() {
            self.failed += 1;
            println!("seed {seed} {}: {}", outcome.kind(), outcome.report.violation);
            println!("  {}", plans.line(seed));
        }
        match &ran.again {
            Some(again) if again.lost => {
                println!("seed {seed}, run again, {}", again.report.violation);
            }
            Some(_) => self.run_twice += 1,
            None => {}
        }
        if let Some(other) = ran.other() {
            self.differing += 1;
            println!(
                "seed {seed} differs from itself: {:016x} and {:016x}",
                outcome.report.hash, other.report.hash
            );
            println!("  {}", plans.line(seed));
        }
    }

    fn tell(&self, seeds: u64, took: Duration) {
        let rate = (self.done - self.known) as f64 / took.as_secs_f64().max(0.001);
        println!(
            "{} of {seeds} seeds, {rate:.1} a second, {} simulated in {}, {} failed",
            self.done,
            seconds(self.simulated),
            seconds(took),
            self.failed
        );
    }

    /// Prints the result first, and then what it rests on. Returns the exit status.
    fn verdict(&self, worst: u8, missed: &[String], jobs: usize) -> u8 {
        let simulated = seconds(self.simulated);
        match self.failed + self.differing {
            0 => println!("\nEvery promise was kept in {} runs.", self.done),
            broken => println!("\n{broken} of {} seeds failed. They are listed above.", self.done),
        }
        println!("{simulated} simulated: {}.", verdict::counts(&self.counters));
        if self.run_twice > 0 {
            println!(
                "{} seeds ran twice; {} differed from themselves.",
                self.run_twice, self.differing
            );
        }
        let cpu = self.cpu.as_secs_f64().max(0.001);
        println!(
            "Speed: {:.0} simulated seconds for one of a processor, {:.1} million checked operations an hour on {jobs}.",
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
        println!("\nMarks are rare situations. What no run has met is not tested by these seeds.");
        print!("{}", self.marks);
        match worst {
            exit::OK if self.differing > 0 => exit::CORRECTNESS,
            exit::OK if !missed.is_empty() => exit::LIVENESS,
            worst => worst,
        }
    }
}

/// The first seed from `from` on whose run fails, with its result. Tries at most `limit` seeds.
pub fn first_failure(
    worker: &Worker,
    plans: &Plans,
    from: u64,
    limit: u64,
    jobs: usize,
) -> Result<Option<(Plan, Outcome)>, Box<dyn Error>> {
    let jobs = jobs.max(1) as u64;
    let mut seed = from;
    while seed < from + limit {
        let batch: Vec<u64> = (seed..(seed + jobs).min(from + limit)).collect();
        let mut failed = BTreeMap::new();
        each_seed(worker, plans, &batch, (jobs as usize, 0), |ran| {
            if !ran.outcome.is_ok() {
                failed.insert(ran.plan.seed, (ran.plan.clone(), ran.outcome.clone()));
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
        let outcome = |hash, lost| Outcome {
            code: if lost { exit::CRASH } else { exit::OK },
            report: Report { seed: 7, hash, ..Report::default() },
            lost,
            printed: String::new(),
        };
        let ran = |again| Ran { plan: Plan::of(7, None), outcome: outcome(1, false), again };
        let same = ran(Some(outcome(1, false)));
        assert!(!same.is_lost() && same.other().is_none() && same.report().violation.is_empty());
        let differs = ran(Some(outcome(2, false)));
        assert!(!differs.is_lost() && differs.other().is_some());
        assert_eq!(differs.report().checker(), "repeat");
        let killed = ran(Some(outcome(0, true)));
        assert!(killed.is_lost() && killed.other().is_none() && killed.code() == exit::CRASH);
    }
}
