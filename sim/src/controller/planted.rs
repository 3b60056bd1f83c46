//! The command `planted`: it plants each bug and searches for a seed that shows it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{anyhow, bail};
use holdfast_cluster::planted::PlantedBug;
use parking_lot::Mutex;

use super::arguments::PlantedArgs;
use super::plans::PlanSource;
use super::sweep::first_failure;
use super::worker_process::{WorkerProgram, format_seconds};
use crate::plan::Plan;
use crate::report::exit;

/// File with one seed for each bug that shows it, for quick checks.
const RECORDED_SEEDS_FILE: &str = "planted_seeds.txt";
/// How many seeds to try from a recorded one on. A change of the code may have changed the recorded run, so
/// that it no longer shows the bug.
const RECORDED_SEARCH_LIMIT: u64 = 60;

pub fn run(arguments: &PlantedArgs) -> anyhow::Result<u8> {
    let worker = WorkerProgram::build()?;
    let is_selected = |bug: &PlantedBug| arguments.bug.is_none_or(|only| only == *bug);
    let bugs: Vec<PlantedBug> = PlantedBug::ALL.into_iter().filter(is_selected).collect();
    println!("{:<30} {:>6} {:>10}  found by", "planted bug", "seeds", "time");
    let mut missed = 0;
    if arguments.recorded {
        // Each search is short. Therefore several bugs are searched for at the same time.
        let recorded_seeds = read_recorded_seeds()?;
        let remaining = Mutex::new(bugs.into_iter());
        let search = || {
            let mut missed = 0;
            while let Some(bug) = { remaining.lock().next() } {
                let Some(range) = recorded_seeds.get(bug.name()).copied() else {
                    bail!("no seed of {} is recorded", bug.name());
                };
                let found = search_for_bug(&worker, bug, range)?;
                println!("{}", found.text);
                if let Some(seed) = found.seed.filter(|seed| *seed != range.from) {
                    println!(
                        "  record seed {seed} in {RECORDED_SEEDS_FILE}: the one there shows it no more"
                    );
                }
                missed += usize::from(found.seed.is_none());
            }
            Ok(missed)
        };
        missed = std::thread::scope(|scope| {
            let searches: Vec<_> =
                (0..arguments.jobs.max(1)).map(|_| scope.spawn(search)).collect();
            let ended = searches
                .into_iter()
                .map(|search| search.join().map_err(|_| anyhow!("a search panicked"))?);
            ended.sum::<anyhow::Result<usize>>()
        })?;
    } else {
        for bug in bugs {
            let range = SeedRange {
                from: 1,
                limit: arguments.limit,
                jobs: arguments.jobs,
                machine_version: None,
            };
            let found = search_for_bug(&worker, bug, range)?;
            println!("{}", found.text);
            missed += usize::from(found.seed.is_none());
        }
    }
    Ok(if missed == 0 { exit::OK } else { exit::CORRECTNESS })
}

/// The seeds to try, and how many at a time.
#[derive(Clone, Copy)]
struct SeedRange {
    from: u64,
    limit: u64,
    jobs: usize,
    /// The version of the state machine, if it is not the newest.
    machine_version: Option<u32>,
}

/// Result of a search.
struct SearchResult {
    text: String,
    /// The seed in which the bug, and nothing else, violates a property.
    seed: Option<u64>,
}

fn search_for_bug(
    worker: &WorkerProgram,
    bug: PlantedBug,
    range: SeedRange,
) -> anyhow::Result<SearchResult> {
    let SeedRange { from, limit, jobs, machine_version } = range;
    let started_at = Instant::now();
    let found =
        first_failure(worker, &PlanSource::with_bug(bug, machine_version), from, limit, jobs)?;
    let row_prefix = |seeds: u64| {
        format!("{:<30} {seeds:>6} {:>10}  ", bug.name(), format_seconds(started_at.elapsed()))
    };
    let Some((plan, outcome)) = found else {
        return Ok(SearchResult { text: format!("{}NOT FOUND", row_prefix(limit)), seed: None });
    };
    let seed = plan.seed;
    let row_prefix = row_prefix(plan.seed - from + 1);
    // The plan was made for this bug. Without the bug, it must succeed.
    if !worker.run(&Plan { planted: None, ..plan }, &[]).is_ok() {
        let text = format!("{row_prefix}seed {seed} fails without the bug too: a bug of our own");
        return Ok(SearchResult { text, seed: None });
    }
    let text = format!("{row_prefix}{}, seed {seed}: {}", outcome.kind(), outcome.report.violation);
    Ok(SearchResult { text, seed: Some(seed) })
}

fn read_recorded_seeds() -> anyhow::Result<BTreeMap<String, SeedRange>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(RECORDED_SEEDS_FILE);
    let text =
        std::fs::read_to_string(&path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let mut seeds = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (bug, seed, machine_version) = match line.split_whitespace().collect::<Vec<_>>()[..] {
            [bug, seed] => (bug, seed, None),
            [bug, seed, version] => (bug, seed, Some(version.parse()?)),
            _ => bail!("{}: \"{line}\" is not a bug and its seed", path.display()),
        };
        let range = SeedRange {
            from: seed.parse()?,
            limit: RECORDED_SEARCH_LIMIT,
            jobs: 1,
            machine_version,
        };
        seeds.insert(bug.to_owned(), range);
    }
    Ok(seeds)
}
